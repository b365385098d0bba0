//! Reclaims disk space after rows were deleted, overwritten or handed to another node.
//!
//! Flushes and leveled compaction are driven by the volume of new writes, and a delete has almost
//! none. So the merge thread also estimates the garbage periodically. When there is enough, it
//! flushes the journal and then compacts all tables. Both steps are atomic, and neither keeps any
//! state that a crash could lose. If the disk has no room for that, it *thins* the tables,
//! rewriting them one by one without their garbage.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::StoreError;
use super::disk::Shared;
use super::space::Level;
use super::tables::{Sample, Walk};

/// The interval between estimates of the garbage in the tables. It is short in unit tests, so that
/// every test exercises space reclamation.
const INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 20 } else { 3000 });
/// The pause after reclamation fails. It is long because each failed attempt may cost a whole
/// compaction.
const RETRY: Duration = Duration::from_secs(300);
/// The time limit of one garbage removal round while disk space is low. Also the length of the
/// pause after a round that frees nothing.
const RELIEF_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit for one round of rewriting tables to remove garbage, when the disk has enough
/// free space. Each round ends by reopening the tables, which blocks reads.
const PASS_MAX: Duration = Duration::from_secs(30);
/// The percentage of garbage at which space is reclaimed. At this level, a compaction rewrites at
/// most three live bytes for each byte that it frees.
const GARBAGE_PERCENT: u64 = 25;
/// The percentage of garbage that triggers space reclamation under heavy writes. It is higher than
/// `GARBAGE_PERCENT`, because leveled compaction removes garbage anyway under such load.
const GARBAGE_PERCENT_BUSY: u64 = 75;
/// The number of garbage estimates for which a sign of heavy writes is remembered. The signs are a
/// flush that writers triggered, and a quickly growing journal.
const BUSY_ESTIMATES: u32 = 3;
/// The journal is considered fast-growing if it would reach its size limit within this many
/// intervals. One interval is the time between two estimates of the store's garbage.
const BUSY_JOURNAL_INTERVALS: u64 = 32;

/// A breakdown of disk usage, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    tables: u64,
    /// The size of the rows in the tables that a compaction would drop.
    garbage: u64,
    /// The size of the rows in the tables that become garbage with the next flush, because newer
    /// writes replace them.
    superseded: u64,
    journal: u64,
    /// The part of the journal that the next flush writes to the tables.
    unflushed: u64,
    /// The free disk space, excluding the headroom that is kept for deletes.
    free: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Flush,
    Compact,
    /// Rewrite the tables one at a time without their garbage, because a full compaction could fill
    /// the disk.
    Thin,
}

/// The amount of garbage at which reclaiming is worthwhile.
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
    /// Returns the disk usage without the garbage that only a flush can reclaim. The reclaimer uses
    /// this figure while new writes are about to trigger a flush anyway. Otherwise, constantly
    /// overwriting a few keys would cause a flush and a compaction after every garbage estimate.
    fn before_due_flush(self) -> Usage {
        Usage {
            superseded: 0,
            journal: self.unflushed,
            ..self
        }
    }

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
        // Recent deletes are flushed before compacting, but never twice in a row, so that a steady
        // stream of deletes cannot starve compaction.
        let is_flushed = self.superseded == 0 || last == Step::Flush;
        if !is_worthwhile {
            Step::Wait
        } else if !is_flushed || !threshold.is_met(self.garbage, self.tables) {
            Step::Flush
        } else if self.free < self.room_needed() {
            Step::Thin
        } else {
            Step::Compact
        }
    }
}

/// The state that the merge thread keeps between two garbage estimates.
pub(super) struct Reclaimer {
    sample: Sample,
    walk: Walk,
    last: Step,
    due: Instant,
    /// The expected number of flushes at the next garbage estimate. A higher number means that
    /// writers have triggered a flush since the last estimate.
    flushes: u64,
    /// The write load counts as heavy until this many more garbage estimates have been made.
    busy_for: u32,
    /// The number of future garbage estimates that will still assume that the journal is growing
    /// quickly.
    growing_for: u32,
    /// The size of the journal at the last estimate.
    journal: u64,
}

