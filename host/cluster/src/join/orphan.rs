//! Detects that this node has lost its data directory, and with it the record of its membership.
//!
//! A node that starts on an empty directory without seeds creates a one-node cluster. If members of
//! another cluster then dial it by name, it is an *orphan*: clients treat it as part of that
//! cluster, but it has none of the data, and no other node would see writes made to it. The [member
//! file](super::member_file) lets the node detect this before any peer dials.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use vnode_ring::ClusterId;

use crate::cluster::Cluster;

/// The evidence that this node has lost its data directory while it is still a member of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The node's member file says that it belongs to a cluster, but the data directory has no
    /// record of that membership.
    MemberFile,
    /// A member of the cluster with this id has connected to this node. Deleting the member file
    /// does not clear this evidence.
    Call(ClusterId),
}

/// Whether this node is an orphan, and the evidence for it. An orphan has lost its data directory
/// but still counts as a member of its cluster.
#[derive(Default)]
pub(crate) struct OrphanState {
    evidence: watch::Sender<Option<Evidence>>,
    /// Whether `evidence` is set. Every command checks this flag, so reading it must not take a
    /// lock.
    is_orphaned: AtomicBool,
}

impl OrphanState {
    #[inline]
    pub(crate) fn is_orphaned(&self) -> bool {
        self.is_orphaned.load(Ordering::Relaxed)
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Evidence>> {
        self.evidence.subscribe()
    }

    /// Records whether the member file, which is stored next to the data directory, shows a
    /// membership that the directory has lost.
    pub(super) fn note_member_file(&self, is_lost: bool) {
        self.update(|known| match known {
            Some(Evidence::Call(_)) => known,
            _ => is_lost.then_some(Evidence::MemberFile),
        });
    }

    /// Records that this node received a connection from a member of another cluster, `caller`.
    /// Returns true if no connection from another cluster was recorded before.
    fn note_call(&self, caller: ClusterId) -> bool {
        self.update(|known| match known {
            Some(Evidence::Call(_)) => known,
            _ => Some(Evidence::Call(caller)),
        })
    }

    /// Clears the evidence that this node has lost its membership record. Call this once the node
    /// has joined a cluster.
    pub(super) fn clear(&self) {
        self.update(|_| None);
    }

    /// Applies `next` to the evidence that this node has lost its data directory. Returns whether
    /// the evidence changed.
    fn update(&self, next: impl FnOnce(Option<Evidence>) -> Option<Evidence>) -> bool {
        self.evidence.send_if_modified(|evidence| {
            let next = next(*evidence);
            self.is_orphaned.store(next.is_some(), Ordering::Relaxed);
            std::mem::replace(evidence, next) != next
        })
    }
}

/// Handles a connection from cluster `caller`, which treats this node as a member although the
/// node never asked to join it.
pub(super) fn note_unexpected_call(cluster: &Cluster, caller: ClusterId) {
    let Ok(_no_join_in_progress) = cluster.joining.try_read() else {
        return;
    };
    let was_removed = cluster.standing().now().rows_from.contains(&caller);
    if cluster.is_standalone() && !was_removed && cluster.orphan.note_call(caller) {
        tracing::error!(
            cluster = %caller,
            "refusing commands: another cluster lists this node as a member, but the node's \
             data directory has no record of that membership; see `host status`"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleting_the_member_file_clears_the_lost_membership_flag_only_if_no_peer_has_connected() {
        let state = OrphanState::default();
        let is_orphaned = || state.is_orphaned.load(Ordering::Relaxed);
        for is_lost in [true, false] {
            state.note_member_file(is_lost);
            assert_eq!(is_orphaned(), is_lost);
        }
        assert!(state.note_call(ClusterId([1; 16])) && !state.note_call(ClusterId([2; 16])));
        state.note_member_file(false);
        assert!(is_orphaned());
        assert_eq!(
            *state.subscribe().borrow(),
            Some(Evidence::Call(ClusterId([1; 16])))
        );
        state.clear();
        assert!(!is_orphaned());
    }
}
