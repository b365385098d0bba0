//! The sync thread, the only one that writes, syncs and creates journal segments.
//!
//! A failed write, for example on a full disk, is retried at the same offset every second, and
//! writers are refused meanwhile. After a failed sync the disk's contents are unknown, so nothing
//! is retried until the node restarts and replays the journal.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use vnode_cluster::watermark::Watermark;

use parking_lot::MutexGuard;

use super::disk::Shared;
use super::engine::Durability;
use super::error::{StoreError, io_error};
use super::flush::describe;
use super::journal::{
    Head, Journal, MARKER_KEY, SEGMENT_BYTES, SEGMENT_HEAD, State, WRITE_EARLY_BYTES, segment_head,
    segment_path,
};
use super::sealed::{checksum, sync_directory};

/// The delay before a failed write is retried.
const RETRY: Duration = Duration::from_secs(1);
/// How many times a failed write releases reserved disk space and is repeated at once. Once may not
/// be enough, because another thread or program can take the space first.
const RELEASES_MAX: usize = 4;
/// With durability `never`, records are passed to the operating system after this time, without a
/// sync.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// The idle time after which the journal appends a marker record. The marker confirms that all
/// earlier records are durable.
const QUIET: Duration = Duration::from_millis(100);
/// After a requested sync, the sync thread looks for new records by itself after this time. The
/// next writer then wakes it only to request a sync, and not also to start the sync interval.
const LINGER: Duration = Duration::from_millis(10);
/// A segment is extended by this many zeros at a time, which later records overwrite. Syncing a
/// file whose size is unchanged is much faster.
const ALLOCATE_BYTES: u64 = 256 * 1024;
/// The largest buffer that is kept for reuse. A buffer that a large write batch has grown beyond
/// this size is freed.
const SPARE_BYTES_MAX: usize = 4 * WRITE_EARLY_BYTES;

/// The segment being written.
#[derive(Debug)]
pub(super) struct Writer {
    file: File,
    segment: u64,
    /// Records the segment and the last durable commit.
    watermark: Watermark,
    offset: u64,
    /// The file's size. The bytes after `offset` are zeros.
    allocated: u64,
    /// Records taken from the journal's buffer that are not in the file yet.
    pending: Vec<u8>,
    /// The number of the last commit that is in `pending` or in the file.
    target: u64,
    /// Whether the file has bytes that are not synced yet.
    unsynced: bool,
    /// The time by which the pending and unsynced bytes must be on disk.
    deadline: Option<Instant>,
    /// Whether the last sync was requested, rather than due to the sync interval.
    was_requested: bool,
    /// Whether the last record is not yet followed by a marker record that confirms its durability.
    unmarked: bool,
}

/// The steps that the sync thread performs after waking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SyncSteps {
    sync: bool,
    seal: bool,
    mark: bool,
    stop: bool,
}

impl Writer {
    /// Creates a journal segment. Its first commit number will be `last + 1`.
    pub(super) fn start(journal: &Journal, segment: u64, last: u64) -> Result<Self, StoreError> {
        let path = segment_path(&journal.directory, segment);
        let file = Self::create(journal, &path, segment, last).inspect_err(|_| {
            // Removes the new file after a failure. Writes continue in the previous segment, so
            // that segment must remain the last one.
            drop(std::fs::remove_file(&path));
        })?;
        journal
            .file_bytes
            .fetch_add(SEGMENT_HEAD as u64, Ordering::Relaxed);
        let watermark = Watermark::open(&journal.directory);
        watermark.record([segment, last]);
        Ok(Self {
            file,
            segment,
            watermark,
            offset: SEGMENT_HEAD as u64,
            allocated: SEGMENT_HEAD as u64,
            pending: Vec::new(),
            target: last,
            unsynced: false,
            deadline: None,
            was_requested: false,
            unmarked: false,
        })
    }

    fn create(journal: &Journal, path: &Path, segment: u64, last: u64) -> Result<File, StoreError> {
        // Overwrites an existing file, because a crash during an earlier attempt may have left an
        // empty segment with this name.
        let file = File::create(path).map_err(io_error("create the journal", path))?;
        file.write_all_at(&segment_head(segment, last + 1, journal.salt), 0)
            .map_err(io_error("write the journal", path))?;
        file.sync_all()
            .map_err(io_error("sync the journal", path))?;
        sync_directory(&journal.directory)?;
        Ok(file)
    }

