//! Follows the riak_core tutorial's chapter on fault tolerance, with a hundred keys. An owner is
//! killed, and fallbacks accept its writes. Hinted handoff must return those writes to the owner,
//! even if other nodes are killed meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use tests::resp::{Client, Reply};
use tests::{Cluster, Node, eventually, signal};

use super::healing::check_history;
use super::sessions::{Run, lossless_workloads};
use super::{
    ALWAYS, MEMORY, all_equal, assert_values_everywhere, await_no_hints, await_ready, healed,
    healed_by_all, hints, replicas, seen_down, set_despite_fault, set_on_all_replicas, with_all,
};

/// Starts three nodes with a hundred keys, kills node 3 and waits until it is seen as down.
fn without_the_third() -> Cluster {
    let mut cluster = Cluster::of(3, ALWAYS);
    let mut client = cluster.node(1).client();
    for n in 0..100 {
        set_on_all_replicas(&mut client, &format!("k{n}"), "old");
    }
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    cluster
}

/// Sets the first `count` keys, using the nodes in `through` in turn. Every write must succeed.
fn write(cluster: &Cluster, through: &[usize], count: usize) {
    let clients = through.iter().map(|number| cluster.node(*number).client());
    let mut clients: Vec<_> = clients.collect();
    let several = clients.len();
    for n in 0..count {
        let reply = clients[n % several].run(&format!("SET k{n} v{n}"));
        assert_eq!(reply, Reply::ok(), "k{n}");
    }
}

/// When a paused node resumes, its sockets hold commands that timed out long ago. Running them
/// would undo later writes.
#[test]
fn a_resumed_node_does_not_run_commands_that_timed_out() {
    let soon = ["--request-timeout", "1s", "--command-budget", "1s"];
    let cluster = Cluster::of(3, &[MEMORY, &soon].concat());
    let mut client = cluster.node(1).client();
    // Retry the initial writes too, although no fault is injected yet: a busy machine can exceed
    // the short timeout.
    for n in 0..100 {
        set_despite_fault(&mut client, &format!("k{n}"), "old");
    }
    let stopped = cluster.node(3).pid().to_string();
    signal("STOP", &stopped);
    send_failing_deletes(&cluster, &mut client);
    for n in 0..100 {
        set_despite_fault(&mut client, &format!("k{n}"), "new");
    }
    signal("CONT", &stopped);
    cluster.agree();
    await_no_hints(&cluster);
    through_all_hold(&cluster, "new");
}

/// During a network partition, data sent to a node stays in the sender's kernel buffer. The kernel
/// must not deliver timed-out commands from that buffer once the partition heals.
#[test]
fn commands_that_timed_out_in_a_network_partition_do_not_run_after_it_heals() {
    let soon = ["--request-timeout", "1s", "--command-budget", "1s"];
    let Some(cluster) = Cluster::in_network(3, &[MEMORY, &soon].concat()) else {
        return;
    };
    let mut client = cluster.node(1).client();
    // Retry these writes, because a busy machine can exceed the short request timeout even before
    // the network is cut.
    for n in 0..100 {
        set_despite_fault(&mut client, &format!("k{n}"), "old");
    }
    cluster.network().cut(&[3], &[1, 2]);
    send_failing_deletes(&cluster, &mut client);
    for n in 0..100 {
        let reply = client.run(&format!("SET k{n} new"));
        assert_eq!(reply, Reply::ok(), "k{n}");
    }
    // TCP retransmits with exponential backoff. Wait until the next retransmission is more than 4 s
    // away, so that node 3 receives the new values before the stale deletes arrive.
    let patient = |left: &Duration| *left > Duration::from_secs(4);
    eventually("the TCP retransmission backoff to exceed 4 s", || {
        pending_retransmissions(cluster.node(1))
            .iter()
            .all(patient)
            .then_some(())
    });
    cluster.network().heal();
    eventually("the kernel to finish with the closed connections", || {
        pending_retransmissions(cluster.node(1))
            .is_empty()
            .then_some(())
    });
    cluster.agree();
    await_no_hints(&cluster);
    through_all_hold(&cluster, "new");
}

