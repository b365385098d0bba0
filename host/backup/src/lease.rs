//! Renews the lease of a restore or an import while it runs.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use vnode_api::backup::{LeaseRequest, LeaseStep};

use crate::error::random_id;
use crate::{Cluster, Error};

/// How often to renew the lease. This is one third of the lease timeout.
const RENEW_EVERY: Duration = Duration::from_secs(2);

/// Generates a lease id and passes it to `work`, which may use it to acquire the lease. The lease
/// is renewed while `work` runs, and released afterwards.
#[doc(hidden)]
pub fn with_lease<T>(cluster: &dyn Cluster, work: impl FnOnce(u64) -> T) -> Result<T, Error> {
    let id = random_id()?;
    // Ignore failed lease requests. If a renewal fails, the next request detects whether the lease
    // was lost. If the release fails, the lease expires.
    let take = |step| drop(cluster.lease(&LeaseRequest { id, step }));
    let outcome = renewing(RENEW_EVERY, || take(LeaseStep::Renew), || work(id))?;
    take(LeaseStep::End);
    Ok(outcome)
}

/// Runs `work`, while another thread calls `renew` at intervals.
pub(crate) fn renewing<T>(
    interval: Duration,
    renew: impl Fn() + Send,
    work: impl FnOnce() -> T,
) -> std::io::Result<T> {
    let (running, ended) = channel::<()>();
    std::thread::scope(|scope| {
        std::thread::Builder::new().spawn_scoped(scope, move || {
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                renew();
            }
        })?;
        let _running = running;
        Ok(work())
    })
}
