//! Frees the rows whose deadlines have passed.
//!
//! Each causal replica empties its own expired rows, which changes no digest. In a strong service
//! only the primary removes them, through its log. Before it replies, it also removes every expired
//! row that the command has read, so that a successor with a slower clock cannot show the row
//! again.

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

/// The limits of one step of a sweep.
const STEP_ROWS: usize = 1024;
const STEP_BYTES: usize = 1024 * 1024;

/// When each partition of a service has to be swept next.
#[derive(Default)]
pub struct ExpirySchedule {
    due: Mutex<BTreeMap<PartitionId, u64>>,
    expired: AtomicU64,
}

impl ExpirySchedule {
    /// Schedules a sweep of a partition at `due_ms`, unless an earlier one is scheduled.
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

    /// The number of rows that this node has emptied or removed.
    pub fn expired_rows(&self) -> u64 {
        self.expired.load(Ordering::Relaxed)
    }
}

/// One replica's expiry state.
#[derive(Default)]
pub(crate) struct Expiry {
    schedule: Arc<ExpirySchedule>,
    /// The earliest deadline that was scheduled since the last sweep began.
    earliest_ms: Option<u64>,
    /// The cursor of the running sweep; empty between sweeps.
    reached: Vec<u8>,
    /// In strong mode, the digests of the expired rows that were seen, by cursor.
    seen: BTreeMap<Vec<u8>, u64>,
}

impl Expiry {
    /// Schedules a sweep for the deadlines in a batch that is about to be applied.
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
    /// Reports the deadlines of later writes to `schedule`.
    pub fn schedule_expiry_in(&mut self, schedule: Arc<ExpirySchedule>) {
        self.expiry.schedule = schedule;
    }

    /// Notes that a command has found a committed row expired.
    pub fn saw_expired(&mut self, row: RowKey<'_>) -> Result<(), StoreError> {
        if self.log.is_some()
            && let Some(Ok(object)) = self.store.get(row)?.map(ObjectRef::parse)
        {
            let at = cursor::encode(row.hash, row.key);
            self.expiry.seen.insert(at, object.digest());
        }
        Ok(())
    }

    /// Commits the removal of the rows that were [seen](Self::saw_expired) expired, ahead of the
    /// staged changes. A row that has changed since, or is about to, stays.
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

    /// Frees the next rows that have expired by `now_ms`. A sweep ends with [`Page::Last`], and has
    /// then scheduled the next one. After an error the caller must schedule it.
    pub fn sweep_expired(&mut self, now_ms: u64) -> Result<Page, StoreError> {
        let from = mem::take(&mut self.expiry.reached);
        if from.is_empty() {
            self.expiry.earliest_ms = None;
        }
        // A strong vnode may still hold rows of other ranges from causal mode.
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
            // The entry that an earlier step made may have been used to resume this sweep.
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
