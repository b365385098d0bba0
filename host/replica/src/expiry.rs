//! Frees the rows whose deadlines have passed.
//!
//! Each causal replica drops the values of its own expired rows, which does not change their
//! digests. In a strong service only the primary removes expired rows, through its log. Before
//! replying to a command, the primary also removes every expired row that the command read.
//! Otherwise a later primary with a slower clock could return the row again.

use std::collections::BTreeMap;
use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use vnode_ring::{Life, ObjectRef, PartitionId};
use vnode_store::{Batch, Changes, Liveness, Page, RowKey, Scan, StoreError};

use crate::internal::{counted, counts};
use crate::{Replica, cursor};

/// The row and byte limits for one step of the scan for expired rows.
const STEP_ROWS: usize = 1024;
const STEP_BYTES: usize = 1024 * 1024;

/// When each partition of a service must next be scanned for expired rows.
#[derive(Default)]
pub struct ExpirySchedule {
    due: Mutex<BTreeMap<PartitionId, u64>>,
    expired: AtomicU64,
}

impl ExpirySchedule {
    /// Schedules an expiry scan of a partition at `due_ms`, unless an earlier one is scheduled.
    pub fn add(&self, partition: PartitionId, due_ms: u64) {
        let mut due = self.due.lock();
        let due = due.entry(partition).or_insert(due_ms);
        *due = due_ms.min(*due);
    }

    /// Removes and returns the partitions that are due.
    pub fn take_due(&self, now_ms: u64) -> Vec<PartitionId> {
        let mut due = self.due.lock();
        let taken = due.extract_if(.., |_, due_ms| *due_ms <= now_ms);
        taken.map(|(partition, _)| partition).collect()
    }

    /// The number of expired rows that this node has freed.
    pub fn expired_rows(&self) -> u64 {
        self.expired.load(Ordering::Relaxed)
    }
}

/// One replica's expiry state.
#[derive(Default)]
pub(crate) struct Expiry {
    schedule: Arc<ExpirySchedule>,
    /// The earliest time for which an expiry scan has been scheduled since the last scan began.
    earliest_ms: Option<u64>,
    /// The cursor of the running sweep; empty between sweeps.
    reached: Vec<u8>,
    /// In strong mode, the digest of each row that a command found expired, keyed by the row's
    /// cursor.
    seen: BTreeMap<Vec<u8>, u64>,
}

impl Expiry {
    /// Schedules an expiry scan for the earliest row deadline in `batch`, which is about to be
    /// applied.
    pub(crate) fn note_batch(&mut self, partition: PartitionId, batch: &Batch) {
        let objects = batch.changes().filter_map(|change| change.object);
        for object in objects.filter_map(|object| ObjectRef::parse(object).ok()) {
            self.note(partition, object.deadlines().min());
        }
    }

    fn note(&mut self, partition: PartitionId, deadline_ms: Option<u64>) {
        if let Some(deadline_ms) = deadline_ms
            && self.earliest_ms.is_none_or(|known| deadline_ms < known)
        {
            self.earliest_ms = Some(deadline_ms);
            self.schedule.add(partition, deadline_ms);
        }
    }

    fn count(&self, rows: usize) {
        let expired = &self.schedule.expired;
        expired.fetch_add(rows as u64, Ordering::Relaxed);
    }
}

impl Replica {
    /// Sets the schedule to which this replica adds the expiry deadlines of future writes.
    pub fn schedule_expiry_in(&mut self, schedule: Arc<ExpirySchedule>) {
        self.expiry.schedule = schedule;
    }

    /// Records that a command read a committed row and found it expired.
    pub fn saw_expired(&mut self, row: RowKey<'_>) -> Result<(), StoreError> {
        if self.log.is_some()
            && let Some(Ok(object)) = self.store.get(row)?.map(ObjectRef::parse)
        {
            let at = cursor::encode(row.hash, row.key);
            self.expiry.seen.insert(at, object.digest());
        }
        Ok(())
    }

