//! Gives disk space back after rows were deleted, overwritten or handed to another node.
//!
//! Flushes and leveled compaction are driven by the volume of new writes, and a delete has almost
//! none. So the merge thread also estimates the garbage periodically. When there is enough, it has
//! the journal flushed and then compacts all tables. Both steps are atomic, and neither keeps any
//! state that a crash could lose.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::StoreError;
use super::disk::Shared;
use super::tables::Sample;

/// Time between two estimates. Unit tests run with reclamation always at work.
const INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 20 } else { 3000 });
/// Pause after a failure, which may have cost a whole compaction.
const RETRY: Duration = Duration::from_secs(300);
/// Share of garbage that is reclaimed. Freeing a byte then rewrites at most three.
const GARBAGE_PERCENT: u64 = 25;
/// The same under heavy writes, when leveled compaction removes garbage anyway.
const GARBAGE_PERCENT_BUSY: u64 = 75;
/// Writes count as heavy for so many estimates after they filled the write buffer or the journal.
const BUSY_ESTIMATES: u32 = 3;

/// What is on disk, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    tables: u64,
    /// Rows in the tables that a compaction would drop.
    garbage: u64,
    /// Rows in the tables that the next flush turns into garbage.
    superseded: u64,
    journal: u64,
    /// What the next flush keeps of the journal.
    unflushed: u64,
    free: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Flush,
    Compact,
    /// There is garbage, but rewriting the rest could fill the disk.
    LackRoom,
}

/// How much garbage is worth reclaiming.
#[derive(Clone, Copy, Debug)]
struct Threshold {
    percent: u64,
    bytes: u64,
}

impl Threshold {
    fn is_met(self, garbage: u64, total: u64) -> bool {
        garbage >= self.bytes.max(total * self.percent / 100)
    }
}

impl Usage {
    /// Free space needed to rewrite the live rows, with a margin for the error of the estimate.
    fn room_needed(&self) -> u64 {
        let live = self.tables.saturating_sub(self.garbage + self.superseded);
        (live + 2 * self.unflushed) * 5 / 4 + self.tables / 100
    }

    fn next_step(&self, last: Step, threshold: Threshold) -> Step {
        let in_tables = self.garbage + self.superseded;
        let in_journal = self.journal.saturating_sub(self.unflushed);
        let is_worthwhile = threshold.is_met(in_tables, self.tables)
            || threshold.is_met(in_journal, self.tables + self.journal);
        // Recent deletes are flushed first, but a steady stream of them must not starve compaction.
        let is_flushed = self.superseded == 0 || last == Step::Flush;
        if !is_worthwhile {
            Step::Wait
        } else if self.free < self.room_needed() {
            Step::LackRoom
        } else if is_flushed && threshold.is_met(self.garbage, self.tables) {
            Step::Compact
        } else {
            Step::Flush
        }
    }
}

/// The merge thread's state between two estimates.
pub(super) struct Reclaimer {
    sample: Sample,
    last: Step,
    due: Instant,
    /// The number of flushes so far, if writers have caused none since the last estimate.
    flushes: u64,
    /// Estimates for which writes still count as heavy.
    busy_for: u32,
}

impl Reclaimer {
    pub(super) fn new() -> Self {
        Self {
            sample: Sample::default(),
            last: Step::Wait,
            due: Instant::now() + INTERVAL,
            flushes: 0,
            busy_for: 0,
        }
    }

    /// Takes a step if one is due, given the number of flushes so far. Returns how long to wait
    /// before the next call.
    pub(super) fn poll(&mut self, shared: &Shared, flushes: u64) -> Duration {
        if self.due <= Instant::now() {
            let pause = match self.step(shared, flushes) {
                Ok(()) => INTERVAL,
                Err(error) => {
                    tracing::warn!(%error, retry = ?RETRY, "cannot reclaim disk space");
                    RETRY
                }
            };
            self.due = Instant::now() + pause;
        }
        self.due.saturating_duration_since(Instant::now())
    }

    fn step(&mut self, shared: &Shared, flushes: u64) -> Result<(), StoreError> {
        self.busy_for = match flushes > self.flushes {
            true => BUSY_ESTIMATES,
            false => self.busy_for.saturating_sub(1),
        };
        let threshold = Threshold {
            percent: if self.busy_for > 0 {
                GARBAGE_PERCENT_BUSY
            } else {
                GARBAGE_PERCENT
            },
            bytes: shared.settings.table_bytes / 64,
        };
        let usage = self.measure(shared)?;
        let step = usage.next_step(self.last, threshold);
        self.flushes = flushes + u64::from(step == Step::Flush);
        let last = std::mem::replace(&mut self.last, step);
        match step {
            Step::Flush => shared.flush.want(),
            Step::Compact => {
                shared.tables.compact_fully()?;
                let (before, after) = (usage.tables, shared.tables.disk_bytes());
                tracing::debug!(before, after, "compacted all tables");
            }
            Step::LackRoom if last != step => tracing::warn!(
                free_bytes = usage.free,
                needed_bytes = usage.room_needed(),
                "the disk has too little free space to compact deleted rows away"
            ),
            Step::LackRoom | Step::Wait => {}
        }
        Ok(())
    }

    fn measure(&mut self, shared: &Shared) -> Result<Usage, StoreError> {
        shared.tables.refresh(&mut self.sample)?;
        let superseded = self.sample.bytes_where(|place, row| {
            let slots = shared.slots.lock();
            let slot = slots.get(&place).cloned();
            drop(slots);
            slot.is_some_and(|slot| slot.lock().active.get(row).is_some())
        });
        Ok(Usage {
            tables: self.sample.table_bytes,
            garbage: self.sample.garbage_bytes,
            superseded,
            journal: shared.journal.file_bytes.load(Ordering::Relaxed),
            unflushed: shared.dirty.load(Ordering::Relaxed),
            free: shared.tables.room(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Compact, Flush, LackRoom, Wait};
    use super::*;

    #[test]
    fn space_is_reclaimed_only_when_it_pays_and_fits() {
        let threshold = Threshold {
            percent: 25,
            bytes: 10,
        };
        let clean = Usage {
            tables: 1000,
            free: 2000,
            ..Usage::default()
        };
        #[rustfmt::skip]
        let cases = [
            (Usage { garbage: 249, ..clean }, Wait, Wait),
            (Usage { garbage: 250, ..clean }, Wait, Compact),
            (Usage { garbage: 9, tables: 9, ..clean }, Wait, Wait),
            (Usage { superseded: 250, ..clean }, Flush, Flush),
            (Usage { garbage: 250, superseded: 100, ..clean }, Wait, Flush),
            (Usage { garbage: 250, superseded: 100, ..clean }, Flush, Compact),
            (Usage { journal: 500, unflushed: 500, ..clean }, Wait, Wait),
            (Usage { journal: 500, unflushed: 10, ..clean }, Wait, Flush),
            (Usage { garbage: 500, free: 100, ..clean }, Wait, LackRoom),
            (Usage { garbage: 990, free: 100, ..clean }, LackRoom, Compact),
        ];
        for (usage, last, next) in cases {
            assert_eq!(
                usage.next_step(last, threshold),
                next,
                "{usage:?} after {last:?}"
            );
        }
    }
}
