//! The node's membership state (its *standing*), stored in one file that is replaced atomically.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use vnode_ring::{ClusterId, ClusterMap, PartitionId};

use crate::raft::encoding::{EncodingError, decode, encode};
use crate::raft::frames::{FrameError, Frames, has_frame, read_whole};

/// The file's name in the cluster directory.
pub(crate) const FILE: &str = "standing";
/// The number of trailing fields that a file from an earlier build may lack. Each of them encodes
/// as one zero byte when empty.
const LATER_FIELDS: usize = 6;
/// Number of incarnations per millisecond of wall-clock time. A node's first incarnation is its
/// start time multiplied by this value. Refuting suspicions raises the incarnation more slowly than
/// the clock does, so a restarted node has a higher incarnation even if it has lost its data
/// directory.
const PER_MS: u64 = 1 << 20;

/// Why the membership state cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum StandingError {
    /// The file cannot be read or written, or is damaged.
    #[error(transparent)]
    Frames(#[from] FrameError),
    /// The contents cannot be encoded or decoded.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// The file does not have exactly one frame.
    #[error("{} holds {frames} frames instead of one; restore it from a backup", path.display())]
    Shape {
        /// The file.
        path: PathBuf,
        /// The number of frames found.
        frames: usize,
    },
}

/// A node's membership state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The cluster that the node belongs to or is joining.
    pub cluster: ClusterId,
    /// The node's member number.
    pub number: u64,
    /// The map epoch at which the node joined, or at which it switched to the log of a
    /// force-recovered cluster.
    pub since: u64,
    /// Addresses of members from which to fetch the cluster map, until this node's own Raft log has
    /// caught up.
    pub contacts: Vec<String>,
    /// The partitions that this node has offered to hand off to their next owners, and the attempt
    /// number of each transfer.
    pub offered: BTreeMap<PartitionId, u64>,
    /// The incarnation of the node's last run.
    pub incarnation: u64,
    /// The clusters that the node's rows may come from.
    pub rows_from: BTreeSet<ClusterId>,
    /// A cluster that may have admitted the node, although no confirmation arrived.
    pub asked: Option<Asked>,
    /// The node's [recovery epoch](crate::raft::era).
    pub era: u64,
    /// The recovery epoch in which the Raft log was created. It is earlier than `era` on the node
    /// that performed a forced recovery, because that node keeps its log.
    pub log_era: u64,
    /// The recovery epoch of the previous Raft log, if this node has switched to a new log after
    /// another node's forced recovery. The previous log is kept until the new one has caught up.
    pub log_era_before: Option<u64>,
    /// A cluster map learned from another member. It is kept until this node's own Raft log has
    /// caught up to that map's epoch.
    pub hearsay: Option<Arc<ClusterMap>>,
}

/// A cluster to which a node has sent a join request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Asked {
    pub cluster: ClusterId,
    /// Addresses of the cluster's members; empty once this node has left that cluster.
    pub contacts: Vec<String>,
}

impl Standing {
    /// The membership state of a node that creates its own one-node cluster.
    pub(crate) fn alone(rng: &mut SmallRng) -> Standing {
        Standing::new(ClusterId(rng.random()), rng.random())
    }

    /// The membership state of a member about which nothing else is known.
    pub(crate) fn new(cluster: ClusterId, number: u64) -> Standing {
        Standing {
            cluster,
            number,
            since: 0,
            contacts: Vec::new(),
            offered: BTreeMap::new(),
            incarnation: 0,
            rows_from: BTreeSet::from([cluster]),
            asked: None,
            era: 0,
            log_era: 0,
            log_era_before: None,
            hearsay: None,
        }
    }

    /// Records that the node has left the cluster of `old`. That cluster may still list the node
    /// and dial it. Without this record, the node would mistake such a connection for a sign of an
    /// interrupted join or a lost data directory.
    pub(crate) fn after_leaving(mut self, old: &Standing) -> Standing {
        self.rows_from.extend(&old.rows_from);
        self.asked = Some(Asked {
            cluster: old.cluster,
            contacts: Vec::new(),
        });
        self
    }

    /// Removes the Raft logs of earlier memberships.
    pub(crate) fn remove_other_logs(&self, directory: &Path) {
        let keep = self.log_in(directory);
        let Ok(entries) = std::fs::read_dir(directory) else {
            return;
        };
        for path in entries.flatten().map(|entry| entry.path()) {
            if path != keep && path.is_dir() {
                // Ignore errors, because a failed removal only wastes disk space.
                drop(std::fs::remove_dir_all(path));
            }
        }
    }

