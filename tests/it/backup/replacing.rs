//! Tests that a restore or import deletes nothing until the replacement data is complete, and that
//! other operations on the affected services are refused meanwhile.

use tests::resp::Reply;
use tests::{Cluster, Node, Starter, eventually};

use super::{Running, export, fill, kv_node};
use crate::strong::{SMALL, retry};

/// The names of the services that a restore is loading.
fn staged(node: &Node) -> Vec<String> {
    let catalog = node.json("/v1/backups/catalog");
    let all = catalog["services"].as_array().unwrap().iter();
    let staged = all.filter(|one| one["is_restoring"] == true);
    let name = |one: &serde_json::Value| one["definition"]["name"].as_str().unwrap().to_owned();
    staged.map(name).collect()
}

/// Starts a restore that is throttled so much that it would take hours.
fn start_slow_restore(node: &Node, at: &str) -> Running {
    let running = Running::start(node, &["backup", "restore", at, "--yes", "--rate", "100B"]);
    eventually("the restore to start", || staged(node).pop());
    running
}

#[test]
fn a_service_stays_available_during_a_restore_and_after_the_restore_is_killed() {
    let (node, folder) = (kv_node(), tempfile::tempdir().unwrap());
    let at = folder.path().to_str().unwrap();
    fill(&node, "kv", ("k", 300, 1_000));
    let wanted = export(&node, "kv");
    node.must(&["backup", "create", at]);

    let slow_restore = start_slow_restore(&node, at);
    assert_eq!(node.client().run("SET later 1"), Reply::ok());
    assert_eq!(node.json("/v1/services")["removed"], serde_json::json!([]));
    let purge = ["service", "remove", "kv", "--purge", "--yes"];
    node.refuses(&purge, &["restore of kv has not finished"]);
    drop(slow_restore);
    assert_eq!(node.client().run("DBSIZE"), Reply::Int(301));

    node.must(&["backup", "restore", at, "--yes"]);
    assert!(export(&node, "kv") == wanted);
    assert!(staged(&node).is_empty());
}

#[test]
fn dry_runs_of_a_restore_and_a_purge_change_nothing_even_with_yes() {
    let (node, folder) = (kv_node(), tempfile::tempdir().unwrap());
    let at = folder.path().to_str().unwrap();
    node.must(&["backup", "create", at]);
    assert_eq!(node.client().run("SET later 1"), Reply::ok());
    for (words, expected) in [
        (&["backup", "restore", at][..], "would replace kv"),
        (&["service", "remove", "kv", "--purge"], "would delete"),
    ] {
        let output = node.cli(&[words, &["--yes", "--dry-run"]].concat());
        let said = tests::text(&output);
        assert!(output.status.success() && said.contains(expected), "{said}");
        assert_eq!(node.client().run("DBSIZE"), Reply::Int(1));
    }
}

#[test]
fn a_restore_that_runs_out_of_memory_frees_the_rows_it_loaded() {
    let (source, folder) = (kv_node(), tempfile::tempdir().unwrap());
    let at = folder.path().to_str().unwrap();
    fill(&source, "kv", ("k", 100, 100_000));
    source.must(&["backup", "create", at, "--rate", "0"]);
    let flags = "--vnode kv --storage memory --ring-size 8 --n 1 --memory-max 4MiB";
    let node = Starter::new(&Vec::from_iter(flags.split(' '))).start();
    node.client().run("SET kept 1");

    node.refuses(&["backup", "restore", at, "--yes"], &["OOM", "unchanged"]);
    assert!(staged(&node).is_empty());
    fill(&node, "kv", ("more", 20, 100_000));
    assert_eq!(node.client().run("DBSIZE"), Reply::Int(21));
}

#[test]
fn a_restore_is_atomic_when_the_node_crashes() {
    let mut cluster = Cluster::of(1, SMALL);
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().to_str().unwrap();
    let restart_and_get = |cluster: &mut Cluster| {
        cluster.kill(1);
        cluster.restart(1);
        retry(cluster.node(1), "KV.GET k")
    };
    retry(cluster.node(1), "KV.SET k backed-up");
    fill(cluster.node(1), "kv", ("more", 300, 1_000));
    cluster.node(1).must(&["backup", "create", at]);
    // Use `DW 1`, because a write to a causal service survives a crash only after it has been
    // synced to disk.
    let synced = retry(cluster.node(1), "VNODE.WITH DW 1 -- KV.SET k later");
    assert_eq!(synced, Reply::ok());

    drop(start_slow_restore(cluster.node(1), at));
    assert_eq!(restart_and_get(&mut cluster).text(), "later");
    cluster.node(1).must(&["backup", "restore", at, "--yes"]);
    assert_eq!(restart_and_get(&mut cluster).text(), "backed-up");
}

#[test]
fn an_import_overwrites_nothing_if_its_last_row_is_too_large() {
    let (node, file) = (kv_node(), tempfile::NamedTempFile::new().unwrap());
    node.client().run("SET k0 old");
    let line = |(nth, bytes)| {
        format!(
            "{{\"key\":\"k{nth}\",\"value\":\"{}\"}}\n",
            "v".repeat(bytes)
        )
    };
    let lines = [600_000, 600_000, 2_000_000]
        .into_iter()
        .enumerate()
        .map(line);
    std::fs::write(&file, String::from_iter(lines)).unwrap();
    let path = file.path().to_str().unwrap();
    node.refuses(
        &["import", path, "--service", "kv", "--replace"],
        &["value_bytes_max", "nothing was imported"],
    );
    assert_eq!(node.client().run("GET k0").text(), "old");
}
