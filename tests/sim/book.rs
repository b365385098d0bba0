//! Detects commands that ran twice, by recording the dot of every write that reaches a store.
//!
//! Exactly one command writes each element of a `BAG` set and each version of a causal register.
//! Two dots for the same value therefore mean that its command ran twice, even if a crash later
//! lost one of the writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tests::checkers::{Ledger, Row};
use tests::workload::commands::{BAG, CAUSAL};
use vnode_ring::{Dot, ObjectRef};
use vnode_store::Batch;

pub(crate) type Shared = Arc<Mutex<WriteLog>>;

/// The dots of all writes, by key and written value.
#[derive(Default)]
pub(crate) struct WriteLog {
    dots: BTreeMap<(String, u128), BTreeSet<Dot>>,
}

impl WriteLog {
    /// Records the dots in a write batch.
    pub(crate) fn record(&mut self, batch: &Batch) {
        for change in batch.changes() {
            let key = String::from_utf8_lossy(change.row.key);
            let once = key.starts_with(BAG) || key.starts_with(CAUSAL);
            let Some(object) = change.object.filter(|_| once) else {
                continue;
            };
            for version in ObjectRef::parse(object).unwrap().versions() {
                let value = version.value.map(String::from_utf8_lossy);
                if let Some(Ok(number)) = value.map(|value| value.parse()) {
                    let written = (key.clone().into_owned(), number);
                    self.dots.entry(written).or_default().insert(version.dot);
                }
            }
        }
    }

    /// Checks that no value was written twice.
    pub(crate) fn ledger(&self) -> Ledger {
        let row = |((key, number), dots): (&(String, u128), &BTreeSet<Dot>)| Row {
            vnode: key.clone(),
            command: *number,
            digest: 0,
            generation: 0,
            count: dots.len() as u64,
        };
        let rows: Vec<Row> = self.dots.iter().map(row).collect();
        Ledger::check(&rows)
    }
}
