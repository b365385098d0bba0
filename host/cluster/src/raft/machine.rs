//! The replicated state machine: applies committed proposals and publishes each new map.
//!
//! The state is in memory, with snapshots on disk. A restart loads the newest snapshot, and
//! openraft reapplies the committed entries after it.

use super::encoding::{EncodingError, decode, encode};
use super::log::{Log, LogError};
use super::snapshots::{Snapshot, SnapshotError, Snapshots};
use super::state::{Outcomes, State};
use super::{Entry, LogId, Membership, SnapshotMeta, StorageError, TypeConfig};
use openraft::storage::RaftStateMachine;
use openraft::{AnyError, EntryPayload, ErrorSubject, ErrorVerb, OptionalSend};
use std::collections::BTreeSet;
use std::error::Error;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use tokio::sync::watch;
use vnode_ring::{ClusterMap, MapError};

/// Why the Raft directory cannot be used. The files on disk are left unchanged.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The Raft log cannot be opened.
    #[error("cannot open the Raft log")]
    Log(#[from] LogError),
    /// The snapshots of the cluster map cannot be opened.
    #[error("cannot open the snapshots of the cluster map")]
    Snapshots(#[from] SnapshotError),
    /// The directory cannot be created.
    #[error("cannot create the directory {}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Snapshots exist but the Raft log is missing. The log held the node's vote, so the node could
    /// vote twice in one term, which could elect two leaders.
    #[error(
        "{} has snapshots but no log; restore the directory from a backup, or empty it and let \
         the node join again",
        path.display()
    )]
    LogMissing {
        /// The directory.
        path: PathBuf,
    },
}

/// Opens the Raft log and state machine in `directory`, creating them if needed.
///
/// # Errors
/// A file is damaged or missing; see [`OpenError`]. The node must not start then.
pub fn open(directory: &Path) -> Result<(Log, Machine), OpenError> {
    crate::directory::create(directory).map_err(|source| OpenError::Directory {
        path: directory.to_path_buf(),
        source,
    })?;
    let log = match Log::open(directory)? {
        Some(log) => log,
        None if Snapshots::exist(directory)? => {
            return Err(OpenError::LogMissing {
                path: directory.to_path_buf(),
            });
        }
        None => Log::create(directory)?,
    };
    let machine = Machine::open(directory, log.purged())?;
    if let Some(included) = machine.applied.last {
        log.catch_up(included)?;
    }
    Ok((log, machine))
}

/// The Raft state machine's contents as of the last applied log entry.
#[derive(Debug, Clone, Default)]
struct Applied {
    last: Option<LogId>,
    membership: Membership,
    state: State,
}

/// The state machine of one node.
#[derive(Debug)]
pub struct Machine {
    applied: Applied,
    maps: watch::Sender<Option<Arc<ClusterMap>>>,
    outcomes: watch::Sender<Outcomes>,
    voters: watch::Sender<BTreeSet<u64>>,
    snapshots: Snapshots,
}

impl Machine {
    fn open(directory: &Path, purged: Option<LogId>) -> Result<Self, SnapshotError> {
        let snapshots = Snapshots::open(directory, purged)?;
        let applied = snapshots.newest().map(Applied::from).unwrap_or_default();
        Ok(Self {
            maps: watch::Sender::new(applied.state.map.clone()),
            outcomes: watch::Sender::new(applied.state.outcomes.clone()),
            voters: watch::Sender::new(applied.voters()),
            applied,
            snapshots,
        })
    }

    /// Subscribes to the cluster map. A slow reader sees the latest map, and may miss intermediate
    /// ones.
    #[must_use]
    pub fn maps(&self) -> watch::Receiver<Option<Arc<ClusterMap>>> {
        self.maps.subscribe()
    }

    pub(super) fn snapshots(&self) -> Snapshots {
        self.snapshots.clone()
    }

