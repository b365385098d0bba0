//! Counts the range reads and deletes of a service's guest.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::Replica;

/// A guest's operation on a range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeOperation {
    /// Reads one page of the range.
    Read,
    /// Deletes one page of the range.
    Delete,
}

/// The counters for one kind of range operation.
#[derive(Debug, Default)]
pub struct RangeTotals {
    /// The number of calls by the guest; each call handles one page.
    pub calls: AtomicU64,
    /// The number of rows returned or deleted.
    pub rows: AtomicU64,
    /// The number of stored rows that the calls examined, including deleted and expired rows.
    pub examined: AtomicU64,
}

/// The counters of one service's range reads and range deletes on one node.
#[derive(Debug, Default)]
pub struct RangeCounters {
    reads: RangeTotals,
    deletes: RangeTotals,
}

impl RangeCounters {
    /// The counters for one kind of range operation.
    pub fn of(&self, operation: RangeOperation) -> &RangeTotals {
        match operation {
            RangeOperation::Read => &self.reads,
            RangeOperation::Delete => &self.deletes,
        }
    }
}

impl Replica {
    /// Makes this replica count its future range operations in `counters`. Dry-run replicas are not
    /// given counters.
    pub fn count_ranges_in(&mut self, counters: Arc<RangeCounters>) {
        self.range_counters = Some(counters);
    }

    /// Counts one call that examined `examined` rows and returned or deleted `rows` of them.
    pub fn count_range(&self, operation: RangeOperation, rows: usize, examined: usize) {
        if let Some(counters) = &self.range_counters {
            let totals = counters.of(operation);
            totals.calls.fetch_add(1, Ordering::Relaxed);
            totals.rows.fetch_add(rows as u64, Ordering::Relaxed);
            totals
                .examined
                .fetch_add(examined as u64, Ordering::Relaxed);
        }
    }
}