/// Sends deletes for keys `k0` to `k99` while node 3 is unresponsive, so that some of the deletes
/// fail. Returns once node 3 is seen as down.
fn send_failing_deletes(cluster: &Cluster, client: &mut Client) {
    let deletes: String = (0..100).map(|n| format!("DEL k{n}\r\n")).collect();
    client.send(deletes.as_bytes());
    let given_up = (0..100).filter(|_| matches!(client.reply(), Reply::Error(_)));
    assert!(
        given_up.count() > 0,
        "the deletes that node3 coordinates must fail"
    );
    seen_down(cluster, &[3]);
}

/// The time until the next retransmission, for each connection that the node has closed with
/// unacknowledged data.
fn pending_retransmissions(node: &Node) -> Vec<Duration> {
    const CLOSED: &str = "04";
    let connections = std::fs::read_to_string(format!("/proc/{}/net/tcp", node.pid()));
    let connections = connections.expect("/proc lists the TCP connections");
    let closed = connections.lines().filter_map(|line| {
        let mut fields = line.split_whitespace().skip(3);
        let (state, _queues, timer) = (fields.next()?, fields.next()?, fields.next()?);
        let (_, hundredths) = timer.split_once(':').filter(|_| state == CLOSED)?;
        let hundredths = u64::from_str_radix(hundredths, 16).ok()?;
        Some(Duration::from_millis(hundredths * 10))
    });
    closed.collect()
}

/// Asserts that every node returns `value` for all hundred keys.
fn through_all_hold(cluster: &Cluster, value: &str) {
    for node in cluster.nodes() {
        let mut client = node.client();
        for n in 0..100 {
            let read = client.run(&format!("GET k{n}"));
            assert_eq!(read, value.into(), "k{n} through {}", node.name);
        }
    }
}

#[test]
fn keys_stay_available_while_an_owner_is_down_and_hints_are_handed_off_when_it_returns() {
    let mut cluster = without_the_third();
    for number in [1, 2] {
        let mut client = cluster.node(number).client();
        for n in 0..100 {
            let value = client.run(&format!("GET k{n}"));
            assert_eq!(value, "old".into(), "k{n} through node {number}");
        }
    }
    write(&cluster, &[1, 2], 120);
    assert_values_everywhere(&cluster, "k", 120);
    let waiting: Vec<_> = [1, 2].map(|number| hints(cluster.node(number))).concat();
    assert!(!waiting.is_empty());
    for hint in &waiting {
        assert_eq!(hint["to"], "node3@test", "{hint}");
        assert_eq!(hint["state"], "waiting", "{hint}");
        assert_eq!(hint["reason"], "node3@test is not up", "{hint}");
        assert!(hint["objects"].as_u64() > Some(0), "{hint}");
        assert!(hint["bytes"].as_u64() > Some(0), "{hint}");
    }
    let listing = cluster.node(1).must(&["transfers"]);
    assert!(listing.contains("node3@test"), "{listing}");
    let status = cluster.node(1).client().run("VNODE.STATUS");
    assert_eq!(status.at("verdict"), Some(&"degraded".into()), "{status:?}");
    let objects = |hint: &serde_json::Value| {
        hint["objects"]
            .as_u64()
            .expect("the JSON field is a number")
    };
    let objects: u64 = waiting.iter().map(objects).sum();
    assert_eq!(
        healed_by_all(&cluster, "hint"),
        0,
        "no hint can be delivered while node3 is down"
    );
    cluster.restart(3);
    await_no_hints(&cluster);
    assert_eq!(healed_by_all(&cluster, "hint"), objects);
    all_equal(&cluster, "k", 120);
    assert_values_everywhere(&cluster, "k", 120);
    // Node 3 has received the hints, so it can serve its keys alone. Skip the keys for which it has
    // no replica: 64 is not a multiple of 3, so two preference lists at the ring's wraparound do
    // not include node 3.
    let mut client = cluster.node(1).client();
    let its = |n: &usize| {
        let held = replicas(&mut client, &format!("k{n}"), "kv");
        held.iter().any(|held| held.node == "node3@test")
    };
    let its: Vec<usize> = (0..120).filter(its).collect();
    assert!(its.len() > 100, "{its:?}");
    cluster.kill(1);
    cluster.kill(2);
    seen_down(&cluster, &[1, 2]);
    let mut third = cluster.node(3).client();
    for n in its {
        let value = third.run(&format!("VNODE.WITH R 1 -- GET k{n}"));
        assert_eq!(value, format!("v{n}").as_str().into(), "k{n}");
    }
}

