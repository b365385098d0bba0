//! The [`Replica`] type: stages local writes and commits them.

use std::mem;
use std::sync::Arc;

use vnode_ring::{Dot, Hlc, ObjectRef, PartitionId, RingSize, encode_successor};
use vnode_store::{Batch, Commit, Liveness, Mark, Page, RowKey, Scan, Store, StoreError, Visit};

use crate::backup::Watches;
use crate::changes::ChangeTracker;
use crate::expiry::Expiry;
use crate::internal::{counted, deletes_private};
use crate::key_counts::KeyCounters;
use crate::log::Log;
use crate::memo::Sweep;
use crate::range_counters::RangeCounters;
use crate::stamps::Stamps;
use crate::tags::TagDigests;
use crate::tasks::{Index, Publication};
use crate::trees::Trees;
use crate::watch::Watched;
use crate::writer::{Update, Writer};
use crate::{ReplicaError, room};

/// Capacity of the merge buffer that is kept between commits.
const SCRATCH_BYTES_MAX: usize = 64 * 1024;

/// The rows of one partition of one service.
///
/// Reads see committed rows only, so stage at most one change of a row between two commits.
pub struct Replica {
    pub(crate) ring_size: RingSize,
    pub(crate) partition: PartitionId,
    /// The number of replicas of each key.
    pub(crate) n: u16,
    pub(crate) store: Box<dyn Store>,
    first_dot: vnode_store::Dot,
    pub(crate) writer: Writer,
    /// Changes for the next commit.
    pub(crate) staged: Batch,
    /// Changes of the last commit.
    committed: Batch,
    last_commit: Option<Commit>,
    pub(crate) trees: Trees,
    pub(crate) tags: TagDigests,
    pub(crate) key_counters: KeyCounters,
    pub(crate) range_counters: Option<Arc<RangeCounters>>,
    pub(crate) changes: ChangeTracker,
    /// Buffer for merged objects.
    pub(crate) scratch: Vec<u8>,
    /// The store may hold rows of ranges that this partition does not replicate.
    pub(crate) surplus: bool,
    /// See [`Replica::idle_positions`].
    pub(crate) idle: u8,
    /// The replication log state; `None` unless the service is strong.
    pub(crate) log: Option<Log>,
    pub(crate) sweep: Sweep,
    pub(crate) expiry: Expiry,
    pub(crate) tasks: Index,
    pub(crate) watched: Watched,
    pub(crate) stamps: Stamps,
    pub(crate) watches: Watches,
    private_deletions: u64,
    /// The pub/sub messages that the last command published.
    pub(crate) published: Vec<Publication>,
}

impl Replica {
    /// Creates the replica of `partition`, backed by `store`. `n` is the replication factor.
    pub fn new(
        ring_size: RingSize,
        partition: PartitionId,
        n: u16,
        mut store: Box<dyn Store>,
    ) -> Result<Replica, StoreError> {
        let first_dot = store.next_dot()?;
        let mut replica = Replica {
            ring_size,
            partition,
            n,
            store,
            first_dot,
            writer: Writer::new(first_dot),
            staged: Batch::new(),
            committed: Batch::new(),
            last_commit: None,
            trees: Trees::new(ring_size),
            tags: TagDigests::default(),
            key_counters: KeyCounters::default(),
            range_counters: None,
            changes: ChangeTracker::default(),
            scratch: Vec::new(),
            surplus: false,
            idle: 0,
            log: None,
            sweep: Sweep::default(),
            expiry: Expiry::default(),
            tasks: Index::default(),
            watched: Watched::default(),
            stamps: Stamps::default(),
            watches: Watches::default(),
            private_deletions: 0,
            published: Vec::new(),
        };
        replica.check_surplus();
        Ok(replica)
    }

    /// The size of the ring.
    #[inline]
    pub fn ring_size(&self) -> RingSize {
        self.ring_size
    }

    /// The partition that stores the rows.
    #[inline]
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The store, for statistics and prefetching.
    #[inline]
    pub fn store(&self) -> &dyn Store {
        self.store.as_ref()
    }

    /// The actor in the dots of this replica's writes.
    #[inline]
    pub fn actor(&self) -> u64 {
        self.writer.actor()
    }

    /// The dot that was reserved when the replica was opened. It is unique across replicas and
    /// across reopenings.
    pub fn first_dot(&self) -> vnode_store::Dot {
        self.first_dot
    }

