//! What a node is to its cluster, as it stands on disk: one file, replaced as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use vnode_ring::{ClusterId, ClusterMap, PartitionId};

use crate::raft::encoding::{EncodingError, decode, encode};
use crate::raft::frames::{FrameError, Frames, read_whole};

/// The file in the directory of the cluster.
const FILE: &str = "standing";
/// So many of the last fields earlier builds may not have written. Each is a zero byte when it is empty.
const LATER_FIELDS: usize = 6;

/// Why it cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum StandingError {
    /// The file.
    #[error(transparent)]
    Frames(#[from] FrameError),
    /// What it holds.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// It should hold one frame.
    #[error("{} holds {frames} frames instead of one; restore it from a backup", path.display())]
    Shape {
        /// The file.
        path: PathBuf,
        /// How many there are.
        frames: usize,
    },
}

/// What a node is to its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The cluster that it belongs to, or asks to join.
    pub cluster: ClusterId,
    /// The number of its membership.
    pub number: u64,
    /// The epoch of the map since which it is a member, or follows a recovery.
    pub since: u64,
    /// Addresses of members, while the node does not know the cluster's map.
    pub contacts: Vec<String>,
    /// Partitions that it has offered to their next owners, each with its try.
    pub offered: BTreeMap<PartitionId, u64>,
    /// The incarnation of its last run.
    pub incarnation: u64,
    /// The clusters from which its rows may be.
    pub rows_from: BTreeSet<ClusterId>,
    /// Another cluster that may have let it in, which it has not heard.
    pub asked: Option<Asked>,
    /// The [era](crate::raft::era) of its consensus.
    pub era: u64,
    /// The era in which its log was begun: an earlier one on the node that was recovered.
    pub log_era: u64,
    /// The same of the log that it had before it followed a recovery, which stays until the new one is filled.
    pub log_era_before: Option<u64>,
    /// A map that another member has told of, until its own log has come to that.
    pub hearsay: Option<Arc<ClusterMap>>,
}

/// A cluster that a node has asked to let it in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Asked {
    pub cluster: ClusterId,
    /// Addresses of its members; none once this node has left it.
    pub contacts: Vec<String>,
}

impl Standing {
    /// That of a node which begins a cluster of its own.
    pub(crate) fn alone(rng: &mut SmallRng) -> Standing {
        let cluster = ClusterId(rng.random());
        Standing {
            cluster,
            number: rng.random(),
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

    /// Adds what a node remembers of the cluster that it has left. That cluster may still list the
    /// node and dial it, which must neither resume a join nor make the node an orphan.
    pub(crate) fn after_leaving(mut self, old: &Standing) -> Standing {
        self.rows_from.extend(&old.rows_from);
        self.asked = Some(Asked {
            cluster: old.cluster,
            contacts: Vec::new(),
        });
        self
    }

    /// Where in the directory of the cluster its consensus keeps the log.
    pub(crate) fn log_in(&self, directory: &Path) -> PathBuf {
        directory.join(match self.log_era {
            0 => format!("{:016x}", self.number),
            era => format!("{:016x}-{era}", self.number),
        })
    }
}

/// The file with it.
#[derive(Debug)]
pub(crate) struct StandingFile {
    path: PathBuf,
    now: Standing,
}

impl StandingFile {
    /// Reads the file, or begins with what `first` gives.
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

    /// What the directory says, if it says anything.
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
                        "standing of a node",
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

    /// Has the directory of a stopped node say something else.
    pub(crate) fn replace_in(directory: &Path, standing: &Standing) -> Result<(), StandingError> {
        write(&directory.join(FILE), standing)
    }

    pub(crate) fn now(&self) -> &Standing {
        &self.now
    }

    /// Changes it and makes that durable. On an error nothing has changed here.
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
    Frames::replace(path, &encode("standing of a node", standing)?)?;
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
    fn what_an_earlier_build_has_written_is_read() {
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
    fn what_was_changed_is_there_again_and_damage_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = StandingFile::open(directory.path(), first).unwrap();
        file.change(|standing| standing.since = 5).unwrap();
        let never = || -> Standing { panic!("it is there") };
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
