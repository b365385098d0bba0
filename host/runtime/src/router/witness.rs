//! Lets the node that forwards a command be the second replica of its read quorum.
//!
//! If that node has a complete replica of the key, it sends its digest along, as a *witness*. A
//! coordinator with the same digest knows all that a fetch from that replica would tell it, and
//! runs the command at once. Otherwise it ignores the witness.

use vnode::request::{Request, Work};
use vnode_ring::{Holder, PartitionId};

use crate::scheduler::executor::Executor;

/// With more commands under way, a write gets no witness. A fetch is shared by many then, and they
/// go on to share a commit, which measured an eighth faster.
const CROWD_MAX: usize = 64;

impl Executor {
    /// This node's digest of the key of a command for `coordinator`, if the two make its quorum.
    pub(crate) fn witness_for(&self, request: &Request, coordinator: &Holder) -> Option<u64> {
        let wanted = &request.consistency;
        let suffices = wanted.read_quorum() == 2 && wanted.dw == 0;
        let is_forwarded = coordinator.is_primary() && !self.view.is_here(coordinator);
        if !(request.work == Work::Command && suffices && is_forwarded && self.sends_witnesses) {
            return None;
        }
        if self.crowd > CROWD_MAX && self.spec_of(request)?.writes() {
            return None;
        }
        let mut holders = self.view.holders(request.range, wanted.n.into()).iter();
        let own = holders.find(|holder| holder.is_primary() && self.view.is_here(holder))?;
        self.peek_digest(request, own.partition)
    }

    /// A local vnode's digest of a command's key, if it is at hand.
    pub(crate) fn peek_digest(&self, request: &Request, partition: PartitionId) -> Option<u64> {
        self.spec_of(request).filter(|spec| spec.looks())?;
        let scheduler = &self.runtime.scheduler;
        let cell = scheduler.cell(request.service.into(), partition);
        scheduler.cells().lock(cell)?.peek_digest(request)
    }
}
