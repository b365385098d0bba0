//! The metrics of members, peers, the ring and replication.

use std::collections::BTreeSet;
use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;
use vnode_ring::{MemberStatus, Role, View};
use vnode_runtime::Runtime;
use vnode_runtime::observe::counters::ReplicaOutcome;
use vnode_runtime::replication::hints;

use super::family::{counter, counters, gauge, gauges, int};
use crate::coordinator::Coordinator;

pub(super) fn encode(node: &Coordinator, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let view = node.runtime.view();
    members(node, &view, encoder)?;
    ring(node, &view, encoder)?;
    replication(&node.runtime, encoder)
}

fn members(node: &Coordinator, view: &View, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let members = view.map().members();
    let counts = MemberStatus::ALL.map(|status| {
        let count = members.values().filter(|one| one.status == status).count();
        (status.to_string(), int(count))
    });
    let series = counts
        .iter()
        .map(|(status, n)| ([("status", &**status)], *n));
    gauges(encoder, "members", "Members of the cluster", series)?;

    let help = "1 if this node considers the member up, otherwise 0";
    let peers = members.keys().filter(|peer| *peer != view.me());
    let series = peers.map(|peer| ([("peer", peer.as_str())], i64::from(view.is_seen(peer))));
    gauges(encoder, "peer_up", help, series)?;

    let readings = node.health.clocks.readings(view);
    let readings = || {
        readings
            .iter()
            .map(|(peer, one)| ([("peer", peer.as_str())], one))
    };
    let help = "Round-trip time of the latest probe of the member";
    let series = readings().map(|(peer, one)| (peer, one.round_trip.as_secs_f64()));
    gauges(encoder, "peer_rtt_seconds", help, series)?;
    let help = "How far the system clock is ahead of the time that this node uses";
    let error_ms = node.runtime.clock.error_ms();
    gauge(
        encoder,
        "clock_error_seconds",
        help,
        error_ms as f64 / 1000.0,
    )?;
    let help = "How far the member's system clock is ahead of this node's";
    let series = readings().map(|(peer, one)| (peer, one.skew_ms as f64 / 1000.0));
    gauges(encoder, "peer_clock_skew_seconds", help, series)
}

fn ring(node: &Coordinator, view: &View, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let map = view.map();
    let is_ready = map.transfers().is_empty()
        && map.resize().is_none()
        && view.claimant().is_some()
        && view.ring().owners().iter().all(|owner| view.is_seen(owner));
    let help = "1 if all partition owners are up, a Raft leader is known and no partition is \
                changing owner, otherwise 0";
    gauge(encoder, "ring_ready", help, i64::from(is_ready))?;
    let help = "Number of changes of partition owners that this node has seen";
    counter(encoder, "ring_changes", help, node.observer.ring_changes())?;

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
    let series = kinds.map(|(kind, count)| ([("kind", kind)], int(count)));
    gauges(encoder, "ring_partitions", help, series)?;
    let help = "Number of live rows that this node holds for partitions of other nodes";
    let keys: u64 = hints.iter().map(|hint| hint.objects).sum();
    gauge(encoder, "hinted_keys", help, int(keys))
}

fn replication(runtime: &Runtime, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let observations = &runtime.observations;
    let series = [Role::Primary, Role::Fallback].map(|role| {
        ReplicaOutcome::ALL.map(|(outcome, label)| {
            let executors = observations.replica_requests.iter();
            let count: u64 = executors.map(|one| one.get(role, outcome)).sum();
            ([("kind", role.word()), ("outcome", label)], count)
        })
    });
    let help = "Number of requests to replicas for quorum reads and writes of causal services";
    counters(
        encoder,
        "replica_requests",
        help,
        series.into_iter().flatten(),
    )?;
    let help = "Number of commands from this node's clients that failed with NOREPLICAS";
    let failures = observations.refusals.no_replicas();
    counter(encoder, "quorum_failures", help, failures)?;
    let help = "Number of rows sent to stale replicas by read repair";
    let [(_, by_reads), ..] = runtime.repairs.counts();
    counter(encoder, "read_repairs", help, by_reads)
}
