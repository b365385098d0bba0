//! The methods of a replica in strong mode: its log, catching up, and stored replies.

use std::time::Instant;

use vnode_ring::strong::{self, Installed, Page, Position, Rows, Span};
use vnode_store::{Changes, RowKey, StoreError};

use super::Replica;
use crate::overwrite::{self, REMOVALS_MAX};
use crate::trees::{Hashing, Trees};
use crate::{Memo, ReplicaError, log};

impl Rows for Replica {
    fn install(
        &mut self,
        batches: &[strong::Batch],
        page: &Page,
        position: Option<Position>,
    ) -> Installed {
        let Replica {
            rows, indexes, log, ..
        } = self;
        if !page.spans.is_empty() {
            indexes
                .trees
                .expire_unless_used(rows.backend().stats().bytes);
        }
        overwrite::install(rows, log, indexes, batches, page, position)
    }

    fn summarize(&mut self) -> Option<Vec<u8>> {
        overwrite::summarize(&mut self.rows, &mut self.indexes.trees)
    }

    fn compare(&mut self, summary: &[u8]) -> Option<Vec<Span>> {
        overwrite::compare(&mut self.rows, &mut self.indexes.trees, summary)
    }

    fn read_page(&mut self, spans: &mut Vec<Span>) -> Option<Page> {
        overwrite::read_page(&mut self.rows, spans)
    }
}

impl Replica {
    /// Switches the replica to strong consistency, and returns its stored position in the
    /// replication log.
    pub fn open_log(&mut self, cluster: u64) -> Result<Option<Position>, StoreError> {
        let position = self.log.open(&mut self.rows, cluster)?;
        self.indexes.trees = Trees::new(self.ring_size(), Hashing::Strong);
        self.set_replicas(1);
        Ok(position)
    }

    /// Switches to causal mode, as on a node that joins a cluster where its service is causal.
    pub fn close_log(&mut self) -> Result<(), StoreError> {
        self.log.close(&mut self.rows)?;
        self.indexes.trees = Trees::new(self.ring_size(), Hashing::Causal);
        self.commit().map(drop)
    }

    /// The log position in the store. The outer `None` means that the replica has never been in
    /// strong mode.
    pub fn stored_position(
        &mut self,
        cluster: u64,
    ) -> Result<Option<Option<Position>>, StoreError> {
        log::stored_position(&mut self.rows, cluster)
    }

    /// Stages a log position, which is committed atomically with the staged rows.
    pub fn stage_position(
        &mut self,
        cluster: u64,
        position: Option<Position>,
    ) -> Result<(), StoreError> {
        log::stage_position(&mut self.rows, cluster, position)
    }

    /// Records that the resize targets have all rows, for [`salvage`](crate::salvage).
    #[doc(hidden)]
    pub fn mark_copied(&mut self) -> Result<(), StoreError> {
        let (position, marker) = (self.rows.position_row(), self.rows.copied_row());
        if self.rows.get(position)?.is_some() && !matches!(self.rows.get(marker), Ok(Some(_))) {
            self.roll_back();
            log::stage_local(&mut self.rows, marker, b"")?;
            self.commit_locally()?;
        }
        Ok(())
    }

    /// Sets the term in which commands commit. With `None`, commands cannot commit.
    pub fn set_term(&mut self, term: Option<u64>) {
        self.log.set_term(term);
    }

    /// Whether [`take_written`](Self::take_written) would return any log entries.
    pub fn has_written(&self) -> bool {
        self.log.has_written()
    }

    /// Takes the log entries that commands have committed since the last call.
    pub fn take_written(&mut self) -> impl Iterator<Item = strong::Batch> {
        self.log.take_written()
    }

    /// The stored rows that a follower reads when it applies these log entries.
    #[doc(hidden)]
    pub fn rows_read_by<'a>(
        &self,
        batches: &'a [strong::Batch],
    ) -> impl Iterator<Item = RowKey<'a>> + use<'a> {
        let reads_all = self.indexes.read_replaced_rows() || !self.log.is_followed_by(batches);
        batches.iter().flat_map(move |batch| {
            Changes::new(&batch.rows)
                .filter(move |change| reads_all || !overwrite::creates_row(batch.position, change))
                .map(|change| change.row)
        })
    }

    /// Reads a stored reply.
    pub fn recall(&mut self, memo: &Memo) -> Result<Option<&[u8]>, StoreError> {
        self.rows.get_internal(memo.row())
    }

    /// Whether a stored reply may be in a row other than its [slot](Memo::slot).
    #[doc(hidden)]
    #[inline]
    pub fn may_have_legacy_memos(&self) -> bool {
        self.indexes.legacy_memos.may_exist
    }

    /// Adds the reply for an idempotency token to the next commit. `now` is the monotonic time.
    pub fn stage_memo(
        &mut self,
        memo: &Memo,
        reply: &[u8],
        now: Instant,
    ) -> Result<(), StoreError> {
        if self.is_dry_run() {
            return Ok(());
        }
        let legacy = &mut self.indexes.legacy_memos;
        self.log
            .stage_memo(&mut self.rows, legacy, memo, reply, now)
    }

    /// A span that covers this strong replica's entire hash range.
    pub fn whole_range(&self) -> Span {
        overwrite::whole_range(&self.rows)
    }

    /// Stages the rows of `batches` and `page` that belong to this replica's range, and the removal
    /// of all other local rows in the page's spans. If there are too many removals for one commit,
    /// stages only some of the removals and returns false.
    pub fn stage_overwrite(
        &mut self,
        batches: &[strong::Batch],
        page: &Page,
    ) -> Result<bool, ReplicaError> {
        overwrite::stage(&mut self.rows, (batches, false), page)
    }

    /// Stores values that were migrated to a new schema, skipping rows that have changed since they
    /// were read. Migration changes no digest or log position, so each copy migrates independently.
    pub fn rewrite(&mut self, rows: &[u8]) -> Result<(), ReplicaError> {
        overwrite::stage_migrated(&mut self.rows, rows)?;
        Ok(self.commit_locally().map(drop)?)
    }

    /// Removes one batch of rows from a strong replica that this node no longer needs. Returns
    /// whether the replica is now empty.
    pub fn discard_copy(&mut self) -> Result<bool, StoreError> {
        if self.log.has_position() {
            self.roll_back();
            self.log
                .commit_at(&mut self.rows, &mut self.indexes, None)?;
        }
        Ok(self.store().stats().bytes == 0
            || self.drop_rows(REMOVALS_MAX)? == vnode_store::Page::Last)
    }

    /// Removes one batch of rows that lie outside this replica's range. Such rows are left over
    /// from when the service was causal.
    pub fn discard_surplus(&mut self) -> Result<(), StoreError> {
        *self.rows.staged_mut() = overwrite::surplus_removals(&mut self.rows)?;
        self.commit_locally()?;
        self.check_surplus();
        Ok(())
    }
}