#[test]
fn a_read_finds_a_write_that_only_one_replica_has() {
    let mut cluster = Cluster::of(3, UNSYNCED);
    cluster.kill(2);
    seen_down(&cluster, &[2]);
    write(&cluster, &[1, 3], 5000);
    cluster.kill(3);
    cluster.restart(2);
    // For each key, node 1 has the write, node 2 missed it, and node 3's fallback is empty.
    for number in [2, 1] {
        let mut client = cluster.node(number).client();
        for n in 0..5000 {
            let value = eventually("a read to reach its quorum", || {
                let reply = client.run(&format!("GET k{n}"));
                (!matches!(reply, Reply::Error(_))).then_some(reply)
            });
            assert_eq!(value, format!("v{n}").as_str().into(), "k{n}");
        }
    }
}

#[test]
fn killing_a_node_fails_at_most_the_command_in_flight() {
    let mut cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    for n in 0..300 {
        set_on_all_replicas(&mut client, &format!("k{n}"), "old");
    }
    cluster.kill(3);
    // The client sends one command at a time, so at most one was in flight when the link broke.
    let mut refused = Vec::new();
    for n in 0..300 {
        for words in [format!("SET k{n} new"), format!("GET k{n}")] {
            if let Reply::Error(text) = client.run(&words) {
                refused.push((words, text));
            }
        }
    }
    let unknown = |(_, text): &(String, String)| text.contains(" may have ");
    assert!(
        refused.len() <= 1 && refused.iter().all(unknown),
        "{refused:?}"
    );
}

#[test]
fn a_write_does_not_wait_for_an_unreachable_replica() {
    let mut cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    for n in 0..300 {
        set_on_all_replicas(&mut client, &format!("k{n}"), "old");
    }
    cluster.kill(3);
    // Until node 3 is seen as down, a write with `W 3` cannot succeed. It must fail at once instead
    // of timing out.
    for n in 0..300 {
        let reply = client.run(&format!("VNODE.WITH W 3 -- SET k{n} new"));
        if let Reply::Error(text) = reply {
            assert!(!text.contains("timeout"), "{text}");
        }
    }
}

/// Guards against a bug that Riak had: after a restart, it did not start the vnodes that held
/// hints.
#[test]
fn hints_survive_a_restart_of_the_fallback_node_that_stores_them() {
    let mut cluster = without_the_third();
    write(&cluster, &[1, 2], 100);
    for holder in [1, 2] {
        let before = hints(cluster.node(holder));
        assert!(
            !before.is_empty(),
            "node {holder} should hold hints for node3"
        );
        cluster.kill(holder);
        cluster.restart(holder);
        let partitions = |hints: Vec<serde_json::Value>| -> BTreeSet<(String, u64)> {
            let place = |hint: &serde_json::Value| {
                let service = hint["service"]
                    .as_str()
                    .expect("the JSON field is a string")
                    .to_owned();
                (
                    service,
                    hint["partition"]
                        .as_u64()
                        .expect("the JSON field is a number"),
                )
            };
            hints.iter().map(place).collect()
        };
        let after = partitions(hints(cluster.node(holder)));
        assert!(after.is_superset(&partitions(before)), "{after:?}");
    }
    cluster.restart(3);
    cluster.agree();
    await_no_hints(&cluster);
    all_equal(&cluster, "k", 100);
    assert_values_everywhere(&cluster, "k", 100);
}

