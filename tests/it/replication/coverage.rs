//! KEYS, VALUES, DBSIZE, SCAN and CLEAR process each key exactly once, although it has several
//! replicas. This holds while a node is down and after it returns.

use std::collections::BTreeSet;

use tests::Cluster;
use tests::resp::{Client, Reply};

use super::{ALWAYS, await_no_hints, replicas, seen_down, set_on_all_replicas};

/// Returns the items as a set of strings, and asserts that there are no duplicates.
fn distinct(reply: &[Reply], what: &str) -> BTreeSet<String> {
    let texts: BTreeSet<String> = reply.iter().map(Reply::text).collect();
    assert_eq!(
        texts.len(),
        reply.len(),
        "{what}: the reply contains a duplicate"
    );
    texts
}

fn scanned(client: &mut Client) -> Vec<Reply> {
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let page = client.run(&format!("SCAN {cursor} COUNT 50")).items();
        found.extend(page[1].clone().items());
        cursor = page[0].text();
        if cursor == "0" {
            return found;
        }
    }
}

/// Asserts that every node counts, lists and scans exactly these keys. Each key's value must equal
/// its name.
fn covered(cluster: &Cluster, keys: &BTreeSet<String>, when: &str) {
    for node in cluster.alive() {
        let mut client = node.client();
        let what = |command: &str| format!("{command} through {} {when}", node.name);
        for command in ["KEYS", "VALUES"] {
            let items = client.run(command).items();
            let found = distinct(&items, &what(command));
            assert!(found == *keys, "{}: {} keys", what(command), found.len());
        }
        let scan = scanned(&mut client);
        let found = distinct(&scan, &what("SCAN"));
        assert!(found == *keys, "{}: {} keys", what("SCAN"), found.len());
        let size = i64::try_from(keys.len()).expect("the number is in range");
        assert_eq!(client.run("DBSIZE"), size.into(), "{}", what("DBSIZE"));
    }
}

fn names(begin: &str, count: usize) -> BTreeSet<String> {
    (0..count).map(|n| format!("{begin}{n}")).collect()
}

#[test]
fn a_cluster_wide_scan_sees_each_key_once_while_a_node_is_down_and_after_it_returns() {
    for nodes in [3, 5] {
        let mut cluster = Cluster::of(nodes, ALWAYS);
        let mut client = cluster.node(1).client();
        let mut keys = names("old", 300);
        for key in &keys {
            set_on_all_replicas(&mut client, key, key);
        }
        covered(&cluster, &keys, "before the kill");
        cluster.kill(3);
        seen_down(&cluster, &[3]);
        covered(&cluster, &keys, "with node3 down");
        let new = names("new", 100);
        for key in &new {
            assert_eq!(client.call(&["SET", key, key]), Reply::ok());
        }
        let gone = names("old", 50);
        for key in &gone {
            assert_eq!(client.call(&["DEL", key]), 1.into());
        }
        keys.extend(new);
        keys.retain(|key| !gone.contains(key));
        covered(&cluster, &keys, "after writes with node3 down");
        cluster.restart(3);
        cluster.agree();
        await_no_hints(&cluster);
        covered(&cluster, &keys, "after node3 returned");
    }
}

#[test]
fn clear_empties_every_replica_including_one_that_was_down() {
    let mut cluster = Cluster::of(3, ALWAYS);
    let mut client = cluster.node(1).client();
    let keys = names("k", 200);
    let fill = |client: &mut Client| {
        for key in &keys {
            set_on_all_replicas(client, key, key);
        }
    };
    fill(&mut client);
    assert_eq!(cluster.node(2).client().run("CLEAR"), Reply::ok());
    emptied(&cluster, &keys);
    fill(&mut client);
    cluster.kill(3);
    seen_down(&cluster, &[3]);
    assert_eq!(client.run("CLEAR"), Reply::ok());
    covered(&cluster, &BTreeSet::new(), "after CLEAR with node3 down");
    cluster.restart(3);
    cluster.agree();
    await_no_hints(&cluster);
    emptied(&cluster, &keys);
}

/// Asserts that no replica holds a value under any of these keys.
fn emptied(cluster: &Cluster, keys: &BTreeSet<String>) {
    covered(cluster, &BTreeSet::new(), "after CLEAR");
    let mut client = cluster.node(1).client();
    for key in keys {
        // Poll, because a replica outside the write quorum may still be applying the delete.
        tests::eventually(&format!("{key} to be gone"), || {
            let held = replicas(&mut client, key, "kv");
            let empty =
                |held: &super::ReplicaValues| held.error.is_none() && held.values.is_empty();
            (held.len() == 3 && held.iter().all(empty)).then_some(())
        });
    }
}

#[test]
fn a_partial_scan_terminates_when_its_last_range_is_unavailable() {
    let mut cluster = Cluster::of(
        2,
        &[super::MEMORY, &["--n", "1", "--r", "1", "--w", "1"]].concat(),
    );
    let mut client = cluster.node(1).client();
    for key in names("k", 300) {
        assert_eq!(client.call(&["SET", &key, &key]), Reply::ok());
    }
    // Kill the node that owns the last range of the scan.
    let ring = cluster.node(1).json("/v1/ring");
    let owner = ring["owners"][0]
        .as_str()
        .expect("the JSON field is a string");
    let (gone, stays) = match owner {
        "node1@test" => (1, 2),
        _ => (2, 1),
    };
    cluster.kill(gone);
    seen_down(&cluster, &[gone]);
    let mut client = cluster.node(stays).client();
    let (mut cursor, mut found) = ("0".to_owned(), 0);
    for _ in 0..300 {
        let page = client.run(&format!("VNODE.WITH PARTIAL -- SCAN {cursor} COUNT 50"));
        let page = page.items();
        found += page[1].clone().items().len();
        cursor = page[0].text();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(cursor, "0", "the scan does not terminate");
    assert!((1..300).contains(&found), "{found} of 300 keys");
}
