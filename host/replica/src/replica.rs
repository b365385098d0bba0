//! The [`Replica`] type, which owns the parts of a replica and connects them.
//!
//! This file has the methods that a command uses to read, stage and commit rows. The others are in
//! `exchange` (other replicas and backups), `strong` (the log) and `timed` (tasks and expiry).
//! Many of them are released, and only forward. New operations belong to a part that callers
//! borrow, such as [`Replica::tasks`] or [`Replica::history`].

mod atomic;
mod exchange;
mod past;
mod strong;
mod timed;

use std::sync::Arc;

use vnode_ring::{Dot, Hlc, PartitionId, RingSize};
use vnode_store::{
    Batch, Commit, Liveness, Load, Mark, Misses, Page, RowKey, Scan, Store, StoreError, Visit,
};

use self::past::{History, Recorder};
use crate::entities::Entities;
use crate::files::FileRows;
use crate::history::Timeline;
use crate::indexes::Indexes;
use crate::ledger::Ledger;
use crate::log::StrongLog;
use crate::rows::RowStore;
use crate::tasks::{Agenda, Lineage, Publication, Tasks};
use crate::{
    KeyCounter, RangeCounters, RangeOperation, ReplicaError, Stamp, StorageGate, Update, internal,
};

/// The rows of one partition of one service.
///
/// Reads see committed rows only, so stage at most one change of a row between two commits.
pub struct Replica {
    rows: RowStore,
    indexes: Indexes,
    log: StrongLog,
    recorder: Recorder,
    range_counters: Option<Arc<RangeCounters>>,
    /// The pub/sub messages that the last command published.
    published: Vec<Publication>,
    lineage: Lineage,
    ledger: Option<Box<Ledger>>,
}

impl Replica {
    /// Creates the replica of `partition`, backed by `store`. `n` is the replication factor.
    pub fn new(
        ring_size: RingSize,
        partition: PartitionId,
        n: u16,
        store: Box<dyn Store>,
    ) -> Result<Replica, StoreError> {
        Ok(Replica {
            indexes: Indexes::new(ring_size, partition, store.stats().bytes > 0),
            rows: RowStore::new(ring_size, partition, n, store)?,
            log: StrongLog::default(),
            recorder: Recorder::default(),
            range_counters: None,
            published: Vec::new(),
            lineage: Lineage::default(),
            ledger: None,
        })
    }

