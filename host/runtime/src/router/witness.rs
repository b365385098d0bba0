//! Lets the node that forwards a command count as the second replica in the command's read quorum.
//!
//! If that node has a complete replica of the key, it sends the key's digest with the command. The
//! code calls this *forwarded digest* a witness. If the coordinating replica has the same digest,
//! it skips the fetch and runs the command at once. Otherwise it ignores the digest.

use vnode::request::{Request, Work};
use vnode_cluster::FeatureLevel;
use vnode_ring::{Holder, PartitionId};

use crate::router::routes::Routes;

/// The number of commands in flight to a peer above which writes are forwarded without this node's
/// digest of the key. The peer then batches many writes into one quorum read and one commit, which
/// was about 12% faster in measurements.
const PEER_BACKLOG_MAX: usize = 64;

/// Decides whether an executor sends the digest of its local copy of a key along with a command
/// that it forwards.
#[derive(Default)]
pub(crate) struct Witnesses {
    /// Whether all members support forwarded commands that carry the sender's digest of the key.
    are_accepted: bool,
    peer_backlog: usize,
}

impl Witnesses {
    pub(crate) fn set_feature_level(&mut self, level: FeatureLevel) {
        self.are_accepted = level >= FeatureLevel::V2;
    }

    /// The recent peak of commands in flight between this node and a peer.
    pub(crate) fn peer_backlog(&self) -> usize {
        self.peer_backlog
    }

    pub(crate) fn note_backlog(&mut self, commands: usize) {
        self.peer_backlog = self.peer_backlog.max(commands);
    }

    /// Decays the recorded peak number of commands in flight between this node and a peer. The
    /// decay is slow, because one executor pass sees only a small part of a busy peer's backlog.
    pub(crate) fn end_pass(&mut self) {
        self.peer_backlog = self.peer_backlog * 7 / 8;
    }

    /// Returns this node's digest of the command's key, to be forwarded with the command. Returns
    /// `None` unless this node and the remote `coordinator` together satisfy the command's read
    /// quorum.
    pub(crate) fn of(
        &self,
        routes: &Routes,
        request: &Request,
        coordinator: &Holder,
    ) -> Option<u64> {
        let (wanted, view) = (&request.consistency, routes.view());
        let suffices = wanted.read_quorum() == 2 && wanted.dw == 0 && coordinator.is_primary();
        if !(request.work == Work::Command && suffices && self.are_accepted) {
            return None;
        }
        if self.peer_backlog > PEER_BACKLOG_MAX && routes.spec_of(request)?.writes() {
            return None;
        }
        let mut holders = view.holders(request.range, wanted.n.into()).iter();
        let own = holders.find(|holder| holder.is_primary() && view.is_here(holder))?;
        peek_digest(routes, request, own.partition)
    }
}

/// A local vnode's digest of a command's key, if it is available without waiting.
pub(crate) fn peek_digest(
    routes: &Routes,
    request: &Request,
    partition: PartitionId,
) -> Option<u64> {
    routes.spec_of(request).filter(|spec| spec.looks())?;
    let scheduler = &routes.runtime().scheduler;
    let mut cell = scheduler.lock_cell(request.service, partition)?;
    cell.peek_digest(request)
}
