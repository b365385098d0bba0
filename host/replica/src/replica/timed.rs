//! The `Replica` methods for work that follows a command: tasks, notifications and row expiry.

use std::mem;
use std::sync::Arc;

use vnode_ring::PartitionId;
use vnode_store::{Page, RowKey, StoreError};

use super::Replica;
use crate::history::Source;
use crate::tasks::{
    self, Agenda, Deferred, HoldStep, Kind, Listing, Publication, Receipt, Settlement, StoredTask,
    TaskId, TaskVersion, Ticket,
};
use crate::{ExpirySchedule, ReplicaError, Watcher};

impl Replica {
    /// Sets the timer schedule that this replica notifies of the tasks it writes from now on.
    pub fn report_tasks_to(&mut self, agenda: Arc<Agenda>) {
        self.indexes.tasks.report_to(agenda);
    }

    /// Stages the timers, messages and HTTP requests that a command created. `of` is a pair: the
    /// hash of the command's tag, and the task that triggered the command, if any. That task is
    /// marked as succeeded, unless the command replaced or cancelled it.
    pub fn stage_deferred(
        &mut self,
        of: (u64, Option<TaskVersion>),
        deferred: &[Deferred],
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        self.tasks().stage_caused(of, None, deferred, now_ms)
    }

    /// Runs `stage` as if the service had no storage quota.
    #[doc(hidden)]
    pub fn without_quota<T>(&mut self, stage: impl FnOnce(&mut Replica) -> T) -> T {
        let gate = self.rows.set_gate(Arc::default());
        let staged = stage(self);
        self.rows.set_gate(gate);
        staged
    }

    /// Stages the outcome of a task, unless its row has changed since `version`.
    pub fn stage_settlement(
        &mut self,
        version: TaskVersion,
        settlement: Settlement,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        self.tasks()
            .stage_settlement(version, settlement, (now_ms, 0))
    }

    /// Stages the start, renewal or end of a backup's pause of message delivery. Returns false if
    /// the pause to renew no longer exists, or if the range has too many pauses to start another.
    pub fn stage_hold(
        &mut self,
        range: PartitionId,
        (id, step): (u64, HoldStep),
        now_ms: u64,
    ) -> Result<bool, ReplicaError> {
        if step == HoldStep::End {
            self.indexes.tasks.agenda().of(Kind::Message).add(range, 0);
        }
        tasks::stage_hold(&mut self.rows, range, (id, step), now_ms)
    }

    /// Checks whether a message to the tag with this hash is a duplicate, or was overtaken by a
    /// later message. If so, returns the result to send without running the message's command.
    /// Returns `None` if the command has to run.
    pub fn earlier_receipt(
        &mut self,
        hash: u64,
        ticket: &Ticket,
    ) -> Result<Option<Receipt>, ReplicaError> {
        self.tasks().earlier_receipt(hash, ticket)
    }

    /// Stages the result of an attempt to deliver a message, so that duplicates can be detected.
    /// Does nothing on a causal replica.
    pub fn stage_receipt(
        &mut self,
        (hash, ticket): (u64, &Ticket),
        receipt: &Receipt,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        self.tasks().stage_receipt((hash, ticket), receipt, now_ms)
    }

    /// Whether a task's row still has this version.
    pub fn has_task(&mut self, version: TaskVersion) -> Result<bool, ReplicaError> {
        tasks::has_task(&mut self.rows, version)
    }

    /// Returns the task with this id and the size of its row, if the task exists.
    pub fn stored_task(&mut self, id: TaskId) -> Result<Option<(StoredTask, usize)>, ReplicaError> {
        tasks::stored_task(&mut self.rows, id)
    }

    /// Whether the last commit changed a task or stored the receipt of a message.
    pub fn has_committed_tasks(&self) -> bool {
        tasks::are_changed_by(self.committed())
    }

    /// Whether the store has any task or private row. Scans until it finds the first.
    pub fn holds_uncounted(&mut self) -> Result<bool, ReplicaError> {
        tasks::holds_uncounted(&mut self.rows)
    }

