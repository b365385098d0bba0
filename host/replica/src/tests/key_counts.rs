//! Tests counting the keys of a range while they change.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use vnode_store::RowKey;

use super::expiry::write_until;
use super::{NOW_MS, range, replica, row, write};
use crate::KeyCount;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]
    #[test]
    fn key_count_is_exact_even_if_rows_are_written_while_they_are_being_counted(
        steps in prop::collection::vec((0..1000_u16, 0..3_u8, 1..1000_u64), 150),
    ) {
        let (mut replica, mut deadlines) = (replica(), BTreeMap::new());
        // Write enough rows that the key-counting scan takes three steps.
        for nth in 0..1000 {
            for key in [b"a", b"z", b"~"] {
                write(&mut replica, RowKey { key, ..row(nth) }, Some("v"));
            }
        }
        let first = replica.count_keys(range()).unwrap().read();
        prop_assert_eq!((first.keys, first.uncounted_ranges), (3000, 1));
        for steps in steps.chunks(50) {
            for &(nth, what, ttl_ms) in steps {
                match what {
                    0 => write(&mut replica, row(nth), None),
                    1 => write(&mut replica, row(nth), Some("v")),
                    _ => write_until(&mut replica, nth, NOW_MS + ttl_ms),
                }
                deadlines.insert(nth, (what == 2).then_some(NOW_MS + ttl_ms));
            }
            replica.count_keys(range()).unwrap();
        }
        let expected = KeyCount {
            keys: replica.store().stats().live,
            expiring: deadlines.values().flatten().count() as u64,
            deadline_sum_ms: deadlines.values().flatten().sum::<u64>().into(),
            uncounted_ranges: 0,
        };
        prop_assert_eq!(replica.count_keys(range()).unwrap().read(), expected);
    }
}

#[test]
fn sweeping_an_expired_key_removes_it_from_the_key_count_and_the_mean_ttl() {
    let mut replica = replica();
    let counter = replica.count_keys(range()).unwrap();
    write_until(&mut replica, 1, NOW_MS + 100);
    write_until(&mut replica, 2, NOW_MS + 300);
    assert_eq!(counter.read().mean_ttl_ms(NOW_MS), 200);
    replica.sweep_expired(NOW_MS + 100).unwrap();
    let count = counter.read();
    assert_eq!((count.keys, count.expiring), (1, 1));
    assert_eq!(count.mean_ttl_ms(NOW_MS), 300);
}

#[test]
fn a_replica_stops_tracking_its_key_count_after_many_writes_if_nobody_reads_the_count() {
    let mut replica = replica();
    let counter = Arc::downgrade(&replica.count_keys(range()).unwrap());
    let mut write_many = || (0..40_000).for_each(|_| write(&mut replica, row(1), Some("v")));
    write_many();
    assert_eq!(counter.upgrade().unwrap().read().keys, 1);
    write_many();
    assert!(counter.upgrade().is_some());
    write_many();
    assert!(counter.upgrade().is_none());
}
