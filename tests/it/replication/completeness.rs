//! A replica that may lack rows is reported as incomplete until it has been refilled.

use tests::resp::Reply;
use tests::{Cluster, eventually};

use super::operator::{
    assert_stored, await_ready, await_settled, expect, for_each, problem, retrying, stop, stored,
};
use super::{MEMORY, hints, seen_down};

const KEYS: usize = 300;

fn filled(args: &[&str], keys: usize) -> Cluster {
    let cluster = Cluster::of(3, args);
    expect(
        cluster.node(1),
        "VNODE.WITH W 3 -- SET k# v",
        0..keys,
        Reply::ok(),
    );
    cluster
}

fn pause_transfers(cluster: &Cluster) {
    cluster.node(1).must(&["transfers", "pause"]);
    cluster.agree();
}

#[test]
fn rolling_restart_gated_on_readiness_keeps_every_key_of_a_memory_store() {
    let mut cluster = filled(MEMORY, 3000);
    for number in 1..=3 {
        stop(&mut cluster, number);
        cluster.restart(number);
        await_ready(cluster.node(number));
    }
    assert_stored(&cluster, cluster.copies("kv", "k", 3000));
    expect(cluster.node(1), "GET k#", 0..3000, "v");
}

#[test]
fn a_refill_copies_every_row_although_its_concurrent_requests_overflow_the_mailbox() {
    let mut cluster = filled(MEMORY, 3000);
    stop(&mut cluster, 3);
    cluster.restart_with(3, &["--mailbox-commands-max", "4"]);
    await_ready(cluster.node(3));
    assert_stored(&cluster, cluster.copies("kv", "k", 3000));
}

#[test]
fn readyz_and_the_cli_report_incomplete_replicas_after_an_interrupted_rebuild() {
    let mut cluster = filled(&[], KEYS);
    pause_transfers(&cluster);
    stop(&mut cluster, 3);
    std::fs::remove_dir_all(cluster.node(3).data.join("store")).unwrap();
    cluster.restart(3);
    cluster.agree();
    // Write new rows, so that the store is not empty but still lacks the old ones.
    // A node that has just started may refuse them with `TRYAGAIN` at first.
    let replies = retrying(cluster.node(3), "VNODE.WITH DW 3 -- SET new# v", 0..KEYS);
    assert!(replies.iter().all(|one| *one == Reply::ok()), "{replies:?}");
    cluster.kill(3);
    cluster.restart(3);
    cluster.agree();
    let (first, third) = (cluster.node(1), cluster.node(3));
    eventually("the node to report replicas_incomplete", || {
        problem(third, "replicas_incomplete").filter(|hint| hint.contains("paused"))
    });
    eventually("a peer to report member_degraded", || {
        problem(first, "member_degraded")
    });
    assert_eq!(
        third.get("/readyz"),
        (503, "[-]replicas failed\nnot ready\n".into())
    );
    assert_eq!(third.metric("vnode_ready"), Some(0.0));
    assert!(third.metric("vnode_incomplete_partitions") > Some(0.0));
    first.refuses(&["cluster", "wait", "--timeout", "1s"], &["not settled"]);

    first.must(&["transfers", "resume"]);
    await_settled(&cluster);
    await_ready(third);
    assert_eq!(problem(third, "replicas_incomplete"), None);
    let copies = cluster.copies("kv", "k", KEYS) + cluster.copies("kv", "new", KEYS);
    assert_eq!(stored(&cluster, "kv"), copies);
}

#[test]
fn a_read_finds_the_value_even_if_two_of_three_replicas_restarted_empty() {
    let mut cluster = filled(MEMORY, KEYS);
    let lists = for_each(cluster.node(1), "VNODE.PREFLIST k#", 0..KEYS);
    let on_first = |list: Reply| {
        list.items()
            .into_iter()
            .any(|one| one.items()[1].text() == "node1@test")
    };
    let survives: Vec<bool> = lists.into_iter().map(on_first).collect();
    pause_transfers(&cluster);
    [2, 3].into_iter().for_each(|number| cluster.kill(number));
    [2, 3]
        .into_iter()
        .for_each(|number| cluster.restart(number));
    cluster.agree();
    let half = KEYS / 2;
    let mut replies = retrying(cluster.node(2), "GET k#", 0..half);
    replies.extend(retrying(
        cluster.node(3),
        "VNODE.WITH R 1 -- GET k#",
        half..KEYS,
    ));
    for (n, (reply, survives)) in replies.iter().zip(&survives).enumerate() {
        assert!(!survives || *reply == "v".into(), "k{n}: {reply:?}");
    }
    let count = survives.iter().filter(|survives| **survives).count();
    assert_eq!(cluster.node(2).client().run("KEYS *").items().len(), count);
}

