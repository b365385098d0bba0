//! Keeps enough of the disk free for deletes to work.
//!
//! A delete is a write, and it frees space only after a flush and a rewrite of tables. The store
//! therefore stops growing while it still has *headroom* for the write, the flush and the rewrite:
//!
//! | Free space | [`Level`] | Effect |
//! |---|---|---|
//! | under twice the headroom | `Tight` | garbage is reclaimed eagerly |
//! | under the headroom | `Full` | commands cannot add data; other writes are throttled |
//! | under half the headroom | `Exhausted` | rows from other replicas cannot add data either |
//!
//! Throttling gives writers an *allowance* of bytes after each pass of the reclaimer, so that they
//! cannot use up the space that the next pass needs.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::reserve::{self, Reserve};
use super::{DiskSettings, StoreError};

/// On a small disk, the table and write buffer sizes are reduced until the disk can hold this many
/// tables. The sizes never go below [`TABLE_BYTES_MIN`].
const TABLES_PER_DISK: u64 = 256;
const TABLE_BYTES_MIN: u64 = 256 << 10;
/// The free disk space that is reserved for deletes, as a multiple of the table size. For
/// comparison, an ordinary compaction writes about sixteen tables.
const HEADROOM_TABLES: u64 = 24;
/// The headroom (free space kept for deletes) is capped at the store's size plus this many bytes.
/// The cap matters only for small stores.
const HEADROOM_BYTES_MIN: u64 = 8 << 20;
/// The maximum size of the file that reserves disk space, as a multiple of the table size.
const RESERVE_TABLES: u64 = 4;
/// The free disk space, in bytes, below which the store releases its reserve file, because the next
/// write might otherwise fail.
const LAST_BYTES: u64 = 512 << 10;
/// The minimum number of bytes that writers may append to a full store between two rounds of
/// reclamation.
const ALLOWANCE_MIN: u64 = 64 << 10;
/// How long a write waits for disk space to be reclaimed when the store is full.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The size and the free bytes of the file system of `path`, if it reports them.
fn file_system(path: &Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    (disk.f_blocks > 0).then(|| (bytes(disk.f_blocks), bytes(disk.f_bavail)))
}

/// The free bytes on the file system of `path`; `u64::MAX` if they are unknown.
pub(super) fn free_bytes(path: &Path) -> u64 {
    file_system(path).map_or(u64::MAX, |(_, free)| free)
}

/// Reduces the buffer, journal and table sizes on a small disk, so that flushes and merges fit in
/// the headroom (the free space that is kept for deletes).
pub(super) fn fit_to_disk(settings: DiskSettings, path: &Path) -> DiskSettings {
    let size = file_system(path).map_or(u64::MAX, |(size, _)| size);
    let most = (size / TABLES_PER_DISK).max(TABLE_BYTES_MIN);
    DiskSettings {
        write_buffer_bytes: settings.write_buffer_bytes.min(most),
        journal_bytes: settings.journal_bytes.min(4 * most),
        table_bytes: settings.table_bytes.min(most),
        ..settings
    }
}

/// How full the disk is. The module documentation defines the levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    #[default]
    Roomy,
    Tight,
    Full,
    Exhausted,
}

impl Level {
    /// Computes the store's new fullness level from `room`, the free disk space. A full store needs
    /// an extra margin of free space before it accepts new data again (hysteresis).
    fn next(self, room: u64, headroom: u64) -> Level {
        let margin = if self >= Level::Full { headroom / 8 } else { 0 };
        match room {
            _ if room < headroom / 2 => Level::Exhausted,
            _ if room < headroom + margin => Level::Full,
            _ if room < headroom * 2 => Level::Tight,
            _ => Level::Roomy,
        }
    }
}

/// The free space of one store's disk.
#[derive(Debug)]
pub(super) struct Space {
    path: PathBuf,
    table_bytes: u64,
    /// The size in bytes of the largest object that a command may add; 0 while the store is full.
    object_bytes_max: AtomicU64,
    state: Mutex<State>,
    granted: Condvar,
}

