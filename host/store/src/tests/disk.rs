//! Tests of the guarantees specific to the `disk` backend: unique write ids, durability, error
//! handling, and behaviour on a full disk.

use std::fs;

use super::*;

fn open(path: &std::path::Path, durability: Durability) -> Engine {
    Engine::disk(path, tiny(durability)).unwrap()
}

#[test]
fn disk_store_keeps_rows_and_stats_across_a_restart_but_gets_a_new_actor_id() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), Durability::Never);
    let mut store = engine.open("kv", 3).unwrap();
    for n in 0..500_u64 {
        put(&mut *store, n << 50, &n.to_be_bytes(), &[7; 100]);
    }
    let dot = store.next_dot().unwrap();
    let stats = store.stats();
    assert_eq!((stats.live, stats.bytes), (500, 500 * 108));
    engine.close().unwrap();
    let mut batch = Batch::new();
    batch.put(key(0, b"k"), b"v", ADDED).unwrap();
    assert!(matches!(store.apply(&batch), Err(StoreError::Closed)));
    drop((engine, store));

    let engine = open(directory.path(), Durability::Never);
    assert_eq!(engine.partitions(), [("kv".to_owned(), 3)]);
    let mut store = engine.open("kv", 3).unwrap();
    assert_eq!(store.stats(), stats);
    assert_eq!(
        store.get(key(9 << 50, &9_u64.to_be_bytes())).unwrap(),
        Some([7; 100].as_slice())
    );
    let later = store.next_dot().unwrap();
    assert_ne!(later.actor, dot.actor, "a restart must use a new actor");
}

#[test]
fn partition_cannot_be_opened_twice_at_the_same_time() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), Durability::Never);
    let store = engine.open("kv", 3).unwrap();
    assert!(matches!(
        engine.open("kv", 3),
        Err(StoreError::AlreadyOpen { partition: 3, .. })
    ));
    assert!(engine.open_all(&[("kv", 4), ("kv", 3)]).is_err());
    assert!(engine.forget("kv", 3).is_err());
    drop(store);
    engine.open_all(&[("kv", 4), ("kv", 3)]).unwrap();
}

#[test]
fn dropped_partition_reopens_empty_with_a_new_actor_id() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), Durability::Never);
    let mut stores = engine.open_all(&[("kv", 3), ("kv", 4)]).unwrap();
    for n in 0..300_u64 {
        put(&mut *stores[0], n, b"k", &[7; 100]);
        put(&mut *stores[1], n, b"k", &[8; 100]);
    }
    let mut neighbour = stores.pop().unwrap();
    let mut store = stores.pop().unwrap();
    let actor = store.next_dot().unwrap().actor;
    while store.drop_rows(50).unwrap() == Page::More {}
    drop(store);
    engine.forget("kv", 3).unwrap();
    assert_eq!(engine.partitions(), [("kv".to_owned(), 4)]);
    let mut store = engine.open("kv", 3).unwrap();
    assert_ne!(store.next_dot().unwrap().actor, actor);
    assert_eq!(store.stats(), Stats::default());
    assert!(read_all(&mut *store, 10).unwrap().is_empty());
    assert_eq!(read_all(&mut *neighbour, 10).unwrap().len(), 300);
}

#[test]
fn small_writes_after_many_flushes_do_not_each_trigger_a_flush() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(
        directory.path(),
        Durability::Interval(Duration::from_millis(20)),
    );
    let mut store = engine.open("kv", 3).unwrap();
    let segments = || -> Vec<String> {
        let files = fs::read_dir(directory.path().join("journal")).unwrap();
        files
            .map(|file| file.unwrap().file_name().into_string().unwrap())
            .collect()
    };
    for n in 0..2000_u64 {
        let commit = put(&mut *store, n, b"k", &[7; 100]);
        if n % 100 == 0 {
            wait_durable(&engine, commit);
        }
    }
    eventually("the last flush is over", || segments().len() == 1);
    let before = segments();
    for n in 0..20_u64 {
        let commit = put(&mut *store, n, b"k", &[8; 100]);
        wait_durable(&engine, commit);
    }
    let number = |names: &[String]| -> u64 {
        let number = |name: &String| name.trim_end_matches(".log").parse().unwrap();
        names.iter().map(number).max().unwrap()
    };
    let flushes = number(&segments()) - number(&before);
    assert!(flushes <= 2, "{flushes} flushes of 20 rows");
    // The upper bound also catches an underflow of the size counter.
    assert!(engine.disk_bytes() < 1 << 30, "{}", engine.disk_bytes());
}

