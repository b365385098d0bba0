//! Whether a node should get clients, and whether an operator may stop the next one.

use super::Coordinator;
use super::problems::Problem;
use crate::replica_state::ReplicaState;
use crate::store::Health;

/// The checks of `/readyz` by name, each with whether it passes.
pub(crate) fn checks(node: &Coordinator) -> Vec<(&'static str, bool)> {
    let view = node.view();
    let mut vnodes = node.seats.views(view.ring().size());
    vec![
        ("draining", !node.is_draining()),
        ("cluster", !node.cluster.is_orphaned()),
        ("storage", matches!(node.engine.health(), Health::Good)),
        // Until then commands for the vnodes of a dead peer fail, which other nodes know better.
        ("peers", view.unheard().is_empty()),
        (
            "vnodes",
            !vnodes.any(|one| one.owned && one.figures.down.is_some()),
        ),
        ("replicas", node.replica_state.is_ready()),
    ]
}

/// Whether all checks pass.
pub(crate) fn is_ready(node: &Coordinator) -> bool {
    checks(node).iter().all(|(_, passes)| *passes)
}

/// What status says while replicas lack rows.
pub(super) fn replica_problem(state: &ReplicaState) -> Option<Problem> {
    let (code, text) = match (state.incomplete().len(), state.awaited().first()) {
        _ if state.is_quarantined() => (
            "restored_copy",
            "the data directory is an older copy and is being checked for deleted keys".into(),
        ),
        (0, None) => return None,
        (0, Some(peer)) => (
            "replicas_incomplete",
            format!("{peer} still holds writes that this node missed"),
        ),
        (count, _) => (
            "replicas_incomplete",
            format!(
                "{count} partitions are incomplete until they are refilled from other replicas"
            ),
        ),
    };
    let wait = || "stop no other node until `host cluster wait` returns".into();
    Some(Problem::new(
        code,
        text,
        state.obstacle().unwrap_or_else(wait),
    ))
}
