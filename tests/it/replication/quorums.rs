//! Replica placement, per-request quorum options, and the errors when a quorum cannot be met.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::resp::{Client, Reply, line};
use tests::{Cluster, Node, signal};

use super::{
    ALWAYS, MEMORY, ReplicaValues, assert_values_everywhere, replicas, seen_down,
    set_on_all_replicas, steps,
};

#[test]
fn each_key_has_n_replicas_on_its_ring_owners_and_is_readable_from_every_node() {
    for (nodes, on) in [(1, 1), (3, 3), (5, 3)] {
        let cluster = match nodes {
            1 => Cluster::apart(1, MEMORY),
            _ => Cluster::of(nodes, MEMORY),
        };
        let owners = cluster.node(1).json("/v1/ring")["owners"].clone();
        let mut client = cluster.node(1).client();
        let mut distinct = 0;
        for n in 0..100 {
            let key = format!("k{n}");
            set_on_all_replicas(&mut client, &key, &format!("v{n}"));
            let held = replicas(&mut client, &key, "kv");
            let first = held[0].partition;
            assert_eq!(held.len(), 3, "{held:?}");
            for (nth, replica) in (0..).zip(&held) {
                assert_eq!(replica.partition, (first + nth) % 64, "{held:?}");
                let owner = &owners[replica.partition as usize];
                assert_eq!(owner.as_str(), Some(replica.node.as_str()), "{held:?}");
                assert_eq!(replica.kind, "primary", "{held:?}");
                assert_eq!(replica.values, [format!("v{n}").into_bytes()], "{held:?}");
            }
            let apart: BTreeSet<&str> = held.iter().map(|held| held.node.as_str()).collect();
            distinct += usize::from(apart.len() == on);
        }
        // 64 partitions do not divide evenly among three nodes. So at the ring's wraparound, two
        // ranges have two replicas on one node.
        assert!(distinct >= 90, "{distinct} of 100 keys are on {on} nodes");
        assert_values_everywhere(&cluster, "k", 100);
    }
}

/// Runs a traced command. Returns its reply, and the node, partition, kind and outcome of each
/// replica.
fn traced(client: &mut Client, words: &str) -> (Reply, Vec<(String, i64, String, String)>) {
    let mut parts = client.run(words).items();
    let steps = steps(parts.pop().expect("a traced reply has a result and steps"));
    (
        parts.pop().expect("a traced reply has a result and steps"),
        steps,
    )
}

#[test]
fn a_trace_has_one_step_for_each_replica_contacted() {
    let cluster = Cluster::of(3, MEMORY);
    for node in cluster.nodes() {
        let mut client = node.client();
        set_on_all_replicas(&mut client, "k", "v");
        let held = replicas(&mut client, "k", "kv");
        let all: Vec<_> = held.iter().map(step_of).collect();
        for (words, reply, asked) in [
            ("VNODE.TRACE SET k v", Reply::ok(), 3),
            ("VNODE.TRACE GET k", "v".into(), 3),
            ("VNODE.TRACE VNODE.WITH W 1 -- SET k v", Reply::ok(), 3),
            ("VNODE.WITH W 3 PW 3 -- VNODE.TRACE SET k v", Reply::ok(), 3),
            ("VNODE.TRACE VNODE.WITH R 3 -- GET k", "v".into(), 3),
            ("VNODE.WITH R 3 -- VNODE.TRACE GET k", "v".into(), 3),
            ("VNODE.WITH N 2 -- VNODE.TRACE GET k", "v".into(), 2),
            ("VNODE.TRACE VNODE.WITH N 1 -- SET k v", Reply::ok(), 1),
            // A read with `R 1` contacts only one replica.
            ("VNODE.WITH R 1 -- VNODE.TRACE GET k", "v".into(), 1),
            // When `VNODE.WITH` is nested, the innermost option takes precedence.
            (
                "VNODE.WITH N 1 -- VNODE.WITH N 2 -- VNODE.TRACE SET k v",
                Reply::ok(),
                2,
            ),
        ] {
            let (said, steps) = traced(&mut client, words);
            assert_eq!((said, &steps[..]), (reply, &all[..asked]), "{words}");
        }
    }
}

fn step_of(held: &ReplicaValues) -> (String, i64, String, String) {
    let partition = i64::from(held.partition);
    (held.node.clone(), partition, held.kind.clone(), "ok".into())
}

