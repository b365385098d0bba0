//! Rows of one partition that were read from tables and may be read again, within a budget in bytes.
//!
//! It also remembers rows that the tables lack. It holds no row that was written since: a write
//! takes the row out, and the overlay has it then.

use std::hash::{BuildHasherDefault, Hasher};

use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use super::RowKey;
use super::sealed::checksum;

/// What an entry costs beside its bytes.
const ENTRY_BYTES: usize = 72;
/// For sizing the cache's own table; an average row with its entry.
const AVERAGE_BYTES: u64 = 256;

/// The cache. Its keys are checksums of row keys; two rows with the same checksum take turns.
pub(super) struct RowCache {
    entries: Cache<u64, Entry, Weight, BuildHasherDefault<Through>>,
    budget: u64,
}

/// Key and object in one allocation.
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

    /// What the tables have for a row, if that is cached.
    pub(super) fn get(&self, row: RowKey<'_>) -> Option<Option<&[u8]>> {
        self.entries.get(&spot(row))?.object_of(row)
    }

    /// Keeps a row that was just read.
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
        self.entries.insert(spot(row), entry);
    }

    /// Takes a row out that is about to change. Returns the bytes of its key and object.
    pub(super) fn remove(&mut self, row: RowKey<'_>) -> Option<usize> {
        if self.entries.is_empty() {
            return None;
        }
        let (_, entry) = self.entries.remove(&spot(row))?;
        Some(row.key.len() + entry.object_of(row)??.len())
    }

    /// Changes the budget when stores were opened or closed.
    pub(super) fn set_budget(&mut self, budget: u64) {
        if self.budget != budget {
            self.budget = budget;
            self.entries.set_capacity(budget);
        }
    }
}

fn spot(row: RowKey<'_>) -> u64 {
    checksum(row.hash, row.key)
}

#[derive(Clone)]
struct Weight;

impl Weighter<u64, Entry> for Weight {
    fn weight(&self, _: &u64, entry: &Entry) -> u64 {
        (ENTRY_BYTES + entry.bytes.len()) as u64
    }
}

/// The keys are hashes already.
#[derive(Clone, Default)]
struct Through(u64);

impl Hasher for Through {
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