#[derive(Debug)]
struct State {
    level: Level,
    free: u64,
    headroom: u64,
    reserve: Reserve,
    /// Bytes written to the journal since the free disk space was last measured.
    unmeasured: u64,
    /// The free disk space at the start of the running compaction; 0 if none is running. That space
    /// is available again once the compaction ends.
    lent: u64,
    /// Whether unmerged tables are piling up because the disk has no room for a merge.
    is_starved: bool,
    /// Bytes that writers may still append while the store is full.
    allowance: u64,
    is_awaited: bool,
    /// Bytes of rows that were deleted since the last flush, while the store was full.
    deleted: u64,
}

impl Space {
    pub(super) fn new(path: &Path, settings: &DiskSettings) -> Self {
        Self {
            path: path.to_path_buf(),
            table_bytes: settings.table_bytes,
            object_bytes_max: AtomicU64::new(u64::MAX),
            state: Mutex::new(State {
                level: Level::Roomy,
                free: u64::MAX,
                headroom: 0,
                reserve: Reserve::open(path),
                unmeasured: 0,
                lent: 0,
                is_starved: false,
                allowance: 0,
                is_awaited: false,
                deleted: 0,
            }),
            granted: Condvar::new(),
        }
    }

    /// Whether a command may add an object of this size.
    #[inline]
    pub(super) fn admits(&self, object_bytes: usize) -> bool {
        (object_bytes as u64) < self.object_bytes_max.load(Ordering::Relaxed)
    }

