//! The incomplete replicas of one service, as the data threads look them up.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use vnode_ring::PartitionId;

use crate::ReplicaId;

/// Derived from the node's replica record. While it is empty, a lookup is one atomic load.
#[derive(Default)]
pub struct Gaps {
    any: AtomicBool,
    all: RwLock<BTreeSet<ReplicaId>>,
}

impl Gaps {
    /// Whether this node owns `partition` and may lack rows of `range` there.
    pub fn contains(&self, partition: PartitionId, range: PartitionId) -> bool {
        !self.is_empty() && {
            let all = self.all.read();
            all.contains(&ReplicaId { partition, range })
        }
    }

    /// Whether every replica is complete.
    pub fn is_empty(&self) -> bool {
        !self.any.load(Ordering::Acquire)
    }

    /// The incomplete replicas.
    pub fn all(&self) -> BTreeSet<ReplicaId> {
        self.all.read().clone()
    }

    /// Replaces the set after the record has changed.
    pub fn replace(&self, gaps: BTreeSet<ReplicaId>) {
        let mut all = self.all.write();
        self.any.store(!gaps.is_empty(), Ordering::Release);
        *all = gaps;
    }
}
