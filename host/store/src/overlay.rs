//! The overlay: one partition's recent rows, which are in the journal and in memory but may not be
//! in the tables yet.
//!
//! Writes go to the active rows. A flush freezes them and writes them to the tables. They stay
//! readable until the next freeze, so that recent writes are read from memory. The overlay does no
//! I/O.

use std::sync::Arc;

use super::RowKey;
use super::batch::Change;
use super::rows::Rows;
use super::tables::Totals;

/// The recent rows of one partition, in two layers: the *active* rows that take new writes, and the
/// older *frozen* rows of the last flush.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    pub(super) active: Rows,
    frozen: Option<Frozen>,
    /// The row count and size of the whole partition, including its rows in the tables.
    pub(super) totals: Totals,
    /// Whether the tables may have rows of this partition.
    pub(super) in_tables: bool,
}

#[derive(Debug)]
struct Frozen {
    rows: Arc<Rows>,
    totals: Totals,
    flushed: bool,
}

impl Overlay {
    pub(super) fn new(totals: Totals) -> Self {
        Self {
            totals,
            in_tables: totals.commit > 0,
            ..Self::default()
        }
    }

    /// Looks up a row: its object, `Some(None)` if it was removed, or `None` if the tables must be
    /// read.
    pub(super) fn get(&self, row: RowKey<'_>) -> Option<Option<&[u8]>> {
        self.active
            .get(row)
            .or_else(|| self.frozen.as_ref()?.rows.get(row))
    }

    /// Applies a change and updates the partition's totals. If the overlay does not have the row,
    /// calls `elsewhere` to get the row's previous size (key plus object). `elsewhere` returns
    /// `None` if that size is unknown.
    pub(super) fn apply(&mut self, change: &Change<'_>, elsewhere: impl FnOnce() -> Option<usize>) {
        let after = change
            .object
            .map(|object| change.row.key.len() + object.len());
        let before = match self.active.put(change.row, change.object) {
            Some(known) => known,
            None => match self
                .frozen
                .as_ref()
                .and_then(|frozen| frozen.rows.get(change.row))
            {
                Some(object) => object.map(|object| change.row.key.len() + object.len()),
                None => elsewhere().or_else(|| {
                    let guess = after.filter(|_| change.live.before);
                    self.totals.guessed |= guess.is_some();
                    guess
                }),
            },
        };
        let (before, after) = (before.unwrap_or(0) as u64, after.unwrap_or(0) as u64);
        self.totals.bytes = (self.totals.bytes + after).saturating_sub(before);
        self.totals.live = self.totals.live.saturating_add_signed(change.live.delta());
    }

    /// Resets the totals after a full scan has found no rows.
    pub(super) fn found_empty(&mut self) {
        self.totals = Totals {
            commit: self.totals.commit,
            ..Totals::default()
        };
    }

    /// Returns the rows to flush. After a failed flush these are the same frozen rows again.
    /// Otherwise the active rows are frozen and returned.
    pub(super) fn freeze(&mut self) -> Option<(Totals, Arc<Rows>)> {
        match &self.frozen {
            Some(frozen) if !frozen.flushed => Some((frozen.totals, Arc::clone(&frozen.rows))),
            _ if self.active.len() == 0 => {
                // Nothing was written since the last flush, so the already flushed rows are dropped
                // to free their memory.
                self.frozen = None;
                None
            }
            _ => {
                let rows = Arc::new(std::mem::take(&mut self.active));
                self.frozen = Some(Frozen {
                    rows: Arc::clone(&rows),
                    totals: self.totals,
                    flushed: false,
                });
                Some((self.totals, rows))
            }
        }
    }

    /// Marks the frozen rows as written to the tables.
    pub(super) fn flushed(&mut self) {
        if let Some(frozen) = &mut self.frozen {
            frozen.flushed = true;
            self.in_tables = true;
        }
    }

    /// The frozen rows, for scans.
    pub(super) fn frozen(&self) -> Option<&Rows> {
        self.frozen.as_ref().map(|frozen| &*frozen.rows)
    }
}
