//! The metrics of members, peers, the ring and replication.

use std::collections::BTreeSet;
use std::fmt;

use vnode_ring::{MemberStatus, Role, View};
use vnode_runtime::Runtime;
use vnode_runtime::observe::counters::ReplicaOutcome;
use vnode_runtime::replication::hints;

use super::family::Exposition;
use crate::coordinator::Coordinator;

pub(super) fn encode(node: &Coordinator, out: &mut Exposition<'_>) -> fmt::Result {
    let view = node.runtime.view();
    members(node, &view, out)?;
    ring(node, &view, out)?;
    replication(&node.runtime, out)
}

fn members(node: &Coordinator, view: &View, out: &mut Exposition<'_>) -> fmt::Result {
    let members = view.map().members();
    let counts = MemberStatus::ALL.map(|status| {
        let count = members.values().filter(|one| one.status == status).count();
        (status.to_string(), count)
    });
    let series = counts
        .iter()
        .map(|(status, n)| ([("status", &**status)], *n));
    out.gauges("members", "Members of the cluster")?
        .extend(series)?;

    let help = "1 if this node considers the member up, otherwise 0";
    let peers = members.keys().filter(|peer| *peer != view.me());
    let series = peers.map(|peer| ([("peer", peer.as_str())], view.is_seen(peer)));
    out.gauges("peer_up", help)?.extend(series)?;

    let readings = node.health.clocks.readings(view);
    let readings = || {
        readings
            .iter()
            .map(|(peer, one)| ([("peer", peer.as_str())], one))
    };
    let help = "Round-trip time of the latest probe of the member";
    let series = readings().map(|(peer, one)| (peer, one.round_trip.as_secs_f64()));
    out.gauges("peer_rtt_seconds", help)?.extend(series)?;
    let help = "How far the system clock is ahead of the time that this node uses";
    let error_ms = node.runtime.clock.error_ms();
    out.gauge("clock_error_seconds", help, error_ms as f64 / 1000.0)?;
    let help = "How far the member's system clock is ahead of this node's";
    let series = readings().map(|(peer, one)| (peer, one.skew_ms as f64 / 1000.0));
    out.gauges("peer_clock_skew_seconds", help)?.extend(series)
}

fn ring(node: &Coordinator, view: &View, out: &mut Exposition<'_>) -> fmt::Result {
    let map = view.map();
    let is_ready = map.transfers().is_empty()
        && map.resize().is_none()
        && view.claimant().is_some()
        && view.ring().owners().iter().all(|owner| view.is_seen(owner));
    let help = "1 if all partition owners are up, a Raft leader is known and no partition is \
                changing owner, otherwise 0";
    out.gauge("ring_ready", help, is_ready)?;
    let help = "Number of changes of partition owners that this node has seen";
    out.counter("ring_changes", help, node.observer.ring_changes())?;

    let owned = || view.ring().partitions_of(view.me());
    let leaving = owned().filter(|one| map.transfers().contains_key(one));
    let leaving = leaving.count();
    let hints = hints::due(&node.runtime);
    let fallbacks: BTreeSet<_> = hints.iter().map(|hint| hint.partition).collect();
    let kinds = [
        ("primary", owned().count() - leaving),
        ("handing_off", leaving),
        ("fallback", fallbacks.len()),
    ];
    let help = "Number of partitions that this node owns, hands off, or holds hints for";
    let series = kinds.map(|(kind, count)| ([("kind", kind)], count));
    out.gauges("ring_partitions", help)?.extend(series)?;
    let help = "Number of live rows that this node holds for partitions of other nodes";
    let keys: u64 = hints.iter().map(|hint| hint.objects).sum();
    out.gauge("hinted_keys", help, keys)
}

fn replication(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
    let observations = &runtime.observations;
    let series = [Role::Primary, Role::Fallback].map(|role| {
        ReplicaOutcome::ALL.map(|(outcome, label)| {
            let executors = observations.replica_requests.iter();
            let count: u64 = executors.map(|one| one.get(role, outcome)).sum();
            ([("kind", role.word()), ("outcome", label)], count)
        })
    });
    let help = "Number of requests to replicas for quorum reads and writes of causal services";
    out.counters("replica_requests", help)?
        .extend(series.into_iter().flatten())?;
    let help = "Number of commands from this node's clients that failed with NOREPLICAS";
    let failures = observations.refusals.no_replicas();
    out.counter("quorum_failures", help, failures)?;
    let help = "Number of rows sent to stale replicas by read repair";
    let [(_, by_reads), ..] = runtime.repairs.counts();
    out.counter("read_repairs", help, by_reads)
}
