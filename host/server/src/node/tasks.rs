//! The background loops of a node. Each runs under the supervisor, which restarts it on a panic.

use std::sync::Arc;

use tokio::sync::watch;
use vnode_cluster::damping::Sight;
use vnode_cluster::driver::tend_voters;
use vnode_handoff::{hinted, ownership, refill, resize, trim};
use vnode_rollout::{driver, schemas, versions};
use vnode_runtime::replication::state::persist;
use vnode_runtime::replication::{anti_entropy, lineage, tombstone_gc};
use vnode_runtime::scheduler::restart;

use super::Shared;
use crate::health::gossip;
use crate::stats;

/// Starts the loops that maintain the cluster and its replicas. Needs a tokio runtime.
pub(super) fn start(node: &Shared, sight: watch::Receiver<Sight>) {
    let (runtime, handoff, rollouts) = (node.runtime(), node.handoff(), node.rollouts());
    let supervisor = &node.health().supervisor;
    supervisor.spawn("voter selection", &node.cluster, move |cluster| {
        tend_voters(cluster, sight.clone())
    });
    supervisor.spawn("peer health", node.health(), gossip::tell);
    supervisor.spawn("hinted handoff", handoff, hinted::hand_back);
    supervisor.spawn("ownership handoff", handoff, ownership::carry);
    supervisor.spawn("anti-entropy", runtime, anti_entropy::exchange);
    supervisor.spawn("replica refill", handoff, refill::fill);
    supervisor.spawn("replica record", runtime, persist::keep_saved);
    supervisor.spawn("replica trim", handoff, trim::run);
    supervisor.spawn("store lineage", runtime, lineage::announce);
    supervisor.spawn("tombstone GC", runtime, tombstone_gc::reap);
    supervisor.spawn("vnode restart", runtime, restart::restart_failed);
    supervisor.spawn("ring resize", &node.coordinator.resizer, resize::tend);
    for service in runtime.services() {
        let service = Arc::clone(service);
        supervisor.spawn("guest versions", rollouts, move |rollouts| {
            versions::follow(rollouts, Arc::clone(&service))
        });
    }
    supervisor.spawn("schema migration", runtime, schemas::keep_up);
    supervisor.spawn("rollouts", rollouts, driver::drive);
}

/// Starts sampling for `/v1/stats`. Needs a tokio runtime.
pub(super) fn start_statistics(node: &Shared) {
    let (samples, supervisor) = (Arc::clone(&node.stats), &node.health().supervisor);
    supervisor.spawn("statistics", &node.coordinator, move |coordinator| {
        stats::keep(Arc::clone(&samples), coordinator)
    });
}
