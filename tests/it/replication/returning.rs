//! Tests the period just after a node restarts in a running cluster, before it has contacted its
//! peers.

use tests::resp::{Client, Reply};
use tests::{Cluster, copy, eventually, signal};

use super::{
    MEMORY, await_no_hints, await_ready, hints, seen_down, set_despite_fault, set_on_all_replicas,
};

const KEYS: usize = 60;

/// Reads the keys until each has returned its value. Errors are retried, and any other reply fails
/// the test.
fn found_or_refused(client: &mut Client, keys: &[usize]) {
    let mut left = keys.to_vec();
    eventually("every key to be found", || {
        left.retain(|n| match client.run(&format!("GET k{n}")) {
            Reply::Error(_) => true,
            value => {
                assert_eq!(value, format!("v{n}").as_str().into(), "k{n}");
                false
            }
        });
        left.is_empty().then_some(())
    });
}

#[test]
fn node_restarted_without_data_never_reports_existing_keys_as_missing() {
    let mut cluster = Cluster::of(3, MEMORY);
    let mut client = cluster.node(1).client();
    for n in 0..KEYS {
        set_on_all_replicas(&mut client, &format!("k{n}"), &format!("v{n}"));
    }
    cluster.kill(3);
    cluster.restart(3);
    let mut third = cluster.node(3).client();
    found_or_refused(&mut third, &Vec::from_iter(0..KEYS));
}

/// With `n = 1`, no second replica can correct an answer from an empty fallback.
#[test]
fn restarted_node_routes_keys_to_their_owners_when_the_replication_factor_is_1() {
    let mut cluster = Cluster::of(3, &[MEMORY, &["--n", "1", "--r", "1", "--w", "1"]].concat());
    let mut client = cluster.node(1).client();
    let owner = |client: &mut Client, n: usize| {
        let list = client.run(&format!("VNODE.PREFLIST k{n}")).items();
        list[0].clone().items()[1].text()
    };
    let others: Vec<usize> = (0..KEYS)
        .filter(|n| owner(&mut client, *n) != "node3@test")
        .collect();
    assert!(others.len() > KEYS / 3, "{others:?}");
    for n in &others {
        assert_eq!(client.run(&format!("SET k{n} v{n}")), Reply::ok());
    }
    cluster.kill(3);
    cluster.restart(3);
    let mut third = cluster.node(3).client();
    found_or_refused(&mut third, &others);
    assert_eq!(hints(cluster.node(3)), Vec::<serde_json::Value>::new());
}

#[test]
fn writes_through_a_just_restarted_node_create_no_hints() {
    let mut cluster = Cluster::of(3, MEMORY);
    cluster.kill(3);
    cluster.restart(3);
    let mut third = cluster.node(3).client();
    let mut wrote = 0;
    for n in 0..KEYS {
        if third.run(&format!("SET k{n} v{n}")) == Reply::ok() {
            wrote += 1;
        }
    }
    assert_eq!(
        wrote, KEYS,
        "all writes must succeed, because the peers are up"
    );
    assert_eq!(hints(cluster.node(3)), Vec::<serde_json::Value>::new());
}

/// While the owner was down, other replicas coordinated the writes to its keys. A new write through
/// the restarted owner must supersede those values, although hinted handoff has not delivered them
/// yet.
#[test]
fn a_write_without_a_context_replaces_values_written_while_the_owner_was_down() {
    let mut cluster = Cluster::of(3, super::ALWAYS);
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    let mut client = cluster.node(1).client();
    for n in 0..600 {
        set_despite_fault(&mut client, &format!("k{n}"), "old");
    }
    let waits = hints(cluster.node(1)).pop().expect("node1 holds a hint");
    assert_eq!(waits["reason"], "node3@test is not up");
    assert!(waits["since"].is_string(), "{waits}");
    let waited = "vnode_transfer_oldest_wait_seconds";
    eventually(
        "the metric of the oldest hint's wait to rise above zero",
        || (cluster.node(1).metric(waited)? > 0.0).then_some(()),
    );
    cluster.restart(3);
    let mut third = cluster.node(3).client();
    for n in 0..600 {
        set_despite_fault(&mut third, &format!("k{n}"), "new");
    }
    await_no_hints(&cluster);
    for n in 0..600 {
        let parts = client.run(&format!("VGET k{n}")).items();
        assert_eq!(parts[1].clone().items(), ["new".into()], "k{n}");
    }
}

