//! Detects surplus rows: rows of ranges that a partition should no longer store. They are left
//! behind when `n` is lowered, or when a replica becomes an idle [alias](crate::Alias).

use std::ops::{Bound, ControlFlow};

use vnode_ring::{PartitionId, RingSize};
use vnode_store::{RowKey, Scan, Store};

use crate::{internal, position};

/// The ranges that a partition should store, and whether it may also hold rows of other ranges.
pub(crate) struct Holdings {
    ring_size: RingSize,
    partition: PartitionId,
    /// The number of replicas of each key.
    n: u16,
    /// A bit set of the ranges whose rows this partition does not store, because another replica on
    /// the same node stores them. Bit `i` stands for the range that starts `i` partitions before
    /// this partition.
    idle: u8,
    surplus: bool,
}

impl Holdings {
    pub(crate) fn new(
        ring_size: RingSize,
        partition: PartitionId,
        n: u16,
        store: &mut dyn Store,
    ) -> Holdings {
        let mut holdings = Holdings {
            ring_size,
            partition,
            n,
            idle: 0,
            surplus: false,
        };
        holdings.check_surplus(store);
        holdings
    }

    pub(crate) fn n(&self) -> u16 {
        self.n
    }

    pub(crate) fn idle(&self) -> u8 {
        self.idle
    }

    pub(crate) fn has_surplus(&self) -> bool {
        self.surplus
    }

    pub(crate) fn set(&mut self, n: u16, idle: u8, store: &mut dyn Store) {
        if (self.n, self.idle) != (n, idle) {
            (self.n, self.idle) = (n, idle);
            self.check_surplus(store);
        }
    }

    /// Copies the `surplus` and `idle` state from `other`, for a dry run on the rows of `other`.
    pub(crate) fn follow(&mut self, other: &Holdings) {
        (self.surplus, self.idle) = (other.surplus, other.idle);
    }

    /// Records that a row with this hash may be stored.
    #[inline]
    pub(crate) fn note_row(&mut self, hash: u64) {
        self.surplus |= self.is_surplus(hash);
    }

    /// Updates [`has_surplus`](Self::has_surplus) without a full scan. The partition's ranges form
    /// one arc of the ring, so it is enough to check the store's first row, the first row after
    /// that arc, and the first row of each range for which the partition is an idle alias.
    pub(crate) fn check_surplus(&mut self, store: &mut dyn Store) {
        let (size, partition, idle) = (self.ring_size, self.partition, self.idle);
        let (_, arc_end) = size.hash_range(partition);
        let idle = (1..8).filter(|position| idle >> position & 1 == 1);
        let idle = idle.map(|position| size.before(partition, position));
        let idle = idle.map(|range| size.hash_range(range).0);
        self.surplus = store.stats().bytes > 0
            && [0, arc_end.wrapping_add(1)]
                .into_iter()
                .chain(idle)
                .any(|from| {
                    self.first_hash(store, from)
                        .is_some_and(|hash| self.is_surplus(hash))
                });
    }

    /// Whether the store holds rows of only one range: the one whose preference list starts at this
    /// partition.
    pub(crate) fn holds_one_range(&self) -> bool {
        !self.surplus && !(1..self.n).any(|position| self.stores(position))
    }

    #[inline]
    fn is_surplus(&self, hash: u64) -> bool {
        let range = self.ring_size.range_of(hash);
        !self.stores(position(self.ring_size, self.partition, range))
    }

    #[inline]
    fn stores(&self, position: u16) -> bool {
        position < self.n && self.idle.unbounded_shr(position.into()) & 1 == 0
    }

    /// The hash of the first row at or after `hash`, skipping the log position row. Returns `None`
    /// if there is no such row or the scan fails.
    fn first_hash(&self, store: &mut dyn Store, hash: u64) -> Option<u64> {
        let scan = Scan {
            from: Bound::Included(RowKey { hash, key: b"" }),
            to_hash: u64::MAX,
            max_rows: 2,
            max_bytes: usize::MAX,
        };
        let (mut found, position) = (None, internal::position_row(self.ring_size, self.partition));
        let scanned = store.scan(&scan, &mut |row, _| {
            if row == position {
                return ControlFlow::Continue(());
            }
            found = Some(row.hash);
            ControlFlow::Break(())
        });
        scanned.ok().and(found)
    }
}
