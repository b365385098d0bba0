//! Hands a command to another replica when the local one cannot coordinate it.

use tokio::time::Instant;
use vnode::request::Request;
use vnode_ring::Holder;

use super::{Port, SendOptions};

/// The replica that coordinates a range in place of the local one: the next reachable primary on
/// another node. It gets the reads too, because the local replica may miss writes.
///
/// Only later replicas qualify, so that a command cannot loop when several disks are full.
pub(super) fn next_remote_primary(port: &impl Port, request: &Request) -> Option<Holder> {
    let view = port.view();
    let holders = view.holders(request.range, request.consistency.n.into());
    holders
        .iter()
        .skip_while(|holder| holder.partition != request.partition)
        .find(|holder| holder.is_primary() && !view.is_here(holder) && !port.is_link_broken(holder))
        .copied()
}

/// Forwards a command with what is left of its timeout.
pub(super) fn forward(port: &mut impl Port, mut request: Box<Request>, holder: &Holder) {
    if port.is_stopping(holder) {
        return port.hold(request);
    }
    if !request.deduct_wait(Instant::now()) {
        return port.time_out(request);
    }
    (request.partition, request.role) = (holder.partition, holder.role);
    port.send(holder, request, &SendOptions::default());
}
