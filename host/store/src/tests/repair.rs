//! Tests that a scrub finds damage, and that a repair removes only what cannot be trusted.

use std::fs;
use std::path::Path;

use super::damage::{copy_all, files};
use super::*;
use crate::damage::{Damage, Partitions};

const PARTITIONS: [u16; 3] = [1, 2, 3];
const ROWS: u64 = 300;
const ALL: (u64, u64) = (0, u64::MAX);

fn open(path: &Path) -> Result<Engine, StoreError> {
    Engine::disk(path, DiskSettings::default())
}

/// Writes two tables. The newer one overwrites a third of the rows, and deletes another third.
/// Returns the rows, which are the same in each partition.
fn two_tables(path: &Path) -> Model {
    let mut model = Model::new();
    for round in 0..2 {
        let (engine, mut batch) = (open(path).unwrap(), Batch::new());
        for n in (0..ROWS).filter(|n| round == 0 || n % 3 > 0) {
            if round == 1 && n % 3 == 1 {
                batch.remove(key(n, b"k"), true).unwrap();
                model.remove(&(n, b"k".to_vec()));
            } else {
                let before = model.insert((n, b"k".to_vec()), vec![round; 100]).is_some();
                batch
                    .put(
                        key(n, b"k"),
                        &[round; 100],
                        Liveness {
                            before,
                            after: true,
                        },
                    )
                    .unwrap();
            }
        }
        for partition in PARTITIONS {
            engine.open("kv", partition).unwrap().apply(&batch).unwrap();
        }
    }
    model
}

fn flip(file: &Path, percent: usize) {
    let mut bytes = fs::read(file).unwrap();
    let at = bytes.len() * percent / 100;
    bytes[at] ^= 4;
    fs::write(file, bytes).unwrap();
}

fn find_damage(path: &Path) -> Option<Damage> {
    match open(path) {
        Ok(engine) => engine.scrub(&mut |_| ControlFlow::Continue(())).unwrap(),
        Err(error) => Some(Engine::assess(path, error).unwrap()),
    }
}

fn salvage(path: &Path, damage: &Damage, marked: Result<(), StoreError>) -> Result<(), StoreError> {
    Engine::salvage(
        (path, DiskSettings::default()),
        (damage, damage.partitions.as_ref().unwrap()),
        |_, _| true,
        |_| marked,
    )
}

#[test]
fn a_repair_keeps_the_readable_rows_and_revives_no_old_ones() {
    let directory = tempfile::tempdir().unwrap();
    let good = directory.path().join("good");
    let model = two_tables(&good);
    for (table, percent) in [(0, 0), (0, 50), (1, 0), (1, 33), (1, 50), (1, 80)] {
        let bad = directory.path().join(format!("{table}-{percent}"));
        copy_all(&good, &bad);
        flip(
            &files(&bad.join("tables/keyspaces/1/tables"))[table],
            percent,
        );
        let damage = find_damage(&bad).unwrap();
        assert!(matches!(damage.partitions.as_ref().unwrap().len(), 1..=2));
        salvage(&bad, &damage, Ok(())).unwrap();
        assert!(find_damage(&bad).is_none());
        let (engine, mut lost) = (open(&bad).unwrap(), 0);
        for partition in PARTITIONS {
            let mut store = engine.open("kv", partition).unwrap();
            let rows = read_all(&mut *store, 50).unwrap();
            assert!(
                rows.iter()
                    .all(|(row, object)| model.get(row) == Some(object)),
                "{bad:?}"
            );
            assert!(
                damage.affects("kv", partition, ALL) || rows == model,
                "{bad:?}"
            );
            assert_eq!(store.stats().live, rows.len() as u64, "{bad:?}");
            lost += model.len() - rows.len();
        }
        assert!(
            (1..45).contains(&lost),
            "one block of {bad:?} had {lost} rows"
        );
    }
}

