//! The flush thread, which moves rows from the journal and memory into tables, and the merge
//! thread, which compacts the tables.
//!
//! A flush seals the journal's segment, freezes every partition's new rows, writes them as one
//! sorted run, and only then deletes the segments that held them. A failed flush is retried with
//! the same rows, so no segment is deleted before its rows are durable.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::catalog::PartitionKey;
use super::disk::{Shared, Slot};
use super::journal::patience;
use super::memtable::Memtable;
use super::reclaim::Reclaimer;
use super::tables::Totals;
use super::{StoreError, purge, recovery};

/// The delay before a failed flush is retried.
const RETRY: Duration = Duration::from_secs(1);
/// The delay before a failed compaction is retried. It is longer than `RETRY` because each attempt
/// is expensive.
const MERGE_RETRY: Duration = Duration::from_secs(10);
/// How often a blocked writer checks for free space in the write buffer.
const ROOM_POLL: Duration = Duration::from_millis(50);
/// How often a flush checks whether compaction has caught up.
const MERGE_POLL: Duration = Duration::from_millis(10);

/// State shared by the writers and the flush thread.
#[derive(Debug, Default)]
pub(super) struct Flush {
    state: Mutex<FlushState>,
    wake: Condvar,
    done: Condvar,
}

#[derive(Debug, Default)]
struct FlushState {
    wanted: bool,
    /// Whether a writer has found a limit exceeded.
    is_suggested: bool,
    stop: bool,
    /// The number of attempts to add a sorted run to the tables.
    runs: u64,
    /// How many flushes have begun, and how many have ended.
    begun: u64,
    ended: u64,
    /// Whether a writer is waiting for the compaction (merge) thread to reclaim disk space.
    is_urged: bool,
    failure: Option<String>,
    /// The error of the last compaction, if it failed.
    merge_failure: Option<String>,
}

impl Flush {
    /// Requests a flush without waiting for it.
    pub(super) fn want(&self) {
        let mut state = self.lock();
        if !state.wanted {
            state.wanted = true;
            self.wake.notify_one();
        }
    }

    /// Requests a flush if one is still [due](Shared::is_flush_due) when the flush thread is free.
    /// Writers also see an exceeded limit during the flush that relieves it.
    pub(super) fn suggest(&self) {
        if !std::mem::replace(&mut self.lock().is_suggested, true) {
            self.wake.notify_one();
        }
    }

    /// Requests a flush of the rows written so far, and waits until it has ended or `gives_up`
    /// returns true. Returns whether it has ended.
    pub(super) fn run_once(&self, gives_up: impl Fn() -> bool) -> bool {
        let awaited = self.lock().begun + 1;
        self.want();
        while !gives_up() {
            let mut state = self.lock();
            if state.ended >= awaited || state.stop {
                return state.ended >= awaited;
            }
            self.done.wait_for(&mut state, ROOM_POLL);
        }
        false
    }

    /// Wakes the compaction (merge) thread, so that it reclaims space on a full disk.
    pub(super) fn urge(&self) {
        self.lock().is_urged = true;
        self.done.notify_all();
    }

    /// Tells the flush thread to flush once more and exit.
    pub(super) fn stop(&self) {
        self.lock().stop = true;
        self.wake.notify_one();
        self.done.notify_all();
    }

    /// The error of the last flush, if it failed.
    pub(super) fn failure(&self) -> Option<String> {
        self.lock().failure.clone()
    }

