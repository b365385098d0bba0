//! Readiness: whether a node should receive clients, and whether a rolling restart may continue.

use std::time::Duration;

use vnode_api::text::count_is;
use vnode_runtime::Runtime;
use vnode_runtime::replication::state::ReplicaState;

use crate::problem::Problem;

/// How long a restarted node waits for its peers to route commands to it again before it reports a
/// problem. The peers' flap damping can take several seconds to mark the node as up.
const HANDOVER_PATIENCE: Duration = Duration::from_secs(15);

/// Returns the name and the result of each readiness check that `/readyz` reports.
pub(crate) fn checks(runtime: &Runtime) -> Vec<(&'static str, bool)> {
    let view = runtime.view();
    let mut vnodes = runtime.scheduler.cells().views(view.ring().size());
    let has_caught_up = runtime.replica_state.is_ready();
    let lacks_links = has_caught_up && !runtime.handover.is_linked();
    vec![
        ("draining", !runtime.router.is_draining()),
        (
            "cluster",
            !runtime.cluster.is_orphaned() && !runtime.cluster.restores().is_restored_and_alone(),
        ),
        // A node whose store is full stays ready, because it must still accept deletes.
        ("storage", !runtime.engine.has_failed()),
        // The node is not ready until it knows which peers are up. Before that, commands for a down
        // peer's vnodes would fail here instead of going to fallbacks.
        ("peers", view.unheard().is_empty() && !lacks_links),
        (
            "vnodes",
            !vnodes.any(|one| one.owned && one.figures.down.is_some()),
        ),
        (
            "replicas",
            has_caught_up && runtime.handover.has_resumed() && runtime.strong.is_ready(&view),
        ),
    ]
}

/// Whether all checks pass.
pub(crate) fn is_ready(runtime: &Runtime) -> bool {
    checks(runtime).iter().all(|(_, passes)| *passes)
}

/// The health problem to report while this node's replicas lack rows.
pub(crate) fn replica_problem(state: &ReplicaState) -> Option<Problem> {
    let (code, text) = match (state.incomplete().len(), state.awaited().first()) {
        _ if state.is_quarantined() => (
            "restored_copy",
            "the data directory was restored from an older copy, and is being checked for keys \
             that have since been deleted"
                .into(),
        ),
        (0, None) => return None,
        (0, Some(peer)) => (
            "replicas_incomplete",
            format!("{peer} still has writes that this node has not received"),
        ),
        (count, _) => (
            "replicas_incomplete",
            format!(
                "{} incomplete and must be refilled from other replicas",
                count_is(count, "partition")
            ),
        ),
    };
    let wait = || "do not stop another node until this problem has cleared".into();
    Some(Problem::new(
        code,
        text,
        state.obstacle().unwrap_or_else(wait),
    ))
}

/// The health problem to report if this node has caught up after a restart, but a peer still does
/// not route commands to it.
pub(crate) fn handover_problem(runtime: &Runtime) -> Option<Problem> {
    let peer = runtime.handover.blocked_by(HANDOVER_PATIENCE)?;
    Some(Problem::new(
        "handover_pending",
        format!(
            "{peer} does not route commands to this node yet, so this node forwards its \
            commands to other nodes"
        ),
        format!(
            "run `host status` on {peer}, and check that it can reach this node's peer address"
        ),
    ))
}
