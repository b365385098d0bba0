//! Waits for a member to apply a change of the cluster map.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use vnode_ring::NodeName;

use super::rpc::{self, messages::GetEpoch};
use crate::Runtime;

const CONFIRM_WITHIN: Duration = Duration::from_secs(3);
const CONFIRM_POLL: Duration = Duration::from_millis(10);

/// Whether `member` applies the cluster map of `epoch` within a few seconds.
pub async fn confirms(runtime: &Runtime, member: &NodeName, epoch: u64) -> bool {
    let deadline = Instant::now() + CONFIRM_WITHIN;
    while Instant::now() < deadline && runtime.view().is_seen(member) {
        let reached = match member == runtime.view().me() {
            true => Some(runtime.view().map().epoch()),
            false => rpc::call(runtime, member, &GetEpoch {}).await.ok(),
        };
        if reached >= Some(epoch) {
            return true;
        }
        sleep(CONFIRM_POLL).await;
    }
    false
}
