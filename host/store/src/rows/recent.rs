//! A cache of the positions at which rows were recently found, or found missing.
//!
//! One command looks up the same row for its read, its write and the hash tree update. Rows move,
//! so a cached position is only a hint and must be verified.

use std::sync::atomic::{AtomicU64, Ordering};

/// The number of recent lookups whose positions are cached.
const RECENT_ROWS: usize = 64;

/// A cache of row positions. Its key is a uniformly distributed number, the parameter `name`. For a
/// lookup, `name` is a checksum of the row's hash and key, so that the rows of one tag do not evict
/// each other. For a prefetch, the row's key is unknown, so `name` is the hash alone.
#[derive(Debug)]
pub(super) struct Recent([AtomicU64; RECENT_ROWS]);

impl Default for Recent {
    fn default() -> Self {
        Self([const { AtomicU64::new(u64::MAX) }; RECENT_ROWS])
    }
}

impl Recent {
    /// Returns the cached position (chunk and index) for `name`; it may be stale or belong to
    /// another row. A cache entry packs three bytes of the name, a four-byte chunk number and a
    /// one-byte index.
    pub(super) fn get(&self, name: u64) -> Option<(usize, usize)> {
        let entry = self.slot(name)?.load(Ordering::Relaxed);
        let [place, a, b, c, d, ..] = entry.to_le_bytes();
        let chunk = u32::from_le_bytes([a, b, c, d]);
        (entry >> 40 == Self::tag(name)).then_some((chunk as usize, place.into()))
    }

    pub(super) fn set(&self, name: u64, (chunk, at): (usize, usize)) {
        if let (Some(slot), Ok(chunk), Ok(at)) =
            (self.slot(name), u32::try_from(chunk), u8::try_from(at))
        {
            let entry = Self::tag(name) << 40 | u64::from(chunk) << 8 | u64::from(at);
            slot.store(entry, Ordering::Relaxed);
        }
    }

    fn tag(name: u64) -> u64 {
        name >> 8 & 0xff_ffff
    }

    fn slot(&self, name: u64) -> Option<&AtomicU64> {
        let at = name.to_le_bytes()[0];
        self.0.get(usize::from(at) % RECENT_ROWS)
    }
}
