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

/// The totals of one operation.
#[derive(Debug, Default)]
pub struct RangeTotals {
    /// Calls by the guest, one for each page.
    pub calls: AtomicU64,
    /// Rows returned or deleted.
    pub rows: AtomicU64,
    /// Stored rows that the calls examined, deleted and expired ones included.
    pub examined: AtomicU64,
}

/// The totals of one service on one node.
#[derive(Debug, Default)]
pub struct RangeCounters {
    reads: RangeTotals,
    deletes: RangeTotals,
}

impl RangeCounters {
    /// The totals of an operation.
    pub fn of(&self, operation: RangeOperation) -> &RangeTotals {
        match operation {
            RangeOperation::Read => &self.reads,
            RangeOperation::Delete => &self.deletes,
        }
    }
}

impl Replica {
    /// Adds later range operations to `counters`. The replica of a dry run is given none.
    pub fn count_ranges_in(&mut self, counters: Arc<RangeCounters>) {
        self.range_counters = Some(counters);
    }

    /// Counts a call that has returned or deleted `rows` of the `examined` ones.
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
