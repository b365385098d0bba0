//! One partition's rows between two flushes.
//!
//! Reads and writes find a row through a hash table. Only scans and the flush need the rows in
//! order, so they sort them, and an insert normally just appends.

mod order;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, RandomState};
use std::ops::Bound;
use std::sync::Arc;

use hashbrown::HashTable;
use parking_lot::Mutex;

use self::order::Order;
use super::layers::Layered;
use super::row::Row;
use super::sealed::checksum;
use super::{RowKey, is_bulk};

/// The most unsorted rows, which bounds the pause of a scan. Beyond it, each insert sorts one row.
const UNSORTED_MAX: usize = if cfg!(test) { 200 } else { 8192 };
/// The typical memory of a row besides its key and object.
const OVERHEAD_BYTES: usize = 72;

#[derive(Debug)]
pub(super) struct Memtable {
    /// The rows in the order of their arrival. A row's position here is its *number*.
    rows: Vec<Row>,
    index: HashTable<Indexed>,
    /// Keeps clients from choosing keys that collide in the index.
    seed: u64,
    /// Shared with iterators, so that the flush holds no lock while it writes the rows.
    order: Mutex<Arc<Order>>,
    bytes: usize,
    has_bulk: bool,
}

#[derive(Clone, Copy, Debug)]
struct Indexed {
    /// The hash of the row's key. It is stored so that the index can grow without reading rows.
    digest: u32,
    number: u32,
}

impl Indexed {
    fn is_of(self, rows: &[Row], row: RowKey<'_>, digest: u32) -> bool {
        self.digest == digest
            && (rows.get(self.number as usize)).is_some_and(|one| one.key() == row)
    }
}

/// Repeats a digest, because the hash table uses both the lowest and the highest bits of a hash.
fn widen(digest: u32) -> u64 {
    u64::from(digest) << 32 | u64::from(digest)
}

impl Default for Memtable {
    fn default() -> Self {
        Self {
            rows: Vec::new(),
            index: HashTable::new(),
            seed: RandomState::new().hash_one(()),
            order: Mutex::default(),
            bytes: 0,
            has_bulk: false,
        }
    }
}

impl Memtable {
    /// The number of rows, including those that are marked as removed.
    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// Bytes of keys and objects.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate memory use of the rows.
    pub(super) fn footprint(&self) -> usize {
        self.bytes + self.len() * OVERHEAD_BYTES
    }

    /// Whether any row is a [bulk row](is_bulk).
    pub(super) fn has_bulk(&self) -> bool {
        self.has_bulk
    }

    /// The row's object; `Some(None)` if it is marked as removed, `None` if it is absent.
    pub(super) fn get(&self, row: RowKey<'_>) -> Option<Option<&[u8]>> {
        let number = self.find(row, self.digest(row))?;
        Some(self.rows.get(number)?.parts().1)
    }

    /// Stores a row's object, or marks the row as removed. Returns what [`get`](Self::get) would
    /// have returned before, with the size of the key and the object in place of the object.
    pub(super) fn put(&mut self, row: RowKey<'_>, object: Option<&[u8]>) -> Option<Option<usize>> {
        let digest = self.digest(row);
        self.bytes += row.key.len() + object.map_or(0, <[u8]>::len);
        let Some(old) = self.find(row, digest).and_then(|at| self.rows.get_mut(at)) else {
            self.has_bulk |= is_bulk(row);
            self.append(Row::new(row, object), digest);
            return None;
        };
        let before = old.parts().1.map(|_| old.size());
        self.bytes -= old.size();
        old.set(row, object);
        Some(before)
    }

    /// Frees a row. The memtable must not be scanned afterwards.
    pub(super) fn evict(&mut self, row: RowKey<'_>) {
        let digest = self.digest(row);
        let is_wanted = |one: &Indexed| one.is_of(&self.rows, row, digest);
        if let Ok(entry) = self.index.find_entry(widen(digest), is_wanted)
            && let Some(old) = self.rows.get_mut(entry.remove().0.number as usize)
        {
            self.bytes -= std::mem::take(old).size();
        }
    }

    /// Iterates over the rows in order, starting at the bound `from`.
    pub(super) fn range(
        &self,
        from: Bound<RowKey<'_>>,
    ) -> impl Iterator<Item = Layered<'_>> + use<'_> {
        self.sorted().ascend(&self.rows, from).map(Row::entry)
    }

    /// The rows that have the same hash as `before` and a lower key, in descending order.
    pub(super) fn range_back(
        &self,
        before: RowKey<'_>,
    ) -> impl Iterator<Item = Layered<'_>> + use<'_> {
        let (hash, rows) = (before.hash, self.sorted().descend(&self.rows, before));
        rows.take_while(move |row| row.hash() == hash)
            .map(Row::entry)
    }

    fn digest(&self, row: RowKey<'_>) -> u32 {
        (checksum(self.seed ^ row.hash, row.key) >> 32) as u32
    }

    fn find(&self, row: RowKey<'_>, digest: u32) -> Option<usize> {
        let found = self
            .index
            .find(widen(digest), |one| one.is_of(&self.rows, row, digest));
        found.map(|one| one.number as usize)
    }

    fn append(&mut self, row: Row, digest: u32) {
        let number = u32::try_from(self.rows.len()).unwrap_or(u32::MAX);
        assert!(
            number < u32::MAX,
            "the write buffer's limit keeps a memtable far smaller"
        );
        self.index
            .insert_unique(widen(digest), Indexed { digest, number }, |one| {
                widen(one.digest)
            });
        self.rows.push(row);
        let due = self.rows.len().checked_sub(UNSORTED_MAX);
        if let Some(oldest) = due.and_then(|count| self.rows.get(..count)) {
            Order::extend(self.order.get_mut(), oldest);
        }
    }

    fn sorted(&self) -> Arc<Order> {
        let mut order = self.order.lock();
        Order::extend(&mut order, &self.rows);
        Arc::clone(&order)
    }
}
