//! Lets the node that forwards a command count as the second replica in the command's read quorum.
//!
//! If that node has a complete replica of the key, it sends the key's digest with the command. The
//! code calls this *forwarded digest* a witness. If the coordinating replica has the same digest,
//! it skips the fetch and runs the command at once. Otherwise it ignores the digest.

use vnode::request::{Request, Work};
use vnode_ring::{Holder, PartitionId};

use crate::scheduler::executor::Executor;

/// With more commands than this in flight to a peer, a write is forwarded without this node's
/// digest. The peer then batches many writes into one fetch and one commit, which was about 12%
/// faster in measurements.
const PEER_BACKLOG_MAX: usize = 64;

impl Executor {
    /// The digest to forward with a command, if this node and `coordinator` make up its read
    /// quorum.
    pub(crate) fn witness_for(&self, request: &Request, coordinator: &Holder) -> Option<u64> {
        let wanted = &request.consistency;
        let suffices = wanted.read_quorum() == 2 && wanted.dw == 0;
        let is_forwarded = coordinator.is_primary() && !self.view.is_here(coordinator);
        if !(request.work == Work::Command && suffices && is_forwarded && self.sends_witnesses) {
            return None;
        }
        if self.peer_backlog > PEER_BACKLOG_MAX && self.spec_of(request)?.writes() {
            return None;
        }
        let mut holders = self.view.holders(request.range, wanted.n.into()).iter();
        let own = holders.find(|holder| holder.is_primary() && self.view.is_here(holder))?;
        self.peek_digest(request, own.partition)
    }

    /// A local vnode's digest of a command's key, if it is available without waiting.
    pub(crate) fn peek_digest(&self, request: &Request, partition: PartitionId) -> Option<u64> {
        self.spec_of(request).filter(|spec| spec.looks())?;
        let scheduler = &self.runtime.scheduler;
        let cell = scheduler.cell(request.service.into(), partition);
        scheduler.cells().lock(cell)?.peek_digest(request)
    }
}