    /// Watches the outcomes of recent proposals.
    pub(super) fn outcomes(&self) -> watch::Receiver<Outcomes> {
        self.outcomes.subscribe()
    }

    /// Watches the committed voters. During a joint configuration, these are the voters in both
    /// sets.
    #[must_use]
    pub fn voters(&self) -> watch::Receiver<BTreeSet<u64>> {
        self.voters.subscribe()
    }

    fn publish(&self) {
        let state = &self.applied.state;
        self.outcomes.send_replace(state.outcomes.clone());
        self.maps.send_replace(state.map.clone());
    }

    fn apply_one(&mut self, entry: Entry) -> Result<u64, MapError> {
        self.applied.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Ok(self.applied.state.epoch()),
            EntryPayload::Membership(membership) => {
                self.applied.membership = Membership::new(Some(entry.log_id), membership);
                self.voters.send_replace(self.applied.voters());
                Ok(self.applied.state.epoch())
            }
            EntryPayload::Normal(proposal) => {
                let outcome = self.applied.state.take(&proposal);
                self.publish();
                outcome
            }
        }
    }
}

impl Applied {
    fn voters(&self) -> BTreeSet<u64> {
        let sets = self.membership.membership().get_joint_config();
        let both = |id: &u64| sets.iter().all(|set| set.contains(id));
        sets.iter().flatten().copied().filter(both).collect()
    }
}

impl From<Snapshot> for Applied {
    fn from(snapshot: Snapshot) -> Self {
        Self {
            last: snapshot.meta.last_log_id,
            membership: snapshot.meta.last_membership,
            state: snapshot.state,
        }
    }
}

/// Writes a snapshot of the state as it was when the builder was created.
#[derive(Debug)]
pub struct Builder {
    applied: Applied,
    snapshots: Snapshots,
}

impl openraft::RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<openraft::Snapshot<TypeConfig>, StorageError> {
        let last = self.applied.last;
        let snapshot = Snapshot {
            meta: SnapshotMeta {
                last_log_id: last,
                last_membership: self.applied.membership.clone(),
                // Use the last entry's id as the snapshot id. Snapshots that include the same
                // entries are identical byte for byte.
                snapshot_id: last.map_or_else(|| "empty".into(), |id| id.to_string()),
            },
            state: self.applied.state.clone(),
        };
        let save = self.snapshots.save(snapshot.clone());
        save.map_err(|error| failed(ErrorVerb::Write, &error))?;
        transferable(snapshot).map_err(|error| failed(ErrorVerb::Read, &error))
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Result<u64, MapError>>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let apply = |entry| self.apply_one(entry);
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            applied: self.applied.clone(),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let state =
            decode("snapshot", data.get_ref()).map_err(|error| failed(ErrorVerb::Read, &error))?;
        let snapshot = Snapshot {
            meta: meta.clone(),
            state,
        };
        let save = self.snapshots.save(snapshot.clone());
        save.map_err(|error| failed(ErrorVerb::Write, &error))?;
        self.applied = Applied::from(snapshot);
        self.publish();
        self.voters.send_replace(self.applied.voters());
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::Snapshot<TypeConfig>>, StorageError> {
        let newest = self.snapshots.newest().map(transferable).transpose();
        newest.map_err(|error| failed(ErrorVerb::Read, &error))
    }
}

/// Encodes a snapshot for transfer to another node.
fn transferable(snapshot: Snapshot) -> Result<openraft::Snapshot<TypeConfig>, EncodingError> {
    let bytes = encode("snapshot", &snapshot.state)?;
    Ok(openraft::Snapshot {
        meta: snapshot.meta,
        snapshot: Box::new(Cursor::new(bytes)),
    })
}

/// Builds a storage error. Openraft stops when it gets one, since continuing would be unsafe.
fn failed(verb: ErrorVerb, error: &(impl Error + 'static)) -> StorageError {
    let subject = ErrorSubject::Snapshot(None);
    openraft::StorageIOError::new(subject, verb, AnyError::new(error)).into()
}
