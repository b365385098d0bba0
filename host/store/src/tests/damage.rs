//! Tests that reading a file with flipped bits, or a truncated file, gives an error or the correct
//! bytes. It must never give wrong bytes or crash.

use std::fs;
use std::path::{Path, PathBuf};

use super::*;
use crate::catalog::PartitionKey;
use crate::journal::{Head, RECORD_HEAD, SEGMENT_HEAD};
use crate::sealed::checksum;

/// Creates a crash image with rows in the tables and in the journal, and returns the expected rows.
fn image(path: &Path) -> Model {
    let engine = Engine::disk(path, tiny(Durability::Always)).unwrap();
    let mut store = engine.open("kv", 5).unwrap();
    let mut model = Model::new();
    let mut batch = Batch::new();
    for n in 0..150_u64 {
        batch.clear();
        for part in 0..3 {
            let object = vec![part; 40 + (n % 50) as usize];
            batch.put(key(n % 60, &[part]), &object, ADDED).unwrap();
            model.insert((n % 60, vec![part]), object);
        }
        store.apply(&batch).unwrap();
        if n == 100 {
            engine.close().unwrap();
            return image_of_the_rest(path, (engine, store), model);
        }
    }
    model
}

#[test]
fn partition_dropped_before_a_crash_reopens_with_zero_row_count_and_size() {
    let directory = tempfile::tempdir().unwrap();
    let (path, copy) = (directory.path().join("a"), directory.path().join("b"));
    let engine = Engine::disk(&path, tiny(Durability::Always)).unwrap();
    let mut store = engine.open("kv", 5).unwrap();
    for n in 0..100 {
        put(&mut *store, n, b"k", b"value");
    }
    while store.drop_rows(30).unwrap() == Page::More {}
    drop(store);
    engine.forget("kv", 5).unwrap();
    // Copying the files of the open store simulates a crash before any flush.
    copy_all(&path, &copy);
    let engine = Engine::disk(&copy, tiny(Durability::Always)).unwrap();
    let store = engine.open("kv", 5).unwrap();
    assert_eq!(store.stats(), Stats::default());
}

/// Reopens the store, writes more rows, and leaves the files as a crash would.
fn image_of_the_rest(path: &Path, closed: (Engine, Box<dyn Store>), mut model: Model) -> Model {
    drop(closed);
    let engine = Engine::disk(path, tiny(Durability::Always)).unwrap();
    let mut store = engine.open("kv", 5).unwrap();
    for n in 0..20_u64 {
        put(&mut *store, n, b"late", b"late");
        model.insert((n, b"late".to_vec()), b"late".to_vec());
    }
    wait_durable(&engine, put(&mut *store, 20, b"late", b"late"));
    model.insert((20, b"late".to_vec()), b"late".to_vec());
    // Waits for the idle journal to write its durability marker, then copies the files.
    let copy = path.with_extension("copy");
    eventually("the journal has a durability marker", || {
        std::thread::sleep(Duration::from_millis(150));
        let _ = fs::remove_dir_all(&copy);
        copy_all(path, &copy);
        let segments: Vec<_> = files(&copy.join("journal"));
        segments.iter().any(|segment| {
            let bytes = fs::read(segment).unwrap();
            bytes.windows(4).any(|window| window == [u8::MAX; 4])
        })
    });
    drop((engine, store));
    fs::remove_dir_all(path).unwrap();
    fs::rename(&copy, path).unwrap();
    model
}

