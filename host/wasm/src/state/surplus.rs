//! Whether a vnode holds rows of ranges that it does not replicate, as after `n` was lowered.

use std::ops::{Bound, ControlFlow};

use vnode_replica::position;
use vnode_store::{RowKey, Scan};

use super::VnodeState;

impl VnodeState {
    /// Whether there may be such rows.
    pub fn has_surplus(&self) -> bool {
        self.surplus
    }

    /// Finds out with two seeks: the vnode's ranges are one arc of the ring, so a surplus begins
    /// at the first row of all or at the first row after the arc.
    pub fn check_surplus(&mut self) {
        let (_, arc_end) = self.ring_size.hash_range(self.partition);
        self.surplus = self.store.stats().bytes > 0
            && [0, arc_end.wrapping_add(1)].into_iter().any(|from| {
                self.first_hash(from)
                    .is_some_and(|hash| self.is_surplus(hash))
            });
    }

    pub(super) fn is_surplus(&self, hash: u64) -> bool {
        position(
            self.ring_size,
            self.partition,
            self.ring_size.range_of(hash),
        ) >= self.placement.n
    }

    /// The hash of the first readable row from `hash` on.
    fn first_hash(&mut self, hash: u64) -> Option<u64> {
        let scan = Scan {
            from: Bound::Included(RowKey { hash, key: b"" }),
            to_hash: u64::MAX,
            max_rows: 1,
            max_bytes: usize::MAX,
        };
        let mut found = None;
        let scanned = self.store.scan(&scan, &mut |row, _| {
            found = Some(row.hash);
            ControlFlow::Break(())
        });
        scanned.ok().and(found)
    }
}
