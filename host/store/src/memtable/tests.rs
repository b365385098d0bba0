//! Compares a memtable with a sorted map.

use std::collections::BTreeMap;
use std::ops::Bound;

use proptest::prelude::*;

use super::Memtable;
use crate::RowKey;

fn hashes() -> impl Strategy<Value = u64> {
    prop_oneof![3 => 0_u64..3, 1 => any::<u64>()]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Scans are frequent in some cases, and in others so rare that inserts have to sort.
    #[test]
    fn behaves_like_a_sorted_map_however_often_it_is_scanned(
        steps in prop::collection::vec((hashes(), "[a-f]{0,3}", prop::option::of("x{0,3}")), 1..1200),
        scan_every in prop_oneof![1_usize..20, 300_usize..600],
    ) {
        let (mut table, mut model) = (Memtable::default(), BTreeMap::new());
        for (left, (hash, key, object)) in steps.iter().enumerate().rev() {
            let row = RowKey { hash: *hash, key: key.as_bytes() };
            if left % scan_every == 0 {
                let copied = |(row, object): (&_, &_)| (*row, *object);
                for from in [Bound::Included(row), Bound::Excluded(row), Bound::Unbounded] {
                    let expected = model.range((from, Bound::Unbounded)).map(copied);
                    prop_assert!(table.range(from).eq(expected));
                }
                let expected = model.range(RowKey { key: b"", ..row }..row).rev().map(copied);
                prop_assert!(table.range_back(row).eq(expected));
            }
            let object = object.as_ref().map(String::as_bytes);
            let old = model.insert(row, object);
            prop_assert_eq!(table.get(row), old);
            let size = old.map(|old| old.map(|old| key.len() + old.len()));
            prop_assert_eq!(table.put(row, object), size);
        }
        prop_assert_eq!(table.len(), model.len());
        for (row, object) in model {
            prop_assert_eq!(table.get(row), Some(object));
            table.evict(row);
            prop_assert_eq!(table.get(row), None);
        }
        prop_assert_eq!(table.footprint(), 0);
    }
}