#[test]
fn impossible_quorum_options_are_refused_and_named_in_the_error() {
    let node = Node::in_memory();
    let mut client = node.client();
    let knows = "N, R, W, PR, PW, DW, NODE_CONFIRMS and TIMEOUT, each with a number";
    for (words, error) in [
        (
            "VNODE.WITH N 4 -- GET k",
            "ERR n=4: must be between 1 and 3, the service's number of replicas",
        ),
        (
            "VNODE.WITH N 0 -- GET k",
            "ERR n=0: must be between 1 and 3, the service's number of replicas",
        ),
        (
            "VNODE.WITH R 4 -- GET k",
            "ERR r=4: must be between 1 and n=3",
        ),
        (
            "VNODE.WITH R 4 -- KEYS *",
            "ERR r=4: must be between 1 and n=3",
        ),
        (
            "VNODE.WITH R 0 -- GET k",
            "ERR r=0: must be between 1 and n=3",
        ),
        (
            "VNODE.WITH W 0 -- SET k v",
            "ERR w=0: must be between 1 and n=3",
        ),
        (
            "VNODE.WITH PR 4 -- GET k",
            "ERR pr=4: must be between 0 and n=3",
        ),
        (
            "VNODE.WITH PW 4 -- SET k v",
            "ERR pw=4: must be between 0 and n=3",
        ),
        (
            "VNODE.WITH DW 4 -- SET k v",
            "ERR dw=4: must be between 0 and n=3",
        ),
        (
            "VNODE.WITH NODE_CONFIRMS 4 -- SET k v",
            "ERR node_confirms=4: must be between 0 and n=3",
        ),
        (
            "VNODE.WITH N 1 R 2 -- GET k",
            "ERR r=2: must be between 1 and n=1",
        ),
        (
            "VNODE.WITH R 2",
            "ERR VNODE.WITH needs a -- before the command",
        ),
        (
            "VNODE.WITH GET k",
            "ERR VNODE.WITH needs a -- before the command",
        ),
        (
            "VNODE.WITH X 1 -- GET k",
            "invalid option 'X 1'; the options are",
        ),
        (
            "VNODE.WITH FOO -- GET k",
            "unknown option 'FOO'; the options are",
        ),
        (
            "VNODE.WITH R -- GET k",
            "'R' needs a number; the options are",
        ),
        ("VNODE.WITH R many -- GET k", knows),
        ("VNODE.WITH R 256 -- GET k", knows),
        ("VNODE.WITH R -1 -- GET k", knows),
        (
            "VNODE.WITH R 2 -- PING",
            "ERR 'PING' is not a guest command",
        ),
        (
            "VNODE.WITH R 2 -- GET",
            "ERR wrong number of arguments for 'get' command",
        ),
    ] {
        let Reply::Error(text) = client.run(words) else {
            panic!("{words} was not refused")
        };
        assert!(text.contains(error), "{words}: {text}");
    }
    // A single node has all three replicas of each key, but counts as one node for `NODE_CONFIRMS`.
    assert_eq!(
        client.run("VNODE.WITH W 3 PW 3 DW 3 -- SET k v"),
        Reply::ok()
    );
    let reply = client.run("VNODE.WITH NODE_CONFIRMS 2 -- SET k v");
    assert!(
        reply.text().starts_with(
            "NOREPLICAS wanted w=2 node_confirms=2, but the only available replicas are "
        ),
        "{reply:?}"
    );
}

/// Runs a command over HTTP.
fn post(node: &Node, command: &str, body: &Value) -> (u16, Value) {
    let path = format!("/v1/services/kv/commands/{command}");
    let (status, body) = node.post(&path, &body.to_string());
    (
        status,
        serde_json::from_str(&body).expect("the text is valid JSON"),
    )
}

#[test]
fn quorum_options_work_over_http() {
    let cluster = Cluster::of(3, MEMORY);
    let node = cluster.node(2);
    let held = |body: &Value| body["replicas"].as_array().map_or(0, Vec::len);
    let all = json!({"args": ["k", "v"], "w": 3, "pw": 3, "dw": 3, "node_confirms": 3, "timeout_ms": 900, "trace": true});
    let (status, body) = post(node, "SET", &all);
    assert_eq!(
        (status, &body["value"], held(&body)),
        (200, &json!("OK"), 3),
        "{body}"
    );
    let (status, body) = post(
        node,
        "GET",
        &json!({"args": ["k"], "r": 3, "pr": 3, "trace": true}),
    );
    assert_eq!(
        (status, &body["value"], held(&body)),
        (200, &json!("v"), 3),
        "{body}"
    );
    let (status, body) = post(node, "GET", &json!({"args": ["k"], "n": 1, "trace": true}));
    assert_eq!(
        (status, &body["value"], held(&body)),
        (200, &json!("v"), 1),
        "{body}"
    );
    let (status, body) = post(node, "GET", &json!({"args": ["k"], "r": 4}));
    assert_eq!(
        (status, body["code"].as_str()),
        (400, Some("ERR")),
        "{body}"
    );
    assert_eq!(body["detail"], "r=4: must be between 1 and n=3");
}