#[test]
fn a_damaged_filter_loses_no_rows_and_a_damaged_index_revives_none() {
    for (section, is_lossless) in [("filter", true), ("index", false)] {
        let directory = tempfile::tempdir().unwrap();
        let (path, model) = (directory.path(), two_tables(directory.path()));
        let table = files(&path.join("tables/keyspaces/1/tables")).remove(1);
        let reader = sfa::Reader::new(&table).unwrap();
        let at = reader.toc().section(section.as_bytes()).unwrap().pos();
        let mut bytes = fs::read(&table).unwrap();
        bytes[usize::try_from(at).unwrap()] ^= 4;
        fs::write(&table, bytes).unwrap();
        let damage = find_damage(path).unwrap();
        assert_eq!(damage.affects("kv", 2, ALL), !is_lossless);
        salvage(path, &damage, Ok(())).unwrap();
        let engine = open(path).unwrap();
        let rows = read_all(&mut *engine.open("kv", 2).unwrap(), 50).unwrap();
        assert!(
            rows.iter()
                .all(|(row, object)| model.get(row) == Some(object))
        );
        assert_eq!(rows == model, is_lossless);
        assert!(
            rows.len() > 90,
            "the rows that only the older table has are kept"
        );
    }
}

#[test]
fn an_interrupted_repair_leaves_holes_in_a_format_that_releases_refuse() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    two_tables(path);
    flip(&files(&path.join("tables/keyspaces/1/tables"))[0], 50);
    let damage = find_damage(path).unwrap();
    salvage(path, &damage, Err(StoreError::Closed)).unwrap_err();
    let catalog = || fs::read_to_string(path.join("catalog.toml")).unwrap();
    let (first, last) = damage.partitions.as_ref().unwrap()[&("kv".to_owned(), 2)].ranges()[0];
    assert!(catalog().starts_with("format = 2\n"));
    assert!(catalog().contains(&format!("\nholes = [[{first}, {last}]]\n")));
    let again = find_damage(path).unwrap();
    assert_eq!(again.partitions, damage.partitions);
    salvage(path, &again, Ok(())).unwrap();
    assert!(find_damage(path).is_none());
    assert!(catalog().starts_with("format = 1\n") && !catalog().contains("holes"));
}

#[test]
fn lost_rows_that_are_not_given_up_stay_errors_in_a_repaired_table() {
    let directory = tempfile::tempdir().unwrap();
    let (path, model) = (directory.path(), two_tables(directory.path()));
    // The first block has the totals of partition 1.
    for percent in [0, 50] {
        flip(&files(&path.join("tables/keyspaces/1/tables"))[1], percent);
    }
    let damage = find_damage(path).unwrap();
    let lost = damage.partitions.clone().unwrap().into_iter();
    let (kept, given_up): (Partitions, Partitions) = lost.partition(|((_, id), _)| *id == 1);
    let store = (path, DiskSettings::default());
    Engine::salvage(store, (&damage, &given_up), |_, _| true, |_| Ok(())).unwrap();
    let left = find_damage(path).unwrap();
    assert!(left.is_contained() && left.partitions == Some(kept));
    let engine = open(path).unwrap();
    assert!(
        read_all(&mut *engine.open("kv", 2).unwrap(), 50)
            .unwrap()
            .len()
            < model.len()
    );
    assert!(read_all(&mut *engine.open("kv", 1).unwrap(), 50).is_err());
    let mut errors = 0;
    for n in 0..ROWS {
        match engine.read_row(("kv", 1), key(n, b"k")) {
            Ok(found) => assert_eq!(found.as_ref(), model.get(&(n, b"k".to_vec()))),
            Err(_) => errors += 1,
        }
    }
    assert!((1..ROWS / 2).contains(&errors), "{errors}");
}

