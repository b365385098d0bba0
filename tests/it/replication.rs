//! Replication in causal services: quorums, data safety when nodes die, and replica convergence.
//! `nemesis.rs` tests all of these together.

use serde_json::Value;
use tests::resp::{Client, Reply};
use tests::{Cluster, Node, eventually, up};

mod aliases;
mod causality;
mod completeness;
mod coverage;
mod durable_writes;
mod faults;
mod healing;
pub(crate) mod nemesis;
mod operations;
pub(crate) mod operator;
mod placement;
mod quorums;
mod repair;
mod restored;
mod returning;
mod sessions;
mod stalls;
mod tombstones;
mod upgrade;

const MEMORY: &[&str] = &["--storage", "memory"];

/// Flags that sync every write to disk, so that acknowledged writes survive an immediate kill. An
/// isolated node hosts all of a key's replicas as fallbacks, so without these flags it could
/// acknowledge a write that is on no disk.
const ALWAYS: &[&str] = &["--sync", "always"];

/// One replica's values for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReplicaValues {
    node: String,
    partition: u32,
    kind: String,
    /// The replica's values in sorted order. Empty if the replica has none or did not answer.
    values: Vec<Vec<u8>>,
    /// The error code, if the replica returned an error instead of values.
    error: Option<String>,
}

impl ReplicaValues {
    fn of(replica: Reply) -> ReplicaValues {
        let parts = replica.items();
        let (mut values, mut error) = (Vec::new(), None);
        match &parts[3] {
            Reply::Array(items) => {
                let bytes = |item: &Reply| match item {
                    Reply::Bulk(bytes) => bytes.clone(),
                    other => panic!("expected a bulk string: {other:?}"),
                };
                values = items.iter().map(bytes).collect();
                values.sort();
            }
            other => error = Some(other.text()),
        }
        ReplicaValues {
            node: parts[0].text(),
            partition: u32::try_from(parts[1].int()).expect("the number is in range"),
            kind: parts[2].text(),
            values,
            error,
        }
    }
}

/// Each replica's values for a key, in preference list order.
fn replicas(client: &mut Client, key: &str, service: &str) -> Vec<ReplicaValues> {
    let reply = client.call(&["VNODE.REPLICAS", key, "SERVICE", service]);
    reply.items().into_iter().map(ReplicaValues::of).collect()
}

/// Whether all replicas are owners, not fallbacks, and hold the same values.
fn equal(held: &[ReplicaValues]) -> bool {
    let same = |one: &ReplicaValues| {
        one.kind == "primary" && one.error.is_none() && one.values == held[0].values
    };
    held.iter().all(same)
}

/// The hinted handoffs that a node reports as still to be sent.
fn hints(node: &Node) -> Vec<Value> {
    let view = node.json("/v1/transfers");
    let all = view["transfers"]
        .as_array()
        .expect("the JSON field is an array")
        .iter();
    all.filter(|one| one["kind"] == "hinted" && one["from"] == node.name.as_str())
        .cloned()
        .collect()
}

/// Waits until no running node has hints left.
fn await_no_hints(cluster: &Cluster) {
    eventually("all hints to be handed off to their owners", || {
        let gone = |node: &Node| hints(node).is_empty();
        cluster.alive().all(gone).then_some(())
    });
}

/// The number of rows that a node sent to repair other replicas. `noticed` is the metric label that
/// selects the repair mechanism, such as hinted handoff or anti-entropy.
fn healed(node: &Node, noticed: &str) -> u64 {
    let name = format!("vnode_healed_rows_total{{noticed=\"{noticed}\"}}");
    let count = node.metric(&name).expect("the node exports the metric");
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the count is small enough for an f64 to hold exactly"
    )]
    let count = count as u64;
    count
}

/// Waits until all running nodes see the nodes in `gone` as down.
fn seen_down(cluster: &Cluster, gone: &[usize]) {
    let gone = |name: &&str| {
        let named = |number: &usize| *name == format!("node{number}@test");
        gone.iter().any(named)
    };
    eventually("the other nodes to see the node as down", || {
        let seen = |node: &Node| {
            // Skip the nodes listed in `gone`: they may be stopped by SIGSTOP and would not answer.
            gone(&node.name.as_str()) || !up(&node.json("/v1/cluster")).iter().any(gone)
        };
        cluster.alive().all(seen).then_some(())
    });
}

/// Waits until every running node is ready. A restarted node prints its banner earlier, before it
/// has caught up and opened its data links.
fn await_ready(cluster: &Cluster) {
    eventually("all nodes to be ready", || {
        let is_ready = |node: &Node| node.get("/readyz").0 == 200;
        cluster.alive().all(is_ready).then_some(())
    });
}

/// Runs a command with `R 3 W 3`.
fn with_all(client: &mut Client, command: &[&str]) -> Reply {
    client.call(&[&["VNODE.WITH", "R", "3", "W", "3", "--"], command].concat())
}

/// Sets a key on three replicas, and retries missed quorums. Use it only while a fault that the
/// test has caused is active.
fn set_despite_fault(client: &mut Client, key: &str, value: &str) {
    let reply = eventually("three replicas to answer", || {
        let reply = with_all(client, &["SET", key, value]);
        let lacks = matches!(&reply, Reply::Error(why) if why.starts_with("NOREPLICAS") || why.starts_with("TIMEOUT wanted"));
        (!lacks).then_some(reply)
    });
    assert_eq!(reply, Reply::ok(), "{key}");
}

/// Sets a key on all of its replicas.
fn set_on_all_replicas(client: &mut Client, key: &str, value: &str) {
    let reply = with_all(client, &["SET", key, value]);
    assert_eq!(reply, Reply::ok(), "{key}");
}

/// Asserts that every running node returns `v{n}` for the key `{prefix}{n}`, for each n below
/// `count`.
fn assert_values_everywhere(cluster: &Cluster, prefix: &str, count: usize) {
    for node in cluster.alive() {
        let mut client = node.client();
        for n in 0..count {
            let value = client.run(&format!("GET {prefix}{n}"));
            assert_eq!(
                value,
                format!("v{n}").as_str().into(),
                "{prefix}{n} through {}",
                node.name
            );
        }
    }
}

/// Parses the trace of a built-in guest. Returns `(node, partition, kind, outcome)` for each step.
fn steps(trace: Reply) -> Vec<(String, i64, String, String)> {
    let step = |step: Reply| {
        let parts = step.items();
        assert!(
            parts[4].int() >= 0,
            "a step's duration must not be negative"
        );
        let text = |nth: usize| parts[nth].text();
        if text(3) == "ok" {
            assert_eq!(text(5), env!("CARGO_PKG_VERSION"), "{parts:?}");
        }
        (text(0), parts[1].int(), text(2), text(3))
    };
    trace.items().into_iter().map(step).collect()
}

/// Waits until, for each of the first `count` keys, all replicas are owners and hold the same
/// values.
fn all_equal(cluster: &Cluster, prefix: &str, count: usize) {
    let mut client = cluster.node(1).client();
    for n in 0..count {
        let key = format!("{prefix}{n}");
        eventually(&format!("the replicas of {key} to be equal"), || {
            equal(&replicas(&mut client, &key, "kv")).then_some(())
        });
    }
}

/// The sum of [`healed`] over all running nodes.
fn healed_by_all(cluster: &Cluster, noticed: &str) -> u64 {
    cluster.alive().map(|node| healed(node, noticed)).sum()
}
