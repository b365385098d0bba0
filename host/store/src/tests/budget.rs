//! Tests of the `memory` backend's size limits.

use super::*;

#[test]
fn memory_store_has_separate_size_limits_for_commands_and_replicated_writes() {
    let engine = Engine::memory_within(Some(MemoryLimits {
        commands: 8000,
        replicas: 9000,
    }));
    let (mut first, mut second) = (engine.open("kv", 0).unwrap(), engine.open("kv", 1).unwrap());
    put(&mut *first, 1, b"k", &[0; 8000]);
    assert!(second.check_room(key(2, b"k"), 1).is_err());
    assert!(
        first.check_room(key(1, b"k"), 8000).is_ok(),
        "a write that does not grow the row must be accepted"
    );

    put(&mut *second, 2, b"k", &[0; 1000]);
    let mut batch = Batch::new();
    batch.put(key(3, b"k"), b"v", ADDED).unwrap();
    assert!(matches!(
        second.apply(&batch),
        Err(StoreError::OutOfMemory { .. })
    ));
    assert_eq!(second.get(key(3, b"k")).unwrap(), None);

    batch.clear();
    let dead = Liveness {
        before: false,
        after: false,
    };
    batch.put(key(3, b"k"), b"tombstone", dead).unwrap();
    second.apply(&batch).unwrap();

    first.drop_rows(1).unwrap();
    drop(second);
    assert_eq!(engine.memory_budget().unwrap().used(), 0);
}
