//! Counts a range's keys and sums their expiry deadlines. A count is maintained only while it is
//! being queried.
//!
//! A [`KeyCounter`] is filled by an incremental scan. Every commit updates the count for the keys
//! that have already been scanned. That costs a read for each write, so an unused counter is
//! dropped.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use vnode_ring::{Life, ObjectRef, PartitionId, RingSize, database_key, is_database_order};
use vnode_store::{Batch, Page, RowKey, Scan, Store, StoreError};

use crate::history::{keys::is_history, scan_without_history};
use crate::{cursor, internal};

/// The row and byte limits for one step of the scan that counts keys.
const STEP_ROWS: usize = 1024;
const STEP_BYTES: usize = 1024 * 1024;
/// The margin for dropping an unused key counter. The counter is dropped once the writes since it
/// was last read outnumber the range's rows by this margin. By then, keeping it updated has cost
/// more than a new scan would.
const UNREAD_WRITES_MAX: u64 = 65_536;

/// The key count of one or more ranges. Field order is wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCount {
    /// The number of keys with a value, including expired keys that have not been freed yet.
    pub keys: u64,
    /// The number of keys that have a deadline.
    pub expiring: u64,
    /// The sum of the keys' deadlines, in milliseconds since the Unix epoch.
    pub deadline_sum_ms: u128,
    /// The number of ranges whose keys are counted only in part, or not at all.
    pub uncounted_ranges: u64,
}

impl KeyCount {
    /// The placeholder count for one range that has not been scanned.
    pub const UNKNOWN: KeyCount = KeyCount {
        keys: 0,
        expiring: 0,
        deadline_sum_ms: 0,
        uncounted_ranges: 1,
    };

    /// Adds the key counts of `other` to these counts.
    pub fn add(&mut self, other: KeyCount) {
        self.keys = self.keys.saturating_add(other.keys);
        self.expiring = self.expiring.saturating_add(other.expiring);
        self.deadline_sum_ms = self.deadline_sum_ms.saturating_add(other.deadline_sum_ms);
        self.uncounted_ranges = self.uncounted_ranges.saturating_add(other.uncounted_ranges);
    }

    /// The mean remaining time to live of the keys that have a deadline; 0 if there are none.
    pub fn mean_ttl_ms(&self, now_ms: u64) -> u64 {
        let mean = self.deadline_sum_ms.checked_div(self.expiring.into());
        let mean = mean.and_then(|mean| u64::try_from(mean).ok());
        mean.unwrap_or(0).saturating_sub(now_ms)
    }

    fn subtract(&mut self, other: KeyCount) {
        self.keys = self.keys.saturating_sub(other.keys);
        self.expiring = self.expiring.saturating_sub(other.expiring);
        self.deadline_sum_ms = self.deadline_sum_ms.saturating_sub(other.deadline_sum_ms);
    }

    /// One row's database, and its contribution to the count. An unreadable object has none.
    fn of_row(key: &[u8], object: &[u8]) -> Option<(u8, KeyCount)> {
        let ((database, key), object) = (database_key(key)?, ObjectRef::parse(object).ok()?);
        internal::counts(key, &object).then_some(())?;
        let deadline_ms = match object.life(0, true) {
            Life::Until(deadline_ms) => deadline_ms,
            Life::Absent | Life::Expired => None,
        };
        let count = KeyCount {
            keys: 1,
            expiring: deadline_ms.is_some().into(),
            deadline_sum_ms: deadline_ms.unwrap_or(0).into(),
            uncounted_ranges: 0,
        };
        Some((database, count))
    }
}

/// The incrementally updated key count of one range in one replica. Any thread can read it.
///
/// Keep only a weak reference: the replica drops a counter that it no longer updates.
#[derive(Default)]
pub struct KeyCounter(Mutex<Tally>);

#[derive(Clone, Default)]
struct Tally {
    /// The count of database 0.
    count: KeyCount,
    other_databases: BTreeMap<u8, KeyCount>,
    /// The databases by the numbers that clients use; empty unless they have been swapped.
    order: Vec<u8>,
    /// The number of rows scanned so far, of any kind.
    rows: u64,
    /// The size of those rows.
    bytes: u64,
    /// The cursor of the last row scanned; empty before the first.
    reached: Vec<u8>,
    is_complete: bool,
    /// The range's key count at the last scan step, if the replica knew it without scanning. It is
    /// reported until the scan completes.
    known_keys: Option<u64>,
    /// The number of further writes after which this key counter is discarded. Reading the counter
    /// resets this number.
    writes_left: u64,
}

impl KeyCounter {
    /// Returns the key count as of the last commit, and postpones the expiry of this counter.
    pub fn read(&self) -> KeyCount {
        let mut tally = self.0.lock();
        tally.renew();
        match tally.is_complete {
            true => tally.shown_as(0),
            false => KeyCount {
                keys: tally.known_keys.unwrap_or(tally.count.keys),
                uncounted_ranges: 1,
                ..tally.count
            },
        }
    }

