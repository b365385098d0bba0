//! Tests that changing `--n` or `--vnode` loses no rows.

use tests::resp::Reply;
use tests::{Cluster, Starter, eventually};

use super::operator::{await_settled, expect, problem, stop, stored};
use super::seen_down;

const KEYS: usize = 300;
const ONE_COPY: &[&str] = &["--n", "1", "--r", "1", "--w", "1"];

fn restart_all(cluster: &mut Cluster, flags: &[&str]) {
    let numbers = 1..=cluster.nodes().count();
    numbers.clone().for_each(|number| stop(cluster, number));
    numbers.for_each(|number| cluster.restart_with(number, flags));
    await_settled(cluster);
}

#[test]
fn changing_n_adds_or_removes_replicas_before_the_cluster_is_reported_as_settled() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::apart(0, &[]);
        cluster.add(ONE_COPY);
        for _ in 1..nodes {
            let number = cluster.add(ONE_COPY);
            cluster.join(number);
        }
        if nodes > 1 {
            cluster.commit();
        }
        expect(cluster.node(1), "SET k# v", 0..KEYS, Reply::ok());
        for (round, flags) in (1..).zip([&[][..], ONE_COPY, &[]]) {
            restart_all(&mut cluster, flags);
            let copies = cluster.copies("kv", "k", KEYS);
            assert_eq!(copies > KEYS, nodes > 1 && flags.is_empty());
            assert_eq!(stored(&cluster, "kv"), copies, "{nodes} nodes");
            let first = cluster.node(1);
            expect(first, "DBSIZE", 0..1, KEYS as i64);
            expect(first, "GET k#", 0..KEYS, "v");
            expect(first, "INCR c#", 0..KEYS, round);
        }
    }
}

#[test]
fn lowering_the_replica_count_keeps_writes_that_the_remaining_replica_had_missed() {
    let mut cluster = Cluster::of(3, &[]);
    stop(&mut cluster, 3);
    seen_down(&cluster, &[3]);
    expect(cluster.node(1), "SET k# v", 0..KEYS, Reply::ok());
    (1..=2).for_each(|number| stop(&mut cluster, number));
    std::fs::remove_dir_all(cluster.node(1).data.join("store")).unwrap();
    (1..=3).for_each(|number| cluster.restart_with(number, ONE_COPY));
    await_settled(&cluster);
    expect(cluster.node(1), "GET k#", 0..KEYS, "v");
    assert_eq!(stored(&cluster, "kv"), KEYS);
}

#[test]
fn a_node_that_stores_rows_of_a_service_it_does_not_run_cannot_leave() {
    let mut cluster = Cluster::of(2, ONE_COPY);
    expect(cluster.node(1), "INCR c#", 0..KEYS, 1);
    stop(&mut cluster, 2);
    let (first, second) = (cluster.node(1), cluster.node(2));
    // Delete the component from both nodes, so that node 2 can neither load nor fetch it.
    for node in [first, second] {
        std::fs::remove_dir_all(node.data.join("guests")).unwrap();
    }
    let port = second.resp.port().to_string();
    let flags = [&["--vnode", "kv", "--port", &port], ONE_COPY].concat();
    let without = Starter::new(&flags)
        .own_ports()
        .named(&second.name)
        .data(&second.data)
        .start();
    tests::agree(&[first, &without]);
    eventually("the node to report service_missing", || {
        problem(&without, "service_missing")
    });
    first.must(&["cluster", "leave", "node2@test"]);
    let reason = "node2@test cannot move its rows of counter because it does not run that service";
    let plan = first.must(&["cluster", "plan"]);
    assert!(plan.contains(reason), "{plan}");
    first.refuses(&["cluster", "commit"], &[reason]);
    without.terminate();

    cluster.restart(2);
    cluster.agree();
    cluster.commit_on(1);
    expect(cluster.node(1), "COUNT c#", 0..KEYS, 1);
}
