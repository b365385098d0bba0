//! `--auto-commit`: a node commits its own join.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use vnode_cluster::ProposeError;
use vnode_cluster::worker::{self, Next};
use vnode_handoff::unserved::objection;
use vnode_ring::{Change, ClusterMap, MemberStatus, NodeName};

use crate::node::Shared;

/// The delay between attempts to commit this node's join, unless the cluster view changes first.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Whether this node should commit its own join: the join is staged, and all other staged changes
/// are joins too. Other kinds of change are left for the operator to commit.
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

/// Tries to commit this node's join until it has been committed or withdrawn. Sets `held_back` if
/// the plan would not move all rows, in which case an operator must intervene.
pub(super) async fn commit(node: Arc<Shared>, held_back: Arc<AtomicBool>) {
    worker::run(node.runtime().router.views(), async move || {
        let view = node.runtime().view();
        if !is_staged(view.map(), &node.name) {
            return Ok(Next::Done);
        }
        // Wait until this node knows which members are up, because only live members are asked
        // whether the plan is safe.
        if is_due(view.map(), &node.name)
            && view.unheard().is_empty()
            && let Ok(plan) = view.map().plan()
        {
            if let Some(why) = objection(node.handoff(), &plan).await {
                if !held_back.load(Ordering::Relaxed) {
                    tracing::warn!(%why, "cannot commit this node's join automatically, so the join stays staged");
                    held_back.store(true, Ordering::Relaxed);
                }
            } else if let Err(error) = node.cluster.change_map(plan.commit().into()).await
                // Do not log a refused commit. It only means that another node has joined or
                // committed a plan in the meantime.
                && !matches!(error, ProposeError::Refused(_))
            {
                tracing::warn!(%error, "this node's join is not committed yet; retrying");
            }
        }
        Ok(Next::Within(RETRY_AFTER))
    }).await;
}
