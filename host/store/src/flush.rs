//! The threads that move rows from journal and memory into tables, and that merge those.
//!
//! The first seals the journal's segment, sets every partition's new rows aside, writes them all as one sorted run, and only then
//! deletes the segments that held them. Whatever fails is tried again with the same rows, so that no segment
//! goes before its rows are safe.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::catalog::Place;
use super::disk::{Shared, Slot};
use super::journal::patience;
use super::reclaim::Reclaimer;
use super::{StoreError, recovery};

/// Between two tries.
const RETRY: Duration = Duration::from_secs(1);
/// The same of merging, which is a lot of work for nothing.
const MERGE_RETRY: Duration = Duration::from_secs(10);
/// Between two looks of a writer at whether there is room again.
const ROOM_LOOK: Duration = Duration::from_millis(50);
/// Between two looks at merging that is behind.
const MERGE_LOOK: Duration = Duration::from_millis(10);

/// What writers and the flush thread share.
#[derive(Debug, Default)]
pub(super) struct Flush {
    state: Mutex<FlushState>,
    wake: Condvar,
    done: Condvar,
}

#[derive(Debug, Default)]
struct FlushState {
    wanted: bool,
    stop: bool,
    /// How many runs the tables were to get.
    runs: u64,
    failure: Option<String>,
    /// Why tables cannot be merged, if they cannot.
    unmerged: Option<String>,
}

impl Flush {
    /// Asks for a flush soon.
    pub(super) fn want(&self) {
        let mut state = self.lock();
        if !state.wanted {
            state.wanted = true;
            self.wake.notify_one();
        }
    }

    /// Has the thread flush once more and end.
    pub(super) fn stop(&self) {
        self.lock().stop = true;
        self.wake.notify_one();
        self.done.notify_all();
    }

    /// Why rows do not get into the tables, if they do not.
    pub(super) fn failure(&self) -> Option<String> {
        self.lock().failure.clone()
    }

    /// Waits until a flush has made room again, or there is enough for so many bytes.
    pub(super) fn wait_for_room(&self, shared: &Shared, bytes: usize) -> Result<(), StoreError> {
        let start = Instant::now();
        let mut state = self.lock();
        while shared.is_full() {
            if let Some(why) = &state.failure {
                return Err(StoreError::Failed {
                    path: shared.tables_path(),
                    why: why.clone(),
                });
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
                .wait_for(&mut state, ROOM_LOOK.min(patience - waited));
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, FlushState> {
        self.state.lock()
    }
}

/// Runs until it is told to stop.
pub(super) fn run(shared: &Shared) {
    let flush = &shared.flush;
    let mut owed = None;
    let mut failed = false;
    loop {
        let stop = wait(flush, failed);
        let result = cycle(shared, &mut owed);
        let failure = result.err().map(describe);
        failed = failure.is_some();
        let mut state = flush.lock();
        if state.failure != failure {
            if let Some(why) = &failure {
                tracing::error!(why, "rows cannot be moved from the journal into tables");
            }
            state.failure = failure;
            shared.set_flush_failed(failed);
        }
        flush.done.notify_all();
        if stop {
            return;
        }
    }
}

fn describe(error: StoreError) -> String {
    match error {
        StoreError::Failed { why, .. } => why,
        error => {
            let source = std::error::Error::source(&error).map(|source| format!(": {source}"));
            format!("{error}{}", source.unwrap_or_default())
        }
    }
}

/// Waits for something to do; tells whether it is the last time.
fn wait(flush: &Flush, retry: bool) -> bool {
    let mut state = flush.lock();
    while !state.wanted && !state.stop {
        if !retry {
            flush.wake.wait(&mut state);
        } else if flush.wake.wait_for(&mut state, RETRY).timed_out() {
            return state.stop;
        }
    }
    state.wanted = false;
    state.stop
}

/// One flush. `owed` is the segment up to which a failed one was to delete.
fn cycle(shared: &Shared, owed: &mut Option<u64>) -> Result<(), StoreError> {
    while shared.tables.is_behind() {
        let state = shared.flush.lock();
        if state.stop {
            break;
        }
        if let Some(why) = state.unmerged.clone() {
            let path = shared.tables_path();
            return Err(StoreError::Failed { path, why });
        }
        drop(state);
        std::thread::sleep(MERGE_LOOK);
    }
    let sealed = match *owed {
        Some(sealed) => sealed,
        None => *owed.insert(shared.journal.seal()?),
    };
    let slots = shared.slots();
    let frozen: Vec<_> = slots
        .iter()
        .filter_map(|(place, slot)| {
            let (totals, rows) = freeze(shared, slot)?;
            Some((*place, Arc::clone(slot), totals, rows))
        })
        .collect();
    if let Some(last) = frozen.iter().map(|(_, _, totals, _)| totals.commit).max() {
        // Rows that came after the seal are among them. Had the tables commits that the journal loses in a crash, it would give
        // the same numbers again, and their rows would be taken for these.
        shared.journal.bring_to_disk(last)?;
        let ingested = shared.tables.ingest(
            frozen
                .iter()
                .map(|(place, _, totals, rows)| (*place, *totals, &**rows)),
        );
        // Also if it failed: who merges clears up, too.
        shared.flush.lock().runs += 1;
        ingested?;
    }
    for (_, slot, _, _) in &frozen {
        slot.lock().flushed();
    }
    shared.flush.done.notify_all();
    let journal = &shared.journal;
    recovery::delete(&journal.directory, sealed, &journal.file_bytes)?;
    *owed = None;
    Ok(())
}

/// Merges tables and reclaims disk space until it is told to stop.
pub(super) fn merge(shared: &Shared) {
    let flush = &shared.flush;
    let mut reclaimer = Reclaimer::new();
    loop {
        let runs = flush.lock().runs;
        let merged = shared.tables.merge();
        let idle = match merged {
            Ok(true) => Duration::ZERO,
            Ok(false) => reclaimer.poll(shared, runs),
            // A full compaction may fit on a disk that has no room for a merge.
            Err(_) => {
                reclaimer.poll(shared, runs);
                MERGE_RETRY
            }
        };
        let failure = merged.err().map(describe);
        let mut state = flush.lock();
        if failure != state.unmerged {
            if let Some(why) = &failure {
                tracing::error!(why, "tables cannot be merged");
            }
            state.unmerged = failure;
        }
        let rests = |state: &mut FlushState| !state.stop && state.runs == runs;
        flush.done.wait_while_for(&mut state, rests, idle);
        if state.stop {
            return;
        }
    }
}

fn freeze(shared: &Shared, slot: &Slot) -> Option<(super::tables::Totals, Arc<super::rows::Rows>)> {
    let mut overlay = slot.lock();
    let before = overlay.active.footprint() as u64;
    let frozen = overlay.freeze();
    let after = overlay.active.footprint() as u64;
    shared.dirty.fetch_sub(before - after, Ordering::Relaxed);
    frozen
}

/// The registry of partitions, in the order of their rows in the tables.
pub(super) type Slots = std::collections::BTreeMap<Place, Arc<Slot>>;
