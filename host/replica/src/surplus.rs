//! Detects surplus rows: rows of ranges that a partition should no longer store. They are left
//! behind when `n` is lowered, or when a replica becomes an idle [alias](crate::Alias).

use std::ops::{Bound, ControlFlow};

use vnode_store::{RowKey, Scan};

use crate::{Replica, position};

impl Replica {
    /// Whether the store may hold rows of ranges that this partition does not store.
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

    /// A bit mask of the ranges for which this partition is an idle alias. Bit `i` stands for the
    /// range that is `i` places before this partition on the ring.
    pub fn idle_positions(&self) -> u8 {
        self.idle
    }

    /// Sets the bit mask of the ranges for which this partition is an idle alias; see
    /// `idle_positions`.
    pub fn set_idle_positions(&mut self, idle: u8) {
        if self.idle != idle {
            self.idle = idle;
            self.check_surplus();
        }
    }

    /// Updates [`has_surplus`](Self::has_surplus) without a full scan. The partition's ranges form
    /// one arc of the ring, so it is enough to check the store's first row, the first row after
    /// that arc, and the first row of each range for which the partition is an idle alias.
    pub fn check_surplus(&mut self) {
        let (size, partition, idle) = (self.ring_size, self.partition, self.idle);
        let (_, arc_end) = size.hash_range(partition);
        let idle = (1..8).filter(|position| idle >> position & 1 == 1);
        let idle = idle.map(|position| size.before(partition, position));
        let idle = idle.map(|range| size.hash_range(range).0);
        self.surplus = self.store.stats().bytes > 0
            && [0, arc_end.wrapping_add(1)]
                .into_iter()
                .chain(idle)
                .any(|from| {
                    self.first_hash(from)
                        .is_some_and(|hash| self.is_surplus(hash))
                });
    }

    /// Whether the store holds rows of only one range: the one whose preference list starts at this
    /// partition.
    pub(crate) fn holds_one_range(&self) -> bool {
        !self.surplus && !(1..self.n).any(|position| self.stores(position))
    }

    #[inline]
    pub(crate) fn is_surplus(&self, hash: u64) -> bool {
        let range = self.ring_size.range_of(hash);
        !self.stores(position(self.ring_size, self.partition, range))
    }

    #[inline]
    fn stores(&self, position: u16) -> bool {
        position < self.n && self.idle.unbounded_shr(position.into()) & 1 == 0
    }

    /// The hash of the first row at or after `hash`, skipping the log position row. Returns `None`
    /// if there is no such row or the scan fails.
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
