//! Counters of repaired rows, by the mechanism that repaired them.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the rows that were repaired and the tombstones that were removed.
#[derive(Debug, Default)]
pub struct RepairMetrics {
    read: AtomicU64,
    hints: AtomicU64,
    entropy: AtomicU64,
    reaped: AtomicU64,
}

impl RepairMetrics {
    /// Counts rows that read repair sent to a replica.
    pub fn read_repaired(&self, rows: usize) {
        self.read.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Counts rows that hinted handoff delivered to their owner.
    pub fn handed_back(&self, rows: usize) {
        self.hints.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Counts rows that anti-entropy exchanged.
    pub fn exchanged(&self, rows: u64) {
        self.entropy.fetch_add(rows, Ordering::Relaxed);
    }

    /// Counts tombstones that were removed from all replicas.
    pub fn reaped(&self, keys: usize) {
        self.reaped.fetch_add(keys as u64, Ordering::Relaxed);
    }

    /// The number of tombstones whose removal this node has coordinated.
    pub fn reaped_tombstones(&self) -> u64 {
        self.reaped.load(Ordering::Relaxed)
    }

    /// The repaired rows, labelled by repair mechanism.
    pub fn counts(&self) -> [(&'static str, u64); 3] {
        [
            ("read", self.read.load(Ordering::Relaxed)),
            ("hint", self.hints.load(Ordering::Relaxed)),
            ("entropy", self.entropy.load(Ordering::Relaxed)),
        ]
    }
}
