//! The Raft log and the node's vote, on disk.
//!
//! They are stored in one frame file (see [`super::frames`]), to which entries, votes and the
//! committed index are appended. Removing entries at either end rewrites the file, which is rare.
//! All entries are also in memory; they are few and small, being only changes of the cluster map.
//!
//! Writes run on the calling task: they are tiny, openraft waits for the result anyway, and a
//! simulation has no other threads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::entry::RaftPayload;
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, ErrorSubject, ErrorVerb, LogState, OptionalSend, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::encoding::{EncodingError, decode, encode};
use super::frames::{FrameError, Frames};
use super::memory::{Progress, rank};
use super::{Entry, LogId, StorageError, TypeConfig, Vote};
use crate::watermark::{Counters, Watermark};

/// The name of the log file in the Raft directory.
pub const LOG_FILE: &str = "log";

/// Why the log cannot be used. The files on disk are left unchanged.
#[derive(Debug, Error)]
pub enum LogError {
    /// The file could not be read or written, or is damaged.
    #[error(transparent)]
    Frames(#[from] FrameError),
    /// A frame is intact, but its content cannot be decoded as a log record.
    #[error("the record at byte {offset} of {} is not readable", path.display())]
    Record {
        /// The log file.
        path: PathBuf,
        /// The offset of the frame.
        offset: usize,
        /// The decoding error.
        #[source]
        source: EncodingError,
    },
    /// A record could not be encoded.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// The entries' indexes are not consecutive.
    #[error("{} has a gap: expected entry {expected}, found entry {found}", path.display())]
    Gap {
        /// The log file.
        path: PathBuf,
        /// The expected log index.
        expected: u64,
        /// The log index that was found instead of the expected one.
        found: u64,
    },
}

/// The contents of one frame of the log file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record {
    /// The first record of a file: the complete state when the file was written.
    Start {
        vote: Option<Vote>,
        committed: Option<LogId>,
        purged: Option<LogId>,
        entries: Vec<Entry>,
    },
    Entries(Vec<Entry>),
    Vote(Vote),
    Committed(Option<LogId>),
}

/// The state recorded in the log file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Content {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    /// The id of the last entry that was purged from the start of the log.
    pub(crate) purged: Option<LogId>,
    pub(crate) entries: BTreeMap<u64, Entry>,
}

/// One node's Raft log. Clones share the same log.
#[derive(Debug, Clone)]
pub struct Log {
    open: Arc<Mutex<Open>>,
}

#[derive(Debug)]
struct Open {
    path: PathBuf,
    frames: Frames,
    watermark: Watermark,
    content: Content,
    /// Whether the log file still contains entries that Raft has purged.
    holds_purged: bool,
}

impl Log {
    /// Opens the log in `directory`. Returns `None` if there is no log. A final record that a crash
    /// left incomplete is discarded.
    ///
    /// # Errors
    /// The file has any other damage, or cannot be read.
    pub fn open(directory: &Path) -> Result<Option<Self>, LogError> {
        let path = directory.join(LOG_FILE);
        let Some((frames, payloads)) = Frames::open(&path)? else {
            return Ok(None);
        };
        let mut content = Content::default();
        for (offset, payload) in payloads {
            let record = decode("log record", &payload).map_err(|source| LogError::Record {
                path: path.clone(),
                offset,
                source,
            })?;
            content.check(&path, &record)?;
            content.take(record);
        }
        if Watermark::ahead_of(&path, content.counters()).is_some() {
            return Err(frames.cut_short().into());
        }
        let log = Self::over(path, frames, content);
        // Rewrite the file: after a failed sync, the data just read may exist only in the page
        // cache, and a later sync would not write it to disk.
        log.replace(log.content())?;
        Ok(Some(log))
    }

    /// Keeps node `me` from resuming as the leader of its old term after a restart, which openraft
    /// would do without an election. That is unsafe if the log was restored from a copy: it lacks
    /// entries of that term, and the node would write different entries under the same ids.
    ///
    /// A sole voter may still resume. `voters` are the voters in the snapshot, used if the log has
    /// no membership entry.
    pub(crate) fn step_down(&self, me: u64, voters: &BTreeSet<u64>) {
        let content = &mut self.lock().content;
        let mut entries = content.entries.values().rev();
        let has_others = match entries.find_map(|entry| entry.get_membership()) {
            Some(membership) => membership.voter_ids().any(|voter| voter != me),
            None => voters.iter().any(|voter| *voter != me),
        };
        if let Some(vote) = &mut content.vote
            && vote.leader_id.node_id == me
            && has_others
        {
            vote.committed = false;
        }
    }

