//! The node's journal: a log of all partitions' write batches, in segments of about 32 MiB.
//!
//! Appending copies a batch into a buffer and gives it the next commit number; the thread in
//! `sync.rs` writes the buffer to the file and syncs, so that concurrent commits share one sync.
//! All numbers big-endian:
//!
//! ```text
//! segment  MAGIC u64 | segment u64 | first commit u64 | salt u64 | checksum u64 | records
//! record   MARK u32 | checksum u64 | length u32 | commit u64 | durable u64 | service u16 | partition u16
//!          | checksum of the rows u64 | rows
//! ```
//!
//! Record checksums are seeded with a secret salt. Rows contain client data, and a client must not
//! be able to forge bytes that pass for a record.
//!
//! `durable` is the last commit known to be on disk when the record was written. `recovery.rs` uses
//! it to distinguish a torn tail, which a crash leaves, from damage to durable records.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use super::ack::LatestDurable;
use super::catalog::PartitionKey;
use super::engine::{Durability, Durable, Health};
use super::sealed::checksum;
use super::tables::Totals;
use super::{BATCH_BYTES_MAX, Batch, Commit, Histogram, StoreError, checkpoint};

pub(super) const MAGIC: u64 = u64::from_be_bytes(*b"vnjrnl\x00\x02");
pub(super) const MARK: [u8; 4] = [0xa7, b'v', b'n', b'r'];
pub(super) const SEGMENT_HEAD: usize = 40;
pub(super) const RECORD_HEAD: usize = 44;
/// A journal segment is closed once it exceeds this size.
pub(super) const SEGMENT_BYTES: u64 = 32 * 1024 * 1024;
/// Once the buffer reaches this size, it is written without waiting for the sync interval.
pub(super) const WRITE_EARLY_BYTES: usize = 1024 * 1024;
/// The buffer size at which writers are throttled. At twice this size they block.
const BUFFER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// How long a writer waits for the disk before it is refused.
const STALL_MAX: Duration = Duration::from_secs(10);
/// The partition id of marker records, which are not commits. They record the durable commit, and
/// may hold a [checkpoint] in place of rows.
pub(super) const MARKER_KEY: PartitionKey = PartitionKey {
    service: u16::MAX,
    partition: u16::MAX,
};

/// How long a write of `bytes` is throttled while the disk cannot keep up. The wait is proportional
/// to the fraction of the remaining buffer space (`room`) that the write needs. Small writes wait
/// only briefly, because a blocked executor also delays its other clients.
pub(super) fn patience(bytes: usize, room: u64) -> Duration {
    let writers = room / (bytes as u64).max(1);
    STALL_MAX / u32::try_from(writers).unwrap_or(u32::MAX).max(1)
}

/// The journal's state, shared by the writers and the sync thread.
#[derive(Debug)]
pub(super) struct Journal {
    pub(super) directory: PathBuf,
    pub(super) durability: Durability,
    /// The seed of the record checksums.
    pub(super) salt: u64,
    /// Bytes in all segments.
    pub(super) file_bytes: AtomicU64,
    /// A histogram of the journal's sync durations.
    pub(super) sync_times: Mutex<Histogram>,
    state: Mutex<State>,
    /// Wakes the sync thread when there is work.
    pub(super) wake: Condvar,
    /// Wakes waiters when the sync thread has made progress.
    pub(super) done: Condvar,
    progress: watch::Sender<Durable>,
    latest: Arc<LatestDurable>,
}

#[derive(Debug)]
pub(super) struct State {
    /// Records that are not in the file yet.
    pub(super) buffer: Vec<u8>,
    /// The number of the last commit that was appended.
    pub(super) last: u64,
    /// The number of the last commit that is on disk.
    pub(super) durable: u64,
    /// Whether the sync thread is idle and must be woken by the next append.
    pub(super) asleep: bool,
    /// Recovery needs the segments from this one on.
    pub(super) oldest: u64,
    /// Segments up to this one are fully synced and get no more records.
    pub(super) sealed: u64,
    /// All commits up to and including this number must be synced now, regardless of the durability
    /// setting.
    pub(super) sync_to: u64,
    /// A flush is waiting for the current journal segment to be sealed.
    pub(super) seal_wanted: bool,
    /// The journal accepts no more commits.
    pub(super) closed: bool,
    /// Why commits are refused.
    pub(super) failure: Option<String>,
}

impl State {
    /// Buffers a record with the last commit's number. `sum` is the checksum of `body`.
    fn push(&mut self, salt: u64, place: PartitionKey, body: &[u8], sum: u64) {
        let head = Head {
            len: body.len(),
            commit: self.last,
            durable: self.durable,
            place,
        };
        self.buffer.extend_from_slice(&head.encode(salt, sum));
        self.buffer.extend_from_slice(body);
    }
}