/// A regression test for a bug that Riak had: it abandoned a hinted handoff after one failure.
#[test]
fn hinted_handoff_resumes_after_the_owner_is_killed_while_receiving() {
    let mut cluster = without_the_third();
    let mut client = cluster.node(1).client();
    let value = "x".repeat(60_000);
    let mut interrupted = 0;
    for round in 0..8 {
        for n in 0..150 {
            let key = format!("large{n}");
            let reply = client.call(&["SET", &key, &format!("{round}{value}")]);
            assert_eq!(reply, Reply::ok(), "{key}");
        }
        let before = healed_by_all(&cluster, "hint");
        cluster.restart(3);
        eventually("the first hint to be handed off", || {
            (healed_by_all(&cluster, "hint") > before).then_some(())
        });
        cluster.kill(3);
        seen_down(&cluster, &[3]);
        // If node 1 still has hints, the kill interrupted the handoff.
        interrupted += usize::from(!hints(cluster.node(1)).is_empty());
        if interrupted == 2 {
            break;
        }
    }
    assert!(interrupted > 0, "no kill interrupted a hinted handoff");
    write(&cluster, &[1, 2], 100);
    cluster.restart(3);
    cluster.agree();
    await_no_hints(&cluster);
    all_equal(&cluster, "large", 150);
    all_equal(&cluster, "k", 100);
    assert_values_everywhere(&cluster, "k", 100);
    assert!(healed(cluster.node(1), "hint") > 0);
}

/// After a fallback has handed off its rows, it starts empty in the next outage. Its writes in the
/// second outage must not causally supersede its writes in the first.
#[test]
fn a_fallback_does_not_overwrite_its_own_writes_from_an_earlier_outage() {
    let mut cluster = Cluster::of(5, ALWAYS);
    cluster.seated();
    let mut client = cluster.node(1).client();
    let far = |client: &mut Client, service: &str| {
        let mut keys = (0..1_000).map(|n| format!("k{n}"));
        let away = |key: &String| {
            let held = replicas(client, key, service);
            let nodes: BTreeSet<_> = held.iter().map(|held| held.node.clone()).collect();
            nodes == BTreeSet::from([3, 4, 5].map(|number| format!("node{number}@test")))
        };
        keys.find(away)
            .expect("some key has its replicas on nodes 3, 4 and 5")
    };
    let (key, counted) = (far(&mut client, "kv"), far(&mut client, "counter"));
    for turn in ["1", "2"] {
        for number in [3, 4, 5] {
            cluster.kill(number);
        }
        seen_down(&cluster, &[3, 4, 5]);
        // Delayed gossip can briefly show a dead node as up, which makes a command fail with
        // TRYAGAIN. The failed command has no effect, so it is safe to retry.
        let mut call = |words: &[&str]| {
            eventually("a fallback to answer", || {
                Some(client.call(words)).filter(|reply| !reply.is_error("TRYAGAIN"))
            })
        };
        // The coordinating fallback has no data for either key.
        let siblings = call(&["VGET", &key]).items()[1].clone();
        assert_eq!(siblings, Reply::Array(vec![]), "turn {turn}");
        let reply = call(&["VPUT", &key, turn, ""]);
        assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        for count in 1..=3 {
            let reply = call(&["INCR", &counted]);
            assert_eq!(reply, count.into(), "turn {turn}");
        }
        for number in [3, 4, 5] {
            cluster.restart(number);
        }
        cluster.agree();
        await_no_hints(&cluster);
    }
    await_ready(&cluster);
    let versions = with_all(&mut client, &["VGET", &key]).items();
    let found: BTreeSet<String> = versions[1]
        .clone()
        .items()
        .iter()
        .map(Reply::text)
        .collect();
    assert_eq!(found, BTreeSet::from(["1".to_owned(), "2".to_owned()]));
    let reply = with_all(&mut client, &["COUNT", &counted]);
    assert_eq!(reply, 6.into());
}

/// Flags under which nothing is synced to disk before a clean shutdown.
const UNSYNCED: &[&str] = &[
    "--sync",
    "interval",
    "--sync-interval",
    "1h",
    "--request-timeout",
    "20s",
    "--command-budget",
    "10s",
];

