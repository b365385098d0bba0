//! The background loops of a node. Each runs under the supervisor, which restarts it on a panic.

use std::sync::Arc;

use tokio::sync::watch;
use vnode_cluster::damping::Sight;
use vnode_cluster::driver;

use super::Shared;
use crate::coordinator::{
    carry, complaints, entropy, hints, lineage, reaping, refill, resize, restart, rollouts,
    schemas, trim, versions,
};
use crate::stats;

/// Starts the loops that maintain the cluster and its replicas. Needs a tokio runtime.
pub(super) fn start(shared: &Shared, sight: watch::Receiver<Sight>) {
    let node = &shared.coordinator;
    let supervisor = node.supervisor();
    supervisor.spawn("voter selection", &shared.cluster, move |cluster| {
        driver::tend_voters(cluster, sight.clone())
    });
    supervisor.spawn("peer health", node, complaints::tell);
    supervisor.spawn("hinted handoff", node, hints::hand_back);
    supervisor.spawn("ownership handoff", node, carry::carry);
    supervisor.spawn("anti-entropy", node, entropy::exchange);
    supervisor.spawn("replica refill", node, refill::fill);
    supervisor.spawn("replica record", node, refill::keep_saved);
    supervisor.spawn("replica trim", node, trim::run);
    supervisor.spawn("store lineage", node, lineage::announce);
    supervisor.spawn("tombstone GC", node, reaping::reap);
    supervisor.spawn("vnode restart", node, restart::restart_failed);
    supervisor.spawn("ring resize", node, resize::tend);
    for service in node.services() {
        let service = Arc::clone(service);
        supervisor.spawn("guest versions", node, move |node| {
            versions::follow(node, Arc::clone(&service))
        });
    }
    supervisor.spawn("schema migration", node, schemas::keep_up);
    supervisor.spawn("rollouts", node, rollouts::drive);
}

/// Starts sampling for `/v1/stats`. Needs a tokio runtime.
pub(super) fn start_statistics(shared: &Shared) {
    let (node, samples) = (&shared.coordinator, Arc::clone(&shared.stats));
    node.supervisor().spawn("statistics", node, move |node| {
        stats::keep(Arc::clone(&samples), node)
    });
}
