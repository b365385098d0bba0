//! Identifies the copy of one range that one partition holds.

use vnode_ring::{PartitionId, RingSize};

/// The distance from `range` to `partition` along the ring. If the partition replicates the range,
/// this is its index in the range's preference list.
pub fn position(size: RingSize, partition: PartitionId, range: PartitionId) -> u16 {
    partition.number().wrapping_sub(range.number()) % size.get()
}

/// The copy of one range that one partition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaId {
    /// The partition that stores the copy.
    pub partition: PartitionId,
    /// The range whose keys this replica stores.
    pub range: PartitionId,
}
