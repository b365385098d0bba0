//! Tests converting a causal service that has data to a strong service. Commands that span ranges
//! must keep working.

use tests::resp::{Reply, line};
use tests::{Cluster, Node};

use super::{SMALL, await_in_sync, deploy};

const ROWS: i64 = 200;

fn fill(cluster: &Cluster) {
    deploy(cluster.node(1), "kv", &["--as", "carts"]);
    let sets: Vec<_> = (0..ROWS)
        .map(|n| line(&format!("CARTS.SET k{n} {n}")))
        .collect();
    let replies = cluster.node(2).client().pipeline(&sets);
    assert!(replies.iter().all(|reply| *reply == Reply::ok()));
}

fn assert_filled(node: &Node) {
    let gets: Vec<_> = (0..ROWS)
        .map(|n| line(&format!("CARTS.GET k{n}")))
        .collect();
    for (n, reply) in node.client().pipeline(&gets).into_iter().enumerate() {
        assert_eq!(reply, n.to_string().as_str().into());
    }
    assert_eq!(node.client().run("CARTS.DBSIZE"), Reply::Int(ROWS));
    assert_eq!(node.client().run("CARTS.KEYS *").items().len(), gets.len());
}

#[test]
fn service_converted_to_strong_keeps_its_rows_and_cannot_become_causal_again() {
    let mut cluster = Cluster::of(4, SMALL);
    cluster.seated();
    fill(&cluster);
    cluster
        .node(1)
        .must(&["service", "set", "carts", "--consistency", "strong"]);
    await_in_sync(&cluster);
    assert_eq!(
        cluster.node(3).json("/v1/services/carts")["consistency"],
        "strong"
    );
    assert_filled(cluster.node(3));
    let once = cluster
        .node(4)
        .client()
        .run("VNODE.WITH ID t -- CARTS.SET k0 0");
    assert_eq!(once, Reply::ok());
    cluster.node(1).refuses(
        &["service", "set", "carts", "--consistency", "causal"],
        &["strong"],
    );

    cluster.kill(1);
    tests::eventually("the remaining nodes to serve all ranges", || {
        (cluster.node(2).client().run("CARTS.DBSIZE") == Reply::Int(ROWS)).then_some(())
    });
    assert_filled(cluster.node(2));
}

#[test]
fn conversion_to_strong_rebuilds_a_lost_range_from_its_remaining_causal_replicas() {
    let mut cluster = Cluster::faulty(3, SMALL);
    cluster.join(2);
    cluster.join(3);
    cluster.commit();
    cluster.seated();
    fill(&cluster);
    cluster.end_at(3, "only-copy", 0);
    let request = r#"{"consistency": "strong"}"#;
    let _conversion = cluster
        .node(1)
        .begin("PATCH", "/v1/services/carts", request);
    cluster.await_crash(3);

    cluster.wipe(3);
    cluster.restart(3);
    cluster.join(3);
    cluster.agree();
    await_in_sync(&cluster);
    assert_filled(cluster.node(1));
}