/// For each preference list position, finds a key that has node `name` at that position. Each key's
/// replicas are on three different nodes.
fn keys_with_one_at(client: &mut Client, name: &str) -> BTreeMap<usize, String> {
    let mut found = BTreeMap::new();
    for n in 0..200 {
        let key = format!("k{n}");
        let held = replicas(client, &key, "kv");
        let nodes: BTreeSet<&str> = held.iter().map(|held| held.node.as_str()).collect();
        if let (3, Some(place)) = (nodes.len(), held.iter().position(|held| held.node == name)) {
            found.entry(place).or_insert(key);
        }
    }
    found
}

#[test]
fn a_command_whose_quorum_needs_a_dead_owner_fails_at_once_and_writes_nothing() {
    let mut cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    let keys = keys_with_one_at(&mut client, "node3@test");
    assert_eq!(keys.len(), 3, "{keys:?}");
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    for key in keys.values() {
        for (command, wanted) in [
            (format!("VNODE.WITH PW 3 -- SET {key} kept"), "w=2 pw=3"),
            (format!("VNODE.WITH PW 3 W 3 -- SET {key} kept"), "w=3 pw=3"),
            (
                format!("VNODE.WITH NODE_CONFIRMS 3 -- SET {key} kept"),
                "w=2 node_confirms=3",
            ),
            (format!("VNODE.WITH PR 3 -- GET {key}"), "r=2 pr=3"),
            (
                format!("VNODE.WITH NODE_CONFIRMS 3 R 1 -- GET {key}"),
                "r=1 node_confirms=3",
            ),
        ] {
            let asked = Instant::now();
            let text = client.run(&command).text();
            // The refusal must not wait for the request timeout.
            assert!(
                asked.elapsed() < Duration::from_secs(10),
                "{command}: {:?}",
                asked.elapsed()
            );
            assert!(
                text.starts_with(&format!("NOREPLICAS wanted {wanted}, ")),
                "{command}: {text}"
            );
            assert!(
                !text.contains("timeout"),
                "the refusal must not be due to a timeout: {text}"
            );
            let all = text.contains("(fallback, node3@test is down)")
                && text.contains("node1@test")
                && text.contains("node2@test");
            assert!(all, "{command}: {text}");
            let written = command.contains("SET");
            assert_eq!(text.ends_with("; nothing was written"), written, "{text}");
        }
        // The fallback counts towards the quorum, unless the `PW` option excludes it.
        for command in [
            "VNODE.WITH W 3 -- SET",
            "VNODE.WITH PW 2 W 3 -- SET",
            "VNODE.WITH W 1 -- SET",
        ] {
            assert_eq!(client.run(&format!("{command} {key} other")), Reply::ok());
        }
        assert_eq!(client.run(&format!("SET {key} v")), Reply::ok());
        assert_eq!(
            client.run(&format!("VNODE.WITH R 3 PR 2 -- GET {key}")),
            "v".into()
        );
        // A refused write must have no effect, so that a retry is not applied twice.
        for _ in 0..3 {
            let refused = client.run(&format!("VNODE.WITH PW 3 -- INCR {key}"));
            assert!(refused.is_error("NOREPLICAS"), "{refused:?}");
        }
        assert_eq!(client.run(&format!("COUNT {key}")), 0.into());
        let held = replicas(&mut client, key, "kv");
        assert!(held.iter().all(|held| held.values == [b"v"]), "{held:?}");
    }
    let (status, body) = post(
        cluster.node(1),
        "SET",
        &json!({"args": [&keys[&0], "v"], "pw": 3}),
    );
    assert_eq!(
        (status, body["code"].as_str()),
        (503, Some("NOREPLICAS")),
        "{body}"
    );
}

#[test]
fn a_write_reported_as_undelivered_is_not_applied() {
    let mut cluster = Cluster::of(3, ALWAYS);
    let mut client = cluster.node(1).client();
    cluster.kill(2);
    cluster.kill(3);
    // Until the killed nodes are detected as down, a write can fail in two ways: its coordinating
    // replica is unreachable, or too few replicas respond.
    let mut refused = Vec::new();
    for n in 0..300 {
        match client.run(&format!("SET early{n} v")) {
            Reply::Error(text) if text.contains("cannot be reached; retry") => refused.push(n),
            Reply::Error(text) => assert!(
                text.starts_with("TIMEOUT") && text.contains(" may have "),
                "{text}"
            ),
            reply => assert_eq!(reply, Reply::ok()),
        }
    }
    println!("{} of 300 refused", refused.len());
    seen_down(&cluster, &[2, 3]);
    for n in refused {
        assert_eq!(client.run(&format!("GET early{n}")), Reply::Nil, "early{n}");
    }
}