    /// Blocks a write of `bytes` until a flush has freed memory. The wait has a time limit, after
    /// which the write proceeds if it fits into the remaining buffer, and otherwise fails.
    pub(super) fn wait_for_room(&self, shared: &Shared, bytes: usize) -> Result<(), StoreError> {
        let start = Instant::now();
        let mut state = self.lock();
        while shared.is_full() && !shared.space.is_full() {
            if let Some(why) = &state.failure {
                return Err(StoreError::failed(shared.tables_path(), why.clone()));
            }
            let (waited, room) = (start.elapsed(), shared.room());
            let patience = patience(bytes, room);
            if waited >= patience && bytes as u64 <= room {
                break;
            }
            if waited >= patience || state.stop {
                return Err(StoreError::Busy {
                    path: shared.tables_path(),
                    waited,
                });
            }
            self.done
                .wait_for(&mut state, ROOM_POLL.min(patience - waited));
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, FlushState> {
        self.state.lock()
    }
}

/// The flush thread's main loop.
pub(super) fn run(shared: &Shared) {
    let flush = &shared.flush;
    let mut owed = None;
    let mut failed = false;
    loop {
        let stop = wait(shared, failed);
        flush.lock().begun += 1;
        let result = cycle(shared, &mut owed);
        shared.measure_space();
        let failure = result.err().map(describe);
        failed = failure.is_some();
        let mut state = flush.lock();
        state.ended += 1;
        if state.failure != failure {
            if let Some(why) = &failure {
                tracing::error!(why, "cannot flush rows from the journal to tables");
            }
            state.failure = failure;
            shared.flush_failed.store(failed, Ordering::Relaxed);
        }
        flush.done.notify_all();
        if stop {
            return;
        }
    }
}

/// The message of an error, followed by that of its cause.
pub(super) fn describe(error: StoreError) -> String {
    match error {
        StoreError::Failed { why, .. } => why,
        error => {
            let source = std::error::Error::source(&error).map(|source| format!(": {source}"));
            format!("{error}{}", source.unwrap_or_default())
        }
    }
}

/// Waits until a flush is due. Returns true if it is the last one before shutdown.
fn wait(shared: &Shared, retry: bool) -> bool {
    let flush = &shared.flush;
    let mut state = flush.lock();
    while !state.wanted && !state.stop {
        if std::mem::take(&mut state.is_suggested) && shared.is_flush_due() {
            break;
        }
        if !retry {
            flush.wake.wait(&mut state);
        } else if flush.wake.wait_for(&mut state, RETRY).timed_out() {
            return state.stop;
        }
    }
    state.wanted = false;
    state.stop
}

/// Runs one flush. If an earlier flush failed, `owed` is the last journal segment that the failed
/// flush should have deleted.
fn cycle(shared: &Shared, owed: &mut Option<u64>) -> Result<(), StoreError> {
    shared.measure_space();
    // Waits for compaction to catch up, except on a full disk: no new data arrives then, and
    // deletes must reach the tables to free space.
    while shared.tables.is_behind() && !shared.space.is_full() {
        let state = shared.flush.lock();
        if state.stop {
            break;
        }
        if let Some(why) = state.merge_failure.clone() {
            let path = shared.tables_path();
            return Err(StoreError::Failed { path, why });
        }
        drop(state);
        std::thread::sleep(MERGE_POLL);
    }
    if owed.is_none() && shared.space.is_full() && !make_room(shared) {
        // Skip the flush, because it does not fit on the disk. The in-memory rows are not frozen,
        // so that deletes can still shrink them until the flush fits.
        return Ok(());
    }
    let sealed = match *owed {
        Some(sealed) => sealed,
        None => *owed.insert(shared.journal.seal()?),
    };
    shared.tables.bulk.note_flush();
    let slots = shared.slots();
    let frozen: Vec<_> = slots
        .iter()
        .filter_map(|(place, slot)| {
            let (totals, rows) = freeze(shared, slot)?;
            Some((*place, Arc::clone(slot), totals, rows))
        })
        .collect();
    if let Some(last) = frozen.iter().map(|(_, _, totals, _)| totals.commit).max() {
        // The frozen rows may include commits made after the segment was sealed, so the journal is
        // synced first. Otherwise a crash could make the journal reuse commit numbers that the
        // tables already have, and recovery would skip the new commits.
        shared.journal.sync_and_wait(last)?;
        let ingested = shared.tables.ingest(
            frozen
                .iter()
                .map(|(place, _, totals, rows)| (*place, *totals, &**rows)),
        );
        // Count the flush even if it failed, so that the merge thread wakes up and removes the
        // partial files.
        shared.flush.lock().runs += 1;
        ingested?;
    }
    for (_, slot, _, _) in &frozen {
        slot.lock().flushed();
    }
    shared.flush.done.notify_all();
    let journal = &shared.journal;
    journal.lock().oldest = sealed + 1;
    recovery::delete(&journal.directory, sealed, &journal.file_bytes)?;
    *owed = None;
    Ok(())
}

/// Whether the unflushed rows fit in level 0 and on the disk. If the disk is too full, releases the
/// space that is reserved for emergencies and checks again.
fn make_room(shared: &Shared) -> bool {
    let slots = shared.slots();
    let sizes = slots.iter().map(|(_, slot)| slot.lock().active.bytes());
    let bytes = sizes.sum::<usize>() as u64;
    let fits = || shared.tables.room() > bytes + bytes / 4;
    shared.tables.takes_flush() && (fits() || shared.space.release_reserve() && fits())
}

/// The merge thread's main loop: compacts tables and reclaims disk space.
pub(super) fn merge(shared: &Shared) {
    let flush = &shared.flush;
    let mut reclaimer = Reclaimer::new();
    loop {
        let runs = {
            let mut state = flush.lock();
            state.is_urged = false;
            state.runs
        };
        let merged = shared.space.lend(|| shared.tables.merge());
        shared.space.set_starved(shared.tables.is_starved());
        shared.measure_space();
        shared.space.fit_reserve(shared.disk_bytes());
        let relief = reclaimer.relieve(shared);
        if !matches!(merged, Ok(true)) {
            purge::serve(shared);
        }
        let idle = match merged {
            Ok(true) => Duration::ZERO,
            Ok(false) => relief.unwrap_or_else(|| reclaimer.poll(shared, runs)),
            // Compaction failed, but reclaiming disk space may still succeed, so try it.
            Err(_) => {
                reclaimer.poll(shared, runs);
                MERGE_RETRY
            }
        };
        let failure = merged.err().map(describe);
        let mut state = flush.lock();
        if failure != state.merge_failure {
            if let Some(why) = &failure {
                tracing::error!(why, "compaction failed: the store cannot merge its tables");
            }
            state.merge_failure = failure;
        }
        let is_idle = |state: &mut FlushState| !state.stop && !state.is_urged && state.runs == runs;
        flush.done.wait_while_for(&mut state, is_idle, idle);
        if state.stop {
            return;
        }
    }
}

fn freeze(shared: &Shared, slot: &Slot) -> Option<(Totals, Arc<Memtable>)> {
    let flushed = slot.lock().take_flushed();
    drop(flushed);
    let mut overlay = slot.lock();
    let before = overlay.active.footprint() as u64;
    let frozen = overlay.freeze();
    let after = overlay.active.footprint() as u64;
    shared.dirty.fetch_sub(before - after, Ordering::Relaxed);
    frozen
}

/// The registry of partitions, in the order of their rows in the tables.
pub(super) type Slots = std::collections::BTreeMap<PartitionKey, Arc<Slot>>;