#[test]
fn intact_rows_are_read_without_the_catalog_the_list_or_the_end_of_a_table() {
    let directory = tempfile::tempdir().unwrap();
    let [good, bad] = ["good", "bad"].map(|name| directory.path().join(name));
    two_tables(&good);
    let engine = open(&good).unwrap();
    let mut store = engine.open("late", 7).unwrap();
    wait_durable(&engine, put(&mut *store, 1, b"k", &[2]));
    copy_all(&good, &bad);
    for file in ["catalog.toml", "tables/keyspaces/1/current"] {
        fs::remove_file(bad.join(file)).unwrap();
    }
    flip(files(&bad.join("journal")).last().unwrap(), 0);
    let table = files(&bad.join("tables/keyspaces/1/tables")).remove(0);
    let bytes = fs::read(&table).unwrap();
    fs::write(&table, &bytes[..bytes.len() / 2]).unwrap();
    let mut counts = BTreeMap::<_, u64>::new();
    let read = Engine::read_remains(&bad, |(service, partition), _, object| {
        *counts
            .entry(format!("{service} {partition} {}", object[0]))
            .or_default() += 1;
        Ok(())
    });
    read.unwrap();
    let found = ["kv 1 0", "kv 3 0", "kv 3 1", "late 7 2"].map(|rows| counts.get(rows).copied());
    assert_eq!(found, [Some(ROWS), None, Some(ROWS / 3), Some(1)]);
}

#[test]
fn a_purge_is_repeated_if_its_record_is_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let (path, file) = (directory.path(), directory.path().join("purged"));
    let harms: [fn(&Path); 4] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::write(file, "7\n").unwrap(),
        |file| flip(file, 0),
        |file| {
            fs::remove_file(file).unwrap();
            std::os::unix::fs::symlink(file, file).unwrap();
        },
    ];
    two_tables(path);
    sealed::write(&file, "7\n").unwrap();
    for harm in harms {
        harm(&file);
        let engine = open(path).unwrap();
        let purges = engine.purges().unwrap();
        assert_eq!(purges.served(), None);
        purges.request(7);
        eventually("the purge", || purges.served() == Some(7));
        assert_eq!(Purges::open(path).served(), Some(7));
    }
}

#[test]
fn new_rows_hide_old_ones_after_the_loss_of_a_file_without_data() {
    for file in ["0.jnl", "lock", "version"] {
        let directory = tempfile::tempdir().unwrap();
        let (path, mut model) = (directory.path(), two_tables(directory.path()));
        fs::remove_file(path.join("tables").join(file)).unwrap();
        let engine = open(path).unwrap();
        put(&mut *engine.open("kv", 1).unwrap(), 2, b"k", b"new");
        model.insert((2, b"k".to_vec()), b"new".to_vec());
        drop(engine);
        let engine = open(path).unwrap();
        assert_eq!(
            read_all(&mut *engine.open("kv", 1).unwrap(), 50).unwrap(),
            model
        );
    }
}

#[test]
fn a_missing_keyspace_is_total_damage_and_no_table_is_deleted() {
    for (keyspace, tables) in [("0", 2), ("1", 0)] {
        let directory = tempfile::tempdir().unwrap();
        let keyspaces = directory.path().join("tables/keyspaces");
        two_tables(directory.path());
        fs::remove_dir_all(keyspaces.join(keyspace)).unwrap();
        assert_eq!(find_damage(directory.path()).unwrap().partitions, None);
        let left = fs::read_dir(keyspaces.join("1/tables"));
        assert_eq!(left.map_or(0, Iterator::count), tables);
    }
}

#[test]
fn a_store_opens_if_its_last_commit_belongs_to_a_forgotten_partition() {
    let directory = tempfile::tempdir().unwrap();
    two_tables(directory.path());
    let engine = open(directory.path()).unwrap();
    assert_eq!(
        engine.open("kv", 2).unwrap().drop_rows(1000).unwrap(),
        Page::Last
    );
    engine.forget("kv", 2).unwrap();
    drop(engine);
    assert!(find_damage(directory.path()).is_none());
}
