//! Deprecated methods of [`VnodeState`] from a released API. Each only forwards to its replacement.

#![allow(
    missing_docs,
    reason = "these methods need no docs, because each deprecation note names the method to use"
)]

use std::sync::Arc;

use vnode_replica::{Compared, Digests};
use vnode_ring::{Leaves, PartitionId};
use vnode_store::{Batch, Commit, Page, RowKey, Store, StoreError};

use crate::{Guest, Refusal, VnodeState, Written};

impl VnodeState {
    #[deprecated = "use `replica().store()`"]
    pub fn store(&self) -> &dyn Store {
        self.replica().store()
    }

    #[deprecated = "use `replica().actor()`"]
    pub fn actor(&self) -> u64 {
        self.replica().actor()
    }

    #[deprecated = "use `replica().last_commit()`"]
    pub fn last_commit(&self) -> Option<Commit> {
        self.replica().last_commit()
    }

    #[deprecated = "use `replica().committed()`"]
    pub fn committed(&self) -> &Batch {
        self.replica().committed()
    }

    #[deprecated = "use `replica_mut().drop_rows()`"]
    pub fn drop_rows(&mut self, max_rows: usize) -> Result<Page, StoreError> {
        self.replica_mut().drop_rows(max_rows)
    }

    #[deprecated = "use `replica_mut().digest()`"]
    pub fn digest(&mut self, row: RowKey<'_>) -> Result<u64, Refusal> {
        Ok(self.replica_mut().digest(row)?)
    }

    #[deprecated = "use `replica_mut().compare()`"]
    pub fn compare(&mut self, row: RowKey<'_>, digest: u64) -> Result<Compared<'_>, Refusal> {
        Ok(self.replica_mut().compare(row, digest)?)
    }

    #[deprecated = "use `replica_mut().page()`"]
    pub fn page(&mut self, from: &[u8], max_bytes: usize) -> Result<(Batch, Vec<u8>), Refusal> {
        Ok(self.replica_mut().page(from, max_bytes)?)
    }

    #[deprecated = "use `replica_mut().forget()`"]
    pub fn forget(&mut self, row: RowKey<'_>, digest: u64) -> Result<(), Refusal> {
        Ok(self.replica_mut().forget(row, digest)?)
    }

    #[deprecated = "use `replica_mut().reap()`"]
    pub fn reap(&mut self, row: RowKey<'_>, digest: u64) -> Result<(), Refusal> {
        Ok(self.replica_mut().reap(row, digest)?)
    }

    #[deprecated = "use `replica_mut().tombstones()`"]
    pub fn tombstones(
        &mut self,
        range: PartitionId,
        from: &[u8],
        before_ms: u64,
    ) -> Result<(Digests, Vec<u8>), Refusal> {
        Ok(self.replica_mut().tombstones(range, from, before_ms)?)
    }

    #[deprecated = "use `replica_mut().leaves()`"]
    pub fn leaves(&mut self, range: PartitionId) -> Result<Option<&Leaves>, Refusal> {
        Ok(self.replica_mut().leaves(range)?)
    }

    #[deprecated = "use `replica_mut().leaf()`"]
    pub fn leaf(
        &mut self,
        (range, leaf): (PartitionId, u16),
        from: &[u8],
        max_bytes: usize,
    ) -> Result<(Digests, Vec<u8>), Refusal> {
        Ok(self.replica_mut().leaf(range, leaf, from, max_bytes)?)
    }

    #[deprecated = "use `replica_mut().watch_changes()`"]
    pub fn watch_changes(&mut self) {
        self.replica_mut().watch_changes();
    }

    #[deprecated = "use `replica_mut().ignore_changes()`"]
    pub fn ignore_changes(&mut self) {
        self.replica_mut().ignore_changes();
    }

    #[deprecated = "use `replica_mut().take_changed()`"]
    pub fn take_changed(&mut self, max_bytes: usize) -> Result<Option<(Batch, bool)>, Refusal> {
        Ok(self.replica_mut().take_changed(max_bytes)?)
    }

    #[deprecated = "use `replica_mut().confirm_changed()`"]
    pub fn confirm_changed(&mut self) {
        self.replica_mut().confirm_changed();
    }

    #[deprecated = "renamed to `dry_run`"]
    pub fn rehearsal(&self, guest: Arc<Guest>) -> Result<VnodeState, StoreError> {
        self.dry_run(guest)
    }

    #[deprecated = "renamed to `pending_writes`"]
    pub fn rehearsed(&self) -> Result<Written, Refusal> {
        self.pending_writes()
    }
}
