//! A size-bounded cache of one partition's rows that were read from the tables.
//!
//! It also caches the absence of a row. It is never stale: a write evicts the row, and the overlay
//! holds the new object.

use std::hash::{BuildHasherDefault, Hasher};

use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use super::RowKey;
use super::sealed::checksum;

/// The memory overhead of a cache entry, in bytes.
const ENTRY_BYTES: usize = 72;
/// The average size of an entry, used to size the cache's hash table.
const AVERAGE_BYTES: u64 = 256;

/// The row cache, keyed by a checksum of the row key. Rows with the same checksum evict each other.
pub(super) struct RowCache {
    entries: Cache<u64, Entry, Weight, BuildHasherDefault<IdentityHasher>>,
    budget: u64,
}

/// A cached row. Its key and object share one allocation.
#[derive(Clone)]
struct Entry {
    hash: u64,
    key_len: u32,
    exists: bool,
    bytes: Box<[u8]>,
}

impl Entry {
    fn object_of(&self, row: RowKey<'_>) -> Option<Option<&[u8]>> {
        let (key, object) = self.bytes.split_at_checked(self.key_len as usize)?;
        (self.hash == row.hash && key == row.key).then_some(self.exists.then_some(object))
    }
}

impl RowCache {
    pub(super) fn new(budget: u64) -> Self {
        let items = usize::try_from(budget / AVERAGE_BYTES).unwrap_or(usize::MAX);
        Self {
            entries: Cache::with(
                items,
                budget,
                Weight,
                BuildHasherDefault::default(),
                quick_cache::unsync::DefaultLifecycle::default(),
            ),
            budget,
        }
    }

    /// The cached result of a table lookup: `Some(None)` if the row is absent, `None` on a cache
    /// miss.
    pub(super) fn get(&self, row: RowKey<'_>) -> Option<Option<&[u8]>> {
        self.entries.get(&cache_key(row))?.object_of(row)
    }

    /// Caches the result of a table lookup.
    pub(super) fn insert(&mut self, row: RowKey<'_>, object: Option<&[u8]>) {
        let Ok(key_len) = u32::try_from(row.key.len()) else {
            return;
        };
        let entry = Entry {
            hash: row.hash,
            key_len,
            exists: object.is_some(),
            bytes: [row.key, object.unwrap_or_default()].concat().into(),
        };
        self.entries.insert(cache_key(row), entry);
    }

    /// Evicts a row that is about to change. Returns the size of its key and object, if it was
    /// cached, or 0 if its absence was.
    pub(super) fn remove(&mut self, row: RowKey<'_>) -> Option<usize> {
        if self.entries.is_empty() {
            return None;
        }
        let (_, entry) = self.entries.remove(&cache_key(row))?;
        Some(entry.object_of(row)?.map_or(0, |_| entry.bytes.len()))
    }

    /// Sets the cache's size limit. All open stores share one budget, so the limit changes when a
    /// store is opened or closed.
    pub(super) fn set_budget(&mut self, budget: u64) {
        if self.budget != budget {
            self.budget = budget;
            self.entries.set_capacity(budget);
        }
    }
}

fn cache_key(row: RowKey<'_>) -> u64 {
    checksum(row.hash, row.key)
}

#[derive(Clone)]
struct Weight;

impl Weighter<u64, Entry> for Weight {
    fn weight(&self, _: &u64, entry: &Entry) -> u64 {
        (ENTRY_BYTES + entry.bytes.len()) as u64
    }
}

/// An identity hasher, since the keys are already hashes.
#[derive(Clone, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = checksum(self.0, bytes);
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}
