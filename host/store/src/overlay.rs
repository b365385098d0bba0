//! The overlay: one partition's recent rows, which are in the journal and in memory but may not be
//! in the tables yet.
//!
//! Writes go to the active rows. A flush freezes the active rows and writes them to the tables. A
//! frozen row stays in memory until it is overwritten or the next flush begins, so that recent
//! writes can be read without the disk. The overlay does no I/O.

mod tally;

use std::sync::Arc;

pub(super) use self::tally::SizedRow;
use self::tally::Tally;
use super::RowKey;
use super::batch::Change;
use super::memtable::Memtable;
use super::tables::Totals;

/// The recent rows of one partition, in two layers: the *active* rows that take new writes, and the
/// older *frozen* rows of the last flush.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    pub(super) active: Memtable,
    frozen: Option<Frozen>,
    /// The row count and size of the whole partition, including its rows in the tables.
    pub(super) totals: Totals,
    /// Whether the tables may have rows of this partition.
    pub(super) in_tables: bool,
    /// Whether the size in `totals` comes from an earlier run of the node, or includes a guess.
    needs_recount: bool,
    /// The recount that is under way.
    tally: Option<Tally>,
    /// Whether the next flush must store `totals` even if no row has changed.
    has_corrected_totals: bool,
}

#[derive(Debug)]
struct Frozen {
    rows: Arc<Memtable>,
    totals: Totals,
    flushed: bool,
}

impl Frozen {
    /// Handles the first write to a row since these rows were frozen for a flush. Returns the row's
    /// size as [`Memtable::put`] does.
    ///
    /// The write makes the frozen copy of the row obsolete, so that copy is freed if it has been
    /// flushed to the tables. Otherwise, keys that are overwritten continuously would be in memory
    /// twice.
    fn supersede(&mut self, row: RowKey<'_>) -> Option<Option<usize>> {
        let size = self
            .rows
            .get(row)?
            .map(|object| row.key.len() + object.len());
        if self.flushed
            && let Some(rows) = Arc::get_mut(&mut self.rows)
        {
            rows.evict(row);
        }
        Some(size)
    }
}

impl Overlay {
    pub(super) fn new(totals: Totals) -> Self {
        Self {
            totals,
            in_tables: totals.commit > 0,
            needs_recount: totals.commit > 0,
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

    /// Whether a change of the row has yet to reach the tables.
    pub(super) fn has_unflushed(&self, row: RowKey<'_>) -> bool {
        self.active.get(row).is_some() || self.flushing().is_some_and(|one| one.get(row).is_some())
    }

    /// Applies a change and updates the partition's totals. If the overlay does not have the row,
    /// calls `elsewhere` to get the row's previous size (key plus object). `elsewhere` returns 0 if
    /// there was no row, and `None` if it cannot tell.
    pub(super) fn apply(&mut self, change: &Change<'_>, elsewhere: impl FnOnce() -> Option<usize>) {
        let after = change
            .object
            .map(|object| change.row.key.len() + object.len());
        let before = match self.active.put(change.row, change.object) {
            Some(known) => known,
            None => match self
                .frozen
                .as_mut()
                .and_then(|frozen| frozen.supersede(change.row))
            {
                Some(known) => known,
                None => elsewhere().or_else(|| {
                    let guess = after.filter(|_| change.live.before);
                    self.totals.guessed |= guess.is_some();
                    self.needs_recount = true;
                    guess
                }),
            },
        };
        let (before, after) = (before.unwrap_or(0) as u64, after.unwrap_or(0) as u64);
        self.totals.bytes = (self.totals.bytes + after).saturating_sub(before);
        self.totals.live = self.totals.live.saturating_add_signed(change.live.delta());
        if change.object.is_none() {
            self.reset_live_if_empty();
        }
        if let Some(tally) = &mut self.tally {
            tally.note_write(change.row, before, after);
        }
    }

    /// Needed because the removals that drop a partition do not say which rows were live.
    fn reset_live_if_empty(&mut self) {
        if self.totals.bytes == 0 && !self.totals.guessed {
            self.totals.live = 0;
        }
    }

    /// Resets the totals after a full scan has found no rows.
    pub(super) fn found_empty(&mut self) {
        self.totals = Totals {
            commit: self.totals.commit,
            ..Totals::default()
        };
        (self.needs_recount, self.tally) = (false, None);
    }

    /// Freezes the active rows and returns them for flushing. If the previous flush failed, returns
    /// that flush's frozen rows again instead.
    pub(super) fn freeze(&mut self) -> Option<(Totals, Arc<Memtable>)> {
        match &self.frozen {
            Some(frozen) if !frozen.flushed => Some((frozen.totals, Arc::clone(&frozen.rows))),
            _ if self.active.len() == 0 && !self.has_corrected_totals => None,
            _ => {
                self.has_corrected_totals = false;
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
        if let Some(tally) = &mut self.tally {
            tally.note_flush();
        }
    }

    /// The frozen rows that are not in the tables yet. Scans must include them.
    pub(super) fn flushing(&self) -> Option<&Memtable> {
        let frozen = self.frozen.as_ref().filter(|frozen| !frozen.flushed)?;
        Some(&frozen.rows)
    }

    /// Takes the frozen rows that are in the tables, so that the caller can free them without
    /// holding the overlay's lock.
    pub(super) fn take_flushed(&mut self) -> Option<Arc<Memtable>> {
        Some(self.frozen.take_if(|frozen| frozen.flushed)?.rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Liveness;

    fn row(hash: u64) -> RowKey<'static> {
        RowKey { hash, key: b"k" }
    }

    fn write(overlay: &mut Overlay, hash: u64, object: &[u8]) {
        let live = Liveness {
            before: overlay.get(row(hash)).is_some(),
            after: true,
        };
        overlay.apply(
            &Change {
                row: row(hash),
                object: Some(object),
                live,
            },
            || None,
        );
    }

    #[test]
    fn size_is_marked_as_a_guess_if_a_replaced_row_cannot_be_read() {
        let mut overlay = Overlay::default();
        (overlay.totals.live, overlay.totals.bytes) = (2, 12);
        for object in [Some(&[7; 1000][..]), None] {
            let live = Liveness {
                before: true,
                after: object.is_some(),
            };
            overlay.apply(
                &Change {
                    row: row(0),
                    object,
                    live,
                },
                || None,
            );
        }
        assert_eq!((overlay.totals.live, overlay.totals.guessed), (1, true));
        assert!(overlay.begin_recount());
    }

    #[test]
    fn write_buffer_keeps_an_overwritten_row_in_its_frozen_layer_until_that_layer_is_flushed() {
        let mut overlay = Overlay::default();
        (0..3).for_each(|hash| write(&mut overlay, hash, b"old"));
        drop(overlay.freeze());
        write(&mut overlay, 0, b"newer");
        assert_eq!(overlay.flushing().unwrap().len(), 3);
        overlay.flushed();
        write(&mut overlay, 1, b"newer");
        assert_eq!(overlay.frozen.as_ref().unwrap().rows.get(row(1)), None);
        assert_eq!(overlay.get(row(1)), Some(Some(&b"newer"[..])));
        assert_eq!(overlay.get(row(2)), Some(Some(&b"old"[..])));
        assert_eq!((overlay.totals.live, overlay.totals.bytes), (3, 6 + 6 + 4));
    }
}
