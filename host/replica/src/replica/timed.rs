//! The `Replica` methods for work that follows a command: tasks, notifications and row expiry.

use std::mem;
use std::sync::Arc;

use vnode_protocol::trace_context::EncodedContext;
use vnode_ring::PartitionId;
use vnode_ring::strong::encode;
use vnode_store::{Page, RowKey, StoreError};

use super::Replica;
use crate::history::Source;
use crate::tasks::{
    self, Agenda, Cause, Census, Chain, CleanupStep, Deferred, HoldStep, Kind, Listing,
    Publication, Receipt, Settlement, StoredTask, TaskId, TaskVersion, TaskWriter, Ticket,
};
use crate::{ExpirySchedule, ReplicaError, Watcher};

impl Replica {
    fn task_writer(&mut self) -> TaskWriter<'_> {
        TaskWriter::new(&mut self.rows, self.indexes.tasks.agenda())
    }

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
        self.stage_caused(of, None, deferred, now_ms)
    }

    /// Like [`stage_deferred`](Self::stage_deferred), but also takes the identity of the message
    /// that triggered the command, if any.
    #[doc(hidden)]
    pub fn stage_caused(
        &mut self,
        (hash, ran_for): (u64, Option<TaskVersion>),
        cause: Option<Cause>,
        deferred: &[Deferred],
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        let lineage = (cause, self.trace, self.chain);
        self.task_writer()
            .stage_caused((hash, ran_for), lineage, deferred, now_ms)
    }

    /// Runs `stage` as if the service had no storage quota.
    #[doc(hidden)]
    pub fn without_quota<T>(&mut self, stage: impl FnOnce(&mut Replica) -> T) -> T {
        let gate = self.rows.set_gate(Arc::default());
        let staged = stage(self);
        self.rows.set_gate(gate);
        staged
    }

    /// Makes the dispatcher check whether the calls that workflows have begun by now are withdrawn.
    #[doc(hidden)]
    pub fn note_cancellation(&self, now_ms: u64) {
        self.indexes.tasks.agenda().note_cancellation(now_ms);
    }

    /// Sets the span that the messages and requests staged from now on continue.
    #[doc(hidden)]
    pub fn set_trace(&mut self, trace: Option<EncodedContext>) {
        self.trace = trace;
    }

    /// Sets the chain that the tasks staged from now on continue.
    #[doc(hidden)]
    pub fn set_chain(&mut self, chain: Option<Chain>) {
        self.chain = chain;
    }

    /// Stages the outcome of a task, unless its row has changed since `version`.
    pub fn stage_settlement(
        &mut self,
        version: TaskVersion,
        settlement: Settlement,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        self.stage_settlement_with_delay(version, settlement, (now_ms, 0))
    }

    /// Like [`stage_settlement`](Self::stage_settlement), with a minimum retry delay for a failed
    /// task.
    #[doc(hidden)]
    pub fn stage_settlement_with_delay(
        &mut self,
        version: TaskVersion,
        settlement: Settlement,
        (now_ms, delay_min_ms): (u64, u64),
    ) -> Result<(), ReplicaError> {
        self.task_writer()
            .stage_settlement(version, settlement, (now_ms, delay_min_ms))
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
        tasks::earlier_receipt(&mut self.rows, hash, ticket)
    }

    /// Like [`earlier_receipt`](Self::earlier_receipt), for the call of a workflow.
    #[doc(hidden)]
    pub fn earlier_reply(
        &mut self,
        hash: u64,
        ticket: &Ticket,
    ) -> Result<Option<Result<Vec<u8>, String>>, ReplicaError> {
        tasks::earlier_receipt(&mut self.rows, hash, ticket)
    }

    /// Like [`stage_receipt`](Self::stage_receipt), for the call of a workflow.
    #[doc(hidden)]
    pub fn stage_reply(
        &mut self,
        (hash, ticket): (u64, &Ticket),
        reply: &Result<Vec<u8>, String>,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        tasks::stage_receipt(&mut self.rows, (hash, ticket), reply, now_ms)
    }

    /// Whether a backup in progress needs this task to stay, although it has been delivered.
    #[doc(hidden)]
    pub fn must_keep(&mut self, task: TaskId) -> Result<bool, ReplicaError> {
        Ok(task.kind == Kind::Message && tasks::keeps_delivered(&mut self.rows, task.hash)?)
    }

    /// See [`NodeState::is_stale`](tasks::NodeState::is_stale).
    #[doc(hidden)]
    pub fn is_stale(&self, begun_ms: u64) -> bool {
        let node = self.indexes.tasks.agenda().node();
        node.is_some_and(|node| node.is_stale(begun_ms))
    }

    /// See [`NodeState::is_congested`](tasks::NodeState::is_congested). Never true in a dry run.
    #[doc(hidden)]
    pub fn is_congested(&self, channel: &[u8]) -> bool {
        let node = self.indexes.tasks.agenda().node();
        node.is_some_and(|node| node.is_congested(channel))
    }

    /// Stages one step of a range's cleanup, and returns the encoded answer.
    #[doc(hidden)]
    pub fn stage_cleanup(
        &mut self,
        range: PartitionId,
        step: &CleanupStep,
        now_ms: u64,
    ) -> Result<Vec<u8>, ReplicaError> {
        let rows = &mut self.rows;
        Ok(match step {
            CleanupStep::Outboxes(from) => {
                encode(&self.indexes.tasks.outboxes(rows, range, *from)?)
            }
            CleanupStep::Find { after, before_ms } => {
                encode(&tasks::find_records(rows, (range, after), *before_ms)?)
            }
            CleanupStep::Remove { records, before_ms } => {
                tasks::stage_record_removals(rows, records, (*before_ms, now_ms))?;
                Vec::new()
            }
        })
    }

    /// Stages the result of an attempt to deliver a message, so that duplicates can be detected.
    /// Does nothing on a causal replica.
    pub fn stage_receipt(
        &mut self,
        (hash, ticket): (u64, &Ticket),
        receipt: &Receipt,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        tasks::stage_receipt(&mut self.rows, (hash, ticket), receipt, now_ms)
    }

    /// Whether a task's row still has this version.
    pub fn has_task(&mut self, version: TaskVersion) -> Result<bool, ReplicaError> {
        tasks::has_task(&mut self.rows, version)
    }

    /// Returns the task with this id and the size of its row, if the task exists.
    pub fn stored_task(&mut self, id: TaskId) -> Result<Option<(StoredTask, usize)>, ReplicaError> {
        tasks::stored_task(&mut self.rows, id)
    }

    /// The identity of a task and the span that it continues; `None` if the task does not exist.
    #[doc(hidden)]
    pub fn task_lineage(
        &mut self,
        id: TaskId,
    ) -> Result<Option<(u64, Option<EncodedContext>)>, ReplicaError> {
        tasks::task_lineage(&mut self.rows, id)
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

    /// Advances the scan that indexes a range's tasks by one step. Returns the task counts, or
    /// `None` if the index is still incomplete.
    #[doc(hidden)]
    pub fn census(&mut self, range: PartitionId) -> Result<Option<Census>, ReplicaError> {
        self.indexes.tasks.census(&mut self.rows, range)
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
        self.append_as(Source::Expiry)?;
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
