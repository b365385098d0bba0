//! Gossips this node's health problems to the other members once a second, while it has problems.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_cluster::worker::{self, Next};
use vnode_runtime::join_all;
use vnode_runtime::peer::health::PeerReport;
use vnode_runtime::peer::rpc;

use crate::health::HealthReport;

/// How often a node gossips its problems.
const EVERY: Duration = Duration::from_secs(1);

vnode_runtime::rpc! {
    /// Reports the sender's problems.
    pub(crate) ReportHealth { report: PeerReport } -> (), tag [10], within rpc::QUICK
}

/// Gossips this node's problems to the other members until the node stops.
pub async fn tell(health: Arc<HealthReport>) {
    let mut had_problems = false;
    worker::run(health.runtime.replica_state.changes(), async move || {
        let (view, begun) = (health.runtime.view(), Instant::now());
        let problems = health.local_problems(&view).into_iter();
        let problems: Vec<_> = problems.map(|one| (one.text, one.hint)).collect();
        if !std::mem::replace(&mut had_problems, !problems.is_empty()) && problems.is_empty() {
            return Ok(Next::After(EVERY));
        }
        let report = PeerReport {
            node: view.me().clone(),
            read_only: health.runtime.peer_health.is_read_only(),
            problems,
        };
        let request = ReportHealth { report };
        let others = view.nodes().iter();
        let others = others.filter(|node| *node != view.me() && view.is_seen(node));
        // Failures are ignored: the report is sent again in a second.
        let sends = others.map(|node| rpc::call(&health.runtime, node, &request));
        join_all(sends.collect()).await;
        // Gossip at once when this node's replicas have been refilled, so that other nodes stop
        // showing the problem as soon as it is resolved.
        let pause = EVERY.saturating_sub(begun.elapsed());
        Ok(match had_problems {
            true => Next::Within(pause),
            false => Next::After(pause),
        })
    })
    .await;
}
