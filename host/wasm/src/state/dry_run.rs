//! Dry runs: a second guest reads a vnode's rows, and its writes are inspected but never stored.
//!
//! A dry-run state has no rows of its own. It borrows those of the serving state for the length of
//! a call, during which the serving guest does not run.

use std::borrow::Cow;
use std::sync::Arc;

use vnode_replica::{cursor, is_command_key, is_internal_key};
use vnode_ring::{Object, ObjectRef};
use vnode_store::{Engine, RowKey, StoreError};

use super::{Lifetime, Lifetimes, VnodeState};
use crate::{Guest, Refusal};

/// The keys that a command wrote, each with its values, latest first. A deleted key has no values.
pub type Written = Vec<(Vec<u8>, Vec<Vec<u8>>)>;

impl VnodeState {
    /// Creates a vnode state in which the writes of `guest` are discarded. The state has no rows of
    /// its own; use [`trade_rows`](Self::trade_rows) to lend it some.
    pub fn dry_run(&self, guest: Arc<Guest>) -> Result<VnodeState, StoreError> {
        let mut state = self.without_rows(guest)?;
        state.txn.replica.set_dry_run();
        Ok(state)
    }

    /// A state with an empty store, for an instance that gets its values in batch frames.
    pub fn without_rows(&self, guest: Arc<Guest>) -> Result<VnodeState, StoreError> {
        let empty =
            Engine::memory().open(&self.txn.placement.service, self.partition().number())?;
        let mut state = VnodeState::new(
            self.txn.values.dry_run(guest),
            self.txn.placement.clone(),
            (self.ring_size(), self.partition()),
            Arc::clone(&self.node),
            empty,
        )?;
        state.log.clone_from(&self.log);
        Ok(state)
    }

    /// Exchanges rows with `other`; see [`Replica::swap_rows`](vnode_replica::Replica::swap_rows).
    pub fn trade_rows(&mut self, other: &mut VnodeState) {
        self.txn.replica.swap_rows(&mut other.txn.replica);
    }

    /// Swaps this state's replica with that of `other`. A dry-run guest's writes are then stored
    /// instead of discarded, until a second call swaps the replicas back.
    pub fn trade_replicas(&mut self, other: &mut VnodeState) {
        std::mem::swap(&mut self.txn.replica, &mut other.txn.replica);
    }

    /// Like [`read_committed`](Self::read_committed), but reads the row from the state `owner`.
    pub fn read_from(
        &mut self,
        owner: &mut VnodeState,
        row: RowKey<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, Refusal> {
        let Some(object) = owner.txn.replica.get(row)? else {
            return Ok(false);
        };
        let life = self
            .txn
            .values
            .read(row.key, object, owner.txn.scope.now_ms, out)?;
        owner.txn.observe(row, life)
    }

    /// The keys that the last typed-interface command has written but not committed, without the
    /// rows of workflows and files.
    pub fn pending_keys(&self) -> Vec<Vec<u8>> {
        let rows = self.txn.writes.rows().keys();
        let keys = rows.map(|at| cursor::row(at).key.to_vec());
        keys.filter(|key| !is_command_key(key)).collect()
    }

    /// The bytes that would be stored if the guest wrote `value` to `key`; `None` for a delete.
    pub fn as_stored(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (_, value) = self.txn.values.stored(key, value)?;
        Ok(value.map(Cow::into_owned))
    }

    /// The uncommitted writes of the last command that used the typed interface.
    pub fn pending_writes(&self) -> Result<Written, Refusal> {
        let writes = self.txn.writes.rows().iter();
        let written =
            writes.map(|(at, write)| Ok((cursor::row(at).key.to_vec(), values(&write.object)?)));
        written.collect()
    }

    /// The writes of the last commit.
    pub fn left(&self) -> Result<Written, Refusal> {
        let changes = self.txn.replica.committed().changes();
        let changes =
            changes.filter(|one| !is_internal_key(one.row.key) || is_command_key(one.row.key));
        let written = changes.map(|one| {
            Ok((
                one.row.key.to_vec(),
                one.object.map_or(Ok(Vec::new()), values)?,
            ))
        });
        written.collect()
    }

    /// The lifetimes of the [pending writes](Self::pending_writes) that have a deadline.
    pub fn pending_lifetimes(&self) -> Lifetimes {
        let writes = self.txn.writes.rows().iter();
        lifetimes(writes.map(|(at, write)| (cursor::row(at).key, write.object.as_slice())))
    }

    /// The expiry deadlines of the rows that the last commit wrote. Rows without a deadline are
    /// omitted.
    pub fn committed_lifetimes(&self) -> Lifetimes {
        let changes = self.txn.replica.committed().changes();
        lifetimes(changes.filter_map(|change| Some((change.row.key, change.object?))))
    }
}

/// The values of an encoded object, latest first.
fn values(object: &[u8]) -> Result<Vec<Vec<u8>>, Refusal> {
    let object = Object::decode(object)?;
    Ok(object.live().map(<[u8]>::to_vec).collect())
}

fn lifetimes<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Lifetimes {
    let lifetime = |(key, object): (&[u8], &[u8])| {
        let deadline_ms = ObjectRef::parse(object).ok()?.deadlines().max()?;
        Some((key.to_vec(), Lifetime::Until(deadline_ms)))
    };
    rows.filter_map(lifetime).collect()
}