    /// The number of indexed tasks in a tag's queue, including dead letters.
    pub fn queue_len(&self, hash: u64, kind: Kind, queue: u64) -> usize {
        self.indexes
            .tasks
            .queue_len(self.ring_size(), hash, kind, queue)
    }

    /// Whether the tag with this hash may have a backlog of messages, because a backup paused their
    /// delivery.
    pub fn is_behind(&self, hash: u64) -> bool {
        self.indexes.tasks.is_behind(self.ring_size(), hash)
    }

    /// Returns the next tasks that may run at `now_ms`. A returned task is not returned again for
    /// `lease_ms`, unless its row changes.
    pub fn take_tasks(
        &mut self,
        (range, kind): (PartitionId, Kind),
        now_ms: u64,
        lease_ms: u64,
    ) -> Result<Listing, ReplicaError> {
        self.indexes
            .tasks
            .take(&mut self.rows, (range, kind), now_ms, lease_ms)
    }

    /// The next dead letters, in the order of their ids.
    pub fn dead_letters(
        &mut self,
        range: PartitionId,
        after: Option<TaskId>,
    ) -> Result<Listing, ReplicaError> {
        self.indexes
            .tasks
            .dead_letters(&mut self.rows, range, after)
    }

    /// Buffers the pub/sub messages that a committed command has published.
    pub fn note_published(&mut self, deferred: &[Deferred]) {
        for one in deferred {
            if let Deferred::Publish(publication) = one {
                self.published.push(publication.clone());
            }
        }
    }

    /// Takes the pub/sub messages buffered by [`note_published`](Self::note_published).
    pub fn take_published(&mut self) -> Vec<Publication> {
        mem::take(&mut self.published)
    }

    /// Registers a one-shot watch on the tag with this hash. Its next change is reported to the
    /// [`Agenda`].
    pub fn watch(&mut self, hash: u64) {
        self.watch_for(hash, Watcher::EVERY);
    }

    /// Like [`watch`](Self::watch), on behalf of one node.
    #[doc(hidden)]
    pub fn watch_for(&mut self, hash: u64, watcher: Watcher) {
        if !self.is_dry_run() {
            self.indexes.watch(hash, watcher);
        }
    }

    /// Sets the schedule to which this replica adds the expiry deadlines of future writes.
    pub fn schedule_expiry_in(&mut self, schedule: Arc<ExpirySchedule>) {
        self.indexes.expiry.schedule_in(schedule);
    }

    /// Records that a command read a committed row and found it expired.
    pub fn saw_expired(&mut self, row: RowKey<'_>) -> Result<(), StoreError> {
        self.indexes.expiry.saw_expired(&mut self.rows, row)
    }

    /// Removes the rows that commands [found expired](Self::saw_expired), in a separate commit
    /// before the staged changes. A row is skipped if it has changed since, or has a staged change.
    pub fn remove_expired(&mut self) -> Result<(), StoreError> {
        if !self.indexes.expiry.has_seen() {
            return Ok(());
        }
        let removals = self.indexes.expiry.take_removals(&mut self.rows)?;
        if removals.is_empty() {
            return Ok(());
        }
        let (rows, staged) = (
            removals.len(),
            mem::replace(self.rows.staged_mut(), removals),
        );
        self.history().append_as(Source::Expiry)?;
        *self.rows.staged_mut() = staged;
        self.indexes.expiry.count(rows);
        Ok(())
    }

    /// Runs one step of the scan that frees the rows expired by `now_ms`. The final step returns
    /// [`Page::Last`] and schedules the next scan. After an error, the caller must schedule the
    /// next scan.
    pub fn sweep_expired(&mut self, now_ms: u64) -> Result<Page, StoreError> {
        let expiry = &mut self.indexes.expiry;
        let step = expiry.scan(&mut self.rows, now_ms)?;
        expiry.stage(&mut self.rows, &step, now_ms)?;
        if self.rows.is_strong() {
            self.remove_expired()?;
        } else {
            let rows = self.rows.staged().len();
            self.commit_locally()?;
            self.indexes.expiry.count(rows);
        }
        Ok(self.indexes.expiry.advance(self.rows.partition(), step))
    }
}
