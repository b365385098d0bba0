//! Holds: pause the delivery of services' messages while a backup reads them.

use std::time::Duration;

use vnode_api::backup::{HoldAction, HoldRequest};

use crate::error::random_id;
use crate::lease::renewing;
use crate::{Cluster, Error};

/// The renewal interval: a sixth of a hold's lifetime.
const RENEW_EVERY: Duration = Duration::from_secs(5);

/// Runs `work`, and fails unless no message of these services has left an outbox meanwhile.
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
        // Ignore failed renewals here: the final renewal detects whether the hold lapsed.
        renewing(RENEW_EVERY, || drop(take(HoldAction::Renew)), work)??;
        take(HoldAction::Renew)
    });
    // If ending the hold fails, it expires by itself.
    drop(take(HoldAction::End));
    outcome
}