/// The node is not ready until it has tried to reach every peer. It then becomes ready even if some
/// are down.
#[test]
fn a_restarted_node_is_ready_once_it_has_probed_its_peers() {
    let mut cluster = Cluster::of(3, MEMORY);
    cluster.kill(2);
    cluster.kill(3);
    seen_down(&cluster, &[2, 3]);
    cluster.restart(3);
    let third = cluster.node(3);
    eventually("the node to be ready", || {
        let (status, text) = third.get("/readyz");
        let looks = |line| ["[-]peers failed", "[-]replicas failed", "not ready"].contains(&line);
        assert!(status == 200 || text.lines().all(looks), "{status} {text}");
        (status == 200).then_some(())
    });
    let view = third.json("/v1/cluster");
    assert_eq!(tests::up(&view), ["node1@test", "node3@test"]);
}

/// The store only estimates disk usage, and the estimate may stay above zero after rows are
/// removed. A completed hinted handoff must still be removed from the transfer list.
#[test]
fn a_finished_hinted_handoff_is_no_longer_listed_even_if_its_hints_were_on_disk() {
    let mut cluster = Cluster::of(3, &[]);
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    let mut client = cluster.node(1).client();
    // Write more than the write buffer holds, so that rows reach the on-disk tables.
    let value = "v".repeat(900 << 10);
    for n in 0..120 {
        set_despite_fault(&mut client, &format!("k{n}"), &value);
    }
    cluster.restart(3);
    await_no_hints(&cluster);
}

/// When an owner stalls during a hinted handoff, the sending node may become the owner's fallback
/// again. The sender must not deliver the hints to itself and treat them as handed off.
#[test]
fn hints_are_not_lost_if_their_recipient_stalls_during_hinted_handoff() {
    let mut cluster = Cluster::of(2, &[MEMORY, &["--n", "1", "--r", "1", "--w", "1"]].concat());
    cluster.kill(2);
    seen_down(&cluster, &[2]);
    let mut client = cluster.node(1).client();
    let value = "v".repeat(3000);
    for n in 0..600 {
        assert_eq!(client.call(&["SET", &format!("k{n}"), &value]), Reply::ok());
    }
    // Throttle the handoff, but keep it fast enough to send several pages before a node is detected
    // as down.
    let first = cluster.node(1);
    first.must(&["transfers", "limit", "1", "--rate", "128KiB", "--here"]);
    let before = hints(first).len();
    cluster.restart(2);
    eventually("some hints to be handed off", || {
        (hints(cluster.node(1)).len() + 3 < before).then_some(())
    });
    let frozen = cluster.node(2).pid().to_string();
    signal("STOP", &frozen);
    seen_down(&cluster, &[2]);
    signal("CONT", &frozen);
    cluster.agree();
    let hurry = ["transfers", "limit", "4", "--rate", "100MiB", "--here"];
    cluster.node(1).must(&hurry);
    await_no_hints(&cluster);
    for n in 0..600 {
        let there = client.run(&format!("GET k{n}"));
        assert_eq!(there, value.as_str().into(), "k{n}");
    }
}

/// Shuts a node down cleanly.
fn stop(cluster: &mut Cluster, number: usize) {
    cluster.node(number).ask_to_end();
    eventually("the node to exit", || {
        cluster.node_mut(number).has_ended().then_some(())
    });
}

/// A node restored from a backup has lost the writes that it made after the backup, but its peers
/// still have them. The peers must not mistake the node's new writes for those lost writes.
#[test]
fn a_node_whose_store_is_restored_from_a_copy_loses_no_new_write() {
    let mut cluster = Cluster::of(3, &[]);
    let write = |cluster: &Cluster, value: &str| {
        await_ready(cluster);
        let mut client = cluster.node(1).client();
        (0..KEYS).for_each(|n| set_on_all_replicas(&mut client, &format!("k{n}"), value));
    };
    let read = |cluster: &Cluster, value: &str| {
        for node in cluster.nodes() {
            let mut client = node.client();
            (0..KEYS).for_each(|n| assert_eq!(client.run(&format!("GET k{n}")), value.into()));
        }
    };
    write(&cluster, "first");
    stop(&mut cluster, 3);
    let (rows, kept) = (
        cluster.node(3).data.join("store"),
        cluster.folder().join("kept"),
    );
    copy(&rows, &kept);
    cluster.restart(3);
    cluster.agree();
    for value in ["more", "and more", "second"] {
        write(&cluster, value);
    }
    stop(&mut cluster, 3);
    std::fs::remove_dir_all(&rows).expect("the store can be deleted");
    copy(&kept, &rows);
    cluster.restart(3);
    cluster.agree();
    read(&cluster, "second");
    write(&cluster, "third");
    read(&cluster, "third");
}