impl Reclaimer {
    pub(super) fn new() -> Self {
        Self {
            sample: Sample::default(),
            walk: Walk::default(),
            last: Step::Wait,
            due: Instant::now() + INTERVAL,
            flushes: 0,
            busy_for: 0,
            growing_for: 0,
            journal: 0,
        }
    }

    /// Rewrites tables one at a time to remove their garbage, if the disk is nearly full or an
    /// earlier call left tables to examine. Returns how long to wait before the next call, or
    /// `None` if the caller may run [`poll`](Self::poll) instead.
    pub(super) fn relieve(&mut self, shared: &Shared) -> Option<Duration> {
        let space = &shared.space;
        if space.level() == Level::Roomy && !self.walk.is_under_way() {
            return None;
        }
        if space.is_full() && space.take_flush() {
            shared.flush.run_once(|| !space.is_full());
        }
        let has_freed = self.thin(shared).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot reclaim disk space");
            false
        });
        space.grant();
        match has_freed {
            true => Some(Duration::ZERO),
            false if space.is_full() || self.walk.is_under_way() => Some(RELIEF_INTERVAL),
            false => None,
        }
    }

    /// Runs one time-limited round of rewriting tables without their garbage. Returns whether it
    /// freed any space.
    fn thin(&mut self, shared: &Shared) -> Result<bool, StoreError> {
        let (space, tables, start) = (&shared.space, &shared.tables, Instant::now());
        let should_stop = || match space.is_full() {
            true => start.elapsed() > RELIEF_INTERVAL,
            false => start.elapsed() > PASS_MAX,
        };
        let thinned = space.lend(|| tables.thin(&mut self.walk, tables.room() / 2, should_stop))?;
        let is_stuck = thinned.lacked_room && thinned.tables == 0 && space.is_full();
        let has_freed = thinned.tables > 0 || is_stuck && space.release_reserve();
        if has_freed {
            self.sample = Sample::default();
            self.walk.repeat();
            shared.measure_space();
        }
        Ok(has_freed)
    }

    /// Estimates the garbage if an estimate is due, and flushes or compacts if that is worthwhile.
    /// `flushes` is the number of flushes so far. Returns how long to wait before the next call.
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
        let usage = self.measure(shared)?;
        let growth = usage.journal.saturating_sub(self.journal);
        self.journal = usage.journal;
        let grows_quickly = growth > shared.settings.journal_bytes / BUSY_JOURNAL_INTERVALS;
        let renewed = |left: u32, is_seen| match is_seen {
            true => BUSY_ESTIMATES,
            false => left.saturating_sub(1),
        };
        self.growing_for = renewed(self.growing_for, grows_quickly);
        self.busy_for = renewed(self.busy_for, flushes > self.flushes);
        let usage = match self.growing_for {
            0 => usage,
            _ => usage.before_due_flush(),
        };
        let percent = match self.busy_for {
            0 => GARBAGE_PERCENT,
            _ => GARBAGE_PERCENT_BUSY,
        };
        let bytes = shared.settings.table_bytes / 64;
        let step = usage.next_step(self.last, Threshold { percent, bytes });
        self.flushes = flushes + u64::from(step == Step::Flush);
        self.last = step;
        match step {
            Step::Flush => shared.flush.want(),
            Step::Compact => {
                shared.space.lend(|| shared.tables.compact_fully())?;
                let (before, after) = (usage.tables, shared.tables.disk_bytes());
                tracing::debug!(before, after, "compacted all tables");
            }
            Step::Thin => drop(self.thin(shared)?),
            Step::Wait => {}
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
            free: shared.space.spare(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Compact, Flush, Thin, Wait};
    use super::*;

    #[test]
    fn disk_space_reclamation_method_depends_on_garbage_ratio_and_free_space() {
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
            (Usage { journal: 5000, superseded: 1000, ..clean }.before_due_flush(), Wait, Wait),
            (Usage { garbage: 800, superseded: 200, ..clean }.before_due_flush(), Wait, Compact),
            (Usage { garbage: 500, free: 100, ..clean }, Wait, Thin),
            (Usage { garbage: 990, free: 100, ..clean }, Thin, Compact),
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