    /// Removes the rows that commands [found expired](Self::saw_expired), in a separate commit
    /// before the staged changes. A row is skipped if it has changed since, or has a staged change.
    pub fn remove_expired(&mut self) -> Result<(), StoreError> {
        if self.expiry.seen.is_empty() {
            return Ok(());
        }
        let mut seen = mem::take(&mut self.expiry.seen);
        for change in self.staged.changes() {
            seen.remove(&cursor::encode(change.row.hash, change.row.key));
        }
        let mut removals = Batch::new();
        for (at, digest) in seen {
            let row = cursor::row(&at);
            if let Some(Ok(object)) = self.store.get(row)?.map(ObjectRef::parse)
                && object.digest() == digest
            {
                removals.remove(row, counts(row.key, &object))?;
            }
        }
        if removals.is_empty() {
            return Ok(());
        }
        let (rows, staged) = (removals.len(), mem::replace(&mut self.staged, removals));
        self.commit_to_log()?;
        self.staged = staged;
        self.expiry.count(rows);
        Ok(())
    }

    /// Runs one step of the scan that frees the rows expired by `now_ms`. The final step returns
    /// [`Page::Last`] and schedules the next scan. After an error, the caller must schedule the
    /// next scan.
    pub fn sweep_expired(&mut self, now_ms: u64) -> Result<Page, StoreError> {
        let from = mem::take(&mut self.expiry.reached);
        if from.is_empty() {
            self.expiry.earliest_ms = None;
        }
        // A strong vnode may still have rows of other ranges, left from when the service was
        // causal. Scan only its own range.
        let (first, to_hash) = match self.log {
            Some(_) => self.ring_size.hash_range(self.partition),
            None => (0, u64::MAX),
        };
        let scan = Scan {
            from: cursor::resume(&from, first),
            to_hash,
            max_rows: STEP_ROWS,
            max_bytes: STEP_BYTES,
        };
        let (mut due, mut reached) = (Batch::new(), Vec::new());
        let page = self.store.scan(&scan, &mut |row, bytes| {
            reached = cursor::encode(row.hash, row.key);
            if let Ok(object) = ObjectRef::parse(bytes) {
                let later = object.deadlines().filter(|deadline| *deadline > now_ms);
                self.expiry.note(self.partition, later.min());
                let is_due = match self.log {
                    Some(_) => object.life(now_ms, true) == Life::Expired,
                    None => object.deadlines().any(|deadline| deadline <= now_ms),
                };
                if is_due {
                    due.pass_on(row, bytes);
                }
            }
            ControlFlow::Continue(())
        })?;
        self.roll_back();
        match self.log {
            Some(_) => {
                due.changes()
                    .try_for_each(|one| self.saw_expired(one.row))?;
                self.remove_expired()?;
            }
            None => self.empty_expired(due.changes(), now_ms)?,
        }
        match (page, self.expiry.earliest_ms) {
            (Page::More, _) => self.expiry.reached = reached,
            // Schedule the next sweep again. An earlier step already scheduled it, but that
            // schedule entry may have been consumed to resume the current sweep.
            (Page::Last, Some(due_ms)) => self.expiry.schedule.add(self.partition, due_ms),
            (Page::Last, None) => {}
        }
        Ok(page)
    }

    fn empty_expired(&mut self, rows: Changes<'_>, now_ms: u64) -> Result<(), StoreError> {
        for change in rows {
            if let Some(Ok(object)) = change.object.map(ObjectRef::parse) {
                let mut object = object.to_object();
                object.empty_expired(now_ms);
                let live = Liveness {
                    before: true,
                    after: !object.is_deleted(),
                };
                let live = counted(change.row.key, live);
                self.staged
                    .put_with(change.row, live, |out| object.encode(out))?;
            }
        }
        let rows = self.staged.len();
        self.commit_locally()?;
        self.expiry.count(rows);
        Ok(())
    }
}
