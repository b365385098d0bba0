//! `--auto-commit`: a node commits its own join.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::timeout;
use vnode_cluster::ProposeError;
use vnode_handoff::unserved::objection;
use vnode_ring::{Change, ClusterMap, MemberStatus, NodeName};

use crate::node::Shared;

/// The pause between attempts while the view does not change.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Whether the node's join is staged and only joins are staged. Any other staged change is left for
/// the operator to commit.
pub(super) fn is_due(map: &ClusterMap, node: &NodeName) -> bool {
    is_staged(map, node)
        && map
            .staged()
            .iter()
            .all(|staged| staged.change == Change::Join)
}

fn is_staged(map: &ClusterMap, node: &NodeName) -> bool {
    let member = map.members().get(node);
    member.is_some_and(|member| member.status == MemberStatus::Joining)
}

/// Runs until the node's join has been committed or withdrawn. Sets `held_back` when the plan would
/// leave rows behind, which takes an operator to fix.
pub(super) async fn commit(node: Arc<Shared>, held_back: Arc<AtomicBool>) {
    let mut views = node.runtime().router.views();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        if !is_staged(view.map(), &node.name) {
            return;
        }
        // Wait until every member's state is known: only live members are asked for objections.
        if is_due(view.map(), &node.name)
            && view.unheard().is_empty()
            && let Ok(plan) = view.map().plan()
        {
            if let Some(why) = objection(node.handoff(), &plan).await {
                if !held_back.load(Ordering::Relaxed) {
                    tracing::warn!(%why, "this node's join stays staged");
                    held_back.store(true, Ordering::Relaxed);
                }
            } else if let Err(error) = node.cluster.propose(plan.commit()).await
                // Refused if another node has joined or committed in the meantime.
                && !matches!(error, ProposeError::Refused(_))
            {
                tracing::warn!(%error, "this node's join is not committed yet; retrying");
            }
        }
        drop(timeout(RETRY_AFTER, views.changed()).await);
    }
}
