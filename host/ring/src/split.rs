//! Doubling and halving a ring without moving any key to another node.
//!
//! The vnode of partition p holds `n` consecutive ranges. On a ring twice as large, the same rows
//! form `2n` ranges, held by two partitions: 2p has the upper half and 2p - n the lower half. If
//! both are assigned to the owner of p, every key stays on the same nodes, and each node only
//! splits its own rows.
//!
//! This requires an odd `n`. Then 2p is even and 2p - n is odd, so each partition of the larger
//! ring comes from exactly one partition of the smaller ring. With an even `n` both numbers are
//! even, so the odd partitions would have no source. Halving is the reverse, and requires that 2p
//! and 2p - n have the same owner.
//!
//! A *resize target* is a partition of the new ring that takes over rows from a *source* partition
//! of the old ring. Between rings of equal size and different generations, each partition maps to
//! the same position.
//!
//! This module has only the arithmetic; `map/resize.rs` drives a resize.

use std::cmp::Ordering;

use crate::index::{PartitionId, RingSize};
use crate::ring::NodeName;

/// The partition mapping from one ring to another of twice, half or the same size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    from: RingSize,
    to: RingSize,
    n: u16,
    /// Whether every row can stay on its nodes. Only [`Split::between`] makes other mappings.
    is_aligned: bool,
}

impl Split {
    /// The mapping between two rings for services with `n` replicas. `None` unless the sizes are
    /// equal, or differ by a factor of two with `n` odd and no larger than the smaller ring.
    #[must_use]
    pub fn new(from: RingSize, to: RingSize, n: u16) -> Option<Split> {
        Some(Split::between(from, to, n)).filter(|split| split.is_aligned)
    }

    /// The mapping between any two rings. Where [`Split::new`] has none, each row moves to the
    /// first replica of its new range, and any partition may be its source.
    #[doc(hidden)]
    #[must_use]
    pub fn between(from: RingSize, to: RingSize, n: u16) -> Split {
        let (small, large) = (from.get().min(to.get()), from.get().max(to.get()));
        let divides = large == small * 2 && n % 2 == 1 && n <= small;
        let is_aligned = divides || large == small;
        Split {
            from,
            to,
            n,
            is_aligned,
        }
    }

    /// Creates the mapping from old to new partitions for vnodes that hold one range each, as in
    /// strong services.
    #[must_use]
    pub fn of_ranges(from: RingSize, to: RingSize) -> Option<Split> {
        Split::new(from, to, 1)
    }

    /// Returns the mapping between the same old and new rings, but for vnodes that each hold only
    /// one range.
    #[must_use]
    pub fn of_single_ranges(&self) -> Split {
        Split { n: 1, ..*self }
    }

    /// Whether the ring becomes larger.
    #[must_use]
    pub fn doubles(&self) -> bool {
        self.to.get() > self.from.get()
    }

    /// The old partitions whose rows a new partition takes over: two when the ring halves,
    /// otherwise one.
    #[must_use]
    pub fn sources(&self, target: PartitionId) -> Vec<PartitionId> {
        let number = target.number();
        match self.to.get().cmp(&self.from.get()) {
            _ if !self.is_aligned => self.from.partitions().collect(),
            Ordering::Greater => vec![self.from.at(self.whole(number))],
            Ordering::Equal => vec![self.from.at(number)],
            Ordering::Less => self.parts(number).map(|part| self.from.at(part)).to_vec(),
        }
    }

    /// The partitions that take over the rows of a partition of the old ring: two when the ring
    /// doubles, else one.
    #[must_use]
    pub fn targets(&self, source: PartitionId) -> Vec<PartitionId> {
        let number = source.number();
        match self.to.get().cmp(&self.from.get()) {
            _ if !self.is_aligned => self.to.partitions().collect(),
            Ordering::Greater => self.parts(number).map(|part| self.to.at(part)).to_vec(),
            Ordering::Equal => vec![self.to.at(number)],
            Ordering::Less => vec![self.to.at(self.whole(number))],
        }
    }

    /// Deprecated alias of [`Self::targets`], kept for API compatibility.
    #[deprecated(since = "0.1.2", note = "renamed to `targets`")]
    pub fn heirs(&self, source: PartitionId) -> Vec<PartitionId> {
        self.targets(source)
    }

    /// The partition of the new ring to which a row moves, given the row's `hash` and its old
    /// partition `source`. If the row is outside the ranges of `source` (for example, because it
    /// was written with a larger `n`), it moves to the first replica of its new range.
    #[must_use]
    pub fn target(&self, source: PartitionId, hash: u64) -> PartitionId {
        self.target_of_range(source, self.to.range_of(hash))
    }

    /// Deprecated alias of [`Self::target`], kept for API compatibility.
    #[deprecated(since = "0.1.2", note = "renamed to `target`")]
    pub fn heir(&self, source: PartitionId, hash: u64) -> PartitionId {
        self.target(source, hash)
    }