    /// Runs until the journal is closed and everything is on disk, or until an unrecoverable
    /// failure.
    pub(super) fn run(mut self, shared: &Shared) {
        let journal = &shared.journal;
        loop {
            let work = self.wait(journal);
            let bytes = self.pending.len() as u64;
            let mut done = self.perform(journal, work);
            for _ in 0..RELEASES_MAX {
                let has_failed = matches!(done, Err(WriteError::Transient(_)));
                if !has_failed || !shared.space.release_for_journal(bytes) {
                    break;
                }
                done = self.perform(journal, work);
            }
            if shared.space.note_written(bytes) || done.is_err() {
                shared.measure_space();
            }
            match done {
                // Stop only if the buffer is empty, because more records may have arrived while an
                // earlier write was retried.
                Ok(()) if work.stop && journal.lock().buffer.is_empty() => return,
                Ok(()) => journal.set_failure(None),
                Err(WriteError::Transient(why)) => {
                    journal.set_failure(Some(why));
                    if work.stop {
                        return;
                    }
                    std::thread::sleep(RETRY);
                }
                Err(WriteError::Final(why)) => {
                    journal.set_failure(Some(why));
                    return;
                }
            }
        }
    }

    /// Waits until the journal must be written or synced, and takes its buffer.
    fn wait(&mut self, journal: &Journal) -> SyncSteps {
        let mut state = journal.lock();
        self.linger(journal, &mut state);
        let (due, seal) = loop {
            let waiting = !state.buffer.is_empty() || !self.pending.is_empty();
            let unsynced = self.unsynced && journal.syncs(&state);
            if (waiting || unsynced) && self.deadline.is_none() {
                self.deadline = Some(Instant::now() + interval(journal.durability));
            }
            if state.sync_to > state.durable && self.deadline.is_some() {
                self.deadline = Some(Instant::now());
            }
            let due = self
                .deadline
                .is_some_and(|deadline| deadline <= Instant::now());
            let seal = state.seal_wanted || self.offset > SEGMENT_BYTES;
            if due || seal || state.closed || state.buffer.len() >= WRITE_EARLY_BYTES {
                break (due, seal);
            }
            let timeout = match self.deadline {
                Some(deadline) => Some(deadline.saturating_duration_since(Instant::now())),
                None => self.unmarked.then_some(QUIET),
            };
            state.asleep = self.deadline.is_none();
            let timed_out = match timeout {
                Some(timeout) => journal.wake.wait_for(&mut state, timeout).timed_out(),
                None => {
                    journal.wake.wait(&mut state);
                    false
                }
            };
            let idle = state.buffer.is_empty() && self.deadline.is_none() && !state.closed;
            if timed_out && idle && self.unmarked {
                state.asleep = false;
                return SyncSteps {
                    sync: false,
                    seal: false,
                    mark: true,
                    stop: false,
                };
            }
        };
        state.asleep = false;
        let work = SyncSteps {
            sync: (due && journal.syncs(&state)) || seal || state.closed,
            seal,
            mark: state.closed,
            stop: state.closed,
        };
        if self.pending.is_empty() {
            std::mem::swap(&mut self.pending, &mut state.buffer);
            self.target = state.last;
            journal.done.notify_all();
        }
        if due {
            self.deadline = None;
        }
        self.was_requested = state.sync_to > state.durable;
        work
    }

    /// Waits for up to [`LINGER`] if another request for a sync is likely, and nothing else is due.
    fn linger(&mut self, journal: &Journal, state: &mut MutexGuard<'_, State>) {
        let is_idle = state.buffer.is_empty() && self.pending.is_empty() && !self.unsynced;
        let interval = interval(journal.durability);
        if self.was_requested && is_idle && !state.seal_wanted && !state.closed && LINGER < interval
        {
            let deadline = Instant::now() + interval;
            journal.wake.wait_for(state, LINGER);
            self.deadline = (!state.buffer.is_empty()).then_some(deadline);
        }
    }