    /// Whether the level is `Full` or `Exhausted`.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        !self.admits(0)
    }

    pub(super) fn level(&self) -> Level {
        self.state.lock().level
    }

    /// The free disk space in bytes, excluding the headroom that is kept for deletes.
    pub(super) fn spare(&self) -> u64 {
        let state = self.state.lock();
        state.free.max(state.lent).saturating_sub(state.headroom)
    }

    /// The error for a write that does not fit.
    pub(super) fn refusal(&self) -> StoreError {
        let state = self.state.lock();
        StoreError::DiskFull {
            free: state.free,
            headroom: state.headroom,
        }
    }

    /// Counts bytes that were written to the journal. Returns whether it is time to
    /// [measure](Self::measure) the free disk space again.
    pub(super) fn note_written(&self, bytes: u64) -> bool {
        let mut state = self.state.lock();
        state.lent = state.lent.saturating_sub(bytes);
        state.unmeasured += bytes;
        state.unmeasured >= state.headroom / 256
    }

    /// Measures the free disk space and updates the fullness [`Level`]. `stored` is the store's
    /// size in bytes.
    pub(super) fn measure(&self, stored: u64) {
        let mut state = self.state.lock();
        state.unmeasured = 0;
        state.free = free_bytes(&self.path);
        if state.free < LAST_BYTES && state.reserve.release() {
            state.free = free_bytes(&self.path);
        }
        state.headroom = (HEADROOM_TABLES * self.table_bytes).min(stored + HEADROOM_BYTES_MIN);
        let (room, was_full) = (state.free.max(state.lent), state.level >= Level::Full);
        state.level = match state.level.next(room, state.headroom) {
            level if state.is_starved => level.max(Level::Full),
            level => level,
        };
        let is_full = state.level >= Level::Full;
        // Limit an object to a quarter of the free space, because it is temporarily stored twice:
        // in the journal and in a table.
        let object_bytes_max = if is_full { 0 } else { (room / 4).max(1) };
        self.object_bytes_max
            .store(object_bytes_max, Ordering::Relaxed);
        if is_full == was_full {
            return;
        }
        if is_full {
            tracing::error!(
                free_bytes = state.free,
                "the disk is full; refusing new data"
            );
            // Force a flush by setting the count of deleted bytes to its maximum. The real count is
            // unknown, because deletes are counted only while the disk is full.
            state.deleted = u64::MAX;
        } else {
            tracing::info!(free_bytes = state.free, "the disk has free space again");
        }
        drop(state);
        self.grant();
    }

    /// Resizes the file that reserves space for a full disk to about an eighth of the store's size
    /// (`stored`), if the disk has enough free space.
    pub(super) fn fit_reserve(&self, stored: u64) {
        let bytes = (stored / 8).next_power_of_two();
        let bytes = bytes.min(RESERVE_TABLES * self.table_bytes);
        let spare = self.spare();
        let reserve = &mut self.state.lock().reserve;
        reserve.resize(bytes.max(reserve::BYTES_MIN), spare / 2);
    }

    /// Releases the disk space that the store had reserved for a full disk. Returns whether any
    /// space was freed.
    pub(super) fn release_reserve(&self) -> bool {
        self.state.lock().reserve.release()
    }

    /// Releases reserved space for a journal write of `bytes` that has just failed. Returns whether
    /// any space was freed.
    pub(super) fn release_for_journal(&self, bytes: u64) -> bool {
        self.state.lock().reserve.release_for_journal(bytes)
    }

    /// Runs a compaction without counting its output as used disk space, because the compaction
    /// frees at least as much when it ends.
    pub(super) fn lend<T>(&self, compact: impl FnOnce() -> T) -> T {
        self.state.lock().lent = free_bytes(&self.path);
        let result = compact();
        self.state.lock().lent = 0;
        result
    }

    /// Sets whether the disk lacks the space to merge tables. While it does, the store counts as
    /// full.
    pub(super) fn set_starved(&self, is_starved: bool) {
        self.state.lock().is_starved = is_starved;
    }

    /// Decides whether a full store accepts a write batch of `bytes` that changes the size of its
    /// rows by `growth` bytes. A full store allows only a limited number of bytes between two
    /// rounds of space reclamation. If that allowance is used up, calls `wake_reclaimer` and waits
    /// for a new one.
    pub(super) fn admit(
        &self,
        (bytes, growth): (u64, i64),
        wake_reclaimer: impl Fn(),
    ) -> Result<(), StoreError> {
        let start = Instant::now();
        let mut state = self.state.lock();
        if growth > 0 && (state.level == Level::Exhausted || bytes > state.free / 4) {
            drop(state);
            return Err(self.refusal());
        }
        while state.allowance == 0 && state.level >= Level::Full {
            state.is_awaited = true;
            parking_lot::MutexGuard::unlocked(&mut state, &wake_reclaimer);
            let is_waiting = |state: &mut State| state.allowance == 0 && state.is_awaited;
            let deadline = start + STALL_MAX;
            let waited = self
                .granted
                .wait_while_until(&mut state, is_waiting, deadline);
            if waited.timed_out() {
                return Err(StoreError::Busy {
                    path: self.path.clone(),
                    waited: start.elapsed(),
                });
            }
        }
        state.allowance = state.allowance.saturating_sub(bytes);
        state.deleted = state.deleted.saturating_add(growth.min(0).unsigned_abs());
        Ok(())
    }

    /// Whether a full store should flush now. A true result resets the count of deleted bytes, so
    /// the caller must then flush.
    pub(super) fn take_flush(&self) -> bool {
        let mut state = self.state.lock();
        let is_due = state.is_awaited || state.deleted > state.headroom / 256;
        if is_due {
            state.deleted = 0;
        }
        is_due
    }

    /// Sets a new allowance: the number of bytes that writers may append to a full store. The
    /// allowance leaves enough free space to flush their rows and to rewrite a table.
    pub(super) fn grant(&self) {
        let mut state = self.state.lock();
        let usable = state.free.saturating_sub(2 * self.table_bytes);
        (state.allowance, state.is_awaited) = ((usable / 4).max(ALLOWANCE_MIN), false);
        self.granted.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::Level::{Exhausted, Full, Roomy, Tight};

    #[test]
    fn full_store_accepts_new_data_again_only_once_free_space_exceeds_the_threshold_by_a_margin() {
        for (last, room, next) in [
            (Roomy, 160, Roomy),
            (Roomy, 159, Tight),
            (Tight, 80, Tight),
            (Tight, 79, Full),
            (Roomy, 39, Exhausted),
            (Exhausted, 89, Full),
            (Full, 90, Tight),
        ] {
            assert_eq!(last.next(room, 80), next, "{room} after {last:?}");
        }
    }
}