#[test]
fn acknowledgements_wait_for_the_disk_only_when_durability_is_always() {
    for (durability, waits) in [
        (Durability::Always, true),
        (Durability::Interval(Duration::from_millis(5)), false),
        (Durability::Never, false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), durability);
        let mut store = engine.open("kv", 0).unwrap();
        let commit = put(&mut *store, 1, b"k", b"v");
        let acknowledge = engine.acknowledge();
        assert!(waits || acknowledge.verdict(commit) == Verdict::Now);
        if durability == Durability::Never {
            engine.close().unwrap();
        } else {
            wait_durable(&engine, commit);
        }
        assert_eq!(acknowledge.verdict(commit), Verdict::Now);
    }
    let engine = Engine::memory();
    let commit = put(&mut *engine.open("kv", 0).unwrap(), 1, b"k", b"v");
    assert_eq!(engine.acknowledge().verdict(commit), Verdict::Now);
}

#[test]
fn explicitly_requested_journal_sync_does_not_wait_for_the_sync_interval() {
    let hour = Duration::from_secs(3600);
    for durability in [Durability::Interval(hour), Durability::Never] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), durability);
        let mut store = engine.open("kv", 0).unwrap();
        let acknowledge = engine.acknowledge();
        for n in 0..3 {
            let commit = put(&mut *store, 1, b"k", &[n]);
            assert_eq!(acknowledge.verdict_for(commit, true), Verdict::Wait);
            acknowledge.hurry();
            wait_durable(&engine, commit);
            assert_eq!(acknowledge.verdict_for(commit, true), Verdict::Now);
        }
    }
}

#[test]
fn store_refuses_writes_until_a_journal_write_failure_is_fixed() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(
        directory.path(),
        Durability::Interval(Duration::from_millis(1)),
    );
    let mut store = engine.open("kv", 0).unwrap();
    put(&mut *store, 1, b"k", b"v");
    // Create a directory with the next segment's name, so that the segment cannot be created.
    let segment = directory.path().join("journal/0000000000000002.log");
    fs::create_dir(&segment).unwrap();
    let mut batch = Batch::new();
    let mut taken = 0_u64;
    let refused = loop {
        batch.clear();
        batch.put(key(taken, b"k"), &[1; 1000], ADDED).unwrap();
        match store.apply(&batch) {
            Ok(_) => taken += 1,
            Err(error) => break error,
        }
        std::thread::sleep(Duration::from_micros(200));
    };
    assert!(refused.to_string().contains("Is a directory"), "{refused}");
    assert!(refused.to_string().contains("journal"), "{refused}");
    assert!(matches!(engine.health(), Health::ReadOnly { .. }));
    assert!(!engine.durable().borrow().healthy);
    assert_eq!(store.get(key(0, b"k")).unwrap(), Some([1; 1000].as_slice()));

    fs::remove_dir(&segment).unwrap();
    eventually("writes are accepted again", || store.apply(&batch).is_ok());
    engine.close().unwrap();
    drop((engine, store));
    let engine = open(directory.path(), Durability::Never);
    assert_eq!(
        read_all(&mut *engine.open("kv", 0).unwrap(), 100)
            .unwrap()
            .len() as u64,
        taken + 1
    );
}

#[test]
fn missing_catalog_journal_or_tables_are_reported_as_corrupt() {
    for part in ["catalog.toml", "journal", "tables"] {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), Durability::Never);
        put(&mut *engine.open("kv", 0).unwrap(), 1, b"k", b"v");
        engine.close().unwrap();
        drop(engine);
        let path = directory.path().join(part);
        if path.is_dir() {
            fs::remove_dir_all(&path).unwrap();
        } else {
            fs::remove_file(&path).unwrap();
        }
        // Open the store twice, to check that the first failed attempt creates no files that would
        // let the second succeed.
        for _ in 0..2 {
            let refused = Engine::disk(directory.path(), tiny(Durability::Never));
            assert!(
                matches!(&refused, Err(StoreError::Corrupt { path, .. }) if path.ends_with(part)),
                "{part}: {refused:?}"
            );
        }
    }
}

