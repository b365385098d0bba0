//! Tests of backup storage: incremental backups, corrupted files and interrupted commands.

use std::path::Path;

use tests::eventually;
use tests::resp::Reply;

use super::{Running, export, fill, json, kv_node, manifest};

fn size_of(folder: &Path) -> u64 {
    let files = tests::tree(folder)
        .into_iter()
        .filter_map(|(_, bytes)| bytes);
    files.map(|bytes| bytes.len() as u64).sum()
}

#[test]
fn incremental_backup_stores_only_changes_and_each_backup_restores_its_own_state() {
    let (node, folder) = (kv_node(), tempfile::tempdir().unwrap());
    let at = folder.path().to_str().unwrap();
    fill(&node, "kv", ("k", 3_000, 1_000));
    let (first, before) = (json(&node, &["backup", "create", at]), export(&node, "kv"));
    assert_eq!(first["services"][0]["rows"], 3_000);
    let full = size_of(folder.path());
    assert!(
        full < 2_400_000,
        "expected one compressed copy of 3 MB, found {full} bytes"
    );
    assert_eq!(json(&node, &["backup", "create", at])["written_bytes"], 0);

    fill(&node, "kv", ("k", 30, 1_000));
    assert_eq!(node.client().run("DEL k100 k200"), Reply::Int(2));
    node.must(&["backup", "create", at]);
    let (added, after) = (size_of(folder.path()) - full, export(&node, "kv"));
    assert!(added < full / 30, "{added} of {full}");
    assert_eq!(
        node.must(&["backup", "list", at])
            .matches(" finished ")
            .count(),
        3
    );

    node.must(&[
        "backup",
        "restore",
        at,
        "--yes",
        "--id",
        first["id"].as_str().unwrap(),
    ]);
    assert!(export(&node, "kv") == before);
    node.must(&["backup", "restore", at, "--yes"]);
    assert!(export(&node, "kv") == after && after != before);
    assert_eq!(json(&node, &["backup", "create", at])["written_bytes"], 0);
}

#[test]
fn restoring_a_damaged_backup_fails_before_any_data_changes() {
    let (node, folder) = (kv_node(), tempfile::tempdir().unwrap());
    let at = folder.path().to_str().unwrap();
    node.refuses(&["backup", "restore", at, "--yes"], &["there is no backup"]);
    fill(&node, "kv", ("k", 100, 100));
    let backup = json(&node, &["backup", "create", at]);
    node.client().run("SET later 1");
    let files = tests::tree(folder.path()).into_iter();
    let files = Vec::from_iter(files.filter_map(|(path, bytes)| Some((path, bytes?))));
    assert_eq!(
        files.len(),
        3,
        "expected a manifest, a component and a chunk of rows"
    );
    for (path, bytes) in &files {
        let (mut flipped, middle) = (bytes.clone(), bytes.len() / 2);
        flipped[middle] ^= 0x55;
        let name = path.file_name().unwrap().to_str().unwrap();
        for damaged in [&flipped, &bytes[..middle]] {
            std::fs::write(path, damaged).unwrap();
            node.refuses(&["backup", "verify", at], &["damaged", name]);
            node.refuses(&["backup", "restore", at, "--yes"], &["damaged", name]);
        }
        std::fs::write(path, bytes).unwrap();
    }
    node.must(&["backup", "verify", at]);

    let manifest = manifest(folder.path(), &backup["id"]);
    let digest = manifest["services"][0]["segments"][0][0]["digest"]
        .as_str()
        .unwrap();
    std::fs::remove_file(folder.path().join(format!("chunks/{digest:.2}/{digest}"))).unwrap();
    node.refuses(&["backup", "restore", at, "--yes"], &["missing", digest]);
    assert_eq!(node.client().run("GET later").text(), "1");
    // The next backup does not reuse the damaged files.
    node.must(&["backup", "create", at]);
    node.must(&["backup", "verify", at]);
}

#[test]
fn an_interrupted_backup_cannot_be_restored() {
    let (node, folder) = (kv_node(), tempfile::tempdir().unwrap());
    let at = folder.path().to_str().unwrap();
    fill(&node, "kv", ("k", 1_500, 1_000));
    let slow_backup = Running::start(&node, &["backup", "create", at, "--rate", "1KiB"]);
    let listed = eventually("the backup to be listed", || {
        json(&node, &["backup", "list", at])["backups"]
            .get(0)
            .cloned()
    });
    drop(slow_backup);
    assert_eq!(listed["state"], "unfinished");
    node.refuses(&["backup", "restore", at, "--yes"], &["only unfinished"]);
    node.must(&["backup", "create", at]);
    let id = listed["id"].as_str().unwrap();
    node.refuses(
        &["backup", "restore", at, "--yes", "--id", id],
        &["is unfinished"],
    );
}

#[test]
fn a_restore_into_a_ring_with_a_different_hash_function_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().to_str().unwrap();
    kv_node().must(&["backup", "create", at]);
    let flags = ["--vnode", "kv", "--storage", "memory", "--hash", "etf-sha1"];
    let node = tests::Starter::new(&flags).start();
    node.client().run("SET kept 1");
    node.refuses(
        &["backup", "restore", at, "--yes"],
        &["hashes keys differently"],
    );
    assert_eq!(node.client().run("GET kept").text(), "1");
}
