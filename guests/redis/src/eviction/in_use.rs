//! The keys that must not be evicted, because the running transaction may have used them.
//!
//! The guest does not see where a transaction begins, but all its commands have the same time.

use xxhash_rust::xxh3::xxh3_64;

use crate::number;

const SLOTS: usize = 4096;

/// The time of the last use, by the hash of a key. A collision only spares another key.
#[derive(Default)]
pub(super) struct InUse(Vec<u64>);

fn slot(key: &[u8]) -> usize {
    number::size(xxh3_64(key) % SLOTS as u64)
}

impl InUse {
    pub(super) fn add(&mut self, key: &[u8], now_ms: u64) {
        self.0.resize(SLOTS, u64::MAX);
        self.0.get_mut(slot(key)).into_iter().for_each(|used_ms| *used_ms = now_ms);
    }

    pub(super) fn has(&self, key: &[u8], now_ms: u64) -> bool {
        self.0.get(slot(key)) == Some(&now_ms)
    }
}