#[test]
fn partition_stores_can_be_used_from_several_threads() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(
        directory.path(),
        Durability::Interval(Duration::from_millis(1)),
    );
    std::thread::scope(|scope| {
        for partition in 0..4 {
            let engine = &engine;
            scope.spawn(move || {
                let mut store = engine.open("kv", partition).unwrap();
                for n in 0..2000_u64 {
                    put(&mut *store, n % 97, &[1], &n.to_be_bytes());
                    assert_eq!(
                        store.get(key(n % 97, &[1])).unwrap(),
                        Some(n.to_be_bytes().as_slice())
                    );
                }
                assert_eq!(read_all(&mut *store, 10).unwrap().len(), 97);
            });
        }
    });
    engine.close().unwrap();
    assert_eq!(engine.health(), Health::Good);
}

/// With several levels of tables, compaction must run more than one step per flush. If it does not,
/// the first level fills up and writes stop.
#[test]
fn compaction_keeps_up_with_flushes_on_every_lsm_tree_level() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), Durability::Never);
    let mut store = engine.open("kv", 0).unwrap();
    let mut object = [0; 4000];
    let mut batch = Batch::new();
    // Writes enough to fill several levels of the tiny test tables. With the default table size,
    // the equivalent would be 35 GB.
    for n in 0..2400_u64 {
        let mut random = n.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        for byte in &mut object {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            *byte = random.to_le_bytes()[3];
        }
        batch.clear();
        // Scatters the keys over the whole hash space.
        let place = n.wrapping_mul(0xd134_2543_de82_ef95);
        batch.put(key(place, b"k"), &object, ADDED).unwrap();
        store.apply(&batch).unwrap();
    }
    assert_eq!(store.stats().live, 2400);
}

#[test]
fn partition_size_is_zero_only_if_the_partition_has_no_rows() {
    let directory = tempfile::tempdir().unwrap();
    let reopen = || {
        let engine = open(directory.path(), Durability::Never);
        let store = engine.open("kv", 3).unwrap();
        (engine, store)
    };
    let (engine, mut store) = reopen();
    put(&mut *store, 0, b"k", b"short");
    put(&mut *store, 1, b"k", b"short");
    engine.close().unwrap();
    drop((engine, store));
    let (engine, mut store) = reopen();
    let mut batch = Batch::new();
    let live = Liveness {
        before: true,
        after: true,
    };
    batch.put(key(0, b"k"), &[7; 1000], live).unwrap();
    batch.remove(key(0, b"k"), true).unwrap();
    store.apply(&batch).unwrap();
    assert!(
        store.stats().bytes > 0,
        "one row is left, so the size must not be 0"
    );
    engine.close().unwrap();
    drop((engine, store));
    let (_engine, mut store) = reopen();
    assert!(
        store.stats().bytes > 0,
        "one row is left, so the size must not be 0"
    );
    batch.clear();
    batch.remove(key(1, b"k"), true).unwrap();
    store.apply(&batch).unwrap();
    assert!(read_all(&mut *store, 10).unwrap().is_empty());
    assert_eq!(store.stats(), Stats::default());
}

#[test]
fn store_opens_after_an_interrupted_first_start() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), Durability::Never));
    // Simulates a first start that was interrupted while creating the tables, before the journal.
    fs::remove_file(directory.path().join("tables/version")).unwrap();
    fs::remove_dir_all(directory.path().join("journal")).unwrap();
    fs::remove_file(directory.path().join("journal.synced")).unwrap();
    let engine = open(directory.path(), Durability::Never);
    put(&mut *engine.open("kv", 0).unwrap(), 1, b"k", b"v");
    engine.close().unwrap();
}

#[test]
fn a_full_write_buffer_causes_one_flush_although_writes_continue() {
    const ROUNDS: u64 = 20;
    let directory = tempfile::tempdir().unwrap();
    // Neither the journal's size nor its garbage causes a flush.
    let settings = DiskSettings {
        journal_bytes: 16 << 20,
        table_bytes: 64 << 20,
        ..tiny(Durability::Never)
    };
    let engine = Engine::disk(directory.path(), settings).unwrap();
    let mut store = engine.open("kv", 3).unwrap();
    // Each flush starts a journal segment.
    let segment = || {
        let files = fs::read_dir(directory.path().join("journal")).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names
            .filter_map(|name| name.strip_suffix(".log")?.parse::<u64>().ok())
            .max()
            .unwrap()
    };
    let first = segment();
    for round in 1..=ROUNDS {
        put(&mut *store, round, b"fills the buffer", &vec![7; 17 * 1024]);
        let before = first + round - 1;
        eventually("the flush has deleted its segment", || {
            put(&mut *store, 0, b"small", b"");
            !journal::segment_path(&directory.path().join("journal"), before).exists()
        });
    }
    assert_eq!(segment(), first + ROUNDS);
}
