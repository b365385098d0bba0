//! The `memory` backend: rows that live as long as the process, for caches, tests and benchmarks.
//!
//! It never touches a disk. Every opened partition is empty and has a new actor, so that earlier
//! writes cannot be mistaken for new ones.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::rows::Rows;
use super::{
    Ahead, Batch, Commit, Dot, MemoryBudget, Page, RowKey, Scan, Stats, Store, StoreError, Visit,
    random,
};

/// The in-memory store of one partition.
#[derive(Debug)]
pub(super) struct MemoryStore {
    rows: Rows,
    live: u64,
    dot: Dot,
    budget: Arc<MemoryBudget>,
}

impl MemoryStore {
    pub(super) fn new(budget: Arc<MemoryBudget>) -> Result<Self, StoreError> {
        Ok(Self {
            rows: Rows::default(),
            live: 0,
            dot: Dot {
                actor: random()?,
                seq: 0,
            },
            budget,
        })
    }

    fn object_bytes(&self, row: RowKey<'_>) -> usize {
        self.rows.get(row).map_or(0, <[u8]>::len)
    }

    /// Whether a write batch adds more bytes than it replaces. Tombstones are not counted, so that
    /// a delete always succeeds.
    fn grows_by(&self, batch: &Batch) -> bool {
        let live = batch.changes().filter(|change| change.live.after);
        let added: usize = live
            .filter_map(|change| change.object)
            .map(<[u8]>::len)
            .sum();
        added
            > batch
                .changes()
                .map(|change| self.object_bytes(change.row))
                .sum()
    }
}

impl Drop for MemoryStore {
    fn drop(&mut self) {
        self.budget.record(self.rows.footprint(), 0);
    }
}

impl Store for MemoryStore {
    fn get(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError> {
        Ok(self.rows.get(row))
    }

    fn expect(&self, hash: u64, ahead: Ahead) {
        self.rows.expect(hash, ahead);
    }

    fn check_room(&self, row: RowKey<'_>, object_bytes: usize) -> Result<(), StoreError> {
        match self.budget.is_full() && object_bytes > self.object_bytes(row) {
            true => Err(self.budget.refusal()),
            false => Ok(()),
        }
    }

    fn apply(&mut self, batch: &Batch) -> Result<Commit, StoreError> {
        if self.budget.is_exhausted() && self.grows_by(batch) {
            return Err(self.budget.refusal());
        }
        let before = self.rows.footprint();
        for change in batch.changes() {
            if let Some(object) = change.object {
                self.rows.put(change.row, object);
            } else {
                self.rows.remove(change.row);
            }
            self.live = self.live.saturating_add_signed(change.live.delta());
        }
        self.budget.record(before, self.rows.footprint());
        Ok(Commit::NONE)
    }

    fn scan(&mut self, scan: &Scan<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError> {
        let mut limits = scan.limits();
        for (row, object) in self.rows.range(scan.from) {
            let object = object.unwrap_or_default();
            if row.hash > scan.to_hash {
                break;
            }
            if !limits.take(row, object) || visit(row, object) == ControlFlow::Break(()) {
                return Ok(Page::More);
            }
        }
        Ok(Page::Last)
    }

    fn scan_back(&mut self, before: RowKey<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError> {
        let mut rows = self.rows.range_back(before);
        let visited = rows.try_for_each(|(row, object)| visit(row, object.unwrap_or_default()));
        Ok(Page::after(visited))
    }

    fn next_dot(&mut self) -> Result<Dot, StoreError> {
        self.dot.seq += 1;
        Ok(self.dot)
    }

    fn change_actor(&mut self) -> Result<u64, StoreError> {
        self.dot = Dot {
            actor: random()?,
            seq: 0,
        };
        Ok(self.dot.actor)
    }

    fn stats(&self) -> Stats {
        Stats {
            live: self.live,
            bytes: self.rows.bytes() as u64,
        }
    }

    fn drop_rows(&mut self, _max_rows: usize) -> Result<Page, StoreError> {
        self.budget.record(self.rows.footprint(), 0);
        self.rows = Rows::default();
        self.live = 0;
        Ok(Page::Last)
    }
}
