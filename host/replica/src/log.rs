//! [`StrongLog`] tracks a strong replica's position in the replication log. Such a replica stores a
//! single range, and each of its commits has a log position.

use std::time::Instant;

use vnode_ring::strong::{self, Position};
use vnode_ring::{Actor, Dot, Hlc};
use vnode_store::{Commit, RowKey, StoreError};

use crate::memo::{LegacyMemos, Memo, Sweep};
use crate::rows::{Observer, RowStore};

/// The maximum size of the value in the row that stores the log position: three integers of up to 9
/// bytes each, and one byte for an `Option` discriminant.
const POSITION_BYTES_MAX: usize = 28;

/// A replica's state in the replication log of a strong service. The position is `None` while the
/// service is causal.
#[derive(Default)]
pub(crate) struct StrongLog {
    /// The cluster's id. A log position is valid only in the cluster that wrote it.
    cluster: u64,
    position: Option<Position>,
    /// The term in which commands may commit, while the node is the primary.
    term: Option<u64>,
    /// Commits that have not been taken for replication yet.
    written: Vec<strong::Batch>,
    sweep: Sweep,
}

impl StrongLog {
    /// Switches to strong mode, and returns the stored position.
    pub(crate) fn open(
        &mut self,
        store: &mut RowStore,
        cluster: u64,
    ) -> Result<Option<Position>, StoreError> {
        let position = stored_position(store, cluster)?.flatten();
        (self.cluster, self.position, self.term) = (cluster, position, None);
        self.written.clear();
        store.set_strong(true);
        Ok(position)
    }

    /// Switches to causal mode, and stages the removal of the stored log position.
    pub(crate) fn close(&mut self, store: &mut RowStore) -> Result<(), StoreError> {
        self.position = None;
        self.written.clear();
        store.set_strong(false);
        store.roll_back();
        let row = store.position_row();
        store.staged_mut().remove(row, false)
    }

    pub(crate) fn has_position(&self) -> bool {
        self.position.is_some()
    }

    /// Whether these entries certainly come right after this replica's last. Across terms,
    /// consecutive numbers do not show that: the replica's entry may never have been acknowledged.
    pub(crate) fn is_followed_by(&self, batches: &[strong::Batch]) -> bool {
        let ends = self.position.zip(batches.first());
        ends.is_some_and(|(last, first)| last.next(last.term) == first.position)
    }

    pub(crate) fn set_term(&mut self, term: Option<u64>) {
        self.term = term;
    }

    pub(crate) fn has_written(&self) -> bool {
        !self.written.is_empty()
    }

    pub(crate) fn take_written(&mut self) -> impl Iterator<Item = strong::Batch> {
        // Drain lazily, at the first call to `next`, so that an iterator that is never used removes
        // no entries.
        std::iter::once(&mut self.written).flat_map(|written| written.drain(..))
    }

    /// The position of the next log entry, or `None` if commands cannot commit at present.
    pub(crate) fn next_position(&self) -> Option<Position> {
        Some(self.position?.next(self.term?))
    }

    /// Stages the row that stores the reply for an idempotency token, as part of the next log
    /// entry.
    pub(crate) fn stage_memo(
        &mut self,
        store: &mut RowStore,
        legacy: &mut LegacyMemos,
        memo: &Memo,
        reply: &[u8],
        now: Instant,
    ) -> Result<(), StoreError> {
        let position = self.next_position().ok_or(StoreError::Closed)?;
        self.sweep
            .count_memo(store, legacy, (memo, position), now)?;
        let dot = Dot {
            actor: Actor(position.term),
            seq: position.number,
        };
        store.stage_internal(memo.row(), (dot, Hlc::default()), reply)
    }

    /// Commits the staged changes of a command as the next log entry.
    pub(crate) fn append(
        &mut self,
        store: &mut RowStore,
        observer: &mut impl Observer,
    ) -> Result<Option<Commit>, StoreError> {
        let Some(position) = self.next_position() else {
            store.roll_back();
            return Err(StoreError::Closed);
        };
        store.replace_tombstones()?;
        let rows = store.staged().as_bytes().into();
        let commit = self.commit_at(store, observer, Some(position))?;
        self.written.push(strong::Batch { position, rows });
        Ok(commit)
    }

    /// Commits the staged changes together with a log position.
    pub(crate) fn commit_at(
        &mut self,
        store: &mut RowStore,
        observer: &mut impl Observer,
        position: Option<Position>,
    ) -> Result<Option<Commit>, StoreError> {
        if !store.is_strong() {
            return Err(StoreError::Closed);
        }
        stage_position(store, self.cluster, position)?;
        let commit = store.commit(observer)?;
        self.position = position;
        Ok(commit)
    }
}

/// The log position in the store. The outer `None` means that the replica has never been in
/// strong mode.
pub(crate) fn stored_position(
    store: &mut RowStore,
    cluster: u64,
) -> Result<Option<Option<Position>>, StoreError> {
    let stored = store.get_internal(store.position_row())?;
    Ok(stored.map(|bytes| decode_position(bytes, cluster)))
}

/// The position in the value of a position row, if it was stored in `cluster`.
pub(crate) fn decode_position(bytes: &[u8], cluster: u64) -> Option<Position> {
    let (of, position) = strong::decode::<(u64, Option<Position>)>(bytes)?;
    position.filter(|_| of == cluster)
}

/// Stages a log position, which is committed atomically with the staged rows.
pub(crate) fn stage_position(
    store: &mut RowStore,
    cluster: u64,
    position: Option<Position>,
) -> Result<(), StoreError> {
    let (mut buffer, config) = ([0; POSITION_BYTES_MAX], bincode::config::standard());
    let length = bincode::encode_into_slice((cluster, position), &mut buffer, config).unwrap_or(0);
    assert!(
        length > 0,
        "the encoded log position must fit in the buffer"
    );
    stage_local(store, store.position_row(), buffer.split_at(length).0)
}

/// Stages a row that is never replicated.
pub(crate) fn stage_local(
    store: &mut RowStore,
    row: RowKey<'_>,
    value: &[u8],
) -> Result<(), StoreError> {
    let dot = Dot {
        actor: Actor(1),
        seq: 1,
    };
    store.stage_internal(row, (dot, Hlc::default()), value)
}
