//! Tombstone GC: a deleted key's tombstone is removed once no replica needs it.

use tests::resp::Reply;
use tests::{Cluster, Node, eventually};

use super::{
    ALWAYS, MEMORY, await_no_hints, await_ready, equal, replicas, seen_down, set_on_all_replicas,
    with_all,
};

const KEYS: usize = 60;
/// Flags for the shortest tombstone grace period, so that the grace period does not delay tombstone
/// GC.
const NO_GRACE: [&str; 2] = ["--tombstone-grace", "1ms"];

fn reaped(node: &Node) -> f64 {
    let metric = node.metric("vnode_reaped_tombstones_total");
    metric.expect("the node exports the metric")
}

/// The total size of the `kv` service's rows on all nodes.
fn bytes(cluster: &Cluster) -> u64 {
    let of = |node: &Node| {
        let view = node.json("/v1/vnodes");
        let vnodes = view["vnodes"]
            .as_array()
            .expect("the JSON field is an array")
            .clone();
        let kv = vnodes.iter().filter(|vnode| vnode["service"] == "kv");
        kv.map(|vnode| vnode["bytes"].as_u64().expect("the JSON field is a number"))
            .sum::<u64>()
    };
    cluster.nodes().map(of).sum()
}

/// Waits until the nodes have removed `count` tombstones in total.
fn all_reaped(cluster: &Cluster, count: f64) {
    eventually("the tombstones to be collected", || {
        let reaped: f64 = cluster.nodes().map(reaped).sum();
        (reaped >= count).then_some(())
    });
}

#[test]
#[allow(clippy::cast_precision_loss, reason = "a small number")]
fn tombstones_are_collected_and_their_keys_can_be_written_again() {
    let cluster = Cluster::of(3, &[MEMORY, &NO_GRACE].concat());
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        set_on_all_replicas(&mut client, &format!("k{n}"), "old");
    }
    set_on_all_replicas(&mut client, "stays", "value");
    let before_deletes = bytes(&cluster);
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("DEL k{n}")), 1.into());
    }
    all_reaped(&cluster, KEYS as f64);
    let left = bytes(&cluster);
    assert!(
        left > 0 && left < before_deletes / 10,
        "{left} of {before_deletes}"
    );
    for n in 0..KEYS {
        let held = replicas(&mut client, &format!("k{n}"), "kv");
        assert!(held.iter().all(|held| held.values.is_empty()), "{held:?}");
        set_on_all_replicas(&mut client, &format!("k{n}"), "new");
        let held = replicas(&mut client, &format!("k{n}"), "kv");
        assert!(equal(&held) && held[0].values == [b"new"], "{held:?}");
    }
    assert_eq!(client.run("GET stays"), "value".into());
}

#[test]
#[allow(clippy::cast_precision_loss, reason = "a small number")]
fn tombstone_gc_waits_for_a_down_member_so_that_no_deleted_key_returns() {
    let mut cluster = Cluster::of(3, &[ALWAYS, &NO_GRACE].concat());
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        set_on_all_replicas(&mut client, &format!("k{n}"), "old");
    }
    // Delete one key while all nodes are up, to show that tombstone GC is running.
    set_on_all_replicas(&mut client, "first", "old");
    assert_eq!(client.run("DEL first"), 1.into());
    all_reaped(&cluster, 1.0);
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    let mut client = cluster.node(2).client();
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("DEL k{n}")), 1.into());
    }
    let so_far: f64 = cluster.alive().map(reaped).sum();
    assert!(
        so_far <= 1.0,
        "{so_far} tombstones were collected while a node was down"
    );
    cluster.restart(3);
    cluster.agree();
    await_no_hints(&cluster);
    await_ready(&cluster);
    for node in cluster.nodes() {
        let mut client = node.client();
        for n in 0..KEYS {
            let read = with_all(&mut client, &["GET", &format!("k{n}")]);
            assert_eq!(read, Reply::Nil, "k{n} through {}", node.name);
        }
    }
    // The expected total omits the tombstone that node 3 collected earlier, because the restart
    // reset that node's metrics.
    all_reaped(&cluster, KEYS as f64);
    for n in 0..KEYS {
        let held = replicas(&mut client, &format!("k{n}"), "kv");
        assert!(held.iter().all(|held| held.values.is_empty()), "{held:?}");
    }
}

#[test]
#[allow(clippy::cast_precision_loss, reason = "a small number")]
fn restarting_a_node_that_was_removed_while_down_resurrects_no_deleted_key() {
    // Disable retention, because rows that a former owner retains after a handoff would block
    // tombstone GC.
    let at_once = ["--transfers-retention", "0s"];
    let mut cluster = Cluster::of(4, &[ALWAYS, &NO_GRACE, &at_once].concat());
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        set_on_all_replicas(&mut client, &format!("k{n}"), "old");
    }
    cluster.kill(4);
    seen_down(&cluster, &[4]);
    let first = cluster.node(1);
    first.must(&["cluster", "force-remove", "node4@test"]);
    first.must(&["cluster", "plan"]);
    first.must(&["cluster", "commit", "--wait", "1m"]);
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("DEL k{n}")), 1.into());
    }
    eventually("all tombstones to be collected", || {
        let of = |node: &Node| reaped(node);
        let reaped: f64 = cluster.alive().map(of).sum();
        (reaped >= KEYS as f64).then_some(())
    });
    // Restart the removed node. It considers itself a member until it contacts its peers, and then
    // exits.
    cluster.restart(4);
    eventually("the removed node to exit", || {
        cluster.node_mut(4).has_ended().then_some(())
    });
    for n in 0..KEYS {
        let held = replicas(&mut client, &format!("k{n}"), "kv");
        assert!(held.iter().all(|held| held.values.is_empty()), "{held:?}");
    }
}

#[test]
#[allow(clippy::cast_precision_loss, reason = "a small number")]
fn a_node_that_loses_unsynced_writes_resurrects_no_key() {
    let seldom = ["--sync-interval", "5s"];
    let mut cluster = Cluster::of(3, &[&seldom[..], &NO_GRACE].concat());
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        set_on_all_replicas(&mut client, &format!("k{n}"), "old");
    }
    // Shut the node down cleanly, so that the old values are synced to disk.
    cluster.node(3).ask_to_end();
    eventually("the node to exit", || {
        cluster.node_mut(3).has_ended().then_some(())
    });
    cluster.restart(3);
    cluster.agree();
    await_no_hints(&cluster);
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("DEL k{n}")), 1.into());
    }
    all_reaped(&cluster, KEYS as f64);
    cluster.kill(3);
    cluster.restart(3);
    cluster.agree();
    await_ready(&cluster);
    for n in 0..KEYS {
        let read = with_all(&mut client, &["GET", &format!("k{n}")]);
        assert_eq!(read, Reply::Nil, "k{n}");
    }
}