    /// Creates an empty log in `directory`, replacing any existing one.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn create(directory: &Path) -> Result<Self, LogError> {
        let path = directory.join(LOG_FILE);
        let content = Content::default();
        Watermark::open(&path).record(content.counters());
        let frames = Frames::replace(&path, &content.encoded()?)?;
        Ok(Self::over(path, frames, content))
    }

    fn over(path: PathBuf, frames: Frames, content: Content) -> Self {
        let open = Open {
            watermark: Watermark::open(&path),
            path,
            frames,
            content,
            holds_purged: false,
        };
        Self {
            open: Arc::new(Mutex::new(open)),
        }
    }

    /// The id of the last entry that was purged from the front of the log.
    #[must_use]
    pub fn purged(&self) -> Option<LogId> {
        self.lock().content.purged
    }

    /// Returns the vote and the last log id. Also returns the voter sets if the log has a
    /// membership entry, using the latest one.
    pub(crate) fn progress(&self) -> (Progress, Option<Vec<BTreeSet<u64>>>) {
        let content = &self.lock().content;
        let progress = Progress {
            vote: content.vote.as_ref().map(rank).unwrap_or_default(),
            last: content.last(),
        };
        let membership = content
            .entries
            .values()
            .rev()
            .find_map(RaftPayload::get_membership);
        (
            progress,
            membership.map(|one| one.get_joint_config().clone()),
        )
    }

    pub(crate) fn content(&self) -> Content {
        self.lock().content.clone()
    }

    /// Atomically replaces the whole log.
    pub(crate) fn replace(&self, content: Content) -> Result<(), LogError> {
        self.lock().replace(content)
    }

    /// Empties the log if it ends before `included`, the snapshot's last entry. The log then
    /// continues after that entry. The log can lag the snapshot if the node stopped while
    /// installing the snapshot.
    pub(crate) fn catch_up(&self, included: LogId) -> Result<(), LogError> {
        let mut content = self.content();
        match content.catch_up(included) {
            true => self.replace(content),
            false => Ok(()),
        }
    }

    /// Rewrites the file if it is damaged, and returns its path in that case.
    pub(crate) fn rewrite_if_damaged(&self) -> Result<Option<PathBuf>, LogError> {
        let mut open = self.lock();
        // Purged entries must stay in the file until Raft's next write, which rewrites it anyway.
        if open.holds_purged || open.frames.is_intact() {
            return Ok(None);
        }
        let content = open.content.clone();
        open.replace(content)?;
        Ok(Some(open.path.clone()))
    }

    /// Removes the purged entries from the file, if the snapshot on disk, which ends at `included`,
    /// has them all. Returns whether the file is free of them.
    pub(crate) fn drop_purged(&self, included: Option<LogId>) -> Result<bool, LogError> {
        let mut open = self.lock();
        if open.holds_purged && open.content.purged <= included {
            let content = open.content.clone();
            open.replace(content)?;
        }
        Ok(!open.holds_purged)
    }

    fn append_record(&self, record: Record) -> Result<(), LogError> {
        let mut open = self.lock();
        open.content.check(&open.path, &record)?;
        if open.holds_purged {
            let mut content = open.content.clone();
            content.take(record);
            return open.replace(content);
        }
        let payload = encode("log record", &record)?;
        open.frames.append(&payload)?;
        open.content.take(record);
        open.watermark.record(open.content.counters());
        Ok(())
    }

    /// Locks the log. The file stays intact even if a thread panics while it holds the lock.
    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock()
    }
}

impl Open {
    fn replace(&mut self, content: Content) -> Result<(), LogError> {
        self.frames.rewrite(&content.encoded()?)?;
        self.watermark.record(content.counters());
        self.content = content;
        self.holds_purged = false;
        Ok(())
    }
}

impl Content {
    /// The term of the vote, and the number of committed entries.
    fn counters(&self) -> Counters {
        [
            self.vote.map_or(0, |vote| vote.leader_id.term),
            self.committed.map_or(0, |id| id.index + 1),
        ]
    }

    /// See [`Log::catch_up`]. Returns whether the content changed.
    pub(crate) fn catch_up(&mut self, included: LogId) -> bool {
        // Compare indexes rather than log ids, because an uncommitted entry may have a lower index
        // but a later term.
        let behind = self.last().is_none_or(|last| last.index < included.index);
        if behind {
            self.entries.clear();
            self.purged = Some(included);
        }
        behind
    }

