//! When and how often keys were used, in a table of fixed size. Keys that share a slot look more
//! used than they are.

use guest_sdk::{Result, server};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The slots of a service with single placement, and of each range of a sharded one.
const SLOTS: [usize; 2] = [1 << 21, 1 << 15];
/// A count halves for each period in which its key is not used.
const HALF_LIFE_MS: u32 = 60_000;

/// What is known of a key's use.
#[derive(Clone, Copy, Default)]
pub(crate) struct Use {
    pub(crate) idle_ms: Option<u64>,
    pub(crate) count: u8,
}

#[derive(Default)]
pub(super) struct Usage {
    /// The low bits of the time of the last use; 0 if there was none.
    times: Vec<u32>,
    counts: Vec<u8>,
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "only differences of these times are used"
)]
fn stamp(now_ms: u64) -> u32 {
    (now_ms as u32).max(1)
}

impl Usage {
    fn slot(&self, (database, key): (u8, &[u8])) -> usize {
        let slot = xxh3_64_with_seed(key, database.into()) % self.times.len().max(1) as u64;
        usize::try_from(slot).unwrap_or(0)
    }

    pub(super) fn of(&self, key: (u8, &[u8]), now_ms: u64) -> Use {
        let slot = self.slot(key);
        let Some(time) = self.times.get(slot).filter(|time| **time > 0) else {
            return Use::default();
        };
        // Commands from different nodes can carry slightly earlier times than the last one.
        let idle_ms = stamp(now_ms).wrapping_sub(*time).cast_signed().max(0).unsigned_abs();
        let count =
            self.counts.get(slot).and_then(|count| count.checked_shr(idle_ms / HALF_LIFE_MS));
        Use {
            idle_ms: Some(idle_ms.into()),
            count: count.unwrap_or(0),
        }
    }

    pub(super) fn record(&mut self, key: (u8, &[u8]), now_ms: u64) -> Result<()> {
        if self.times.is_empty() {
            let [single, sharded] = SLOTS;
            let slots = if server::is_single()? {
                single
            } else {
                sharded
            };
            (self.times, self.counts) = (vec![0; slots], vec![0; slots]);
        }
        let (slot, before) = (self.slot(key), self.of(key, now_ms));
        if let Some((time, count)) = self.times.get_mut(slot).zip(self.counts.get_mut(slot)) {
            (*time, *count) = (stamp(now_ms), before.count.saturating_add(1));
        }
        Ok(())
    }
}