    /// The subdirectory of the cluster directory that holds the Raft log.
    pub(crate) fn log_in(&self, directory: &Path) -> PathBuf {
        directory.join(match self.log_era {
            0 => format!("{:016x}", self.number),
            era => format!("{:016x}-{era}", self.number),
        })
    }
}

/// The membership state and its file.
#[derive(Debug)]
pub(crate) struct StandingFile {
    path: PathBuf,
    now: Standing,
}

impl StandingFile {
    /// Reads the file, or creates it with the state that `first` returns.
    pub(crate) fn open(
        directory: &Path,
        first: impl FnOnce() -> Standing,
    ) -> Result<StandingFile, StandingError> {
        let path = directory.join(FILE);
        match Self::read(&path)? {
            Some(now) => Ok(StandingFile { path, now }),
            None => {
                let now = first();
                write(&path, &now)?;
                Ok(StandingFile { path, now })
            }
        }
    }

    /// Reads the state in `directory`, if there is one.
    pub(crate) fn read_in(directory: &Path) -> Result<Option<Standing>, StandingError> {
        Self::read(&directory.join(FILE))
    }

    fn read(path: &Path) -> Result<Option<Standing>, StandingError> {
        let Some(payloads) = read_whole(path)? else {
            return Ok(None);
        };
        match payloads.as_slice() {
            [(_, payload)] => {
                let filled = |fields| {
                    decode(
                        "membership state",
                        &[payload.clone(), vec![0; fields]].concat(),
                    )
                };
                let older = |error| {
                    (1..=LATER_FIELDS)
                        .find_map(|fields| filled(fields).ok())
                        .ok_or(error)
                };
                Ok(Some(filled(0).or_else(older)?))
            }
            others => Err(StandingError::Shape {
                path: path.to_path_buf(),
                frames: others.len(),
            }),
        }
    }

    /// Overwrites the membership state in the data directory of a stopped node.
    pub(crate) fn replace_in(directory: &Path, standing: &Standing) -> Result<(), StandingError> {
        write(&directory.join(FILE), standing)
    }

    pub(crate) fn now(&self) -> &Standing {
        &self.now
    }

    /// Rewrites the file if it is damaged, and returns its path in that case.
    pub(crate) fn rewrite_if_damaged(&self) -> Result<Option<PathBuf>, StandingError> {
        if has_frame(&self.path) {
            return Ok(None);
        }
        write(&self.path, &self.now)?;
        Ok(Some(self.path.clone()))
    }

    /// Stores and returns the incarnation of a run that starts at `now_ms`.
    pub(crate) fn next_incarnation(&mut self, now_ms: u64) -> Result<u64, StandingError> {
        let unused = self.now.incarnation.saturating_add(PER_MS);
        let next = now_ms.saturating_mul(PER_MS).max(unused);
        self.change(|standing| standing.incarnation = next)?;
        Ok(next)
    }

    /// Changes the state durably. On an error the state in memory is unchanged.
    pub(crate) fn change(
        &mut self,
        change: impl FnOnce(&mut Standing),
    ) -> Result<(), StandingError> {
        let mut next = self.now.clone();
        change(&mut next);
        if next != self.now {
            write(&self.path, &next)?;
            self.now = next;
        }
        Ok(())
    }
}

fn write(path: &Path, standing: &Standing) -> Result<(), StandingError> {
    Frames::replace(path, &encode("membership state", standing)?)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn first() -> Standing {
        Standing::alone(&mut SmallRng::seed_from_u64(7))
    }

    #[test]
    fn membership_file_written_without_the_newer_fields_is_readable() {
        let directory = tempfile::tempdir().unwrap();
        let mut standing = first();
        standing.rows_from.clear();
        let mut bytes = encode("standing", &standing).unwrap();
        for _ in 0..LATER_FIELDS {
            assert_eq!(bytes.pop(), Some(0));
            Frames::replace(&directory.path().join(FILE), &bytes).unwrap();
            let read = StandingFile::read_in(directory.path()).unwrap();
            assert_eq!(read.as_ref(), Some(&standing));
        }
    }

    #[test]
    fn membership_file_keeps_changes_after_reopening_and_detects_corruption() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = StandingFile::open(directory.path(), first).unwrap();
        file.change(|standing| standing.since = 5).unwrap();
        let never = || -> Standing { panic!("the file exists") };
        let again = StandingFile::open(directory.path(), never).unwrap();
        assert_eq!(again.now(), file.now());
        let path = directory.path().join(FILE);
        let good = std::fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            std::fs::write(&path, &bad).unwrap();
            assert!(StandingFile::open(directory.path(), never).is_err(), "{at}");
            std::fs::write(&path, &good[..at]).unwrap();
            assert!(StandingFile::open(directory.path(), never).is_err(), "{at}");
        }
    }
}
