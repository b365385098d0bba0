//! Identifies the copy of one range that one partition holds.

use vnode_ring::{PartitionId, RingSize};

/// The index of `partition` in the preference list of `range`, extended around the whole ring.
pub fn position(size: RingSize, partition: PartitionId, range: PartitionId) -> u16 {
    partition.number().wrapping_sub(range.number()) % size.get()
}

/// The copy of one range that one partition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaId {
    /// The partition that stores the copy.
    pub partition: PartitionId,
    /// The range whose keys the copy holds.
    pub range: PartitionId,
}
