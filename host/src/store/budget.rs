//! The limit on the rows of the `memory` backend, shared by all partitions of a node.
//!
//! Commands are refused at the limit, before anything is written. Rows from other replicas are
//! accepted a little further, so that a write which one node has accepted still reaches its quorum
//! on nodes that filled up at the same moment.

use std::sync::atomic::{AtomicU64, Ordering};

use super::StoreError;

/// Rows from other replicas may exceed the limit by one part in so many.
const RESERVE_DIVISOR: u64 = 8;

/// Memory that rows use and may use.
#[derive(Debug, Default)]
pub(crate) struct MemoryBudget {
    used: AtomicU64,
    max: Option<u64>,
}

impl MemoryBudget {
    pub(super) fn new(max: Option<u64>) -> Self {
        Self {
            max,
            ..Self::default()
        }
    }

    /// Bytes of all rows, including their overhead.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The limit in bytes, if there is one.
    pub(crate) fn max(&self) -> Option<u64> {
        self.max
    }

    /// Whether commands that add data are refused.
    pub(crate) fn is_full(&self) -> bool {
        self.max.is_some_and(|max| self.used() >= max)
    }

    /// Whether rows from other replicas are refused too.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.max
            .is_some_and(|max| self.used() >= max + max / RESERVE_DIVISOR)
    }

    /// The error for a write that does not fit.
    pub(crate) fn refusal(&self) -> StoreError {
        StoreError::OutOfMemory {
            used: self.used(),
            max: self.max.unwrap_or(u64::MAX),
        }
    }

    /// Records that one partition changed its size.
    pub(super) fn record(&self, before: usize, after: usize) {
        if after > before {
            self.used
                .fetch_add((after - before) as u64, Ordering::Relaxed);
        } else if after < before {
            self.used
                .fetch_sub((before - after) as u64, Ordering::Relaxed);
        }
    }
}
