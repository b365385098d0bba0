//! Read repair, and refilling replicas that lost rows.

use std::collections::BTreeSet;

use tests::Cluster;
use tests::resp::Reply;

use super::{
    ALWAYS, MEMORY, all_equal, assert_values_everywhere, await_no_hints, await_ready,
    healed_by_all, replicas, seen_down, set_on_all_replicas, with_all,
};

/// Starts three nodes and writes `count` keys to all their replicas.
fn filled(args: &[&str], count: usize) -> Cluster {
    let cluster = Cluster::of(3, args);
    let mut client = cluster.node(1).client();
    for n in 0..count {
        set_on_all_replicas(&mut client, &format!("k{n}"), &format!("v{n}"));
    }
    cluster
}

#[test]
fn read_repair_restores_the_rows_of_a_replica_that_restarted_empty() {
    let mut cluster = filled(MEMORY, 100);
    let mut client = cluster.node(1).client();
    // The restart erases node 3's rows. Pause transfers, so that only read repair can restore them.
    cluster.node(1).must(&["transfers", "pause"]);
    cluster.kill(3);
    cluster.restart(3);
    cluster.agree();
    let lacking: Vec<usize> = (0..100)
        .filter(|n| {
            let held = replicas(&mut client, &format!("k{n}"), "kv");
            held.iter()
                .any(|held| held.node == "node3@test" && held.values.is_empty())
        })
        .collect();
    assert!(lacking.len() > 90, "{lacking:?}");
    assert_eq!(healed_by_all(&cluster, "read"), 0);
    // Send the reads to the empty node. They must trigger read repair too.
    let mut third = cluster.node(3).client();
    for n in 0..100 {
        assert_eq!(
            third.run(&format!("GET k{n}")),
            format!("v{n}").as_str().into(),
            "k{n}"
        );
    }
    all_equal(&cluster, "k", 100);
    let repaired = healed_by_all(&cluster, "read");
    assert!(repaired > 0, "no row was read-repaired");
    assert_values_everywhere(&cluster, "k", 100);
    assert_eq!(
        healed_by_all(&cluster, "read"),
        repaired,
        "rows were repaired twice"
    );
    assert_eq!(healed_by_all(&cluster, "hint"), 0);
}

/// After each restart the test waits for the cluster to settle. This refills the empty node's
/// replicas before the next node loses its data.
#[test]
fn no_key_is_lost_when_each_node_in_turn_restarts_empty() {
    let mut cluster = filled(MEMORY, 300);
    for number in 1..=3 {
        cluster.kill(number);
        cluster.restart(number);
        cluster.node(number).must(&["cluster", "wait"]);
    }
    assert_values_everywhere(&cluster, "k", 300);
}

#[test]
fn no_key_is_lost_when_nodes_are_force_replaced_in_turn() {
    let mut cluster = filled(MEMORY, 300);
    for number in [2, 3] {
        cluster.kill(number);
        seen_down(&cluster, &[number]);
        let by = cluster.add(&[]);
        cluster.join(by);
        let [lost, by] = [number, by].map(|number| format!("node{number}@test"));
        let first = cluster.node(1);
        first.must(&["cluster", "down", &lost]);
        first.must(&["cluster", "force-replace", &lost, &by]);
        cluster.commit_on(1);
    }
    assert_values_everywhere(&cluster, "k", 300);
}

/// Regression test for riak_kv issue 679: a node that lost its data must not reuse its write
/// sequence numbers.
#[test]
fn a_wiped_node_does_not_overwrite_values_that_only_other_replicas_hold() {
    let mut cluster = filled(ALWAYS, 60);
    let mut client = cluster.node(1).client();
    cluster.kill(3);
    let store = cluster.folder().join("node3@test").join("store");
    std::fs::remove_dir_all(store).expect("the store directory exists");
    cluster.restart(3);
    cluster.agree();
    // Write the keys that node 3 coordinates, without a causal context and without reading other
    // replicas.
    let mut third = cluster.node(3).client();
    let mut owned = Vec::new();
    for n in 0..60 {
        let key = format!("k{n}");
        let held = replicas(&mut client, &key, "kv");
        let nodes: BTreeSet<&str> = held.iter().map(|held| held.node.as_str()).collect();
        if held[0].node == "node3@test" && nodes.len() == 3 {
            let reply = third.call(&["VNODE.WITH", "R", "1", "--", "VPUT", &key, "unseen", ""]);
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
            owned.push((key, format!("v{n}")));
        }
    }
    assert!(!owned.is_empty());
    await_ready(&cluster);
    for (key, value) in owned {
        let versions = with_all(&mut client, &["VGET", &key]).items();
        let found: BTreeSet<String> = versions[1]
            .clone()
            .items()
            .iter()
            .map(Reply::text)
            .collect();
        assert_eq!(found, BTreeSet::from(["unseen".to_owned(), value]), "{key}");
    }
    for n in 0..60 {
        let reply = with_all(&mut third, &["GET", &format!("k{n}")]);
        assert!(
            !matches!(reply, Reply::Error(_) | Reply::Nil),
            "k{n}: {reply:?}"
        );
    }
    all_equal(&cluster, "k", 60);
}

#[test]
fn writes_made_on_fallbacks_are_readable_through_the_returning_owner() {
    let mut cluster = Cluster::of(3, MEMORY);
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    let mut client = cluster.node(1).client();
    for n in 0..100 {
        assert_eq!(client.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
    cluster.restart(3);
    cluster.agree();
    assert_values_everywhere(&cluster, "k", 100);
    await_no_hints(&cluster);
    all_equal(&cluster, "k", 100);
}

#[test]
fn no_replica_is_repaired_in_a_cluster_without_faults() {
    let cluster = Cluster::of(3, MEMORY);
    let nodes: Vec<_> = cluster.nodes().collect();
    std::thread::scope(|scope| {
        for (number, node) in nodes.iter().enumerate() {
            scope.spawn(move || {
                let mut client = node.client();
                for n in 0..300 {
                    let key = format!("k{number}-{}", n % 20);
                    assert_eq!(client.run(&format!("SET {key} {n}")), Reply::ok());
                    assert_eq!(
                        client.run(&format!("GET {key}")),
                        n.to_string().as_str().into()
                    );
                    assert_eq!(client.run(&format!("INCR {key}")), (n / 20 + 1).into());
                }
            });
        }
    });
    for noticed in ["read", "hint"] {
        assert_eq!(healed_by_all(&cluster, noticed), 0, "{noticed}");
    }
    let mut client = cluster.node(1).client();
    for number in 0..3 {
        for n in 0..20 {
            let held = replicas(&mut client, &format!("k{number}-{n}"), "kv");
            assert!(super::equal(&held), "{held:?}");
        }
    }
}
