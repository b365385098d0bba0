//! Tracks whether this executor coordinates its node's ranges, and which commands were routed
//! around a node.
//!
//! Such commands are called *detours*. During a graceful restart,
//! [`handover`](crate::replication::handover) changes the executor's [`Duty`] and waits for the
//! detours to be answered.

use std::collections::BTreeMap;
use std::sync::Arc;

use vnode::request::Request;
use vnode_ring::{Holder, NodeName};

use super::{Port, Replicator, failover};

/// How an executor handles the commands for which this node is the coordinating replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Duty {
    /// The executor runs the commands.
    #[default]
    Coordinating,
    /// Like `Deferring`, but peers may have no link to this node yet. Commands whose quorum would
    /// need such a link are delayed.
    Returning,
    /// The executor forwards commands to the replica that coordinated their range while this node
    /// was down.
    Deferring,
    /// The executor is about to resume coordinating. It delays new commands until the commands that
    /// it forwarded have been answered.
    Resuming,
}

/// Counts, for each node, the unanswered commands that skipped that node and were sent to another
/// replica. Each such command holds a clone of the skipped node's `Arc`.
#[derive(Default)]
pub(super) struct Detours(BTreeMap<NodeName, Arc<()>>);

impl Replicator {
    pub(crate) fn set_duty(&mut self, duty: Duty) {
        self.duty = duty;
    }

    /// Records that a command was routed to another node in place of `node`. The record lasts until
    /// the command is answered or routed again.
    pub(crate) fn begin_detour(&mut self, node: &NodeName, request: &mut Request) {
        let token = Arc::clone(self.detours.0.entry(node.clone()).or_default());
        request.begin_detour(token);
    }

    /// Whether any command that was sent to another replica instead of `node` is still unanswered.
    pub(crate) fn has_detours(&self, node: &NodeName) -> bool {
        let token = self.detours.0.get(node);
        token.is_some_and(|token| Arc::strong_count(token) > 1)
    }
}

/// Whether a command cannot reach its quorum without the replicas for which `is_away` returns true.
fn needs_any(port: &impl Port, request: &Request, is_away: impl Fn(&Holder) -> bool) -> bool {
    let wanted = &request.consistency;
    let holders = port.view().holders(request.range, wanted.n.into());
    let away = holders.iter().filter(|holder| is_away(holder)).count();
    away > 0 && holders.len() - away < wanted.r.max(wanted.w).into()
}

/// Forwards or delays a command during a graceful stop or restart. Returns the command if it should
/// run here.
pub(super) fn divert(port: &mut impl Port, mut request: Box<Request>) -> Option<Box<Request>> {
    let has_stopped = |holder: &Holder| port.is_stopping(holder) && port.is_link_broken(holder);
    if needs_any(port, &request, has_stopped) {
        // Delay the command until the stopped node is seen as down and fallbacks replace it.
        port.hold(request);
        return None;
    }
    let duty = port.replicator().duty;
    if duty == Duty::Coordinating {
        return Some(request);
    }
    let Some(stand_in) = failover::next_remote_primary(port, &request) else {
        return Some(request);
    };
    let is_unlinked = |holder: &Holder| port.view().is_here(holder) || port.is_link_broken(holder);
    if duty == Duty::Resuming || duty == Duty::Returning && needs_any(port, &request, is_unlinked) {
        port.hold(request);
    } else {
        let me = port.view().me().clone();
        port.replicator_mut().begin_detour(&me, &mut request);
        failover::forward(port, request, &stand_in);
    }
    None
}
