//! Stores snapshots of the replicated state on disk. Each snapshot is a file with one frame, and
//! the newest three are kept.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::encoding::{EncodingError, decode, encode};
use super::frames::{FrameError, Frames, io_error, read_whole};
use super::state::State;
use super::{LogId, SnapshotMeta};

/// How many snapshots stay on disk.
pub(crate) const SNAPSHOTS_KEPT: usize = 3;
const PREFIX: &str = "snapshot-";

/// Why the snapshots cannot be used.
#[derive(Debug, Error)]
pub enum SnapshotError {
    /// A file could not be read or written, or is damaged.
    #[error(transparent)]
    Frames(#[from] FrameError),
    /// A snapshot could not be encoded or decoded.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// The file's frame is intact, but its payload cannot be decoded as a snapshot.
    #[error("{} does not contain a Raft snapshot", path.display())]
    Content {
        /// The snapshot file.
        path: PathBuf,
        /// The decoding error.
        #[source]
        source: EncodingError,
    },
    /// A snapshot file does not have exactly one frame.
    #[error("snapshot file {} has {frames} frames, but must have exactly one", path.display())]
    Frame {
        /// The snapshot file.
        path: PathBuf,
        /// How many frames were found.
        frames: usize,
    },
    /// Entries between the newest readable snapshot and the start of the log are lost.
    #[error(
        "the Raft log was purged up to entry {purged}, but no snapshot in {} covers those \
         entries; restore the directory from a backup, or empty it and let the node join again",
        directory.display()
    )]
    Unreachable {
        /// The snapshot directory.
        directory: PathBuf,
        /// The last entry purged from the log.
        purged: LogId,
        /// Why the newest snapshot is unreadable, if it is.
        #[source]
        source: Option<Box<SnapshotError>>,
    },
}

/// The replicated state, with the last entry and the membership that it includes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) meta: SnapshotMeta,
    pub(super) state: State,
}

/// The snapshots in a directory. Clones share the same state.
#[derive(Debug, Clone)]
pub(super) struct Snapshots {
    directory: PathBuf,
    newest: Arc<Mutex<Option<Snapshot>>>,
}

impl Snapshots {
    /// Finds the newest readable snapshot. Any newer snapshots are unreadable, and are renamed and
    /// skipped. Fails if the log, which starts after `purged`, lacks entries that follow the
    /// readable snapshot.
    pub(super) fn open(directory: &Path, purged: Option<LogId>) -> Result<Self, SnapshotError> {
        let mut unreadable = Vec::new();
        let mut newest = None;
        let mut reason = None;
        for path in files(directory)?.into_iter().rev() {
            match load(&path) {
                Ok(snapshot) => {
                    newest = Some(snapshot);
                    break;
                }
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "a snapshot is unreadable");
                    reason = reason.or(Some(Box::new(error)));
                    unreadable.push(path);
                }
            }
        }
        let reached = newest.as_ref().and_then(|newest| newest.meta.last_log_id);
        if let Some(purged) = purged
            && reached < Some(purged)
        {
            return Err(SnapshotError::Unreachable {
                directory: directory.to_path_buf(),
                purged,
                source: reason,
            });
        }
        for path in unreadable {
            let aside = path.with_extension("damaged");
            fs::rename(&path, &aside).map_err(io_error("set aside", &path))?;
        }
        Ok(Self {
            directory: directory.to_path_buf(),
            newest: Arc::new(Mutex::new(newest)),
        })
    }

    /// Whether `directory` holds any snapshot, readable or not.
    pub(super) fn exist(directory: &Path) -> Result<bool, SnapshotError> {
        Ok(!files(directory)?.is_empty())
    }

    pub(super) fn newest(&self) -> Option<Snapshot> {
        self.lock().clone()
    }

    /// Writes a snapshot durably, and removes the oldest ones beyond the limit.
    pub(super) fn save(&self, snapshot: Snapshot) -> Result<(), SnapshotError> {
        // Hold the lock throughout: one snapshot may be built while another is installed.
        let mut newest = self.lock();
        let path = self.directory.join(name(snapshot.meta.last_log_id));
        Frames::replace(&path, &encode("snapshot", &snapshot)?)?;
        let newer = |newest: &Snapshot| newest.meta.last_log_id <= snapshot.meta.last_log_id;
        if newest.as_ref().is_none_or(newer) {
            *newest = Some(snapshot);
        }
        let files = files(&self.directory)?;
        let surplus = files.len().saturating_sub(SNAPSHOTS_KEPT);
        for path in files.into_iter().take(surplus) {
            fs::remove_file(&path).map_err(io_error("remove", &path))?;
        }
        Ok(())
    }

    /// Rewrites the newest snapshot's file if it is damaged, and returns its path in that case.
    pub(super) fn rewrite_if_damaged(&self) -> Result<Option<PathBuf>, SnapshotError> {
        let newest = self.lock();
        let Some(snapshot) = &*newest else {
            return Ok(None);
        };
        let path = self.directory.join(name(snapshot.meta.last_log_id));
        if load(&path).is_ok() {
            return Ok(None);
        }
        Frames::replace(&path, &encode("snapshot", snapshot)?)?;
        Ok(Some(path))
    }

    /// Removes the unwanted snapshots, except for the newest.
    pub(super) fn remove_older(
        &self,
        is_unwanted: impl Fn(&Snapshot) -> bool,
    ) -> Result<(), SnapshotError> {
        let _newest = self.lock();
        for path in files(&self.directory)?.iter().rev().skip(1) {
            if load(path).is_ok_and(|snapshot| is_unwanted(&snapshot)) {
                fs::remove_file(path).map_err(io_error("remove", path))?;
            }
        }
        Ok(())
    }

    /// Locks the newest snapshot. The snapshot stays valid even if a thread panics while it holds
    /// the lock.
    fn lock(&self) -> MutexGuard<'_, Option<Snapshot>> {
        self.newest.lock()
    }
}

