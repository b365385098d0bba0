//! Tests that a scrub finds damage, and that a repair removes only what cannot be trusted.

use std::fs;
use std::path::Path;

use super::damage::{copy_all, files};
use super::*;
use crate::damage::Damage;

const PARTITIONS: [u16; 3] = [1, 2, 3];
const ROWS: u64 = 300;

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
        damage,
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
            assert!(damage.affects("kv", partition) || rows == model, "{bad:?}");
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
        assert_eq!(damage.affects("kv", 2), !is_lossless);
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
fn an_interrupted_repair_keeps_the_store_closed_and_remembers_its_partitions() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    two_tables(path);
    flip(&files(&path.join("tables/keyspaces/1/tables"))[0], 50);
    let damage = find_damage(path).unwrap();
    salvage(path, &damage, Err(StoreError::Closed)).unwrap_err();
    assert_eq!(
        sealed::read(&path.join("repair")).unwrap().unwrap(),
        "2 kv\n"
    );
    let again = Engine::assess(path, open(path).unwrap_err()).unwrap();
    assert_eq!(again.partitions, damage.partitions);
    salvage(path, &again, Ok(())).unwrap();
    assert!(find_damage(path).is_none());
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
