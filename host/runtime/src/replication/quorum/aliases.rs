//! Aliases: replicas that store no rows, because another replica on the same node has them.
//!
//! The replica with the rows is the *backing replica* (`keeper` in the code). Only the local node
//! knows its aliases. It sends no requests to an alias, and counts the backing replica's response
//! for the alias too. Requests from other nodes are redirected to the backing replica on arrival.

use vnode::request::{Consistency, Request, Work};
use vnode_replica::AliasState;
use vnode_ring::{PartitionId, Role};

use super::Port;

/// The response of a replica that shares another local replica's rows, when a command runs on every
/// replica. It tells the coordinating replica to count the other replica's response for both.
pub(super) const SAME_AS_KEEPER: &[u8] = b"-ERR another replica on this node ran the command\r\n";

/// If the local `partition` is an alias, returns the backing partition that handles the request in
/// its place. Returns `None` if `partition` must handle the request itself.
pub(super) fn keeper(
    port: &impl Port,
    request: &Request,
    (partition, role): (PartitionId, Role),
) -> Option<PartitionId> {
    let alias = port.alias(request.service, partition, request.range)?;
    let is_taken = match request.work {
        // Do not redirect a request in the fallback role to the backing replica. Only background
        // tasks send such requests, in order to reach the leftover rows that this replica still
        // stores.
        _ if role == Role::Fallback => false,
        Work::Merge => alias.state == AliasState::Idle,
        Work::Each => alias.state != AliasState::Retiring,
        Work::Rows => false,
        _ => true,
    };
    is_taken.then_some(alias.keeper)
}

/// If the request is for an alias, redirects it to the replica on this node that stores the alias's
/// rows. Returns `None` if this function has already replied to the request.
pub(super) fn redirect(port: &mut impl Port, mut request: Box<Request>) -> Option<Box<Request>> {
    match keeper(port, &request, (request.partition, request.role)) {
        Some(_) if request.work == Work::Each => {
            port.reply(request.reply_to, SAME_AS_KEEPER);
            return None;
        }
        Some(keeper) => request.partition = keeper,
        None => {}
    }
    Some(request)
}

/// Whether the local vnode of `partition` meets every quorum by itself. That is the case if all
/// other replicas of `range` are idle aliases, which share that vnode's rows.
pub(super) fn is_sole(
    port: &impl Port,
    (service, partition, range): (u16, PartitionId, PartitionId),
    wanted: &Consistency,
) -> bool {
    partition == range && wanted.n > 1 && wanted.node_confirms <= 1 && {
        let copies = u16::from(port.idle_aliases_of_first(service, range)) + 1;
        copies >= wanted.n.into() && copies >= port.replica_count(service)
    }
}