    fn perform(&mut self, journal: &Journal, work: SyncSteps) -> Result<(), WriteError> {
        self.write(journal)?;
        if work.sync {
            self.sync(journal)?;
        }
        if work.mark {
            self.mark(journal)?;
        }
        if work.seal || work.stop {
            self.trim()?;
        }
        if work.seal && !work.stop {
            self.seal(journal)?;
        }
        Ok(())
    }

    /// Truncates the preallocated zeros, so that a finished segment ends with its last record.
    fn trim(&mut self) -> Result<(), WriteError> {
        if self.allocated > self.offset {
            self.file
                .set_len(self.offset)
                .and_then(|()| self.file.sync_data())
                .map_err(sync_failed)?;
            self.allocated = self.offset;
        }
        Ok(())
    }

    fn write(&mut self, journal: &Journal) -> Result<(), WriteError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let len = self.pending.len();
        let end = self.offset + len as u64;
        let mut allocated = self.allocated.max(end.next_multiple_of(ALLOCATE_BYTES));
        if end > self.allocated {
            let zeros = usize::try_from(allocated - end).unwrap_or(0);
            self.pending.resize(len + zeros, 0);
        }
        let mut written = self.file.write_all_at(&self.pending, self.offset);
        self.pending.truncate(len);
        if written.is_err() && end > self.allocated {
            // A full disk may have room for the records, though not for all of the zeros.
            written = (self.file.write_all_at(&self.pending, self.offset))
                .and_then(|()| self.file.metadata())
                .map(|file| allocated = file.len());
        }
        written.map_err(|error| {
            WriteError::Transient(format!(
                "{error}; free some disk space, and writes will resume automatically"
            ))
        })?;
        self.allocated = allocated;
        self.offset = end;
        self.unsynced = true;
        self.unmarked = true;
        journal.file_bytes.fetch_add(len as u64, Ordering::Relaxed);
        self.pending.clear();
        if self.pending.capacity() > SPARE_BYTES_MAX {
            self.pending = Vec::new();
        }
        Ok(())
    }

    fn sync(&mut self, journal: &Journal) -> Result<(), WriteError> {
        if self.unsynced {
            let begun = Instant::now();
            self.file.sync_data().map_err(sync_failed)?;
            journal.sync_times.lock().record(begun.elapsed());
            self.watermark.record([self.segment, self.target]);
        }
        self.unsynced = false;
        let mut state = journal.lock();
        if state.durable < self.target {
            state.durable = self.target;
            journal.publish(&state);
        }
        Ok(())
    }

    /// Appends a marker that all earlier records are durable, which lets recovery distinguish
    /// damage from a torn tail. The marker itself needs no sync.
    fn mark(&mut self, journal: &Journal) -> Result<(), WriteError> {
        let durable = journal.lock().durable;
        if durable == self.target && self.pending.is_empty() {
            let head = Head {
                len: 0,
                commit: durable,
                durable,
                place: MARKER_KEY,
            };
            self.pending
                .extend_from_slice(&head.encode(journal.salt, checksum(journal.salt, &[])));
            self.write(journal)?;
            // No sync is needed if the only unsynced record is the marker that confirms the
            // durability of earlier records.
            self.unsynced = false;
        }
        self.unmarked = false;
        Ok(())
    }

    fn seal(&mut self, journal: &Journal) -> Result<(), WriteError> {
        let next = Self::start(journal, self.segment + 1, self.target)
            .map_err(|error| WriteError::Transient(describe(error)))?;
        let old = std::mem::replace(self, next);
        let mut state = journal.lock();
        state.sealed = old.segment;
        state.seal_wanted = false;
        journal.publish(&state);
        Ok(())
    }
}

/// A failure to write or sync the journal.
enum WriteError {
    /// A retry may succeed.
    Transient(String),
    /// The failure is permanent: the journal is unusable until the node restarts.
    Final(String),
}

fn sync_failed(error: std::io::Error) -> WriteError {
    WriteError::Final(format!(
        "syncing the journal to disk failed ({error}); repair the disk and restart the node"
    ))
}

fn interval(durability: Durability) -> Duration {
    match durability {
        Durability::Always => Duration::ZERO,
        Durability::Interval(interval) => interval,
        Durability::Never => WRITE_INTERVAL,
    }
}