/// Every API that shows a key's replicas lists the owners first, then the fallbacks.
#[test]
fn all_apis_list_a_keys_replicas_in_the_same_order() {
    let mut cluster = Cluster::of(4, MEMORY);
    cluster.kill(4);
    seen_down(&cluster, &[4]);
    let node = cluster.node(1);
    let mut client = node.client();
    let mut mixed = 0;
    for n in 0..60 {
        let key = format!("k{n}");
        type Entry = (u64, String, String);
        let held = replicas(&mut client, &key, "kv").into_iter();
        let held: Vec<Entry> = held
            .map(|held| (held.partition.into(), held.node, held.kind))
            .collect();
        let entry = |entry: Reply| {
            let parts = entry.items();
            let partition = u64::try_from(parts[0].int()).expect("the number is in range");
            (partition, parts[1].text(), parts[2].text())
        };
        let listed = client.run(&format!("VNODE.PREFLIST {key}")).items();
        let listed: Vec<Entry> = listed.into_iter().map(entry).collect();
        assert_eq!(listed, held, "{key}");
        let body = node.json(&format!("/v1/ring/preflist?key={key}"));
        let text = |value: &Value| {
            value
                .as_str()
                .expect("the JSON field is a string")
                .to_owned()
        };
        let shown = body["replicas"]
            .as_array()
            .expect("the JSON field is an array")
            .iter();
        let shown: Vec<Entry> = shown
            .map(|one| {
                let partition = one["partition"]
                    .as_u64()
                    .expect("the JSON field is a number");
                (partition, text(&one["node"]), text(&one["kind"]))
            })
            .collect();
        assert_eq!(shown, held, "{key}");
        mixed += usize::from(held.iter().any(|(_, _, kind)| kind == "fallback"));
    }
    assert!(mixed > 0, "no preflist has a fallback for node4");
}

#[test]
fn a_fallback_for_a_stalled_owner_does_not_count_towards_pw() {
    let cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    // Pick a key that has a replica on each node and is not coordinated by node 3.
    let mut fits = |key: &String| {
        let held = replicas(&mut client, key, "kv");
        let nodes = BTreeSet::from_iter(held.iter().map(|held| &held.node));
        held[0].node != "node3@test" && nodes.len() == 3
    };
    let mut keys = (0..).map(|n| format!("k{n}"));
    let key = keys
        .find(|key| fits(key))
        .expect("some key has a matching preflist");
    let frozen = cluster.node(3).pid().to_string();
    signal("STOP", &frozen);
    let reply = client.run(&format!("VNODE.WITH PW 3 TIMEOUT 5000 -- SET {key} v"));
    assert!(reply.text().contains("wanted w=2 pw=3"), "{reply:?}");
    signal("CONT", &frozen);
    cluster.agree();
}

#[test]
fn the_wait_command_returns_the_number_of_other_nodes_that_have_the_write() {
    let mut cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    assert_eq!(client.run("WAIT 1 0"), Reply::Int(0));
    for write in ["SET k v", "DEL k l"] {
        assert!(!matches!(client.run(write), Reply::Error(_)));
        assert!(client.run("WAIT 1 0").int() >= 1, "{write}");
    }
    assert_eq!(client.run("VNODE.WITH W 1 -- SET k v"), Reply::ok());
    assert!(
        client.run("WAIT 1 0").int() >= 1,
        "WAIT must wait for a second replica after a write with W 1"
    );
    cluster.kill(2);
    cluster.kill(3);
    seen_down(&cluster, &[2, 3]);
    for write in ["SET k v", "DEL k l"] {
        assert!(!matches!(client.run(write), Reply::Error(_)));
        assert_eq!(
            client.run("WAIT 1 100"),
            Reply::Int(0),
            "{write}: WAIT must count no replica when all peers are down"
        );
    }
}

/// A node that forwards a write replies to the client as soon as its own replica has the rows. It
/// must still free the in-flight slot that the forwarded request occupies on the peer link.
#[test]
fn forwarded_writes_release_their_in_flight_slots_on_the_peer_connection() {
    let cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    let mut is_forwarded = |key: &String| replicas(&mut client, key, "kv")[0].node != "node1@test";
    let mut keys = (0..).map(|n| format!("k{n}"));
    let key = keys
        .find(|key| is_forwarded(key))
        .expect("some key has a matching preflist");
    // Send 70 000 writes, which is more than the 65 536 requests that a link allows in flight.
    for round in 0..70 {
        let writes = (0..1000).map(|nth| line(&format!("SET {key} {round}-{nth}")));
        let replies = client.pipeline(&writes.collect::<Vec<_>>());
        assert!(replies.iter().all(|reply| *reply == Reply::ok()));
    }
    assert_eq!(client.run(&format!("GET {key}")), "69-999".into());
}