    /// Like [`target`](Self::target), but returns the target partition for a whole `range` of the
    /// new ring.
    #[must_use]
    pub fn target_of_range(&self, source: PartitionId, range: PartitionId) -> PartitionId {
        if !self.is_aligned {
            return range;
        }
        let behind = |target: PartitionId| {
            let steps = target.number().wrapping_sub(range.number());
            steps & (self.to.get() - 1)
        };
        let mut targets = self.targets(source).into_iter();
        targets
            .find(|target| behind(*target) < self.n)
            .unwrap_or(range)
    }

    /// Deprecated alias of [`Self::target_of_range`], kept for API compatibility.
    #[deprecated(since = "0.1.2", note = "renamed to `target_of_range`")]
    pub fn heir_of_range(&self, source: PartitionId, range: PartitionId) -> PartitionId {
        self.target_of_range(source, range)
    }

    /// The owners of the new ring, given those of the old one, in ring order. `None` if two
    /// partitions that merge have different owners.
    #[must_use]
    pub fn owners_after(&self, owners: &[NodeName]) -> Option<Vec<NodeName>> {
        let owner = |source: PartitionId| owners.get(usize::from(source.number()));
        let targets = self.to.partitions().map(|target| {
            let mut owners = self.sources(target).into_iter().map(owner);
            let first = owners.next()??;
            owners
                .all(|other| other == Some(first))
                .then(|| first.clone())
        });
        targets.collect()
    }

    /// Returns the partition owners that the old ring needs so that halving it gives the owners
    /// `after`. Both lists are in ring order.
    #[must_use]
    pub fn owners_before(&self, after: &[NodeName]) -> Vec<NodeName> {
        let sources = self.from.partitions();
        let target = |source| self.targets(source).first().map(|target| target.number());
        let owners = sources.filter_map(|source| after.get(usize::from(target(source)?)).cloned());
        owners.collect()
    }

    /// The two partitions of the larger ring that correspond to partition `whole` of the smaller
    /// ring.
    fn parts(&self, whole: u16) -> [u16; 2] {
        // The multiplication cannot overflow, because a ring has at most 2^12 partitions. The
        // subtraction may wrap, which is harmless because the caller reduces the results modulo the
        // ring size.
        let upper = whole * 2;
        [upper.wrapping_sub(self.n), upper]
    }