    /// Rejects entries that would leave a gap in the log.
    fn check(&self, path: &Path, record: &Record) -> Result<(), LogError> {
        let (Record::Entries(entries) | Record::Start { entries, .. }) = record else {
            return Ok(());
        };
        let indexes = entries.iter().map(|entry| entry.log_id.index);
        // The first new entry may have the index of an existing entry. That is not a gap: `take`
        // then truncates the log at that index.
        let first = indexes.clone().next().unwrap_or_default();
        let next = self.last().map_or(first, |id| id.index + 1);
        for (expected, found) in (first.min(next)..).zip(indexes) {
            if found != expected {
                return Err(LogError::Gap {
                    path: path.to_path_buf(),
                    expected,
                    found,
                });
            }
        }
        Ok(())
    }

    fn take(&mut self, record: Record) {
        match record {
            Record::Start {
                vote,
                committed,
                purged,
                entries,
            } => {
                *self = Self {
                    vote,
                    committed,
                    purged,
                    entries: BTreeMap::new(),
                };
                self.take(Record::Entries(entries));
            }
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Committed(committed) => self.committed = committed,
            Record::Entries(entries) => {
                // As in Raft, an appended entry replaces the entry at its index and all later
                // entries.
                if let Some(first) = entries.first() {
                    self.entries.split_off(&first.log_id.index);
                }
                let entries = entries.into_iter().map(|entry| (entry.log_id.index, entry));
                self.entries.extend(entries);
            }
        }
    }

    /// The id of the last entry, even if it has been purged.
    pub(crate) fn last(&self) -> Option<LogId> {
        let present = self.entries.last_key_value().map(|(_, entry)| entry.log_id);
        present.or(self.purged)
    }

    pub(crate) fn encoded(&self) -> Result<Vec<u8>, EncodingError> {
        let start = Record::Start {
            vote: self.vote,
            committed: self.committed,
            purged: self.purged,
            entries: self.entries.values().cloned().collect(),
        };
        encode("log record", &start)
    }
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError> {
        // `BTreeMap::range` panics if the range ends before it starts, so `span` filters out that
        // case.
        let open = self.lock();
        let within = |(_, entry): (&u64, &Entry)| entry.clone();
        Ok(match span(&range) {
            Some(span) => open.content.entries.range(span).map(within).collect(),
            None => Vec::new(),
        })
    }
}

/// Returns the first and the last index of `range`, or `None` if it is empty.
fn span(range: &impl RangeBounds<u64>) -> Option<std::ops::RangeInclusive<u64>> {
    use std::ops::Bound::{Excluded, Included, Unbounded};
    let first = match range.start_bound() {
        Included(first) => *first,
        Excluded(before) => before.checked_add(1)?,
        Unbounded => 0,
    };
    let last = match range.end_bound() {
        Included(last) => *last,
        Excluded(behind) => behind.checked_sub(1)?,
        Unbounded => u64::MAX,
    };
    (first <= last).then_some(first..=last)
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let open = self.lock();
        Ok(LogState {
            last_purged_log_id: open.content.purged,
            last_log_id: open.content.last(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        self.append_record(Record::Vote(*vote))
            .map_err(|error| failed(ErrorSubject::Vote, &error))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.lock().content.vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.append_record(Record::Committed(committed))
            .map_err(|error| failed(ErrorSubject::Store, &error))
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.lock().content.committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = Vec::from_iter(entries);
        self.append_record(Record::Entries(entries))
            .map_err(|error| failed(ErrorSubject::Logs, &error))?;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), StorageError> {
        let mut content = self.content();
        content.entries.split_off(&from.index);
        self.replace(content)
            .map_err(|error| failed(ErrorSubject::Log(from), &error))
    }

    /// Purges entries in memory only; the next write removes them from the file.
    ///
    /// When openraft installs the leader's snapshot, it purges the log first, and makes no other
    /// write until the snapshot is on disk. If the node crashes before the snapshot is on disk, the
    /// log file must still have the purged entries.
    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        let mut open = self.lock();
        open.content.entries.retain(|index, _| *index > upto.index);
        open.content.purged = open.content.purged.max(Some(upto));
        open.holds_purged = true;
        Ok(())
    }
}

/// Builds a storage error. Openraft stops when it gets one, since continuing would be unsafe.
fn failed(subject: ErrorSubject<u64>, error: &LogError) -> StorageError {
    openraft::StorageIOError::new(subject, ErrorVerb::Write, AnyError::new(error)).into()
}
