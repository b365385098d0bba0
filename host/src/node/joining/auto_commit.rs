//! `--auto-commit`: a node commits its own join.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use vnode_cluster::{Cluster, ProposeError};
use vnode_ring::{Change, ClusterMap, MemberStatus, NodeName};

/// The pause between attempts while the map does not change.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Whether the node's join is staged and it may commit it. Changes that an operator has staged are
/// the operator's to commit.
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

/// Runs until the node's join has been committed or withdrawn.
pub(super) async fn commit(cluster: Arc<Cluster>, node: NodeName) {
    let mut maps = cluster.maps();
    loop {
        let map = maps.borrow_and_update().clone();
        let Some(map) = map.filter(|map| is_staged(map, &node)) else {
            return;
        };
        if is_due(&map, &node)
            && let Ok(plan) = map.plan()
        {
            match cluster.propose(plan.commit()).await {
                // Refused if another node has joined or committed in the meantime.
                Ok(_) | Err(ProposeError::Refused(_)) => {}
                Err(error) => {
                    tracing::warn!(%error, "this node's join is not committed yet; retrying")
                }
            }
        }
        drop(timeout(RETRY_AFTER, maps.changed()).await);
    }
}