pub(super) fn copy_all(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_all(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

pub(super) fn files(path: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if !path.ends_with("reserve") {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Reads all rows by key and by scan. Returns true if no read failed; panics on wrong data.
fn check(path: &Path, model: &Model) -> bool {
    let Ok(engine) = Engine::disk(path, tiny(Durability::Never)) else {
        return false;
    };
    let Ok(mut store) = engine.open("kv", 5) else {
        return false;
    };
    let mut whole = true;
    for ((hash, name), object) in model {
        match store.get(key(*hash, name)) {
            Ok(Some(found)) => assert_eq!(found, object),
            Ok(None) => panic!("row {hash} {name:?} is gone without an error"),
            Err(_) => whole = false,
        }
    }
    match read_all(&mut *store, 17) {
        Ok(found) => assert_eq!(&found, model),
        Err(_) => whole = false,
    }
    whole
}

#[test]
fn flipped_bits_in_store_files_never_yield_wrong_rows() {
    let directory = tempfile::tempdir().unwrap();
    let good = directory.path().join("good");
    let model = image(&good);
    assert!(
        check_copy(directory.path(), &good, None, &model),
        "the undamaged image must be readable"
    );
    let mut noticed = 0;
    let mut tried = 0;
    for file in files(&good) {
        let len = fs::metadata(&file).unwrap().len();
        let step = (len / 24).max(1);
        for at in (0..len).step_by(usize::try_from(step).unwrap()) {
            tried += 1;
            let damage = Damage {
                file: file.strip_prefix(&good).unwrap().to_owned(),
                at,
                bit: (at % 8) as u8,
            };
            if !check_copy(directory.path(), &good, Some(&damage), &model) {
                noticed += 1;
            }
        }
    }
    assert!(
        noticed > 20,
        "only {noticed} of {tried} flips were detected"
    );
}

#[derive(Debug)]
struct Damage {
    file: PathBuf,
    at: u64,
    bit: u8,
}

fn check_copy(directory: &Path, good: &Path, damage: Option<&Damage>, model: &Model) -> bool {
    let bad = directory.join("bad");
    let _ = fs::remove_dir_all(&bad);
    copy_all(good, &bad);
    if let Some(damage) = damage {
        let file = bad.join(&damage.file);
        let mut bytes = fs::read(&file).unwrap();
        bytes[usize::try_from(damage.at).unwrap()] ^= 1 << damage.bit;
        fs::write(&file, bytes).unwrap();
    }
    let whole = std::panic::catch_unwind(|| check(&bad, model));
    whole.unwrap_or_else(|_| panic!("wrong data or panic after {damage:?}"))
}

#[test]
fn torn_journal_tail_loses_only_whole_write_batches_at_the_end() {
    let directory = tempfile::tempdir().unwrap();
    let good = directory.path().join("good");
    let engine = Engine::disk(
        &good,
        DiskSettings {
            durability: Durability::Always,
            ..DiskSettings::default()
        },
    )
    .unwrap();
    let mut store = engine.open("kv", 5).unwrap();
    let mut batch = Batch::new();
    let mut ends = Vec::new();
    let mut end = SEGMENT_HEAD;
    for n in 0..12_u8 {
        batch.clear();
        for part in 0..3_u8 {
            batch
                .put(key(n.into(), &[part]), &[n + 1; 30], ADDED)
                .unwrap();
        }
        end += RECORD_HEAD + 3 * (15 + 1 + 30);
        ends.push(end);
        let commit = store.apply(&batch).unwrap();
        wait_durable(&engine, commit);
    }
    let bad = directory.path().join("bad");
    copy_all(&good, &bad);
    let segment = bad.join("journal/0000000000000001.log");
    let bytes = fs::read(&segment).unwrap();
    for cut in (SEGMENT_HEAD..end).step_by(41).chain([end]) {
        let _ = fs::remove_dir_all(&bad);
        copy_all(&good, &bad);
        // Simulate a torn write at offset `cut`: truncate the file if the offset is odd, and
        // replace the tail with zeros if it is even.
        let mut torn = bytes[..cut].to_vec();
        if cut % 2 == 0 {
            torn.resize(cut + 500, 0);
        }
        fs::write(&segment, torn).unwrap();
        // A crash cannot tear what the watermark covers.
        fs::remove_file(bad.join("journal.synced")).unwrap();
        let whole = ends.iter().filter(|end| **end <= cut).count();
        for _ in 0..2 {
            let engine = Engine::disk(&bad, tiny(Durability::Never)).unwrap();
            let rows = read_all(&mut *engine.open("kv", 5).unwrap(), 10).unwrap();
            assert_eq!(rows.len(), whole * 3, "cut at {cut}");
        }
    }
}

/// A client stores a value that looks like a journal record and claims that all commits are
/// durable. If the journal is torn after that value, recovery must not accept the value as a
/// record.
#[test]
fn recovery_ignores_a_forged_journal_record_inside_a_value() {
    let directory = tempfile::tempdir().unwrap();
    let (path, crashed) = (
        directory.path().join("data"),
        directory.path().join("crashed"),
    );
    let forged = Head {
        len: 0,
        commit: 3,
        durable: u64::MAX,
        place: PartitionKey {
            service: 0,
            partition: 5,
        },
    };
    let mut object = vec![7; 100];
    object.extend(forged.encode(0, checksum(0, &[])));
    object.extend([7; 100]);
    {
        let engine = Engine::disk(&path, tiny(Durability::Always)).unwrap();
        let mut store = engine.open("kv", 5).unwrap();
        for (n, object) in [(1, &[1; 30][..]), (2, &object)] {
            let mut batch = Batch::new();
            batch.put(key(n, b"k"), object, ADDED).unwrap();
            let commit = store.apply(&batch).unwrap();
            wait_durable(&engine, commit);
        }
        copy_all(&path, &crashed);
    }
    let segment = crashed.join("journal/0000000000000001.log");
    let bytes = fs::read(&segment).unwrap();
    let torn = bytes
        .windows(RECORD_HEAD)
        .position(|window| window == &object[100..100 + RECORD_HEAD])
        .unwrap();
    // Simulate a crash that lost the end of the journal record that contains the fake record.
    let file = fs::OpenOptions::new().write(true).open(&segment).unwrap();
    file.set_len((torn + RECORD_HEAD + 10) as u64).unwrap();
    fs::remove_file(crashed.join("journal.synced")).unwrap();
    let engine = Engine::disk(&crashed, tiny(Durability::Always)).unwrap();
    let rows = read_all(&mut *engine.open("kv", 5).unwrap(), 10).unwrap();
    assert_eq!(rows.len(), 1);
}

/// If a node fails to create a journal segment, it keeps writing to the previous segment. The node
/// may then be killed while the incomplete segment file still exists.
#[test]
fn recovery_succeeds_if_the_last_journal_segment_has_an_incomplete_header() {
    let directory = tempfile::tempdir().unwrap();
    let (path, crashed) = (
        directory.path().join("data"),
        directory.path().join("crashed"),
    );
    {
        let engine = Engine::disk(&path, tiny(Durability::Always)).unwrap();
        let mut store = engine.open("kv", 5).unwrap();
        let commit = put(&mut *store, 1, b"k", b"v");
        wait_durable(&engine, commit);
        copy_all(&path, &crashed);
    }
    fs::write(crashed.join("journal/0000000000000002.log"), [0; 7]).unwrap();
    for _ in 0..2 {
        let engine = Engine::disk(&crashed, tiny(Durability::Always)).unwrap();
        let rows = read_all(&mut *engine.open("kv", 5).unwrap(), 10).unwrap();
        assert_eq!(rows.len(), 1);
    }
}

/// After a crash, a partition that is missing from the store's catalog must have no rows. Cleanup
/// visits only the partitions in the catalog, so it would never delete those rows.
#[test]
fn partition_is_removed_from_the_store_catalog_only_after_its_row_deletions_are_durable() {
    let directory = tempfile::tempdir().unwrap();
    let (path, crashed) = (
        directory.path().join("data"),
        directory.path().join("crashed"),
    );
    let late = tiny(Durability::Interval(Duration::from_secs(3600)));
    let engine = Engine::disk(&path, late).unwrap();
    let mut store = engine.open("kv", 5).unwrap();
    let commit = put(&mut *store, 1, b"k", b"v");
    engine.acknowledge().hurry();
    wait_durable(&engine, commit);
    let mut batch = Batch::new();
    batch.remove(key(1, b"k"), true).unwrap();
    store.apply(&batch).unwrap();
    drop(store);
    engine.forget("kv", 5).unwrap();
    copy_all(&path, &crashed);
    let engine = Engine::disk(&crashed, late).unwrap();
    assert_eq!(engine.partitions(), []);
    let rows = read_all(&mut *engine.open("kv", 5).unwrap(), 10).unwrap();
    assert_eq!(rows.len(), 0);
}