impl Journal {
    /// Creates a journal that continues after commit number `last` and segment number `sealed`.
    pub(super) fn new(
        directory: PathBuf,
        durability: Durability,
        salt: u64,
        last: u64,
        sealed: u64,
        file_bytes: u64,
    ) -> Self {
        let durable = Durable {
            commit: Commit(last),
            healthy: true,
        };
        Self {
            directory,
            durability,
            salt,
            file_bytes: AtomicU64::new(file_bytes),
            sync_times: Mutex::default(),
            state: Mutex::new(State {
                buffer: Vec::new(),
                last,
                durable: last,
                asleep: false,
                oldest: sealed + 1,
                sealed,
                sync_to: last,
                seal_wanted: false,
                closed: false,
                failure: None,
            }),
            wake: Condvar::new(),
            done: Condvar::new(),
            progress: watch::Sender::new(durable),
            latest: Arc::new(LatestDurable::new(durable)),
        }
    }

    /// Appends a write batch to the buffer, after a checkpoint of the `prior` totals if they are
    /// given. Neither is on disk yet.
    pub(super) fn append(
        &self,
        place: PartitionKey,
        prior: Option<Totals>,
        batch: &Batch,
    ) -> Result<Commit, StoreError> {
        let rows = batch.as_bytes();
        if rows.len() > BATCH_BYTES_MAX {
            return Err(StoreError::TooLarge {
                what: "a batch",
                size: rows.len(),
                max: BATCH_BYTES_MAX,
            });
        }
        let sum = checksum(self.salt, rows);
        let mut state = self.lock_for_append(rows.len())?;
        let before = state.buffer.len();
        if let Some(totals) = prior {
            let body = checkpoint::encode(place, totals);
            state.push(self.salt, MARKER_KEY, &body, checksum(self.salt, &body));
        }
        state.last += 1;
        state.push(self.salt, place, rows, sum);
        let early = before < WRITE_EARLY_BYTES && state.buffer.len() >= WRITE_EARLY_BYTES;
        if early || std::mem::take(&mut state.asleep) {
            self.wake.notify_one();
        }
        Ok(Commit(state.last))
    }

    /// Requests an immediate sync of all commits so far, without waiting for it.
    pub(super) fn hurry(&self) {
        let mut state = self.lock();
        if state.sync_to < state.last {
            state.sync_to = state.last;
            self.wake.notify_one();
        }
    }

    /// Syncs up to `commit` and waits for it, even if the durability setting never syncs.
    pub(super) fn sync_and_wait(&self, commit: u64) -> Result<(), StoreError> {
        let mut state = self.lock();
        while state.durable < commit {
            self.check(&state)?;
            state.sync_to = state.sync_to.max(commit);
            self.wake.notify_one();
            self.wait(&mut state);
        }
        Ok(())
    }

    /// Closes the current segment to further records, waits until it is synced, and returns its
    /// number.
    pub(super) fn seal(&self) -> Result<u64, StoreError> {
        let mut state = self.lock();
        let before = state.sealed;
        state.seal_wanted = true;
        self.wake.notify_one();
        while state.sealed == before {
            self.check(&state)?;
            self.wait(&mut state);
        }
        Ok(state.sealed)
    }

    /// Waits briefly for the sync thread to make progress or fail.
    fn wait(&self, state: &mut MutexGuard<'_, State>) {
        self.done.wait_for(state, Duration::from_millis(100));
    }

    /// Refuses further commits. The sync thread exits once the last ones are on disk.
    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.wake.notify_one();
    }

    /// Subscribes to the journal's last durable commit.
    pub(super) fn progress(&self) -> watch::Receiver<Durable> {
        self.progress.subscribe()
    }

    /// The journal's latest durable progress, for callers that read it without waiting for changes.
    pub(super) fn latest(&self) -> Arc<LatestDurable> {
        Arc::clone(&self.latest)
    }

    /// Publishes the last durable commit to all waiters.
    pub(super) fn publish(&self, state: &State) {
        // Update `latest` under the watch channel's lock. A reader that has seen the new value in
        // either place then never finds an older value in the other.
        self.progress.send_modify(|durable| {
            *durable = Durable {
                commit: Commit(state.durable),
                healthy: state.failure.is_none() && !state.closed,
            };
            self.latest.set(*durable);
        });
        self.done.notify_all();
    }

    /// Sets the reason for which commits are refused, or clears it with `None`.
    pub(super) fn set_failure(&self, failure: Option<String>) {
        let mut state = self.lock();
        if state.failure != failure {
            match &failure {
                Some(why) => {
                    tracing::error!(path = %self.directory.display(), why, "the journal refuses writes")
                }
                None => {
                    tracing::info!(path = %self.directory.display(), "the journal accepts writes again")
                }
            }
            state.failure = failure;
            self.publish(&state);
        }
    }

    /// Whether the next write to the file must be followed by a sync.
    pub(super) fn syncs(&self, state: &State) -> bool {
        self.durability != Durability::Never || state.sync_to > state.durable
    }

    pub(super) fn health(&self) -> Health {
        match &self.lock().failure {
            None => Health::Good,
            Some(why) => Health::ReadOnly {
                path: self.directory.clone(),
                why: why.clone(),
            },
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Fails if the journal refuses commits.
    pub(super) fn check(&self, state: &State) -> Result<(), StoreError> {
        match &state.failure {
            Some(why) => Err(StoreError::failed(&self.directory, why.clone())),
            None if state.closed => Err(StoreError::Closed),
            None => Ok(()),
        }
    }

    /// Locks the state for an append of `bytes`, throttling the caller while the buffer is full.
    fn lock_for_append(&self, bytes: usize) -> Result<MutexGuard<'_, State>, StoreError> {
        let mut state = self.lock();
        self.check(&state)?;
        if state.buffer.len() < BUFFER_BYTES_MAX {
            return Ok(state);
        }
        let start = Instant::now();
        while state.buffer.len() >= BUFFER_BYTES_MAX {
            let waited = start.elapsed();
            let room = (2 * BUFFER_BYTES_MAX).saturating_sub(state.buffer.len());
            let patience = patience(bytes, room as u64);
            if waited >= patience {
                if bytes <= room {
                    break;
                }
                return Err(StoreError::Busy {
                    path: self.directory.clone(),
                    waited,
                });
            }
            self.done.wait_for(&mut state, patience - waited);
            self.check(&state)?;
        }
        Ok(state)
    }
}