#[test]
fn an_isolated_empty_replica_refuses_reads_instead_of_returning_nil() {
    let mut cluster = Cluster::of(2, &[]);
    expect(
        cluster.node(1),
        "VNODE.WITH W 3 -- SET k# v",
        0..KEYS,
        Reply::ok(),
    );
    (1..=2).for_each(|number| stop(&mut cluster, number));
    std::fs::remove_dir_all(cluster.node(2).data.join("store")).unwrap();
    cluster.restart(2);
    seen_down(&cluster, &[1]);
    let second = cluster.node(2);
    eventually("the node to report replicas_incomplete", || {
        problem(second, "replicas_incomplete").filter(|hint| hint.contains("node1@test may have"))
    });
    for reply in for_each(second, "GET k#", 0..KEYS) {
        assert!(reply.is_error("NOREPLICAS"), "{reply:?}");
    }
    assert_eq!(second.get("/readyz").0, 503);
    cluster.restart(1);
    await_ready(cluster.node(2));
    expect(cluster.node(2), "GET k#", 0..KEYS, "v");
}

#[test]
fn an_in_memory_cluster_becomes_ready_after_all_nodes_restart_without_data() {
    let mut cluster = filled(MEMORY, KEYS);
    (1..=3).for_each(|number| cluster.kill(number));
    (1..=3).for_each(|number| cluster.restart(number));
    cluster.nodes().for_each(await_ready);
    expect(cluster.node(2), "GET k#", 0..KEYS, Reply::Nil);
}

#[test]
fn a_node_restarted_with_its_data_is_ready_once_it_has_received_the_writes_it_missed() {
    let mut cluster = Cluster::of(3, &[]);
    pause_transfers(&cluster);
    stop(&mut cluster, 3);
    seen_down(&cluster, &[3]);
    expect(cluster.node(1), "SET k# v", 0..KEYS, Reply::ok());
    cluster.restart(3);
    cluster.agree();
    eventually("the node to report replicas_incomplete", || {
        problem(cluster.node(3), "replicas_incomplete")
    });
    assert_eq!(cluster.node(3).get("/readyz").0, 503);
    assert_eq!(
        cluster.node(3).metric("vnode_incomplete_partitions"),
        Some(0.0)
    );
    cluster.node(1).must(&["transfers", "resume"]);
    await_ready(cluster.node(3));
    assert!(cluster.nodes().all(|node| hints(node).is_empty()));
}

#[test]
fn a_node_reports_incomplete_replicas_even_if_the_peers_with_its_hinted_writes_start_later() {
    let mut cluster = Cluster::of(3, &[]);
    pause_transfers(&cluster);
    stop(&mut cluster, 3);
    seen_down(&cluster, &[3]);
    expect(cluster.node(1), "SET k# v", 0..KEYS, Reply::ok());
    (1..=2).for_each(|number| stop(&mut cluster, number));
    cluster.restart(3);
    await_ready(cluster.node(3));
    (1..=2).for_each(|number| cluster.restart(number));
    cluster.agree();
    eventually("the node to report replicas_incomplete", || {
        problem(cluster.node(3), "replicas_incomplete")
    });
    assert_eq!(cluster.node(3).get("/readyz").0, 503);
    cluster.node(1).must(&["transfers", "resume"]);
    await_ready(cluster.node(3));
}

#[test]
fn an_incomplete_replica_does_not_count_towards_the_pr_of_a_coverage_read() {
    let mut cluster = filled(MEMORY, KEYS);
    pause_transfers(&cluster);
    stop(&mut cluster, 3);
    cluster.restart(3);
    cluster.agree();
    let (first, count) = (cluster.node(1), "VNODE.WITH PR 3 -- DBSIZE");
    let refusal = first.client().run(count);
    assert!(refusal.is_error("NOREPLICAS"), "{refusal:?}");
    assert!(refusal.text().contains("being refilled"), "{refusal:?}");
    first.must(&["transfers", "resume"]);
    await_settled(&cluster);
    let counted = crate::strong::retry(first, count).int();
    assert_eq!(usize::try_from(counted), Ok(KEYS));
}
