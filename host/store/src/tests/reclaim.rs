//! Tests that a SIGKILL during disk space reclamation neither loses rows nor brings removed rows
//! back.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;

use super::*;

const DIRECTORY: &str = "STORE_RECLAIM_DIRECTORY";
/// The number of live rows in the store. Write batch `n` adds one row, and removes the row that
/// batch `n - WINDOW` added.
const WINDOW: u64 = 20;

/// Opens a store whose buffers never fill in this test, so that only space reclamation triggers
/// flushes.
fn open(directory: &Path) -> (Engine, Box<dyn Store>) {
    let settings = DiskSettings {
        durability: Durability::Always,
        table_bytes: 16 * 1024,
        ..DiskSettings::default()
    };
    let engine = Engine::disk(&directory.join("store"), settings).unwrap();
    let store = engine.open("kv", 0).unwrap();
    (engine, store)
}

/// Checks that the store has exactly the rows of the last `WINDOW` batches. Returns the number of
/// batches written so far.
fn check(store: &mut dyn Store) -> u64 {
    let found: Vec<u64> = read_all(store, 100)
        .unwrap()
        .keys()
        .map(|(hash, _)| *hash)
        .collect();
    let count = found.last().map_or(0, |last| last + 1);
    assert_eq!(found, Vec::from_iter(count.saturating_sub(WINDOW)..count));
    count
}

fn write_until_killed(directory: &Path) {
    let (engine, mut store) = open(directory);
    let mut acknowledged = File::create(directory.join("acknowledged")).unwrap();
    for next in check(&mut *store)..u64::MAX {
        let mut batch = Batch::new();
        batch.put(key(next, b"k"), &[1; 5000], ADDED).unwrap();
        if let Some(old) = next.checked_sub(WINDOW) {
            batch.remove(key(old, b"k"), true).unwrap();
        }
        wait_durable(&engine, store.apply(&batch).unwrap());
        acknowledged.write_all(b".").unwrap();
    }
}

#[test]
fn crash_during_space_reclamation_neither_loses_nor_resurrects_rows() {
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        return write_until_killed(directory.as_ref());
    }
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let files = || -> Vec<_> {
        let files = fs::read_dir(directory.join("store/tables/keyspaces/1/tables")).unwrap();
        files.flatten().map(|file| file.file_name()).collect()
    };
    let mut count = check(&mut *open(directory).1);
    for changes in 1..=10 {
        fs::write(directory.join("acknowledged"), "").unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .arg("crash_during_space_reclamation_neither_loses_nor_resurrects_rows")
            .env(DIRECTORY, directory)
            .stdout(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let waited = std::panic::catch_unwind(|| {
            for _ in 0..changes {
                let before = files();
                eventually("a table is created or deleted", || files() != before);
            }
        });
        child.kill().unwrap();
        child.wait().unwrap();
        waited.unwrap();
        let acknowledged = count + fs::metadata(directory.join("acknowledged")).unwrap().len();
        count = check(&mut *open(directory).1);
        assert!(count >= acknowledged, "{count} of {acknowledged}");
    }
}
