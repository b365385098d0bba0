//! Detects that this node has lost its data directory, and with it the record of its membership.
//!
//! A node that starts on an empty directory without seeds creates a one-node cluster. If members of
//! another cluster then dial it by name, it is an *orphan*: clients treat it as part of that
//! cluster, but it has none of the data, and no other node would see writes made to it. The [member
//! file](super::member_file) lets the node detect this before any peer dials.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vnode_ring::ClusterId;

use crate::cluster::Cluster;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Cluster {
    /// Whether another cluster counts this node as a member and the node has no record of that. The
    /// state lasts until the node joins a cluster or restarts.
    #[inline]
    pub fn is_orphaned(&self) -> bool {
        self.orphaned.load(Ordering::Relaxed) || self.lost_membership.load(Ordering::Relaxed)
    }

    /// Waits up to `period` to see whether a member of a former cluster dials this node, which
    /// would show that the node has lost its data directory.
    #[doc(hidden)]
    pub async fn await_former_peers(&self, period: Duration) {
        let end = Instant::now() + period;
        while !self.is_orphaned() && (Instant::now() < end || self.me.missed_by().is_some()) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Handles a connection from cluster `caller`, which treats this node as a member although the
    /// node never asked to join it.
    pub(super) fn note_unexpected_call(&self, caller: ClusterId) {
        let Ok(_no_join_in_progress) = self.joining.try_read() else {
            return;
        };
        let was_removed = self.standing().now().rows_from.contains(&caller);
        if self.is_standalone() && !was_removed && !self.orphaned.swap(true, Ordering::Relaxed) {
            self.orphaned_by.send_replace(Some(caller));
            tracing::error!(
                cluster = %caller,
                "another cluster counts this node as a member, but its data directory has no record \
                 of that; refusing commands, see `host status`"
            );
        }
    }
}
