//! Counts the range reads and deletes of a service's guest.

use std::sync::atomic::{AtomicU64, Ordering};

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
    /// The number of range reads or range deletes that the guest has called. Each call handles one
    /// page of rows.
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

    pub(crate) fn count(&self, operation: RangeOperation, rows: usize, examined: usize) {
        let totals = self.of(operation);
        totals.calls.fetch_add(1, Ordering::Relaxed);
        totals.rows.fetch_add(rows as u64, Ordering::Relaxed);
        totals
            .examined
            .fetch_add(examined as u64, Ordering::Relaxed);
    }
}
