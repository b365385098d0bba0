//! Tests a node whose data directory is replaced by an older copy.

use std::path::{Path, PathBuf};

use tests::resp::Reply;
use tests::{Cluster, Node, Starter, eventually};

use super::operator::{
    assert_stored, await_ready, await_settled, back_up, expect, for_each, problem, replace, stop,
};
use super::seen_down;
use crate::strong::retry;

const KEYS: usize = 300;
const NO_GRACE: &[&str] = &["--tombstone-grace", "1ms"];

/// Stops node 3, copies its data directory and restarts it. Returns the copy.
fn copy_of_third(cluster: &mut Cluster) -> PathBuf {
    stop(cluster, 3);
    let backup = back_up(cluster.node(3));
    cluster.restart(3);
    await_settled(cluster);
    backup
}

/// Stops the cluster, restores node 3 from `backup`, and starts only that node.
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
}

/// Writes the value `old` to `KEYS` numbered keys for each of the prefixes `gone` and `kept`.
fn fill(node: &Node) {
    for prefix in ["gone", "kept"] {
        let set = format!("VNODE.WITH W 3 -- SET {prefix}# old");
        expect(node, &set, 0..KEYS, Reply::ok());
    }
}

/// Deletes the keys with these prefixes, and waits until their tombstones have been collected.
fn delete_and_reap(cluster: &Cluster, prefixes: &[&str]) {
    for prefix in prefixes {
        expect(cluster.node(1), &format!("DEL {prefix}#"), 0..KEYS, 1);
    }
    eventually("the tombstones to be collected", || {
        let reaped = cluster
            .nodes()
            .filter_map(|node| node.metric("vnode_reaped_tombstones_total"));
        (reaped.sum::<f64>() >= (prefixes.len() * KEYS) as f64).then_some(())
    });
}

/// Wipes node 3 and rejoins it under its old name with a new member number.
fn replace_third(cluster: &mut Cluster) {
    cluster.seated();
    cluster.wipe(3);
    rejoin_third(cluster);
}

fn rejoin_third(cluster: &mut Cluster) {
    let seed = cluster.node(1).peer.to_string();
    cluster.restart_with(3, &["--join", &seed]);
    await_ready(cluster.node(3));
    await_settled(cluster);
}

fn assert_nothing_came_back(node: &Node) {
    expect(node, "VNODE.WITH R 3 -- GET gone#", 0..KEYS, Reply::Nil);
    expect(node, "VNODE.WITH R 3 -- GET kept#", 0..KEYS, "old");
}

