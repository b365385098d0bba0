//! The memory limit for the rows of the `memory` backend, shared by all partitions of a node.
//!
//! Commands are refused at the limit, before anything is written. Rows from other replicas have a
//! higher limit. A write that one node has accepted therefore still reaches its quorum, even if the
//! other nodes filled up at the same moment.

use std::sync::atomic::{AtomicU64, Ordering};

use super::StoreError;

/// The limits on the total size of the `memory` backend's rows, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The total memory use at which commands can no longer add data.
    pub commands: u64,
    /// The total memory use at which rows from other replicas can no longer add data either. It is
    /// higher than the limit for commands.
    pub replicas: u64,
}

/// The memory that rows use, and its limits.
#[derive(Debug, Default)]
pub struct MemoryBudget {
    used: AtomicU64,
    limits: Option<MemoryLimits>,
}

impl MemoryBudget {
    pub(super) fn new(limits: Option<MemoryLimits>) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    /// Bytes of all rows, including their overhead.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The limit in bytes, if there is one.
    pub fn max(&self) -> Option<u64> {
        self.limits.map(|limits| limits.commands)
    }

    /// Whether commands that add data are refused.
    pub fn is_full(&self) -> bool {
        self.max().is_some_and(|max| self.used() >= max)
    }

    /// Whether memory use has reached the limit for replicated rows. At that limit, the store also
    /// refuses rows from other replicas.
    pub fn is_exhausted(&self) -> bool {
        self.limits
            .is_some_and(|limits| self.used() >= limits.replicas)
    }

    /// The error for a write that does not fit.
    pub fn refusal(&self) -> StoreError {
        StoreError::OutOfMemory {
            used: self.used(),
            max: self.max().unwrap_or(u64::MAX),
        }
    }

    /// Updates the total of used bytes after a partition's size has changed from `before` to
    /// `after`.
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