    /// The timers, messages and requests.
    #[doc(hidden)]
    #[inline]
    pub fn tasks(&mut self) -> Tasks<'_> {
        Tasks {
            store: &mut self.rows,
            queues: &mut self.indexes.tasks,
            lineage: &mut self.lineage,
        }
    }

    /// The entities, and the jobs that visit them.
    #[doc(hidden)]
    pub fn entities(&mut self) -> Entities<'_> {
        Entities {
            store: &mut self.rows,
            spans: &mut self.indexes.empty_spans,
            ledger: self.ledger.as_deref(),
            queues: &mut self.indexes.tasks,
            lineage: &mut self.lineage,
        }
    }

    /// The rows of files at one hash, for a request with this time.
    #[doc(hidden)]
    pub fn files(&mut self, hash: u64, now_ms: u64) -> FileRows<'_> {
        FileRows {
            store: &mut self.rows,
            hash,
            now_ms,
        }
    }

    /// The records of earlier commits.
    #[doc(hidden)]
    #[inline]
    pub fn history(&mut self) -> History<'_> {
        History {
            recorder: &mut self.recorder,
            rows: &mut self.rows,
            indexes: &mut self.indexes,
            log: &mut self.log,
        }
    }

    /// The service's link to its task dispatcher and its node. A dry run has no node.
    #[doc(hidden)]
    pub fn agenda(&self) -> &Agenda {
        self.indexes.tasks.agenda()
    }

    /// The service's era of history.
    #[doc(hidden)]
    #[inline]
    pub fn timeline(&self) -> &Timeline {
        &self.recorder.timeline
    }

    /// The size of the ring.
    #[inline]
    pub fn ring_size(&self) -> RingSize {
        self.rows.ring_size()
    }

    /// The partition that stores the rows.
    #[inline]
    pub fn partition(&self) -> PartitionId {
        self.rows.partition()
    }

    /// The store, for statistics and prefetching.
    #[inline]
    pub fn store(&self) -> &dyn Store {
        self.rows.backend()
    }

    /// The actor in the dots of this replica's writes.
    #[inline]
    pub fn actor(&self) -> u64 {
        self.rows.writer().actor()
    }

    /// The dot (unique write id) that was reserved when the replica was opened. No other replica
    /// gets the same dot, and neither does this replica when it is reopened.
    pub fn first_dot(&self) -> vnode_store::Dot {
        self.rows.first_dot()
    }

    /// The encoded object of a row, which may be a tombstone.
    #[inline]
    pub fn get(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError> {
        self.rows.get(row)
    }

    /// Visits one page of rows in ring order, without the history.
    pub fn scan(&mut self, scan: &Scan<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError> {
        self.rows.scan_current(scan, visit)
    }

    /// Visits the rows that have the hash of `before` and a lower key, highest first.
    pub fn scan_back(
        &mut self,
        before: RowKey<'_>,
        visit: &mut Visit<'_>,
    ) -> Result<Page, StoreError> {
        self.rows.backend_mut().scan_back(before, visit)
    }

    /// The object that a row will have after the next commit.
    pub fn get_staged(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError> {
        self.rows.get_staged(row)
    }

    /// Whether any read may have to wait for the disk.
    pub fn has_cold_rows(&mut self) -> bool {
        self.misses().is_some()
    }

    /// Makes reads fail instead of blocking on the disk, until [`take_misses`](Self::take_misses)
    /// is called. Returns false if no read could need the disk.
    pub fn defer_misses(&mut self) -> bool {
        self.misses().map(Misses::defer).is_some()
    }

    /// The number of reads that have failed because they needed the disk.
    pub fn count_misses(&mut self) -> usize {
        self.misses().map_or(0, |misses| misses.count())
    }

    /// Allows reads to block on the disk again. If any reads failed while blocking was disallowed,
    /// returns the data that must be loaded from disk for them.
    pub fn take_misses(&mut self) -> Vec<Load> {
        self.misses().map(Misses::take).unwrap_or_default()
    }

    fn misses(&mut self) -> Option<&mut Misses> {
        self.rows.backend_mut().misses()
    }

    /// Loads a row into the cache. Errors are ignored; the next read of the row reports them.
    pub fn touch(&mut self, row: RowKey<'_>) {
        if !self.store().is_cached(row) {
            drop(self.get(row));
        }
    }

    /// The number of live rows in `range`, if it is known without a scan.
    pub fn live_rows(&self, range: PartitionId) -> Option<u64> {
        let holdings = self.rows.holdings();
        match holdings.holds_one_range() && range == self.partition() {
            true => Some(self.store().stats().live),
            // A strong replica does not keep its hash tree up to date, so the tree's row count
            // cannot be used.
            false if self.rows.is_strong() || self.is_dry_run() && holdings.n() == 1 => None,
            false => self.indexes.trees.live_rows(range),
        }
    }

    /// The key counter of a range, created on first use. Each call advances the scan that counts
    /// the range's keys by one step.
    pub fn count_keys(&mut self, range: PartitionId) -> Result<Arc<KeyCounter>, StoreError> {
        let (known_keys, range) = (self.live_rows(range), (self.ring_size(), range));
        self.indexes
            .key_counters
            .count(self.rows.backend_mut(), range, known_keys)
    }

    /// Sets the counters in which this replica counts its range reads and deletes. Dry-run replicas
    /// are not given counters.
    pub fn count_ranges_in(&mut self, counters: Arc<RangeCounters>) {
        self.range_counters = Some(counters);
    }

    /// Makes the replica refuse new data while its service is at its storage quota.
    #[doc(hidden)]
    pub fn limit_storage_by(&mut self, gate: Arc<StorageGate>) {
        self.rows.set_gate(gate);
    }

    /// Whether the store and the service's quota have room for a row of this size.
    #[doc(hidden)]
    #[inline]
    pub fn has_room(&self, row: RowKey<'_>, bytes: usize) -> bool {
        self.rows.check_room(row, bytes).is_ok()
    }

    /// Counts one call that examined `examined` rows and returned or deleted `rows` of them.
    pub fn count_range(&self, operation: RangeOperation, rows: usize, examined: usize) {
        if let Some(counters) = &self.range_counters {
            counters.count(operation, rows, examined);
        }
    }

    /// Returns the version of a row that `WATCH` compares. If `whole_tag` is true, the version
    /// covers all rows with the same hash.
    pub fn stamp(&mut self, row: RowKey<'_>, whole_tag: bool) -> Stamp {
        self.indexes
            .stamps
            .stamp(self.rows.first_dot(), row, whole_tag)
    }

    /// The version of all that a command on this entity can read.
    #[doc(hidden)]
    pub fn entity_stamp(&mut self, entity: u64) -> Stamp {
        self.indexes.stamps.of_entity(self.rows.first_dot(), entity)
    }

    /// Makes every entity count as changed.
    #[doc(hidden)]
    pub fn forget_entity_stamps(&mut self) {
        self.indexes.stamps.forget_entities();
    }

    /// Allocates the dot for a version that the caller builds itself.
    pub fn next_dot(&mut self) -> Result<Dot, StoreError> {
        self.rows.next_dot()
    }

    /// Returns a hybrid logical clock timestamp that is later than `seen`. For callers that build
    /// an object's version themselves.
    pub fn tick(&mut self, seen: Option<Hlc>, now_ms: u64) -> Hlc {
        self.rows.writer_mut().tick(seen, now_ms)
    }

    /// Encodes the object that a row would have after `update`, without staging it. If the caller
    /// has its own uncommitted object for the row, it passes that as `pending`, which is used
    /// instead of the stored object.
    ///
    /// Returns `None` if the update deletes a key that has no value.
    pub fn successor(
        &mut self,
        row: RowKey<'_>,
        pending: Option<&[u8]>,
        update: Update<'_>,
    ) -> Result<Option<(Vec<u8>, Liveness)>, ReplicaError> {
        self.rows.successor(row, pending, update)
    }

    /// Like [`successor`](Self::successor), for an internal row.
    #[doc(hidden)]
    pub fn internal_successor(
        &mut self,
        (row, pending): (RowKey<'_>, Option<&[u8]>),
        value: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<Option<(Vec<u8>, Liveness)>, ReplicaError> {
        let update = Update {
            value,
            schema: internal::SCHEMA,
            now_ms,
        };
        let next = self.rows.successor(row, pending, update)?;
        Ok(next.map(|(object, _)| (object, internal::UNCOUNTED)))
    }

    /// The value in the object of an internal row.
    #[doc(hidden)]
    pub fn internal_value<'a>(key: &[u8], object: &'a [u8]) -> Option<&'a [u8]> {
        internal::version(key, object)?.value
    }

    /// Whether the replica belongs to a causal service. A dry run does not know.
    #[doc(hidden)]
    pub fn is_causal(&self) -> bool {
        !self.rows.is_strong() && !self.is_dry_run()
    }

    /// Stages an update of a row, encoding it directly into the batch.
    pub fn stage(&mut self, row: RowKey<'_>, update: Update<'_>) -> Result<(), ReplicaError> {
        self.indexes.trees.prefetch_leaf(row.hash);
        self.rows.stage(row, update)
    }

    /// Stages a local write that is already encoded.
    pub fn stage_object(
        &mut self,
        row: RowKey<'_>,
        object: &[u8],
        live: Liveness,
    ) -> Result<(), StoreError> {
        self.stage_objects(std::iter::once((row, object, live)))
    }

    /// Stages all writes of a command. A full store accepts the writes only if they do not increase
    /// the total size of the values.
    #[doc(hidden)]
    pub fn stage_objects<'a>(
        &mut self,
        writes: impl Iterator<Item = (RowKey<'a>, &'a [u8], Liveness)> + Clone,
    ) -> Result<(), StoreError> {
        self.rows.stage_objects(writes)
    }

    /// Stages a write that restores a row to the values of the object `earlier`, including
    /// siblings. If `earlier` has no values, the row is deleted. Returns false and stages nothing
    /// unless the row still has the digest `expected`.
    ///
    /// The values get new dots, so they replace the current ones on every replica.
    pub fn restore(
        &mut self,
        row: RowKey<'_>,
        expected: u64,
        earlier: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<bool, ReplicaError> {
        self.rows.restore(row, expected, earlier, now_ms)
    }

    /// Returns a savepoint in the staged changes, to which [`unstage`](Self::unstage) can roll
    /// back.
    #[inline]
    pub fn mark(&self) -> Mark {
        self.rows.staged().mark()
    }

    /// Discards what was staged after `mark`.
    #[inline]
    pub fn unstage(&mut self, mark: Mark) {
        self.rows.staged_mut().truncate(mark);
    }

    /// Discards the change of `row` that was staged before `mark`. Returns the adjusted mark.
    #[inline]
    pub fn unstage_row(&mut self, row: RowKey<'_>, mark: Mark) -> Mark {
        self.rows.staged_mut().forget(row, mark)
    }

    /// Discards all staged changes.
    #[inline]
    pub fn roll_back(&mut self) {
        self.history().roll_back();
    }

    /// Applies the staged changes atomically. Returns `None` if there are none, or in a dry run.
    pub fn commit(&mut self) -> Result<Option<Commit>, StoreError> {
        if !self.rows.is_strong() || self.rows.staged().is_empty() {
            self.recorder.calls.clear();
            return self.commit_locally();
        }
        self.remove_expired()?;
        self.history().append()
    }

    /// Like [`commit`](Self::commit), but adds no log entry, even in strong mode.
    pub fn commit_locally(&mut self) -> Result<Option<Commit>, StoreError> {
        self.rows.commit(&mut self.indexes)
    }

    /// The last commit since the replica was opened. Commits from before it was opened are already
    /// durable.
    #[inline]
    pub fn last_commit(&self) -> Option<Commit> {
        self.rows.last_commit()
    }

    /// How many commits have deleted private rows since the replica was opened.
    pub fn private_deletions(&self) -> u64 {
        self.indexes.private_deletions()
    }

    /// Looks for the row with the order of the databases. Later commits keep the result current.
    #[doc(hidden)]
    pub fn find_database_order(&mut self, row: RowKey<'_>) -> Result<(), StoreError> {
        self.indexes.has_database_order = self.rows.get(row)?.is_some();
        Ok(())
    }

    /// Whether a committed row may have an order of the databases.
    #[doc(hidden)]
    #[inline]
    pub fn has_database_order(&self) -> bool {
        self.indexes.has_database_order
    }

    /// The changes of the last commit.
    #[inline]
    pub fn committed(&self) -> &Batch {
        self.rows.committed()
    }

    /// Removes up to `max_rows` rows without leaving tombstones.
    pub fn drop_rows(&mut self, max_rows: usize) -> Result<Page, StoreError> {
        self.indexes.clear();
        self.rows.backend_mut().drop_rows(max_rows)
    }

    /// Makes this a dry-run replica, which commits nothing and consumes none of its store's write
    /// sequence numbers.
    pub fn set_dry_run(&mut self) {
        self.rows.writer_mut().set_dry_run();
    }

    /// Whether this is a dry-run replica.
    #[inline]
    pub fn is_dry_run(&self) -> bool {
        self.rows.writer().is_dry_run()
    }

    /// Swaps this replica's rows with those of `other`; a second call swaps them back. A dry-run
    /// replica also copies the actor and clock of `other`, so that its writes get the same dots and
    /// timestamps as they would on `other`.
    pub fn swap_rows(&mut self, other: &mut Replica) {
        self.rows.swap(&mut other.rows);
        self.indexes.swap(&mut other.indexes);
    }
}

#[cfg(test)]
impl Replica {
    pub(crate) fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    pub(crate) fn parts(&mut self) -> (&mut RowStore, &mut Indexes) {
        (&mut self.rows, &mut self.indexes)
    }
}
