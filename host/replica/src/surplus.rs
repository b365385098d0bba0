//! Detects rows of ranges that a partition does not replicate, such as after `n` was lowered.

use std::ops::{Bound, ControlFlow};

use vnode_store::{RowKey, Scan};

use crate::{Replica, position};

impl Replica {
    /// Whether the store may hold rows of ranges that this partition does not replicate.
    pub fn has_surplus(&self) -> bool {
        self.surplus
    }

    /// Sets the number of replicas of each key.
    pub fn set_replicas(&mut self, n: u16) {
        if self.n != n {
            self.n = n;
            self.check_surplus();
        }
    }

    /// Updates [`has_surplus`](Self::has_surplus) with two seeks. The replicated ranges form one
    /// arc of the ring, so a surplus begins at the very first row or at the first after the arc.
    pub fn check_surplus(&mut self) {
        let (_, arc_end) = self.ring_size.hash_range(self.partition);
        self.surplus = self.store.stats().bytes > 0
            && [0, arc_end.wrapping_add(1)].into_iter().any(|from| {
                self.first_hash(from)
                    .is_some_and(|hash| self.is_surplus(hash))
            });
    }

    #[inline]
    pub(crate) fn is_surplus(&self, hash: u64) -> bool {
        position(
            self.ring_size,
            self.partition,
            self.ring_size.range_of(hash),
        ) >= self.n
    }

    /// The hash of the first readable row from `hash` on.
    fn first_hash(&mut self, hash: u64) -> Option<u64> {
        let scan = Scan {
            from: Bound::Included(RowKey { hash, key: b"" }),
            to_hash: u64::MAX,
            max_rows: 2,
            max_bytes: usize::MAX,
        };
        let (mut found, position) = (None, self.position_row());
        let scanned = self.store.scan(&scan, &mut |row, _| {
            if row == position {
                return ControlFlow::Continue(());
            }
            found = Some(row.hash);
            ControlFlow::Break(())
        });
        scanned.ok().and(found)
    }
}
