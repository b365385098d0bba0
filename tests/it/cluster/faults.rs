//! How a cluster behaves while nodes crash, stall or are lost.

use tests::resp::Reply;
use tests::{Cluster, eventually, signal, text};

use super::{
    DISK, MEMORY, get_everywhere, retry_until_ok, seen_unreachable, set_and_get_everywhere, shares,
};

#[test]
fn members_ring_and_data_survive_killing_all_nodes() {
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
    // Check that membership changes also work after the restart.
    let third = cluster.node(3);
    third.must(&["cluster", "location", "node1@test", "rack 1"]);
    cluster.node(2).must(&["cluster", "clear"]);
}

#[test]
fn cluster_keeps_serving_while_a_node_is_down_and_the_node_restarts_with_its_data() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 100);
    cluster.kill(3);
    seen_unreachable(&cluster, 3, &[1, 2]);
    // Fallbacks replace the dead node, so every key can be written and read.
    let mut client = cluster.node(1).client();
    for n in 0..100 {
        assert_eq!(
            retry_until_ok(&mut client, &format!("SET new{n} v")),
            Reply::ok()
        );
        assert_eq!(
            retry_until_ok(&mut client, &format!("GET new{n}")),
            "v".into()
        );
    }
    let status = cluster.node(2).cli(&["status"]);
    assert_eq!(status.status.code(), Some(3), "{}", text(&status));
    assert!(text(&status).contains("node3@test is unreachable"));
    cluster.restart(3);
    cluster.agree();
    get_everywhere(&cluster, "k", 100);
}

/// Returns the indexes in `0..count` of the keys whose coordinating replica is not on node
/// `number`.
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
fn a_stalled_node_does_not_slow_the_other_nodes() {
    let cluster = Cluster::of(3, MEMORY);
    set_and_get_everywhere(&cluster, "k", 300);
    let others = keys_of_others(&cluster, 3, 300);
    assert!((1..300).contains(&others.len()), "{others:?}");
    let stopped = cluster.node(3).pid().to_string();
    signal("STOP", &stopped);
    // The node stays stopped during these reads, so a read that waited for it would get TIMEOUT.
    for number in [1, 2] {
        let mut client = cluster.node(number).client();
        for n in &others {
            let value = client.run(&format!("GET k{n}"));
            assert_eq!(value, format!("v{n}").as_str().into());
        }
    }
    // Once the node is seen as unreachable, every key is served without waiting for it.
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
fn a_command_that_timed_out_while_connecting_is_not_sent_later() {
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
    // This is node 1's first command for node 2: it opens a connection, but the handshake gets no
    // reply.
    let given_up = here.run(&format!("VNODE.WITH TIMEOUT 100 -- SET {} new", keys[0]));
    signal("CONT", &stopped);
    assert!(matches!(given_up, Reply::Error(_)), "{given_up:?}");
    // Commands on a link stay in order. If the abandoned write had been sent, it would have run
    // before this SET.
    assert_eq!(
        retry_until_ok(&mut here, &format!("SET {} v", keys[1])),
        Reply::ok()
    );
    assert_eq!(there.run(&format!("GET {}", keys[0])), "old".into());
}

#[test]
fn the_transfer_list_names_nodes_that_did_not_answer() {
    let cluster = Cluster::of(2, MEMORY);
    let stopped = cluster.node(2).pid().to_string();
    signal("STOP", &stopped);
    let first = cluster.node(1);
    let silent = first.json("/v1/transfers")["silent"].clone();
    // A node that is already seen as down is not queried, so it is missing from the list of nodes
    // that did not answer.
    let up = first.json("/v1/cluster")["members"][1]["up"] == true;
    assert!(
        silent == serde_json::json!(["node2@test"]) || !up,
        "{silent}"
    );
    signal("CONT", &stopped);
    cluster.agree();
}

#[test]
fn a_minority_of_nodes_serves_clients_refuses_membership_changes_and_later_converges() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 30);
    cluster.kill(1);
    cluster.kill(2);
    let mut client = cluster.node(3).client();
    for n in 0..30 {
        retry_until_ok(&mut client, &format!("SET alone{n} v"));
        assert_eq!(
            retry_until_ok(&mut client, &format!("GET alone{n}")),
            "v".into()
        );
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

/// The peers know only the restarted node's old address, so they cannot inform that node of the new
/// Raft leader.
#[test]
fn a_node_rejoins_at_a_new_address_after_the_raft_leader_restarted() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 60);
    let claimant = cluster.claimant();
    let moves = (1..=3)
        .find(|number| *number != claimant)
        .expect("a node other than the claimant");
    cluster.kill(moves);
    cluster.kill(claimant);
    cluster.restart(claimant);
    let rest: Vec<usize> = (1..=3).filter(|number| *number != moves).collect();
    seen_unreachable(&cluster, moves, &rest);
    cluster.restart_elsewhere(moves);
    cluster.agree();
    get_everywhere(&cluster, "k", 60);
}

/// After a node fails to write its Raft log, its peers still see it as up. Committed changes must
/// therefore continue to reach it.
#[test]
fn a_node_recovers_from_a_failed_raft_log_write() {
    let cluster = Cluster::faulty(3, DISK);
    cluster.join(2);
    cluster.join(3);
    cluster.commit();
    set_and_get_everywhere(&cluster, "k", 30);
    for number in 1..=3 {
        cluster.fail_at(number, "consensus-write", 1);
        let rack = format!("rack {number}");
        // Retry, because a proposal sent to the failing node may get no result.
        eventually("a membership change to be accepted", || {
            let staged = cluster
                .node(1)
                .cli(&["cluster", "location", "node1@test", &rack]);
            staged.status.success().then_some(())
        });
        eventually("the injected Raft log write failure to occur", || {
            (cluster.failures_left(number, "consensus-write") == 0).then_some(())
        });
        cluster.agree();
        cluster.node(2).must(&["cluster", "clear"]);
        cluster.agree();
    }
    get_everywhere(&cluster, "k", 30);
}
