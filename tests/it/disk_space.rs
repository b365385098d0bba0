//! Tests that disk space is reclaimed without further writes.

use std::path::Path;

use tests::resp::Reply;
use tests::{Cluster, Node, Starter, eventually};

const VALUE_BYTES: usize = 100_000;

/// The total size of the files under `path`, excluding the file that reserves emergency disk space.
/// Ignores files that are deleted while the directory is being listed.
fn size(path: &Path) -> u64 {
    match path.read_dir() {
        _ if path.ends_with("reserve") => 0,
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

/// A value that does not compress.
fn value(key: usize) -> Vec<u8> {
    let mut dice = tests::dice::Dice::new(key as u64);
    (0..VALUE_BYTES / 8)
        .flat_map(|_| dice.number().to_le_bytes())
        .collect()
}

fn fill(node: &Node, keys: usize) {
    let mut client = node.client();
    for key in 0..keys {
        let reply = client.call(&[b"SET".as_slice(), key.to_string().as_bytes(), &value(key)]);
        assert_eq!(reply, Reply::ok());
    }
}

fn get(node: &Node, key: usize) -> Option<Vec<u8>> {
    redis::cmd("GET").arg(key).query(&mut node.redis()).unwrap()
}

/// Writes `keys` keys, half of them flushed to tables and half still in the journal. Then deletes
/// all keys but one, and checks that the disk space is reclaimed.
fn deleted_rows_are_reclaimed(keys: usize) {
    let data = tempfile::tempdir().unwrap();
    let flags = ["--n", "1", "--tombstone-grace", "1ms"];
    let start = || Starter::three(&flags).data(data.path()).start();
    let node = start();
    fill(&node, keys / 2);
    node.terminate();
    let mut node = start();
    fill(&node, keys);
    let mut client = node.client();
    for key in 1..keys {
        assert_eq!(
            client.run(&format!("VNODE.WITH DW 1 -- DEL {key}")),
            1.into()
        );
    }
    let tenth = (keys * VALUE_BYTES / 10) as u64;
    eventually("the store to shrink", || {
        (size(&data.path().join("store")) < tenth).then_some(())
    });
    node.kill();
    let node = start();
    assert_eq!(node.client().run("DBSIZE"), 1.into());
    assert_eq!(get(&node, 0), Some(value(0)));
}

#[test]
fn the_disk_space_of_deleted_rows_is_reclaimed() {
    deleted_rows_are_reclaimed(200);
}

#[test]
#[ignore = "soak"]
fn the_disk_space_of_deleted_rows_is_reclaimed_on_every_lsm_level() {
    deleted_rows_are_reclaimed(6000);
}

#[test]
fn the_disk_space_of_handed_off_partitions_is_reclaimed() {
    const KEYS: usize = 200;
    let flags = [
        "--n",
        "1",
        "--ring-size",
        "8",
        "--transfers-retention",
        "0s",
    ];
    let mut cluster = Cluster::apart(2, &flags);
    fill(cluster.node(1), KEYS);
    // Stop the node cleanly, which flushes its rows from the journal into tables.
    cluster.node(1).ask_to_end();
    eventually("the node to stop", || {
        cluster.node_mut(1).has_ended().then_some(())
    });
    cluster.restart(1);
    let store = cluster.node(1).data.join("store");
    let before = size(&store);
    cluster.join(2);
    cluster.commit();
    eventually("the store to shrink", || {
        (size(&store) < before * 3 / 4).then_some(())
    });
    cluster
        .node(1)
        .must(&["cluster", "weight", "node1@test", "0"]);
    cluster.commit();
    eventually("the store to be nearly empty", || {
        (size(&store) < before / 10).then_some(())
    });
    for key in 0..KEYS {
        assert_eq!(get(cluster.node(1), key), Some(value(key)));
    }
}