    /// Like [`read`](Self::read), for the databases that clients know by a number other than 0.
    /// `None` until the scan is complete.
    #[doc(hidden)]
    pub fn other_databases(&self) -> Option<BTreeMap<u8, KeyCount>> {
        let mut tally = self.0.lock();
        tally.renew();
        let numbers = tally.other_databases.keys().chain(&tally.order).copied();
        let counts = numbers.filter(|number| *number != 0);
        (tally.is_complete).then(|| counts.map(|one| (one, tally.shown_as(one))).collect())
    }

    /// The size of the rows that have been scanned, without the history.
    #[doc(hidden)]
    pub fn bytes(&self) -> u64 {
        let mut tally = self.0.lock();
        tally.renew();
        tally.bytes
    }

    /// The number of keys in a database, by the number in its rows. `None` until the scan is
    /// complete.
    #[doc(hidden)]
    pub fn keys_in(&self, database: u8) -> Option<u64> {
        let mut tally = self.0.lock();
        tally.renew();
        tally.is_complete.then(|| tally.of(database).keys)
    }
}

impl Tally {
    /// The count of the database that clients know by this number.
    fn shown_as(&self, number: u8) -> KeyCount {
        match self.order.get(usize::from(number)).unwrap_or(&number) {
            0 => self.count,
            database => (self.other_databases.get(database).copied()).unwrap_or_default(),
        }
    }

    fn of(&mut self, database: u8) -> &mut KeyCount {
        match database {
            0 => &mut self.count,
            _ => self.other_databases.entry(database).or_default(),
        }
    }

    fn renew(&mut self) {
        self.writes_left = UNREAD_WRITES_MAX + self.rows;
    }

    fn has_scanned(&self, row: RowKey<'_>) -> bool {
        self.is_complete || Some(row) <= cursor::decode(&self.reached)
    }

    fn insert(&mut self, key: &[u8], object: &[u8]) {
        self.rows += 1;
        self.bytes += (key.len() + object.len()) as u64;
        if let Some((database, count)) = KeyCount::of_row(key, object) {
            self.of(database).add(count);
        } else if is_database_order(key) {
            let version = ObjectRef::parse(object).ok().and_then(|one| one.single());
            self.order = version.and_then(|one| one.value).unwrap_or_default().into();
        }
    }

    fn remove(&mut self, key: &[u8], object: &[u8]) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub((key.len() + object.len()) as u64);
        if let Some((database, count)) = KeyCount::of_row(key, object) {
            self.of(database).subtract(count);
        } else if is_database_order(key) {
            self.order.clear();
        }
    }

    fn step(&mut self, store: &mut dyn Store, (first, last): (u64, u64)) -> Result<(), StoreError> {
        let from = self.reached.clone();
        let scan = Scan {
            from: cursor::resume(&from, first),
            to_hash: last,
            max_rows: STEP_ROWS,
            max_bytes: STEP_BYTES,
        };
        let page = scan_without_history(
            |scan, visit| store.skim(scan, visit),
            &scan,
            &mut |row, object| {
                self.insert(row.key, object);
                cursor::set(&mut self.reached, row);
                ControlFlow::Continue(())
            },
        )?;
        self.is_complete = page == Page::Last;
        Ok(())
    }
}

/// A replica's counters, by range.
#[derive(Default)]
pub(crate) struct KeyCounters(BTreeMap<PartitionId, Arc<KeyCounter>>);

impl KeyCounters {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Updates the counters for a batch that is about to be applied to `store`.
    pub(crate) fn update(
        &mut self,
        ring_size: RingSize,
        batch: &Batch,
        store: &mut dyn Store,
    ) -> Result<(), StoreError> {
        if self.0.is_empty() {
            return Ok(());
        }
        for change in batch.changes() {
            let (row, range) = (change.row, ring_size.range_of(change.row.hash));
            let Some(counter) = self.0.get(&range).filter(|_| !is_history(row)) else {
                continue;
            };
            let old = store.get(row)?;
            let mut tally = counter.0.lock();
            if tally.has_scanned(row) {
                if let Some(old) = old {
                    tally.remove(row.key, old);
                }
                if let Some(new) = change.object {
                    tally.insert(row.key, new);
                }
            }
            tally.writes_left = tally.writes_left.saturating_sub(1);
            if tally.writes_left == 0 {
                drop(tally);
                self.0.remove(&range);
            }
        }
        Ok(())
    }

    /// Advances the scan that counts a range's keys by one step. The counter reports `known_keys`
    /// until the scan is complete.
    pub(crate) fn count(
        &mut self,
        store: &mut dyn Store,
        (ring_size, range): (RingSize, PartitionId),
        known_keys: Option<u64>,
    ) -> Result<Arc<KeyCounter>, StoreError> {
        let counter = Arc::clone(self.0.entry(range).or_default());
        // Scan with a copy of the counts, so that readers of the counter are not blocked during
        // disk reads.
        let mut tally = counter.0.lock().clone();
        if !tally.is_complete {
            tally.known_keys = known_keys;
            tally.step(store, ring_size.hash_range(range))?;
        }
        tally.renew();
        *counter.0.lock() = tally;
        Ok(counter)
    }
}
