//! Reads that must not wait for the disk. See [`Misses`].

use vnode_store::{Load, Misses, RowKey};

use crate::Replica;

impl Replica {
    /// Whether any read may have to wait for the disk.
    pub fn has_cold_rows(&mut self) -> bool {
        self.store.misses().is_some()
    }

    /// Makes reads fail instead of blocking on the disk, until [`take_misses`](Self::take_misses)
    /// is called. Returns false if no read could need the disk.
    pub fn defer_misses(&mut self) -> bool {
        self.store.misses().map(Misses::defer).is_some()
    }

    /// The number of reads that have failed because they needed the disk.
    pub fn count_misses(&mut self) -> usize {
        self.store.misses().map_or(0, |misses| misses.count())
    }

    /// Lets reads block on the disk again. Returns the disk loads that must run before the failed
    /// reads can be retried.
    pub fn take_misses(&mut self) -> Vec<Load> {
        self.store.misses().map(Misses::take).unwrap_or_default()
    }

    /// Loads a row into the cache. Errors are ignored; the next read of the row reports them.
    pub fn touch(&mut self, row: RowKey<'_>) {
        if !self.store.is_cached(row) {
            drop(self.store.get(row));
        }
    }
}
