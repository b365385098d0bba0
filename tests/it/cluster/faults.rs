//! Nodes that end, stop or are lost, and what the others do meanwhile.

use tests::resp::Reply;
use tests::{Cluster, eventually, signal, text};

use super::{
    DISK, MEMORY, get_everywhere, insist, seen_unreachable, set_and_get_everywhere, shares,
};

#[test]
fn members_ring_and_data_outlive_the_end_of_all_nodes() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 60);
    let before = shares(&cluster.node(1).json("/v1/cluster"));
    for number in 1..=3 {
        cluster.kill(number);
    }
    for number in 1..=3 {
        cluster.restart(number);
    }
    cluster.agree();
    assert_eq!(shares(&cluster.node(2).json("/v1/cluster")), before);
    get_everywhere(&cluster, "k", 60);
    // Changes are made again, too.
    let third = cluster.node(3);
    third.must(&["cluster", "location", "node1@test", "rack 1"]);
    cluster.node(2).must(&["cluster", "clear"]);
}

#[test]
fn a_node_that_dies_takes_no_other_with_it_and_has_its_data_when_it_is_back() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 100);
    cluster.kill(3);
    seen_unreachable(&cluster, 3, &[1, 2]);
    // Another node stands in for it: every key can be written and read.
    let mut client = cluster.node(1).client();
    for n in 0..100 {
        assert_eq!(insist(&mut client, &format!("SET new{n} v")), Reply::ok());
        assert_eq!(insist(&mut client, &format!("GET new{n}")), "v".into());
    }
    let status = cluster.node(2).cli(&["status"]);
    assert_eq!(status.status.code(), Some(3), "{}", text(&status));
    assert!(text(&status).contains("node3@test is unreachable"));
    cluster.restart(3);
    cluster.agree();
    get_everywhere(&cluster, "k", 100);
}

/// Numbers of keys of which one node owns none.
fn keys_of_others(cluster: &Cluster, number: usize, count: usize) -> Vec<usize> {
    let name = &cluster.node(number).name;
    let mut client = cluster.node(1).client();
    let others = (0..count).filter(|n| {
        let traced = client.run(&format!("VNODE.TRACE GET k{n}")).items();
        let step = traced[1].clone().items()[0].clone().items();
        step[0].text() != *name
    });
    others.collect()
}

#[test]
fn a_node_that_is_stopped_slows_nobody() {
    let cluster = Cluster::of(3, MEMORY);
    set_and_get_everywhere(&cluster, "k", 300);
    let others = keys_of_others(&cluster, 3, 300);
    assert!((1..300).contains(&others.len()), "{others:?}");
    let stopped = cluster.node(3).pid().to_string();
    signal("STOP", &stopped);
    // It never goes on while the others are asked, so whoever waited for it would be told TIMEOUT at his deadline.
    for number in [1, 2] {
        let mut client = cluster.node(number).client();
        for n in &others {
            let value = client.run(&format!("GET k{n}"));
            assert_eq!(value, format!("v{n}").as_str().into());
        }
    }
    // Once it is seen, the same holds for every key.
    seen_unreachable(&cluster, 3, &[1, 2]);
    for number in [1, 2] {
        let mut client = cluster.node(number).client();
        for n in 0..300 {
            assert_eq!(client.run(&format!("SET new{n} v")), Reply::ok());
            assert_eq!(client.run(&format!("GET new{n}")), "v".into());
        }
    }
    signal("CONT", &stopped);
    cluster.agree();
    get_everywhere(&cluster, "k", 300);
}