#[test]
fn writes_to_a_restored_node_are_kept_even_if_the_node_starts_before_its_peers() {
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
fn a_causal_context_from_before_a_restore_does_not_overwrite_later_writes() {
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
fn a_restored_node_copies_missing_rows_from_its_peers_before_it_is_ready() {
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
    assert_stored(&cluster, cluster.copies("kv", "k", KEYS));
}

#[test]
fn a_restored_node_does_not_resurrect_deleted_keys() {
    for starts_first in [false, true] {
        let mut cluster = Cluster::of(3, NO_GRACE);
        for prefix in ["gone", "reused", "kept"] {
            let set = format!("VNODE.WITH W 3 -- SET {prefix}# old");
            expect(cluster.node(1), &set, 0..KEYS, Reply::ok());
        }
        let backup = copy_of_third(&mut cluster);
        delete_and_reap(&cluster, &["gone", "reused"]);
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
        for reply in for_each(third, "VNODE.WITH R 3 -- VGET reused#", 0..KEYS) {
            assert_eq!(reply.items().remove(1).items(), ["new".into()]);
        }
    }
}

#[test]
fn a_node_exits_if_it_is_restored_from_a_backup_of_a_replaced_member() {
    let mut cluster = Cluster::of(3, NO_GRACE);
    fill(cluster.node(1));
    let backup = copy_of_third(&mut cluster);
    replace_third(&mut cluster);
    delete_and_reap(&cluster, &["gone"]);
    stop(&mut cluster, 3);
    replace(&cluster.node(3).data, &backup);
    cluster.spawn(3, cluster.node(3).resp.port(), &[]);
    eventually("the node with the outdated directory to exit", || {
        for reply in for_each(cluster.node(1), "VNODE.WITH R 3 -- GET gone#", 0..KEYS) {
            assert!(matches!(reply, Reply::Nil | Reply::Error(_)), "{reply:?}");
        }
        cluster.node_mut(3).has_ended().then_some(())
    });
    seen_down(&cluster, &[3]);
    assert_nothing_came_back(cluster.node(1));
}

#[test]
fn a_node_restored_from_a_copy_made_before_it_joined_does_not_resurrect_deleted_keys() {
    // If the member was never replaced, the restored copy rejoins with the same member number.
    for was_replaced in [false, true] {
        // Disable retention, because rows that a former owner retains after a handoff would block
        // tombstone GC.
        let flags = ["--transfers-retention", "0s", "--ring-size", "8"];
        let mut cluster = Cluster::apart(3, &[NO_GRACE, &flags].concat());
        fill(cluster.node(3));
        stop(&mut cluster, 3);
        let backup = back_up(cluster.node(3));
        cluster.restart(3);
        (2..=3).for_each(|number| cluster.join(number));
        cluster.commit();
        await_settled(&cluster);
        if was_replaced {
            replace_third(&mut cluster);
        }
        delete_and_reap(&cluster, &["gone"]);
        cluster.seated();
        stop(&mut cluster, 3);
        replace(&cluster.node(3).data, &backup);
        rejoin_third(&mut cluster);
        assert_nothing_came_back(cluster.node(3));
    }
}

#[test]
fn a_node_quarantined_after_a_restore_does_not_use_its_own_replicas() {
    let mut cluster = Cluster::of(2, NO_GRACE);
    fill(cluster.node(1));
    expect(cluster.node(1), "VNODE.WITH W 3 -- INCR c", 0..1, 1);
    stop(&mut cluster, 2);
    let backup = back_up(cluster.node(2));
    cluster.restart(2);
    await_settled(&cluster);
    delete_and_reap(&cluster, &["gone"]);
    stop(&mut cluster, 2);
    let second = cluster.node(2);
    replace(&second.data, &backup);
    // The restored node starts in quarantine, because tombstones were collected after its backup
    // was taken. To keep it there, delete the guest components: a node cannot leave quarantine
    // until it has loaded every service.
    for node in cluster.nodes() {
        std::fs::remove_dir_all(node.data.join("guests")).unwrap();
    }
    let quarantined = Starter::new(&["--vnode", "kv", "--port", &second.resp.port().to_string()])
        .own_ports()
        .named(&second.name)
        .data(&second.data)
        .start();
    eventually("the node to report restored_copy", || {
        problem(&quarantined, "restored_copy")
    });
    for command in ["GET gone#", "VNODE.WITH R 1 W 1 -- SET gone# new"] {
        for reply in for_each(&quarantined, command, 0..KEYS) {
            assert!(matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        }
    }
    quarantined.terminate();
    cluster.restart(2);
    await_ready(cluster.node(2));
    await_settled(&cluster);
    assert_nothing_came_back(cluster.node(2));
}

#[test]
fn a_node_restored_during_a_resize_does_not_resurrect_deleted_keys() {
    let mut cluster = Cluster::faulty(3, &[NO_GRACE, &["--ring-size", "8"]].concat());
    (2..=3).for_each(|number| cluster.join(number));
    cluster.commit();
    await_settled(&cluster);
    fill(cluster.node(1));
    let backup = copy_of_third(&mut cluster);
    delete_and_reap(&cluster, &["gone"]);
    let (data, port) = (cluster.node(3).data.clone(), cluster.node(3).resp.port());
    cluster.die_in_resize(3, 16);
    replace(&data, &backup);
    cluster.spawn(3, port, &[]).await_banner();
    await_settled(&cluster);
    assert_eq!(cluster.node(3).json("/v1/ring")["size"], 16);
    assert_nothing_came_back(cluster.node(3));
}

#[test]
fn a_copy_from_before_several_resizes_is_refilled() {
    let flags = ["--ring-size", "8", "--vnode", "redis"];
    let mut cluster = Cluster::of(3, &[NO_GRACE, &flags].concat());
    cluster.seated();
    fill(cluster.node(1));
    let add = |node: &Node, sum: i64| {
        for key in 0..KEYS {
            // Both commands are safe to retry after a failover.
            let added = retry(node, &format!("redis.SADD s{key} {sum}"));
            assert!(!matches!(added, Reply::Error(_)), "{added:?}");
            assert_eq!(retry(node, &format!("redis.SCARD s{key}")), sum.into());
        }
    };
    add(cluster.node(1), 1);
    let backup = copy_of_third(&mut cluster);
    delete_and_reap(&cluster, &["gone"]);
    add(cluster.node(1), 2);
    for size in [16, 32] {
        cluster.begin_resize(size);
        cluster.await_resized(size);
    }
    stop(&mut cluster, 3);

    // With the old cluster state alone, the node would take its rows for obsolete ones.
    let (data, port) = (cluster.node(3).data.clone(), cluster.node(3).resp.port());
    replace(&data.join("cluster"), &backup.join("cluster"));
    cluster.spawn(3, port, &[]);
    let printed = cluster.take(3).ended().printed;
    assert!(printed.contains("the rows of redis are newer"), "{printed}");

    replace(&data, &backup);
    cluster.spawn(3, port, &[]).await_banner();
    cluster.await_resized(32);
    await_ready(cluster.node(3));
    await_settled(&cluster);
    assert_nothing_came_back(cluster.node(3));
    add(cluster.node(3), 3);
}

/// Copies node 3 during a resize from 16 partitions to `size`, and cancels the resize.
fn copy_of_a_cancelled_resize(size: u16, flags: &[&str]) -> (Cluster, PathBuf) {
    let flags = [NO_GRACE, flags, &["--ring-size", "16"]].concat();
    let mut cluster = Cluster::faulty(3, &flags).joined();
    cluster.seated();
    fill(cluster.node(1));
    cluster.hold_resize(3, size);
    stop(&mut cluster, 3);
    let backup = back_up(cluster.node(3));
    cluster.restart(3);
    cluster.agree();
    cluster.begin_resize(16);
    cluster.await_resized(16);
    (cluster, backup)
}

/// When a directory is restored, relative to a resize.
#[derive(Clone, Copy, PartialEq)]
enum When {
    Before,
    During,
    After,
    /// The node also crashes as soon as it learns of the new ring.
    AfterWithCrash,
}

fn resize_and_restore(cluster: &mut Cluster, backup: &Path, when: When, size: u16) {
    if when != When::Before {
        cluster.hold_resize(3, size);
    }
    let is_after = matches!(when, When::After | When::AfterWithCrash);
    if is_after {
        cluster.stop_failing(3, "resize-reports");
        cluster.await_resized(size);
    }
    stop(cluster, 3);
    replace(&cluster.node(3).data, backup);
    if !is_after {
        cluster.stop_failing(3, "resize-reports");
    }
    if when == When::AfterWithCrash {
        cluster.end_at(3, "resize-flipped", 0);
        cluster.spawn(3, cluster.node(3).resp.port(), &[]);
        cluster.await_crash(3);
    }
    cluster.restart(3);
    if when == When::Before {
        await_ready(cluster.node(3));
        await_settled(cluster);
        cluster.begin_resize(size);
    }
    cluster.await_resized(size);
    await_settled(cluster);
}

#[test]
fn the_restored_copies_of_a_cancelled_resize_do_not_resurrect_deleted_keys() {
    for (when, size) in [
        (When::Before, 32),
        (When::During, 32),
        (When::During, 8),
        (When::After, 8),
    ] {
        let (mut cluster, backup) = copy_of_a_cancelled_resize(32, &[]);
        delete_and_reap(&cluster, &["gone"]);
        resize_and_restore(&mut cluster, &backup, when, size);
        assert_nothing_came_back(cluster.node(1));
    }
}

/// No key is deleted before the restore, so no purge removes the copies.
fn assert_no_copy_outlives_the_opposite_resize(when: When, (cancelled, size): (u16, u16)) {
    let (mut cluster, backup) =
        copy_of_a_cancelled_resize(cancelled, &["--transfers-retention", "0s"]);
    resize_and_restore(&mut cluster, &backup, when, size);
    await_ready(cluster.node(3));
    delete_and_reap(&cluster, &["gone"]);
    assert_stored(&cluster, cluster.copies("kv", "kept", KEYS));
    cluster.begin_resize(16);
    cluster.await_resized(16);
    assert_nothing_came_back(cluster.node(1));
}

#[test]
fn no_copy_of_a_cancelled_doubling_remains_after_a_restore_during_a_halving() {
    assert_no_copy_outlives_the_opposite_resize(When::During, (32, 8));
}

#[test]
fn no_copy_of_a_cancelled_halving_remains_after_a_restore_into_a_doubled_ring() {
    assert_no_copy_outlives_the_opposite_resize(When::After, (8, 32));
}

#[test]
fn no_copy_of_a_cancelled_doubling_remains_after_a_restore_and_a_crash() {
    assert_no_copy_outlives_the_opposite_resize(When::AfterWithCrash, (32, 8));
}