    /// The partition of the smaller ring that corresponds to partition `part` of the larger ring.
    fn whole(&self, part: u16) -> u16 {
        match part % 2 {
            0 => part / 2,
            _ => (part + self.n) / 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::{HashId, KeyHash};

    fn size(partitions: u32) -> RingSize {
        RingSize::new(partitions).unwrap()
    }

    /// Generates every doubling and halving of the ring, for ring sizes that are small enough to
    /// check exhaustively.
    fn splits() -> impl Iterator<Item = Split> {
        let pairs = [8, 16, 32, 64].into_iter().flat_map(|small| {
            let (a, b) = (size(small), size(small).next_generation(small * 2).unwrap());
            [(a, b), (b, a)]
        });
        pairs.flat_map(|(from, to)| [1, 3, 5, 7].map(|n| Split::new(from, to, n).unwrap()))
    }

    /// A distinct owner for each partition.
    fn distinct_owners(size: RingSize) -> Vec<NodeName> {
        let name = |number: u16| NodeName::new(&format!("n{number}")).unwrap();
        (0..size.get()).map(name).collect()
    }

    /// Names of the nodes of a range, sorted.
    fn nodes(size: RingSize, owners: &[NodeName], range: PartitionId, n: u16) -> Vec<NodeName> {
        let list = (0..n).map(|steps| size.after(range, steps));
        let mut nodes: Vec<_> = list
            .map(|partition| owners[usize::from(partition.number())].clone())
            .collect();
        nodes.sort();
        nodes
    }

    /// Returns evenly spaced hashes. There are enough that several fall into every range, both
    /// before and after the resize.
    fn hashes() -> impl Iterator<Item = u64> {
        (0..512).map(|part| part << 55 | 0x1234_5678)
    }

    #[test]
    fn every_key_stays_on_the_same_nodes_when_the_ring_size_is_doubled_or_halved() {
        for split in splits().filter(Split::doubles) {
            let owners = distinct_owners(split.from);
            let after = split.owners_after(&owners).unwrap();
            let back = Split::new(split.to, split.from, split.n).unwrap();
            assert_eq!(back.owners_after(&after).unwrap(), owners);
            assert_eq!(back.owners_before(&owners), after);
            for hash in hashes() {
                let (old, new) = (split.from.range_of(hash), split.to.range_of(hash));
                assert_eq!(
                    nodes(split.from, &owners, old, split.n),
                    nodes(split.to, &after, new, split.n),
                    "{split:?}"
                );
            }
        }
    }

    #[test]
    fn each_replica_of_a_row_maps_to_one_replica_on_the_new_ring() {
        for split in splits() {
            for hash in hashes() {
                let (old, new) = (split.from.range_of(hash), split.to.range_of(hash));
                let holders = (0..split.n).map(|steps| split.from.after(old, steps));
                let mut targets: Vec<_> = holders
                    .map(|source| {
                        let target = split.target(source, hash);
                        assert!(split.sources(target).contains(&source), "{split:?}");
                        target
                    })
                    .collect();
                targets.sort();
                let mut list: Vec<_> = (0..split.n).map(|s| split.to.after(new, s)).collect();
                list.sort();
                assert_eq!(
                    targets, list,
                    "each replica has one resize target, {split:?}"
                );
            }
        }
    }

    /// A port of `future_index` from Riak's `riak_core_ring`. Returns the partition of the new ring
    /// that has the same preference list index for `hash` as `source` has in the old ring.
    fn future_index(split: &Split, hash: u64, source: PartitionId) -> Option<PartitionId> {
        let index = |size: RingSize, partition: PartitionId| {
            u128::from(partition.number()) * (1 << 64) / u128::from(size.get())
        };
        let segment = |size: RingSize| (1_u128 << 64) / u128::from(size.get());
        let first = u128::from(hash) / segment(split.from) + 1;
        let at = match index(split.from, source) / segment(split.from) {
            0 => u128::from(split.from.get()),
            at => at,
        };
        let round = u128::from(split.from.get());
        let place = (at + round - first) % round;
        let new = u128::from(split.to.get());
        let target = (u128::from(hash) / segment(split.to) + 1 + place) % new;
        (place < u128::from(split.n)).then(|| split.to.at(u16::try_from(target).unwrap()))
    }

    #[test]
    fn resize_picks_the_same_target_partitions_as_the_future_index_function_in_riak() {
        for split in splits() {
            for hash in hashes() {
                let mut theirs: Vec<_> = split
                    .from
                    .partitions()
                    .filter_map(|source| future_index(&split, hash, source))
                    .collect();
                let range = split.from.range_of(hash);
                let mut ours: Vec<_> = (0..split.n)
                    .map(|steps| split.target(split.from.after(range, steps), hash))
                    .collect();
                theirs.sort();
                ours.sort();
                assert_eq!(ours, theirs, "{split:?}");
            }
        }
    }

    #[test]
    fn resize_sends_a_row_stored_in_the_wrong_partition_to_the_first_replica_of_its_new_range() {
        let split = Split::new(size(16), size(32), 3).unwrap();
        let (hash, far) = (0, PartitionId::from_id(9));
        assert_eq!(split.target(far, hash), size(32).range_of(hash));
    }

    #[test]
    fn rings_of_equal_size_map_each_partition_to_the_same_position() {
        let (from, to) = (size(16), size(16).next_generation(16).unwrap());
        for n in [1, 2, 3] {
            let split = Split::new(from, to, n).unwrap();
            for (source, target) in from.partitions().zip(to.partitions()) {
                assert_eq!(
                    (split.targets(source), split.sources(target)),
                    (vec![target], vec![source])
                );
            }
            for hash in hashes() {
                let range = from.range_of(hash);
                for source in (0..n).map(|steps| from.after(range, steps)) {
                    assert_eq!(split.target(source, hash), to.at(source.number()));
                }
                let far = from.after(range, n);
                assert_eq!(
                    split.target(far, hash),
                    to.range_of(hash),
                    "a stray row goes to its first replica"
                );
            }
        }
    }

    #[test]
    fn resize_mapping_rejects_unsupported_ring_sizes_replica_counts_and_owners() {
        let of = |from, to, n| Split::new(size(from), size(to), n);
        for (from, to, n) in [(16, 64, 3), (16, 32, 2), (8, 16, 9), (16, 8, 9)] {
            assert_eq!(of(from, to, n), None, "{from} {to} {n}");
        }
        let split = of(16, 8, 3).unwrap();
        assert_eq!(
            split.owners_after(&distinct_owners(size(16))),
            None,
            "partitions that merge must have the same owner"
        );
    }

    #[test]
    fn between_unaligned_rings_a_row_moves_to_its_first_replica() {
        for (from, to, n) in [(16, 64, 3), (64, 8, 1), (16, 32, 2), (16, 8, 9)] {
            let split = Split::between(size(from), size(to), n);
            for source in split.from.partitions() {
                for range in split.to.partitions() {
                    assert_eq!(split.target_of_range(source, range), range);
                    assert!(split.sources(range).contains(&source));
                    assert!(split.targets(source).contains(&range));
                }
            }
        }
    }

    #[test]
    fn doubling_the_ring_maps_a_known_key_to_the_expected_partitions() {
        let hash: KeyHash = HashId::V1.hash(b"kv", b"k1");
        let split = Split::new(size(16), size(32), 3).unwrap();
        // The hash starts with the byte 0xe6, so it lies in segment 14 of a 16-partition ring and
        // in segment 28 of a 32-partition ring.
        let sources = [15, 0, 1].map(PartitionId::from_id);
        let targets = sources.map(|source| split.target(source, hash.prefix()).number());
        assert_eq!(targets, [30, 29, 31]);
    }
}
