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
use vnode_store::{Batch, Change, Liveness, Page, RowKey, Scan, StoreError};

use crate::cursor;
use crate::internal::{counted, counts};
use crate::rows::RowStore;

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

/// The result of one step of the scan for expired rows.
pub(crate) struct Step {
    /// The rows that have expired values to free, with their objects.
    due: Batch,
    reached: Vec<u8>,
    page: Page,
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
    pub(crate) fn schedule_in(&mut self, schedule: Arc<ExpirySchedule>) {
        self.schedule = schedule;
    }

    /// Schedules an expiry scan for the earliest deadline of a row that is about to be written.
    #[inline]
    pub(crate) fn note_change(&mut self, partition: PartitionId, change: &Change<'_>) {
        if let Some(Ok(object)) = change.object.map(ObjectRef::parse) {
            self.note(partition, object.deadlines().min());
        }
    }

    /// Records that a command read a committed row and found it expired.
    pub(crate) fn saw_expired(
        &mut self,
        store: &mut RowStore,
        row: RowKey<'_>,
    ) -> Result<(), StoreError> {
        if store.is_strong()
            && let Some(Ok(object)) = store.get(row)?.map(ObjectRef::parse)
        {
            let at = cursor::encode(row.hash, row.key);
            self.seen.insert(at, object.digest());
        }
        Ok(())
    }

    /// Whether commands have found expired rows that are not removed yet.
    #[inline]
    pub(crate) fn has_seen(&self) -> bool {
        !self.seen.is_empty()
    }

    /// Returns a write batch that removes the rows that commands found to be expired. A row is
    /// skipped if it has changed since, or has a staged change.
    pub(crate) fn take_removals(&mut self, store: &mut RowStore) -> Result<Batch, StoreError> {
        let mut seen = mem::take(&mut self.seen);
        for change in store.staged().changes() {
            seen.remove(&cursor::encode(change.row.hash, change.row.key));
        }
        let mut removals = Batch::new();
        for (at, digest) in seen {
            let row = cursor::row(&at);
            if let Some(Ok(object)) = store.get(row)?.map(ObjectRef::parse)
                && object.digest() == digest
            {
                removals.remove(row, counts(row.key, &object))?;
            }
        }
        Ok(removals)
    }

    /// Finds the next rows that have expired by `now_ms`.
    pub(crate) fn scan(&mut self, store: &mut RowStore, now_ms: u64) -> Result<Step, StoreError> {
        let (is_strong, partition) = (store.is_strong(), store.partition());
        let from = mem::take(&mut self.reached);
        if from.is_empty() {
            self.earliest_ms = None;
        }
        // A strong vnode may still have rows of other ranges, left from when the service was
        // causal. Scan only its own range.
        let (first, to_hash) = match is_strong {
            true => store.own_hashes(),
            false => (0, u64::MAX),
        };
        let scan = Scan {
            from: cursor::resume(&from, first),
            to_hash,
            max_rows: STEP_ROWS,
            max_bytes: STEP_BYTES,
        };
        let (mut due, mut reached) = (Batch::new(), Vec::new());
        let page = store.scan_current(&scan, &mut |row, bytes| {
            cursor::set(&mut reached, row);
            if let Ok(object) = ObjectRef::parse(bytes) {
                let later = object.deadlines().filter(|deadline| *deadline > now_ms);
                self.note(partition, later.min());
                let is_due = match is_strong {
                    true => object.life(now_ms, true) == Life::Expired,
                    false => object.deadlines().any(|deadline| deadline <= now_ms),
                };
                if is_due {
                    due.pass_on(row, bytes);
                }
            }
            ControlFlow::Continue(())
        })?;
        Ok(Step { due, reached, page })
    }

    /// Stages the removal of the expired rows that one sweep step found. A strong replica handles
    /// them as if a command had found them expired. A causal replica rewrites each row without its
    /// expired values.
    pub(crate) fn stage(
        &mut self,
        store: &mut RowStore,
        step: &Step,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        store.roll_back();
        for Change { row, object, .. } in step.due.changes() {
            if store.is_strong() {
                self.saw_expired(store, row)?;
            } else if let Some(Ok(object)) = object.map(ObjectRef::parse) {
                let mut object = object.to_object();
                object.empty_expired(now_ms);
                let live = Liveness {
                    before: true,
                    after: !object.is_deleted(),
                };
                store
                    .staged_mut()
                    .put_with(row, counted(row.key, live), |out| object.encode(out))?;
            }
        }
        Ok(())
    }

    /// Advances the scan for expired rows, after the expired rows that one step found have been
    /// removed.
    pub(crate) fn advance(
        &mut self,
        partition: PartitionId,
        Step { reached, page, .. }: Step,
    ) -> Page {
        match (page, self.earliest_ms) {
            (Page::More, _) => self.reached = reached,
            // Schedule the next sweep for expired rows. An earlier step of this sweep already did
            // so, but its schedule entry may have been used to resume this sweep.
            (Page::Last, Some(due_ms)) => self.schedule.add(partition, due_ms),
            (Page::Last, None) => {}
        }
        page
    }

    fn note(&mut self, partition: PartitionId, deadline_ms: Option<u64>) {
        if let Some(deadline_ms) = deadline_ms
            && self.earliest_ms.is_none_or(|known| deadline_ms < known)
        {
            self.earliest_ms = Some(deadline_ms);
            self.schedule.add(partition, deadline_ms);
        }
    }

    /// Adds `rows` to the count of expired rows that have been freed.
    pub(crate) fn count(&self, rows: usize) {
        let expired = &self.schedule.expired;
        expired.fetch_add(rows as u64, Ordering::Relaxed);
    }
}