/// A snapshot's file name, which sorts by the last entry that it includes.
fn name(last: Option<LogId>) -> String {
    let entries = last.map_or(0, |id| id.index + 1);
    format!("{PREFIX}{entries:020}")
}

/// All snapshots, the oldest first.
fn files(directory: &Path) -> Result<Vec<PathBuf>, FrameError> {
    let list = || -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let name = entry.file_name();
            let digits = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
            if digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit())) {
                paths.push(entry.path());
            }
        }
        paths.sort();
        Ok(paths)
    };
    list().map_err(io_error("list", directory))
}

fn load(path: &Path) -> Result<Snapshot, SnapshotError> {
    let payloads = read_whole(path)?.unwrap_or_default();
    match payloads.as_slice() {
        [(_, payload)] => decode("snapshot", payload).map_err(|source| SnapshotError::Content {
            path: path.to_path_buf(),
            source,
        }),
        other => Err(SnapshotError::Frame {
            path: path.to_path_buf(),
            frames: other.len(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::tests::{id, proposal};

    /// A snapshot of the state after the entries up to `index`. Its map has epoch `index + 1`.
    fn snapshot(index: u64) -> Snapshot {
        let mut state = State::default();
        for index in 0..=index {
            state.take(&proposal(index)).unwrap();
        }
        let meta = SnapshotMeta {
            last_log_id: Some(id(index)),
            ..SnapshotMeta::default()
        };
        Snapshot { meta, state }
    }

    fn newest(directory: &Path, purged: Option<LogId>) -> Result<Option<u64>, SnapshotError> {
        let newest = Snapshots::open(directory, purged)?.newest();
        Ok(newest.map(|newest| newest.state.epoch() - 1))
    }

    #[test]
    fn three_newest_snapshots_are_kept_whatever_the_order_of_saving() {
        let directory = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(directory.path(), None).unwrap();
        for index in [2, 4, 6, 8, 7] {
            snapshots.save(snapshot(index)).unwrap();
        }
        assert_eq!(snapshots.newest().unwrap().state.epoch(), 9);
        let kept = files(directory.path()).unwrap();
        let expected = [6, 7, 8].map(|index| directory.path().join(name(Some(id(index)))));
        assert_eq!(kept, expected);
        assert_eq!(newest(directory.path(), Some(id(8))).unwrap(), Some(8));
    }

    #[test]
    fn a_lost_snapshot_is_rewritten_from_memory() {
        let directory = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(directory.path(), None).unwrap();
        snapshots.save(snapshot(4)).unwrap();
        assert_eq!(snapshots.rewrite_if_damaged().unwrap(), None);
        let path = directory.path().join(name(Some(id(4))));
        fs::remove_file(&path).unwrap();
        assert!(newest(directory.path(), Some(id(4))).is_err());
        assert_eq!(snapshots.rewrite_if_damaged().unwrap(), Some(path));
        assert_eq!(newest(directory.path(), Some(id(4))).unwrap(), Some(4));
    }

    #[test]
    fn damaged_snapshot_is_skipped_only_if_an_older_snapshot_and_the_log_can_replace_it() {
        for at in 0_usize.. {
            let directory = tempfile::tempdir().unwrap();
            let snapshots = Snapshots::open(directory.path(), None).unwrap();
            snapshots.save(snapshot(2)).unwrap();
            snapshots.save(snapshot(4)).unwrap();
            let path = directory.path().join(name(Some(id(4))));
            let mut bytes = fs::read(&path).unwrap();
            let Some(byte) = bytes.get_mut(at) else { break };
            *byte ^= 1;
            fs::write(&path, &bytes).unwrap();
            let error = newest(directory.path(), Some(id(3))).unwrap_err();
            assert!(
                matches!(
                    error,
                    SnapshotError::Unreachable {
                        source: Some(_),
                        ..
                    }
                ),
                "{error}"
            );
            assert!(
                path.exists(),
                "nothing may change when the node cannot start"
            );
            assert_eq!(
                newest(directory.path(), Some(id(2))).unwrap(),
                Some(2),
                "byte {at}"
            );
            assert_eq!(newest(directory.path(), Some(id(2))).unwrap(), Some(2));
            assert!(!path.exists() && path.with_extension("damaged").exists());
        }
    }

    #[test]
    fn truncated_snapshot_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(directory.path(), None).unwrap();
        snapshots.save(snapshot(4)).unwrap();
        let path = directory.path().join(name(Some(id(4))));
        let bytes = fs::read(&path).unwrap();
        for len in 0..bytes.len() {
            fs::write(&path, &bytes[..len]).unwrap();
            assert!(load(&path).is_err(), "{len} bytes");
        }
    }
}
