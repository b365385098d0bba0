//! Handles commands whose coordinating replica is incomplete, and so cannot prove that a key is
//! absent.
//!
//! Such commands are forwarded to the next owner in the preference list. The last owner runs them
//! after a quorum read. It refuses a command if one of its keys may exist only on a replica that
//! did not respond.

use vnode::request::{Looked, Request};
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::fault::Effect;
use vnode_ring::Holder;

use super::in_flight::RequestId;
use super::request::Purpose;
use super::{Port, failover, missed_quorum};

/// Whether the local vnode may lack rows of the request's range that other replicas have.
pub(super) fn is_incomplete(port: &impl Port, request: &Request) -> bool {
    port.has_gap(request.service, request.partition, request.range)
        && port.replica_count(request.service) > 1
}

/// The next owner in the preference list whose replica is not known to be incomplete. Earlier
/// owners are never chosen, so that a command cannot be forwarded in a loop.
pub(super) fn next_primary(port: &impl Port, request: &Request) -> Option<Holder> {
    let view = port.view();
    let holders = view.holders(request.range, request.consistency.n.into());
    holders
        .iter()
        .skip_while(|holder| holder.partition != request.partition)
        .skip(1)
        .copied()
        .filter(Holder::is_primary)
        .find(|holder| match view.is_here(holder) {
            true => !port.has_gap(request.service, holder.partition, request.range),
            false => !port.is_link_broken(holder) && !failover::has_passed(port, request, holder),
        })
}

/// Refuses each command whose key was not found, if the replicas that responded cannot prove that
/// the key is absent. Returns the remaining commands.
pub(super) fn refuse_unproven(
    port: &mut impl Port,
    id: RequestId,
    commands: Vec<Looked>,
) -> Vec<Looked> {
    let first = commands.first();
    let n = first.map_or(1, |first| port.replica_count(first.request.service));
    let request = port.replicator().requests.get(id);
    let Some(request) = request.filter(|request| request.is_inconclusive(n)) else {
        return commands;
    };
    let Purpose::Read(read) = &request.purpose else {
        return commands;
    };
    let mut found = read.found().into_iter();
    let quorum = read.fetch.consistency.read_words();
    let wanted = format!("{quorum} with a complete replica");
    let failure = missed_quorum(Effect::NoneInPart, request.describe_shortfall(&wanted));
    let mut proven = Vec::new();
    for looked in commands {
        let keys = found.by_ref().take(looked.held.len());
        let missing = keys.filter(|found| !found).count();
        let spec = port.command_spec(&looked.request);
        if missing > 0 && spec.is_some_and(CommandSpec::looks) {
            port.queue_failure(looked.request.reply_to, &failure);
        } else {
            proven.push(looked);
        }
    }
    proven
}
