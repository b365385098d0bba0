//! Tests that a partition's size stays exact when rows change that are only in the tables.

use std::path::Path;

use super::damage::copy_all;
use super::*;

const ROWS: u64 = 600;

fn open(path: &Path) -> (Engine, Box<dyn Store>) {
    let engine = Engine::disk(path, DiskSettings::default()).unwrap();
    let store = engine.open("kv", 3).unwrap();
    (engine, store)
}

/// Stores rows of 100 bytes as new ones, and flushes them.
fn fill(path: &Path) {
    let (engine, mut store) = open(path);
    for hash in 0..ROWS {
        put(&mut *store, hash, b"k", &[7; 99]);
    }
    engine.close().unwrap();
}

#[test]
fn size_is_exact_after_unread_rows_change_and_after_the_journal_is_replayed() {
    // Private and internal rows are never live.
    for is_live in [true, false] {
        let (directory, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fill(directory.path());
        let (engine, mut store) = open(directory.path());
        let (mut batch, before, after) = (Batch::new(), is_live, is_live);
        batch.remove(key(0, b"k"), is_live).unwrap();
        for (hash, object) in [(1, &[7; 9][..]), (2, &[7; 999]), (ROWS, &[7; 2])] {
            batch
                .put(key(hash, b"k"), object, Liveness { before, after })
                .unwrap();
        }
        wait_durable(&engine, store.apply(&batch).unwrap());
        let expected = (ROWS - 3) * 100 + 10 + 1000 + 3;
        assert_eq!(store.stats().bytes, expected);
        copy_all(directory.path(), crashed.path());
        assert_eq!(open(crashed.path()).1.stats().bytes, expected);
    }
}

#[test]
fn scrub_corrects_a_wrong_size_for_good() {
    let directory = tempfile::tempdir().unwrap();
    // The store believes a writer who calls a row new.
    fill(directory.path());
    fill(directory.path());
    let (engine, store) = open(directory.path());
    assert_eq!(store.stats().bytes, 2 * ROWS * 100);
    assert!(
        engine
            .scrub(&mut |_| ControlFlow::Continue(()))
            .unwrap()
            .is_none()
    );
    assert_eq!(store.stats().bytes, ROWS * 100);
    engine.close().unwrap();
    drop((engine, store));
    assert_eq!(open(directory.path()).1.stats().bytes, ROWS * 100);
}

#[test]
fn partition_whose_rows_were_dropped_before_a_crash_counts_nothing() {
    let (directory, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fill(directory.path());
    let (engine, mut store) = open(directory.path());
    while store.drop_rows(100).unwrap() == Page::More {}
    let later = put(&mut *engine.open("kv", 4).unwrap(), 0, b"k", b"v");
    wait_durable(&engine, later);
    copy_all(directory.path(), crashed.path());
    assert_eq!(open(crashed.path()).1.stats(), Stats::default());
}
