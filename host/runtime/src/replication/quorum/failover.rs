//! Hands a command to another replica when the local one cannot coordinate it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;
use vnode::request::Request;
use vnode_ring::{Holder, PartitionId};

use super::Port;

/// The local replicas that have recently forwarded commands to another replica, by service,
/// partition and range. Each unanswered forwarded command holds a clone of its replica's `Arc`.
#[derive(Default)]
pub(super) struct HandedOn(BTreeMap<(u16, PartitionId, PartitionId), Arc<()>>);

impl HandedOn {
    /// Whether a command must wait, because it could overtake commands that were forwarded to
    /// another replica.
    pub(super) fn blocks(&self, request: &Request) -> bool {
        let replica = (request.service, request.partition, request.range);
        self.0.contains_key(&replica)
    }

    /// Removes the replicas whose forwarded commands are all answered. The caller must then retry
    /// the commands that were waiting for them.
    pub(super) fn forget_answered(&mut self) {
        self.0.retain(|_, token| Arc::strong_count(token) > 1);
    }
}

/// Forwards a command to another replica, because the local replica temporarily cannot coordinate
/// it. The local replica resumes coordinating only after the command is answered.
pub(super) fn hand_on(port: &mut impl Port, mut request: Box<Request>, holder: &Holder) {
    let replica = (request.service, request.partition, request.range);
    let token = port.replicator_mut().handed_on.0.entry(replica);
    request.begin_detour(Arc::clone(token.or_default()));
    forward(port, request, holder);
}

/// The replica that coordinates a range in place of the local replica: the next reachable owner on
/// another node. It also runs the reads, because the local replica may miss writes.
///
/// Only replicas later in the preference list qualify, so that a command cannot loop.
pub(super) fn next_remote_primary(port: &impl Port, request: &Request) -> Option<Holder> {
    later_primaries(port, request).next()
}

/// The replica to fail over to when the local store refuses writes. It is the next reachable owner
/// whose node has no replica earlier in the preference list.
pub(super) fn next_node(port: &impl Port, request: &Request) -> Option<Holder> {
    later_primaries(port, request).find(|later| !has_passed(port, request, later))
}

/// Whether the node that hosts `later` also has a replica that precedes the request's replica in
/// the preference list. If so, the two replicas may share their rows, and forwarding the request to
/// `later` would cause a loop.
pub(super) fn has_passed(port: &impl Port, request: &Request, later: &Holder) -> bool {
    let holders = port
        .view()
        .holders(request.range, request.consistency.n.into());
    let mut earlier = holders
        .iter()
        .take_while(|holder| holder.partition != request.partition);
    earlier.any(|one| one.is_primary() && one.node == later.node)
}

fn later_primaries(port: &impl Port, request: &Request) -> impl Iterator<Item = Holder> {
    let view = port.view();
    let holders = view.holders(request.range, request.consistency.n.into());
    holders
        .iter()
        .skip_while(|holder| holder.partition != request.partition)
        .filter(|holder| {
            holder.is_primary() && !view.is_here(holder) && !port.is_link_broken(holder)
        })
        .copied()
}

/// Forwards a command with its remaining timeout.
pub(super) fn forward(port: &mut impl Port, mut request: Box<Request>, holder: &Holder) {
    if port.is_stopping(holder) {
        return port.hold(request);
    }
    if !request.deduct_wait(Instant::now()) {
        return port.time_out(request);
    }
    (request.partition, request.role) = (holder.partition, holder.role);
    port.forward(holder, request);
}
