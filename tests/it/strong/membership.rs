//! A strong service keeps serving while its cluster changes.

use tests::Cluster;
use tests::checkers::Verdict;

use super::{Load, await_in_sync, deploy_vault, in_memory, retry, vaults};

#[test]
fn one_node_grows_to_three_online_and_then_survives_its_loss() {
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
    let mut cluster = vaults(3);
    let mut load = Load::start([cluster.node(1)], true);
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
    load.verdict().require();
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