/// The header of a record, which precedes its rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) len: usize,
    pub(super) commit: u64,
    pub(super) durable: u64,
    pub(super) place: PartitionKey,
}

impl Head {
    /// Encodes the header of a record whose rows have the checksum `rows_sum`.
    pub(super) fn encode(&self, salt: u64, rows_sum: u64) -> [u8; RECORD_HEAD] {
        let mut head = [0; RECORD_HEAD];
        let len = u32::try_from(self.len).unwrap_or(u32::MAX);
        head[..4].copy_from_slice(&MARK);
        head[12..16].copy_from_slice(&len.to_be_bytes());
        head[16..24].copy_from_slice(&self.commit.to_be_bytes());
        head[24..32].copy_from_slice(&self.durable.to_be_bytes());
        head[32..34].copy_from_slice(&self.place.service.to_be_bytes());
        head[34..36].copy_from_slice(&self.place.partition.to_be_bytes());
        head[36..].copy_from_slice(&rows_sum.to_be_bytes());
        let sum = checksum(salt, &head[12..]);
        head[4..12].copy_from_slice(&sum.to_be_bytes());
        head
    }

    /// Decodes the record at the start of `bytes` into its header, its rows and the remaining
    /// bytes. `None` if it is incomplete or damaged.
    pub(super) fn decode(bytes: &[u8], salt: u64) -> Option<(Self, &[u8], &[u8])> {
        let (mark, rest) = bytes.split_first_chunk::<4>()?;
        if *mark != MARK {
            return None;
        }
        let (sum, rest) = rest.split_first_chunk()?;
        let (back, rest) = rest.split_first_chunk::<32>()?;
        // The header's checksum is verified first, to avoid checksumming the rows of an invalid
        // record.
        if checksum(salt, back) != u64::from_be_bytes(*sum) {
            return None;
        }
        let (len, fields) = back.split_first_chunk()?;
        let (commit, fields) = fields.split_first_chunk()?;
        let (durable, fields) = fields.split_first_chunk()?;
        let (service, fields) = fields.split_first_chunk()?;
        let (partition, fields) = fields.split_first_chunk()?;
        let (rows_sum, _) = fields.split_first_chunk()?;
        let len = usize::try_from(u32::from_be_bytes(*len)).ok()?;
        let (rows, rest) = rest.split_at_checked(len)?;
        if checksum(salt, rows) != u64::from_be_bytes(*rows_sum) {
            return None;
        }
        let head = Self {
            len,
            commit: u64::from_be_bytes(*commit),
            durable: u64::from_be_bytes(*durable),
            place: PartitionKey {
                service: u16::from_be_bytes(*service),
                partition: u16::from_be_bytes(*partition),
            },
        };
        Some((head, rows, rest))
    }
}

/// Encodes the header of a segment.
pub(super) fn segment_head(segment: u64, first: u64, salt: u64) -> Vec<u8> {
    let mut head = Vec::with_capacity(SEGMENT_HEAD);
    for number in [MAGIC, segment, first, salt] {
        head.extend_from_slice(&number.to_be_bytes());
    }
    let sum = checksum(0, &head);
    head.extend_from_slice(&sum.to_be_bytes());
    head
}

/// The path of a segment's file.
pub(super) fn segment_path(directory: &Path, segment: u64) -> PathBuf {
    directory.join(format!("{segment:016}.log"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Liveness, RowKey};

    #[test]
    fn journal_still_accepts_small_writes_while_the_disk_hangs() {
        // This journal has no sync thread, so its buffer never drains, as if the disk hung.
        let journal = Journal::new("nowhere".into(), Durability::Never, 1, 0, 0, 0);
        let append = |bytes| {
            let mut batch = Batch::new();
            let row = RowKey { hash: 0, key: b"k" };
            let live = Liveness {
                before: false,
                after: true,
            };
            batch.put(row, &vec![0; bytes], live).unwrap();
            journal.append(MARKER_KEY, None, &batch)
        };
        append(BUFFER_BYTES_MAX).unwrap();
        for _ in 0..100 {
            append(1).unwrap();
        }
    }
}
