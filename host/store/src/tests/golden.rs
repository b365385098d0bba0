//! Golden tests for the bytes that the store writes. tests/it/released.rs also checks that a whole
//! data directory from a released version can be read.

#[path = "../../../../tests/golden/vectors.rs"]
mod vectors;

use self::vectors::Vectors;
use super::*;
use crate::data_dir::DataDir;

const SALT: u64 = 0x0102_0304_0506_0708;

fn assert_bytes(kind: &str, bytes: &[u8]) {
    Vectors::load("store.txt").assert_bytes(kind, bytes);
}

#[test]
fn journal_segments_and_records_match_golden_bytes() {
    let mut batch = Batch::new();
    batch.put(key(1, b"added"), b"object", ADDED).unwrap();
    batch.remove(key(2, b"removed"), true).unwrap();
    let rows = batch.as_bytes();
    let head = journal::Head {
        len: rows.len(),
        commit: 9,
        durable: 8,
        place: catalog::PartitionKey {
            service: 1,
            partition: 3,
        },
    };
    assert_bytes("batch", rows);
    assert_bytes(
        "record-head",
        &head.encode(SALT, sealed::checksum(SALT, rows)),
    );
    assert_bytes("segment-head", &journal::segment_head(2, 9, SALT));
    let totals = tables::Totals {
        live: 1,
        bytes: 9,
        guessed: false,
        commit: 8,
    };
    assert_bytes("checkpoint", &checkpoint::encode(head.place, totals));
}

#[test]
fn table_rows_and_partition_statistics_match_golden_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Engine::disk(directory.path(), tiny(Durability::Never)).unwrap();
    put(&mut *engine.open("kv", 3).unwrap(), 7, b"key", b"object");
    engine.close().unwrap();
    drop(engine);

    let tables = fjall::Database::builder(directory.path().join("tables"));
    let tables = tables.open().unwrap();
    let rows = tables.keyspace("rows", Default::default).unwrap();
    assert_eq!(rows.len().unwrap(), 2);
    for (kind, row) in ["totals", "row"].into_iter().zip(rows.iter()) {
        let (key, value) = row.into_inner().unwrap();
        assert_bytes(&format!("{kind}-key"), &key);
        assert_bytes(&format!("{kind}-value"), &value);
    }
}

#[test]
fn catalog_file_matches_golden_bytes() {
    let text = "format = 1\nclosed = true\nservices = [\"kv\"]\n\n[[partitions]]\nservice = 0\n\
                partition = 3\nactor = \"0102030405060708\"\nleased = \"0000000000100000\"\n";
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("catalog.toml");
    sealed::write(&path, text).unwrap();
    let catalog = catalog::Catalog::open(path.clone()).unwrap();
    assert!(catalog.partitions().eq([("kv", 3)]));
    assert_bytes("catalog", &std::fs::read(path).unwrap());
}

#[test]
fn node_identity_file_matches_golden_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let mut data = DataDir::open(directory.path(), "a@test").unwrap();
    let updated = data.update(|identity| {
        identity.node_id = "0123456789abcdef".repeat(2);
        identity.ring_size = Some(64);
        identity.ring_generation = 1;
        identity.hash = Some("v1".into());
        identity.services.push("kv".into());
    });
    updated.unwrap();
    let file = std::fs::read(directory.path().join("node.toml")).unwrap();
    assert_bytes("node.toml", &file);
}
