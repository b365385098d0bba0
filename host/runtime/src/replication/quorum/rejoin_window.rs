//! Tracks the period after a member comes back up, during which a coordinating replica may be
//! missing writes.
//!
//! A plain `SET` does not read the other replicas, because a key's coordinating replica has seen
//! all writes to the key. That is not true just after this node or another node has returned, since
//! a different node coordinated meanwhile. Until the hints are delivered, such writes therefore
//! read first. Otherwise they would become siblings of the values that they should replace, and
//! could lose to those values under clock skew.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::{NodeName, PartitionId, View};

/// The period after a member rejoins during which each write to its ranges is preceded by a quorum
/// read. It gives hinted handoff time to finish, which may take seconds.
pub(super) const REJOIN_WINDOW: Duration = Duration::from_secs(15);

/// The members that have rejoined recently, with the time at which each rejoined.
#[derive(Debug, Default)]
pub(super) struct RejoinWindow(BTreeMap<NodeName, Instant>);

impl RejoinWindow {
    /// Creates the initial record of recently rejoined members. It includes this node if the node
    /// is returning to a cluster.
    pub(super) fn at_start(view: &View) -> RejoinWindow {
        let mut window = RejoinWindow::default();
        if is_returning(view) {
            window.0.insert(view.me().clone(), Instant::now());
        }
        window
    }

    /// Records the current time as the rejoin time of each member that is down in `old` and up in
    /// `new`.
    pub(super) fn open_for_rejoined(&mut self, old: &View, new: &View) {
        let rejoined = new.nodes().iter().filter(|node| {
            let was_down = old.nodes().contains(node) && !old.is_up(node);
            was_down && new.is_up(node)
        });
        self.0
            .extend(rejoined.map(|node| (node.clone(), Instant::now())));
    }

    /// Forgets the members that came back up at least `REJOIN_WINDOW` ago.
    pub(super) fn close_expired(&mut self, now: Instant) {
        self.0
            .retain(|_, since| now.saturating_duration_since(*since) < REJOIN_WINDOW);
    }

    /// Whether a member that recently came back up holds a replica of the range.
    pub(super) fn covers(&self, view: &View, range: PartitionId, n: u16) -> bool {
        !self.0.is_empty()
            && view.holders(range, n).iter().any(|holder| {
                let node = view.nodes().get(usize::from(holder.node));
                node.is_some_and(|node| self.0.contains_key(node))
            })
    }
}

/// Whether other replicas may have coordinated this node's ranges while it was down. `view` is the
/// node's view at startup.
pub(crate) fn is_returning(view: &View) -> bool {
    view.nodes().len() > 1 && view.ring().owners().contains(view.me())
}
