//! Tests that a partition's size stays exact when rows change that are only in the tables.

use std::path::Path;

use super::damage::{copy_all, files};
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

/// Resizes or removes each flushed row in a commit of its own, beside writes to another partition,
/// and copies the files as a crash would leave them.
fn crash_after_changing_every_row(crashed: &Path) {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path());
    let (engine, mut store) = open(directory.path());
    let mut other = engine.open("kv", 4).unwrap();
    let replaced = Liveness {
        before: true,
        after: true,
    };
    let mut last = Commit::NONE;
    for hash in 0..ROWS {
        let (mut batch, row) = (Batch::new(), key(hash, b"k"));
        match hash % 3 {
            0 => batch.remove(row, true).unwrap(),
            1 => batch.put(row, &[8; 9], replaced).unwrap(),
            _ => batch.put(row, &[8; 149], replaced).unwrap(),
        }
        store.apply(&batch).unwrap();
        last = put(&mut *other, hash, b"k", b"v");
    }
    wait_durable(&engine, last);
    copy_all(directory.path(), crashed);
}

fn checkpoint_offsets(segment: &[u8]) -> Vec<usize> {
    let salt = u64::from_be_bytes(segment[24..32].try_into().unwrap());
    let is_checkpoint = |at: &usize| {
        journal::Head::decode(&segment[*at..], salt)
            .is_some_and(|(head, ..)| head.place == journal::MARKER_KEY && head.len > 0)
    };
    (0..segment.len()).filter(is_checkpoint).collect()
}

fn assert_exact(store: &mut dyn Store) {
    let stats = store.stats();
    let rows = read_all(store, 100).unwrap();
    let sizes = rows
        .iter()
        .map(|((_, key), object)| (key.len() + object.len()) as u64);
    assert_eq!((stats.live, stats.bytes), (rows.len() as u64, sizes.sum()));
}

#[test]
fn replay_looks_up_only_the_rows_after_the_last_checkpoints() {
    let crashed = tempfile::tempdir().unwrap();
    let path = crashed.path();
    crash_after_changing_every_row(path);
    let tables = tables::Tables::open(&path.join("tables"), &DiskSettings::default()).unwrap();
    let mut lookups = 0;
    let replayed = engine::replay(&path.join("journal"), &tables, |_, _| {
        lookups += 1;
        None
    });
    assert_eq!(replayed.unwrap().1.commit, 3 * ROWS);
    assert_eq!(lookups, 2 * (ROWS % checkpoint::INTERVAL_ROWS as u64));
}

#[test]
fn size_is_exact_wherever_the_journal_is_torn_and_after_a_second_crash() {
    let crashed = tempfile::tempdir().unwrap();
    crash_after_changing_every_row(crashed.path());
    // A crash cannot tear what the watermark covers.
    std::fs::remove_file(crashed.path().join("journal.synced")).unwrap();
    let segment = files(&crashed.path().join("journal")).pop().unwrap();
    let bytes = std::fs::read(&segment).unwrap();
    // The cuts are in a checkpoint's header, in its body, in the next commit, and further on.
    let starts = checkpoint_offsets(&bytes);
    let cuts = [0, 5, 17].map(|n| [20, 50, 80, 2000].map(|offset| starts[n] + offset));
    for cut in cuts.concat() {
        std::fs::write(&segment, &bytes[..cut]).unwrap();
        let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        copy_all(crashed.path(), first.path());
        let (engine, mut store) = open(first.path());
        assert_exact(&mut *store);
        assert_exact(&mut *engine.open("kv", 4).unwrap());
        let commits = (0..100).map(|hash| put(&mut *store, hash, b"new", b"v"));
        wait_durable(&engine, commits.max().unwrap());
        copy_all(first.path(), second.path());
        assert_exact(&mut *open(second.path()).1);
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

#[test]
fn overcounted_partition_that_was_dropped_before_a_crash_becomes_exact() {
    for is_refilled in [true, false] {
        let (directory, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fill(directory.path());
        fill(directory.path());
        let (engine, mut store) = open(directory.path());
        while store.drop_rows(590).unwrap() == Page::More {}
        if is_refilled {
            put(&mut *store, 0, b"k", b"v");
        }
        let later = put(&mut *engine.open("kv", 4).unwrap(), 0, b"k", b"v");
        wait_durable(&engine, later);
        copy_all(directory.path(), crashed.path());
        let (engine, mut store) = open(crashed.path());
        if !is_refilled {
            engine.scrub(&mut |_| ControlFlow::Continue(())).unwrap();
        }
        assert_exact(&mut *store);
    }
}

#[test]
fn replay_ignores_checkpoints_that_are_older_than_the_tables() {
    let (crashed, flushed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    crash_after_changing_every_row(crashed.path());
    copy_all(crashed.path(), flushed.path());
    open(flushed.path()).0.close().unwrap();
    // The node crashed after a flush, and before it deleted the flushed segments.
    std::fs::remove_dir_all(crashed.path().join("tables")).unwrap();
    copy_all(
        &flushed.path().join("tables"),
        &crashed.path().join("tables"),
    );
    assert_exact(&mut *open(crashed.path()).1);
}
