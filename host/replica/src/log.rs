//! A replica in strong mode. It stores a single range, and every commit has a position in the
//! replication log.

use std::mem;

use vnode_ring::strong::{self, Position};
use vnode_ring::{Actor, Dot, Hlc};
use vnode_store::{Batch, Change, RowKey, StoreError};

use crate::{Replica, internal};

/// The key of the row that stores the log position. The row's hash is outside the replica's range,
/// so the row is not replicated.
const POSITION_KEY: &[u8] = b"\xffhost:position";

/// The state of a replica in strong mode.
pub(crate) struct Log {
    /// The cluster's id, because a position is valid only in the cluster that wrote it.
    cluster: u64,
    pub(crate) position: Option<Position>,
    /// The term in which commands may commit, while the node is the primary.
    term: Option<u64>,
    /// Commits that have not been taken for replication yet.
    written: Vec<strong::Batch>,
}

impl Replica {
    pub(crate) fn position_row(&self) -> RowKey<'static> {
        let (first, _) = self.ring_size.hash_range(self.partition);
        RowKey {
            hash: first ^ (1 << 63),
            key: POSITION_KEY,
        }
    }

    /// The log position in the store. The outer `None` means that the replica has never been in
    /// strong mode.
    pub fn stored_position(
        &mut self,
        cluster: u64,
    ) -> Result<Option<Option<Position>>, StoreError> {
        let stored = self.get_internal(self.position_row())?;
        let position = |bytes| {
            strong::decode::<(u64, Option<Position>)>(bytes)
                .filter(|(of, _)| *of == cluster)?
                .1
        };
        Ok(stored.map(position))
    }

    /// Stages a log position, which is committed atomically with the staged rows.
    pub fn stage_position(
        &mut self,
        cluster: u64,
        position: Option<Position>,
    ) -> Result<(), StoreError> {
        let stamp = (
            Dot {
                actor: Actor(1),
                seq: 1,
            },
            Hlc::default(),
        );
        self.stage_internal(
            self.position_row(),
            stamp,
            &strong::encode(&(cluster, position)),
        )
    }

    /// Switches to strong mode, and returns the stored position.
    pub fn open_log(&mut self, cluster: u64) -> Result<Option<Position>, StoreError> {
        let position = self.stored_position(cluster)?.flatten();
        self.log = Some(Log {
            cluster,
            position,
            term: None,
            written: Vec::new(),
        });
        self.trees.clear();
        self.set_replicas(1);
        Ok(position)
    }

    /// Switches to causal mode, as on a node that joins a cluster where its service is causal.
    pub fn close_log(&mut self) -> Result<(), StoreError> {
        self.log = None;
        self.roll_back();
        self.staged.remove(self.position_row(), false)?;
        self.commit().map(drop)
    }

    /// Sets the term in which commands commit. With `None`, commands cannot commit.
    pub fn set_term(&mut self, term: Option<u64>) {
        if let Some(log) = &mut self.log {
            log.term = term;
        }
    }

    /// Whether [`take_written`](Self::take_written) would return any log entries.
    pub fn has_written(&self) -> bool {
        self.log.as_ref().is_some_and(|log| !log.written.is_empty())
    }

    /// Takes the log entries that commands have committed since the last call.
    pub fn take_written(&mut self) -> impl Iterator<Item = strong::Batch> {
        self.log.iter_mut().flat_map(|log| log.written.drain(..))
    }

    /// The position of the next log entry, or `None` if commands cannot commit at present.
    pub(crate) fn next_position(&self) -> Option<Position> {
        let log = self.log.as_ref()?;
        Some(log.position?.next(log.term?))
    }

    /// Commits the staged changes of a command as the next log entry.
    pub(crate) fn commit_to_log(&mut self) -> Result<Option<vnode_store::Commit>, StoreError> {
        let Some(position) = self.next_position() else {
            self.roll_back();
            return Err(StoreError::Closed);
        };
        self.replace_tombstones()?;
        let rows = self.staged.as_bytes().into();
        let commit = self.commit_at(Some(position))?;
        if let Some(log) = &mut self.log {
            log.written.push(strong::Batch { position, rows });
        }
        Ok(commit)
    }

    /// Commits the staged changes together with a position.
    pub(crate) fn commit_at(
        &mut self,
        position: Option<Position>,
    ) -> Result<Option<vnode_store::Commit>, StoreError> {
        let cluster = self.log.as_ref().ok_or(StoreError::Closed)?.cluster;
        self.stage_position(cluster, position)?;
        let commit = self.commit_locally()?;
        if let Some(log) = &mut self.log {
            log.position = position;
        }
        Ok(commit)
    }

    /// Replaces staged tombstones with plain row removals. A strong service needs no tombstones,
    /// because a stale copy is overwritten instead of merged.
    fn replace_tombstones(&mut self) -> Result<(), StoreError> {
        let is_kept = |change: &Change<'_>| {
            change.live.after
                || change
                    .object
                    .is_some_and(|object| internal::is_uncounted_value(change.row.key, object))
        };
        if self.staged.changes().all(|change| is_kept(&change)) {
            return Ok(());
        }
        let staged = mem::replace(&mut self.staged, Batch::new());
        staged
            .changes()
            .try_for_each(|change| match change.object.filter(|_| is_kept(&change)) {
                Some(object) => self.staged.put(change.row, object, change.live),
                None => self.staged.remove(change.row, change.live.before),
            })
    }
}