#[test]
fn what_was_given_up_before_there_was_a_connection_is_not_sent_over_it() {
    let flags = [MEMORY, &["--n", "1", "--r", "1", "--w", "1"]].concat();
    let cluster = Cluster::of(2, &flags);
    let (mut here, mut there) = (cluster.node(1).client(), cluster.node(2).client());
    let of_second = |key: &String| {
        let replicas = here.run(&format!("VNODE.PREFLIST {key}")).items();
        replicas[0].clone().items()[1].text() == "node2@test"
    };
    let keys: Vec<String> = (0..100)
        .map(|n| format!("k{n}"))
        .filter(of_second)
        .collect();
    assert_eq!(there.run(&format!("SET {} old", keys[0])), Reply::ok());
    let stopped = cluster.node(2).pid().to_string();
    signal("STOP", &stopped);
    // The first command that the one sends to the other: it connects, and is not greeted.
    let given_up = here.run(&format!("VNODE.WITH TIMEOUT 100 -- SET {} new", keys[0]));
    signal("CONT", &stopped);
    assert!(matches!(given_up, Reply::Error(_)), "{given_up:?}");
    // Nothing overtakes it.
    assert_eq!(
        insist(&mut here, &format!("SET {} v", keys[1])),
        Reply::ok()
    );
    assert_eq!(there.run(&format!("GET {}", keys[0])), "old".into());
}

#[test]
fn a_node_that_does_not_say_what_it_moves_is_named() {
    let cluster = Cluster::of(2, MEMORY);
    let stopped = cluster.node(2).pid().to_string();
    signal("STOP", &stopped);
    let first = cluster.node(1);
    let silent = first.json("/v1/transfers")["silent"].clone();
    // One that is seen to be gone is not asked.
    let up = first.json("/v1/cluster")["members"][1]["up"] == true;
    assert!(
        silent == serde_json::json!(["node2@test"]) || !up,
        "{silent}"
    );
    signal("CONT", &stopped);
    cluster.agree();
}

#[test]
fn a_minority_serves_on_and_changes_nothing_and_agrees_afterwards() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 30);
    cluster.kill(1);
    cluster.kill(2);
    let mut client = cluster.node(3).client();
    for n in 0..30 {
        insist(&mut client, &format!("SET alone{n} v"));
        assert_eq!(insist(&mut client, &format!("GET alone{n}")), "v".into());
    }
    let leave = ["cluster", "leave", "node1@test"];
    cluster.node(3).refuses(&leave, &["majority of the voters"]);
    let epoch = cluster.node(3).json("/v1/cluster")["epoch"].as_u64();
    cluster.restart(1);
    cluster.restart(2);
    cluster.agree();
    let view = cluster.node(3).json("/v1/cluster");
    assert!(view["epoch"].as_u64() >= epoch);
    let staged = &view["staged"];
    assert!(
        staged.as_array().is_some_and(|staged| staged.len() <= 1),
        "{staged}"
    );
}

/// The others look for it where it was, and it cannot hear who leads now.
#[test]
fn a_node_comes_back_at_another_address_under_another_claimant() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 60);
    let claimant = cluster.claimant();
    let moves = (1..=3).find(|number| *number != claimant).expect("another");
    cluster.kill(moves);
    cluster.kill(claimant);
    cluster.restart(claimant);
    let rest: Vec<usize> = (1..=3).filter(|number| *number != moves).collect();
    seen_unreachable(&cluster, moves, &rest);
    cluster.restart_elsewhere(moves);
    cluster.agree();
    get_everywhere(&cluster, "k", 60);
}

/// The others take it for one that is up, and what they agree on has to reach it.
#[test]
fn a_node_whose_disk_refused_its_log_once_takes_part_again() {
    let cluster = Cluster::faulty(3, DISK);
    cluster.join(2);
    cluster.join(3);
    cluster.commit();
    set_and_get_everywhere(&cluster, "k", 30);
    for number in 1..=3 {
        cluster.fail_at(number, "consensus-write", 1);
        let rack = format!("rack {number}");
        // Who proposes it to the node that fails may not hear what became of it.
        eventually("a change to be agreed on", || {
            let staged = cluster
                .node(1)
                .cli(&["cluster", "location", "node1@test", &rack]);
            staged.status.success().then_some(())
        });
        eventually("the write to have failed", || {
            (cluster.failures_left(number, "consensus-write") == 0).then_some(())
        });
        cluster.agree();
        cluster.node(2).must(&["cluster", "clear"]);
        cluster.agree();
    }
    get_everywhere(&cluster, "k", 30);
}
