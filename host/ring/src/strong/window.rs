//! A replica's most recent log entries, from which another replica can catch up without comparing
//! rows.

use std::collections::VecDeque;

use super::{Batch, Position};

/// The maximum size of the retained log entries. Above it, the primary accepts no new commands.
const BYTES_MAX: usize = 4 << 20;
/// While a follower is catching up, the primary accepts no new commands above this size. Writers
/// then add about as much per round trip as a page of rows transfers.
const CATCH_UP_BYTES_MAX: usize = 1 << 20;
/// Bytes charged per log entry in addition to its rows, which bounds the number of entries.
const BATCH_OVERHEAD: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Window {
    /// The position before the first log entry.
    base: Option<Position>,
    batches: VecDeque<Batch>,
    bytes: usize,
}

impl Window {
    pub(super) fn at(base: Option<Position>) -> Window {
        Window {
            base,
            batches: VecDeque::new(),
            bytes: 0,
        }
    }

    /// The copy's current log position.
    pub(super) fn position(&self) -> Option<Position> {
        self.batches.back().map(|last| last.position).or(self.base)
    }

    pub(super) fn push(&mut self, batch: Batch) {
        self.bytes += batch.rows.len() + BATCH_OVERHEAD;
        self.batches.push_back(batch);
    }

    /// The log entries after `position`. `None` if that position is not in this copy's history, or
    /// if the entries have been dropped.
    pub(super) fn since(&self, position: Position) -> Option<Vec<Batch>> {
        let seen = self
            .batches
            .partition_point(|one| one.position.number <= position.number);
        let reached = match seen.checked_sub(1) {
            Some(last) => self.batches.get(last).map(|batch| batch.position),
            None => self.base,
        };
        (reached == Some(position)).then(|| self.batches.range(seen..).cloned().collect())
    }

    /// Drops the log entries up to and including `number`.
    pub(super) fn trim(&mut self, number: u64) {
        while let Some(batch) = self
            .batches
            .pop_front_if(|one| one.position.number <= number)
        {
            self.bytes -= batch.rows.len() + BATCH_OVERHEAD;
            self.base = Some(batch.position);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    /// Whether more log entries are retained than a follower that is catching up should get with
    /// one page.
    pub(super) fn is_long(&self) -> bool {
        self.bytes > CATCH_UP_BYTES_MAX
    }
}
