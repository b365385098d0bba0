//! Tests that a strong service keeps serving while the cluster's membership or ring size changes.

use tests::checkers::Verdict;
use tests::resp::Reply;
use tests::{Cluster, eventually, signal};

use super::{Load, await_in_sync, deploy, deploy_vault, in_memory, retry, vaults, vaults_with};

#[test]
fn a_cluster_grows_from_one_node_to_three_under_load_and_survives_losing_the_original_node() {
    let mut cluster = Cluster::apart(3, &in_memory());
    deploy_vault(&cluster);
    let load = Load::start([cluster.node(1)], false);
    cluster.join(2);
    cluster.join(3);
    cluster.commit();
    await_in_sync(&cluster);
    cluster.seated();
    load.require_no_failure();

    let before = cluster.node(1).client().run("PEEK v1").items();
    cluster.kill(1);
    assert_eq!(retry(cluster.node(2), "PEEK v1").items(), before);
}

#[test]
fn nodes_join_leave_and_are_replaced_under_load() {
    let mut cluster = vaults_with(3, &in_memory());
    let load = Load::start([cluster.node(1)], false);
    let fourth = cluster.add(&[]);
    cluster.join(fourth);
    cluster.commit();
    load.await_progress();

    let fifth = cluster.add(&[]);
    cluster.join(fifth);
    cluster
        .node(1)
        .must(&["cluster", "replace", "node2@test", "node5@test"]);
    cluster.node(1).must(&["cluster", "leave", "node3@test"]);
    let leaving = [cluster.take(2), cluster.take(3)];
    cluster.commit();
    for node in leaving {
        node.ended();
    }
    await_in_sync(&cluster);
    load.require_no_failure();
}

#[test]
fn a_strong_write_to_a_joining_node_is_either_refused_or_survives_the_join() {
    let cluster = Cluster::faulty(2, &in_memory());
    let (seed, joiner) = (cluster.node(1), cluster.node(2));
    for node in cluster.nodes() {
        deploy(node, "vault", &["--consistency", "strong"]);
    }
    // Pause the seed, so that the join cannot finish.
    cluster.end_at(2, "join-begun", 1);
    signal("STOP", &seed.pid().to_string());
    let request = format!(r#"{{"action": "join", "address": "{}"}}"#, seed.peer);
    let join = joiner.begin("POST", "/v1/changes", &request);
    eventually("the join to begin", || {
        (cluster.failures_left(2, "join-begun") == 0).then_some(())
    });
    let stored = joiner.client().run("VNODE.WITH TIMEOUT 200 -- STORE v 7");
    signal("CONT", &seed.pid().to_string());
    assert!(join.status().is_some());
    let version = i64::from(!stored.is_error("CLUSTERDOWN"));
    assert_eq!(retry(joiner, "PEEK v").items()[0], Reply::Int(version));
}

#[test]
fn empty_strong_service_becomes_causal_if_its_node_joins_a_cluster_that_runs_it_as_causal() {
    let cluster = Cluster::apart(2, &in_memory());
    deploy(cluster.node(1), "vault", &[]);
    deploy(cluster.node(2), "vault", &["--consistency", "strong"]);
    cluster.join(2);
    cluster.commit();
    for vault in 0..50 {
        let reply = retry(
            cluster.node(2),
            &format!("VNODE.WITH W 3 -- STORE v{vault} 1"),
        );
        assert_eq!(reply.items()[1], Reply::Int(1));
    }
}

#[test]
fn the_ring_grows_and_shrinks_under_load() {
    let cluster = vaults(3);
    let mut load = Load::start(cluster.nodes(), true);
    for size in ["32", "16"] {
        cluster.node(1).must(&["cluster", "resize", size]);
        cluster.commit();
        await_in_sync(&cluster);
        load.await_progress();
    }
    load.verdict().require();
}

#[test]
fn a_plan_counts_the_copies_of_strong_services() {
    let mut cluster = Cluster::of_redis(3, "sharded", &["--ring-size", "16"]);
    cluster.seated();
    for key in 0..100 {
        let command = format!("redis.SET k{key} v");
        assert_eq!(retry(cluster.node(1), &command), Reply::ok());
    }
    let plan = |cluster: &Cluster| cluster.node(1).json("/v1/plan");
    cluster.node(1).must(&["cluster", "resize", "32"]);
    eventually("three copies of each key", || {
        (plan(&cluster)["resize"]["objects"] == 300).then_some(())
    });
    cluster.node(1).must(&["cluster", "clear"]);
    let fourth = cluster.add(&[]);
    cluster.join(fourth);
    let moved = plan(&cluster)["total"]["objects"].as_u64().unwrap();
    assert!((1..=150).contains(&moved), "{moved}");
}
