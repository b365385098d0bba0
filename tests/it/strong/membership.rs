//! A strong service keeps serving while its cluster changes.

use tests::checkers::Verdict;
use tests::{Cluster, eventually};

use super::{Load, SMALL, await_in_sync, deploy_vault, vaults};

#[test]
fn one_node_grows_to_three_online_and_then_survives_its_loss() {
    let mut cluster = Cluster::apart(3, SMALL);
    deploy_vault(&cluster);
    let mut load = Load::start([cluster.node(1)], false);
    cluster.join(2);
    cluster.join(3);
    cluster.commit();
    await_in_sync(&cluster);
    cluster.seated();
    load.verdict().require();
    assert_eq!(load.calls.failures(), []);

    let before = cluster.node(1).client().run("PEEK v1").items();
    cluster.kill(1);
    eventually("another node to serve the same state", || {
        let reply = cluster.node(2).client().run("PEEK v1");
        (!reply.is_error("TIMEOUT") && !reply.is_error("CLUSTERDOWN"))
            .then(|| assert_eq!(reply.items(), before))
    });
}

#[test]
fn nodes_join_leave_and_are_replaced_without_a_failed_command() {
    let mut cluster = vaults(3);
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