/// Covers the bug of riak_kv issue 679. A killed node loses its unsynced writes, but other replicas
/// still have them. The node's next write to the same key must not causally supersede those lost
/// writes.
#[test]
fn a_node_that_lost_unsynced_writes_does_not_overwrite_them_on_other_replicas() {
    let mut cluster = Cluster::faulty(3, UNSYNCED).joined();
    // Disable anti-entropy, because it would restore the lost writes.
    (1..=3).for_each(|node| cluster.fail_at(node, "anti-entropy", usize::MAX));
    let mut client = cluster.node(1).client();
    let key = first_of(&mut client, "kv", "node3@test");
    let counted = first_of(&mut client, "counter", "node3@test");
    // Make one row durable, so that the node does not restart empty. An empty node is refilled at
    // once, and could regain the lost writes before the test checks for them.
    let durable = ["VNODE.WITH", "W", "3", "DW", "3", "--"];
    call(&mut client, &durable, &["SET", &format!("{{{key}}}"), "v"]);
    call(&mut client, ALL, &["VPUT", &key, "one", ""]);
    assert_eq!(call(&mut client, ALL, &["INCR", &counted]), 1.into());
    assert_eq!(call(&mut client, ALL, &["INCR", &counted]), 2.into());
    cluster.kill(3);
    cluster.restart(3);
    cluster.agree();
    for (key, service) in [(&key, "kv"), (&counted, "counter")] {
        let held = replicas(&mut client, key, service);
        let has: Vec<bool> = held.iter().map(|held| !held.values.is_empty()).collect();
        assert_eq!(
            has,
            [false, true, true],
            "only the killed node should have lost the write: {held:?}"
        );
    }
    // Connect to node 3 directly. Another node may not have reconnected to node 3 yet, and would
    // send the write to the next replica instead.
    let mut client = cluster.node(3).client();
    // A restarted node forwards its commands to the next replica until it resumes coordinating its
    // ranges, so wait for that.
    eventually("node 3 to run the commands of its ranges", || {
        (call(&mut client, ALONE, &["COUNT", &counted]) != 2.into()).then_some(())
    });
    call(&mut client, ALONE, &["VPUT", &key, "two", ""]);
    assert_eq!(call(&mut client, ALONE, &["INCR", &counted]), 1.into());
    let versions = call(&mut client, ALL, &["VGET", &key]).items();
    let found: BTreeSet<String> = versions[1]
        .clone()
        .items()
        .iter()
        .map(Reply::text)
        .collect();
    assert_eq!(found, BTreeSet::from(["one".to_owned(), "two".to_owned()]));
    assert_eq!(call(&mut client, ALL, &["COUNT", &counted]), 3.into());
}

/// Request options that read from and write to all replicas.
const ALL: &[&str] = &["VNODE.WITH", "R", "3", "W", "3", "--"];
/// Request options with `R 1`: the coordinating replica runs the command without reading other
/// replicas first.
const ALONE: &[&str] = &["VNODE.WITH", "R", "1", "--"];

fn call(client: &mut Client, quorum: &[&str], words: &[&str]) -> Reply {
    let reply = eventually("the restarted node to be reachable", || {
        let reply = client.call(&[quorum, words].concat());
        let away = matches!(&reply, Reply::Error(text) if text.contains("cannot be reached"));
        (!away).then_some(reply)
    });
    assert!(!matches!(reply, Reply::Error(_)), "{words:?}: {reply:?}");
    reply
}

/// Finds a key whose replicas are on three different nodes, and whose first replica is on `node`.
fn first_of(client: &mut Client, service: &str, node: &str) -> String {
    let mut keys = (0..1_000).map(|n| format!("k{n}"));
    let first = |key: &String| {
        let held = replicas(client, key, service);
        let nodes: BTreeSet<&str> = held.iter().map(|held| held.node.as_str()).collect();
        held[0].node == node && nodes.len() == 3
    };
    keys.find(first)
        .expect("every node has the first replica of some key")
}

#[test]
fn killing_each_node_in_turn_neither_loses_nor_duplicates_writes() {
    let mut cluster = Cluster::of(3, ALWAYS);
    cluster.seated();
    let addresses = cluster.nodes().map(|node| node.resp).collect();
    let run = Run::new(addresses, lossless_workloads(), 1);
    let history = run.record_during(2, "each node in turn".into(), || {
        for number in 1..=3 {
            run.await_operations(200);
            cluster.kill(number);
            seen_down(&cluster, &[number]);
            run.await_operations(200);
            cluster.restart(number);
            cluster.agree();
        }
        run.await_operations(200);
    });
    check_history(&cluster, &history);
}
