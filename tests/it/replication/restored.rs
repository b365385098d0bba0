//! A node whose data directory is replaced by an older copy.

use std::path::PathBuf;

use tests::resp::Reply;
use tests::{Cluster, eventually};

use super::operator::{
    await_ready, await_settled, back_up, expect, for_each, replace, retrying, stop, stored,
};
use super::seen_down;

const KEYS: usize = 300;

/// Takes a copy of the third node between two of its runs.
fn copy_of_third(cluster: &mut Cluster) -> PathBuf {
    stop(cluster, 3);
    let backup = back_up(cluster.node(3));
    cluster.restart(3);
    await_settled(cluster);
    backup
}

/// Stops the cluster and starts only the third node, from the copy.
fn restore_alone(cluster: &mut Cluster, backup: PathBuf) {
    (1..=3).for_each(|number| stop(cluster, number));
    replace(&cluster.node(3).data, &backup);
    cluster.restart(3);
    seen_down(cluster, &[1, 2]);
    await_ready(cluster.node(3));
}

fn start_the_others(cluster: &mut Cluster) {
    (1..=2).for_each(|number| cluster.restart(number));
    await_settled(cluster);
    cluster.nodes().for_each(await_ready);
}

#[test]
fn writes_to_a_copy_that_starts_first_survive() {
    let mut cluster = Cluster::of(3, &[]);
    let backup = copy_of_third(&mut cluster);
    for count in 1..=3 {
        expect(
            cluster.node(1),
            "VNODE.WITH W 3 -- SET k# old",
            0..KEYS,
            Reply::ok(),
        );
        expect(cluster.node(1), "VNODE.WITH W 3 -- INCR c#", 0..KEYS, count);
    }
    restore_alone(&mut cluster, backup);
    expect(cluster.node(3), "SET k# new", 0..KEYS, Reply::ok());
    expect(cluster.node(3), "INCR c#", 0..KEYS, 1);
    start_the_others(&mut cluster);
    expect(cluster.node(1), "VNODE.WITH R 3 -- GET k#", 0..KEYS, "new");
    expect(cluster.node(1), "VNODE.WITH R 3 -- COUNT c#", 0..KEYS, 4);
}

#[test]
fn a_context_from_before_the_restore_covers_no_later_write() {
    let mut cluster = Cluster::of(3, &[]);
    let backup = copy_of_third(&mut cluster);
    for _ in 0..3 {
        expect(cluster.node(1), "SET k# old", 0..KEYS, Reply::ok());
    }
    let read = for_each(cluster.node(1), "VGET k#", 0..KEYS);
    restore_alone(&mut cluster, backup);
    expect(cluster.node(3), "SET k# unseen", 0..KEYS, Reply::ok());
    let mut client = cluster.node(3).client();
    for (n, read) in read.into_iter().enumerate() {
        let key = format!("k{n}");
        client.call(&["VPUT", &key, "late", &read.items()[0].text()]);
        let values = client.call(&["VGET", &key]).items().remove(1);
        assert_eq!(values.items(), ["late".into(), "unseen".into()], "{key}");
    }
}

#[test]
fn a_copy_is_refilled_before_it_is_ready() {
    let mut cluster = Cluster::of(3, &[]);
    let backup = copy_of_third(&mut cluster);
    expect(
        cluster.node(1),
        "VNODE.WITH W 3 -- SET k# v",
        0..KEYS,
        Reply::ok(),
    );
    stop(&mut cluster, 3);
    replace(&cluster.node(3).data, &backup);
    cluster.restart(3);
    await_ready(cluster.node(3));
    assert_eq!(stored(&cluster, "kv"), 3 * KEYS);
}

#[test]
fn a_copy_brings_no_reaped_key_back() {
    for starts_first in [false, true] {
        let mut cluster = Cluster::of(3, &["--tombstone-grace", "1ms"]);
        for prefix in ["gone", "reused", "kept"] {
            let set = format!("VNODE.WITH W 3 -- SET {prefix}# old");
            expect(cluster.node(1), &set, 0..KEYS, Reply::ok());
        }
        let backup = copy_of_third(&mut cluster);
        expect(cluster.node(1), "DEL gone# reused#", 0..KEYS, 2);
        eventually("the tombstones to go", || {
            let reaped = cluster
                .nodes()
                .filter_map(|node| node.metric("vnode_reaped_tombstones_total"));
            (reaped.sum::<f64>() >= 2.0 * KEYS as f64).then_some(())
        });
        expect(
            cluster.node(1),
            "VNODE.WITH W 3 -- SET reused# new",
            0..KEYS,
            Reply::ok(),
        );
        if starts_first {
            restore_alone(&mut cluster, backup);
            expect(cluster.node(3), "SET later# v", 0..KEYS, Reply::ok());
            start_the_others(&mut cluster);
            expect(
                cluster.node(1),
                "VNODE.WITH R 3 -- GET later#",
                0..KEYS,
                "v",
            );
        } else {
            stop(&mut cluster, 3);
            replace(&cluster.node(3).data, &backup);
            cluster.restart(3);
            for reply in for_each(cluster.node(1), "GET gone#", 0..KEYS) {
                assert!(matches!(reply, Reply::Nil | Reply::Error(_)), "{reply:?}");
            }
            await_ready(cluster.node(3));
        }
        let third = cluster.node(3);
        expect(third, "VNODE.WITH R 3 -- GET gone#", 0..KEYS, Reply::Nil);
        expect(third, "VNODE.WITH R 1 -- GET kept#", 0..KEYS, "old");
        for reply in retrying(third, "VNODE.WITH R 3 -- VGET reused#", 0..KEYS) {
            assert_eq!(reply.items().remove(1).items(), ["new".into()]);
        }
    }
}
