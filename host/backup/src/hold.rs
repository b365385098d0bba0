//! Pauses the delivery of services' messages while a backup reads those services. Such a pause is
//! called a *hold*.

use std::time::Duration;

use vnode_api::backup::{HoldAction, HoldRequest};

use crate::error::random_id;
use crate::lease::renewing;
use crate::{Cluster, Error};

/// How often to renew the hold (the pause of message delivery). This is one sixth of its timeout.
const RENEW_EVERY: Duration = Duration::from_secs(5);

/// Runs `work` while the delivery of these services' messages is paused. Fails if the pause lapsed
/// before `work` finished.
pub(crate) fn while_held(
    cluster: &dyn Cluster,
    services: &[String],
    work: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    if services.is_empty() {
        return work();
    }
    let id = random_id()?;
    let take = |action| {
        let services = services.to_vec();
        cluster
            .hold(&HoldRequest {
                id,
                action,
                services,
            })
            .map_err(Error::from)
    };
    let outcome = take(HoldAction::Begin).and_then(|()| {
        // Ignore failures to renew the pause of message delivery while `work` runs. If delivery
        // resumed at any point, the final renewal below fails.
        renewing(RENEW_EVERY, || drop(take(HoldAction::Renew)), work)??;
        take(HoldAction::Renew)
    });
    // Ignore a failure to end the pause of message delivery, since the pause expires by itself.
    drop(take(HoldAction::End));
    outcome
}