    /// The encoded object of a row, which may be a tombstone.
    #[inline]
    pub fn get(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError> {
        self.store.get(row)
    }

    /// Visits one page of rows in ring order.
    pub fn scan(&mut self, scan: &Scan<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError> {
        self.store.scan(scan, visit)
    }

    /// Visits the rows that have the hash of `before` and a lower key, highest first.
    pub fn scan_back(
        &mut self,
        before: RowKey<'_>,
        visit: &mut Visit<'_>,
    ) -> Result<Page, StoreError> {
        self.store.scan_back(before, visit)
    }

    /// The object that a row will have after the next commit.
    pub fn get_staged(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError> {
        match self.staged.changes().filter(|one| one.row == row).last() {
            Some(change) => Ok(change.object),
            None => self.store.get(row),
        }
    }

    /// The number of live rows in `range`, if it is known without a scan.
    pub fn live_rows(&self, range: PartitionId) -> Option<u64> {
        match self.holds_one_range() && range == self.partition {
            true => Some(self.store.stats().live),
            // A strong replica does not keep its hash tree up to date, so the tree's row count
            // cannot be used.
            false if self.log.is_some() || self.is_dry_run() && self.n == 1 => None,
            false => self.trees.live_rows(range),
        }
    }

    /// The dot for a version that the caller builds itself.
    pub fn next_dot(&mut self) -> Result<Dot, StoreError> {
        self.writer.next_dot(self.store.as_mut())
    }

    /// The timestamp for a version that the caller builds itself; it is later than `seen`.
    pub fn tick(&mut self, seen: Option<Hlc>, now_ms: u64) -> Hlc {
        self.writer.tick(seen, now_ms)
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
        let dot = self.next_dot()?;
        let old = match pending {
            Some(object) => Some(object),
            None => self.store.get(row)?,
        };
        let old = old.map(ObjectRef::parse).transpose()?;
        let Some((version, live)) = self.writer.version(old.as_ref(), dot, update) else {
            return Ok(None);
        };
        let mut object = Vec::new();
        encode_successor(old.as_ref(), version, &mut object);
        Ok(Some((object, live)))
    }

    /// Stages an update of a row, encoding it directly into the batch.
    pub fn stage(&mut self, row: RowKey<'_>, update: Update<'_>) -> Result<(), ReplicaError> {
        self.trees.prefetch_leaf(row.hash);
        let dot = self.next_dot()?;
        let old = self.store.get(row)?.map(ObjectRef::parse).transpose()?;
        let Some((version, live)) = self.writer.version(old.as_ref(), dot, update) else {
            return Ok(());
        };
        let before = self.staged.mark();
        let mut object_bytes = 0;
        self.staged.put_with(row, counted(row.key, live), |out| {
            let start = out.len();
            encode_successor(old.as_ref(), version, out);
            object_bytes = out.len() - start;
        })?;
        // Check for free space now. If the commit failed for lack of space, it would also fail
        // other commands' deletes in the same write batch.
        if live.after
            && let Err(refusal) = self.store.check_room(row, object_bytes)
        {
            let write = self.staged.changes().last();
            let write = write.and_then(|change| Some((change.row, change.object?)));
            if room::adds_data(self.store.as_mut(), write.into_iter()).unwrap_or(true) {
                self.staged.truncate(before);
                return Err(refusal.into());
            }
        }
        Ok(())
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
        mut writes: impl Iterator<Item = (RowKey<'a>, &'a [u8], Liveness)> + Clone,
    ) -> Result<(), StoreError> {
        let objects = writes.clone().map(|(row, object, _)| (row, object));
        let mut values = writes.clone().filter(|(.., live)| live.after);
        if let Err(refusal) =
            values.try_for_each(|(row, object, _)| self.store.check_room(row, object.len()))
            && room::adds_data(self.store.as_mut(), objects)?
        {
            return Err(refusal);
        }
        writes.try_for_each(|(row, object, live)| {
            self.staged.put(row, object, counted(row.key, live))
        })
    }

    /// Returns a savepoint in the staged changes, to which [`unstage`](Self::unstage) can roll
    /// back.
    #[inline]
    pub fn mark(&self) -> Mark {
        self.staged.mark()
    }

    /// Discards what was staged after `mark`.
    #[inline]
    pub fn unstage(&mut self, mark: Mark) {
        self.staged.truncate(mark);
    }

    /// Discards the change of `row` that was staged before `mark`. Returns the adjusted mark.
    #[inline]
    pub fn unstage_row(&mut self, row: RowKey<'_>, mark: Mark) -> Mark {
        self.staged.forget(row, mark)
    }

    /// Discards all staged changes.
    #[inline]
    pub fn roll_back(&mut self) {
        self.staged.clear();
    }

    /// Applies the staged changes atomically. Returns `None` if there are none, or in a dry run.
    pub fn commit(&mut self) -> Result<Option<Commit>, StoreError> {
        match self.log.is_some() && !self.staged.is_empty() {
            true => self.remove_expired().and_then(|()| self.commit_to_log()),
            false => self.commit_locally(),
        }
    }

    /// Like [`commit`](Self::commit), but adds no log entry, even in strong mode.
    pub fn commit_locally(&mut self) -> Result<Option<Commit>, StoreError> {
        if self.staged.is_empty() || self.is_dry_run() {
            return Ok(None);
        }
        let commit = self.apply();
        match commit {
            Ok(commit) => self.last_commit = Some(commit),
            // The hash trees and tag digests were already updated for the changes that the store
            // rejected, so discard them.
            Err(_) => self.clear_digests(),
        }
        mem::swap(&mut self.staged, &mut self.committed);
        self.staged.clear();
        self.scratch.clear();
        self.scratch.shrink_to(SCRATCH_BYTES_MAX);
        commit.map(Some)
    }

    fn apply(&mut self) -> Result<Commit, StoreError> {
        self.trees.update(&self.staged, self.store.as_mut())?;
        self.tags.update(&self.staged, self.store.as_mut())?;
        self.key_counters
            .update(self.ring_size, &self.staged, self.store.as_mut())?;
        self.changes.record_batch(&self.staged);
        self.stamps.note_batch(&self.staged);
        self.watches.note_batch(&self.staged);
        self.private_deletions += u64::from(deletes_private(&self.staged));
        self.expiry.note_batch(self.partition, &self.staged);
        let commit = self.store.apply(&self.staged)?;
        self.tasks.note_batch(self.ring_size, &self.staged);
        self.watched.note_batch(&self.staged, &self.tasks.agenda);
        Ok(commit)
    }

    /// Drops the hash trees, the digests of tags and the key counters, which are rebuilt on demand.
    fn clear_digests(&mut self) {
        self.trees.clear();
        self.tags.clear();
        self.key_counters.clear();
    }

    /// The last commit since the replica was opened. Commits from before it was opened are already
    /// durable.
    #[inline]
    pub fn last_commit(&self) -> Option<Commit> {
        self.last_commit
    }

    /// How many commits have deleted private rows since the replica was opened.
    pub fn private_deletions(&self) -> u64 {
        self.private_deletions
    }

    /// The changes of the last commit.
    #[inline]
    pub fn committed(&self) -> &Batch {
        &self.committed
    }

    /// Removes up to `max_rows` rows without leaving tombstones.
    pub fn drop_rows(&mut self, max_rows: usize) -> Result<Page, StoreError> {
        self.clear_digests();
        self.tasks.clear();
        self.stamps.clear();
        self.watches.clear();
        self.store.drop_rows(max_rows)
    }

    /// Makes this a dry-run replica, which commits nothing and takes no dots from its store.
    pub fn set_dry_run(&mut self) {
        self.writer.set_dry_run();
    }

    /// Whether this is a dry-run replica.
    #[inline]
    pub fn is_dry_run(&self) -> bool {
        self.writer.is_dry_run()
    }

    /// Swaps this replica's rows with those of `other`; a second call swaps them back. A dry-run
    /// replica also copies the actor and clock of `other`, so that its writes get the same dots and
    /// timestamps as they would on `other`.
    pub fn swap_rows(&mut self, other: &mut Replica) {
        other.writer.learn_seq(other.store.as_mut());
        mem::swap(&mut self.store, &mut other.store);
        mem::swap(&mut self.trees, &mut other.trees);
        mem::swap(&mut self.tags, &mut other.tags);
        self.tasks.swap(&mut other.tasks);
        if self.is_dry_run() {
            self.writer.follow(&other.writer);
            (self.surplus, self.idle) = (other.surplus, other.idle);
        }
    }
}
