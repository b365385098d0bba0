//! Tracks which of a node's replicas have all their rows. No I/O.
//!
//! Only complete replicas are recorded: a replica is incomplete until something marks it complete.
//! So a lost record, a new service, a larger `n` and a partition that arrived without its rows are
//! all handled in the same way.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vnode_config::N_MAX;
use vnode_replica::{ReplicaId, position};
use vnode_ring::{PartitionId, RingSize, Split, View};
use vnode_store::damage::Hashes;

/// A bit set of the `n` ranges that one partition replicates. Bit `i` stands for the range whose
/// preference list has the partition at position `i`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Positions(u8);

const _: () = assert!(N_MAX as u32 <= u8::BITS);

impl Positions {
    /// The set of all positions in `0..n`.
    pub(crate) fn all(n: u16) -> Positions {
        (0..n).fold(Positions::default(), Positions::with)
    }

    pub(crate) fn with(self, position: u16) -> Positions {
        Positions(self.0 | 1_u8.unbounded_shl(position.into()))
    }

    pub(crate) fn contains(self, position: u16) -> bool {
        self.0.unbounded_shr(position.into()) & 1 == 1
    }
}

/// The complete replicas of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Completeness {
    /// The id of the cluster that the rows belong to.
    cluster: String,
    /// The size and generation of the ring that the partition numbers refer to.
    ring: (u16, u8),
    /// The complete replicas, by service and then by partition number.
    services: BTreeMap<String, Vec<Positions>>,
}

impl Completeness {
    /// Drops the replicas that this node no longer owns in `view`, because they stop receiving
    /// writes. After a ring resize, renumbers the remaining replicas. `services` lists the services
    /// to keep, each with its `n`.
    pub(crate) fn follow(&mut self, view: &View, services: &BTreeMap<String, u16>) {
        if !self.is_of_cluster(view) {
            self.services.clear();
        }
        let size = view.ring().size();
        let services = services.iter().map(|(service, &n)| {
            let partitions = size.partitions().map(|one| match view.owns(one) {
                true => self.inherited(service, n, size, one),
                false => Positions::default(),
            });
            (service.clone(), partitions.collect())
        });
        *self = Completeness {
            cluster: view.map().cluster().to_string(),
            ring: (size.get(), size.generation()),
            services: services.collect(),
        };
    }

    /// Returns which replicas are complete in a partition of the current ring. If this record
    /// predates a resize, the result is derived from the old ring's partitions whose rows the
    /// partition received.
    fn inherited(&self, service: &str, n: u16, now: RingSize, partition: PartitionId) -> Positions {
        let all = Positions::all(n);
        let before = RingSize::of_generation(self.ring.0.into(), self.ring.1).ok();
        if before == Some(now) {
            return Positions(self.of(service, partition).0 & all.0);
        }
        let precedes = |ring: &RingSize| ring.next_generation(now.get().into()).ok() == Some(now);
        let split = before
            .filter(precedes)
            .and_then(|ring| Split::new(ring, now, n));
        let is_complete = |source: &PartitionId| self.of(service, *source) == all;
        match split.is_some_and(|split| split.sources(partition).iter().all(is_complete)) {
            true => all,
            false => Positions::default(),
        }
    }

    pub(crate) fn is_of_cluster(&self, view: &View) -> bool {
        self.cluster == view.map().cluster().to_string()
    }

    /// The complete replicas of a partition.
    pub(crate) fn of(&self, service: &str, partition: PartitionId) -> Positions {
        let partitions = self.services.get(service);
        let found = partitions.and_then(|all| all.get(usize::from(partition.number())));
        found.copied().unwrap_or_default()
    }

    fn of_mut(&mut self, service: &str, partition: PartitionId) -> Option<&mut Positions> {
        let partitions = self.services.get_mut(service)?;
        partitions.get_mut(usize::from(partition.number()))
    }

    /// Marks replicas of a partition as complete.
    pub(crate) fn add(&mut self, service: &str, partition: PartitionId, more: Positions) {
        if let Some(found) = self.of_mut(service, partition) {
            found.0 |= more.0;
        }
    }

    /// Marks one replica as incomplete.
    pub(crate) fn remove(&mut self, service: &str, size: RingSize, replica: ReplicaId) {
        let at = position(size, replica.partition, replica.range);
        if let Some(found) = self.of_mut(service, replica.partition) {
            found.0 &= !Positions::default().with(at).0;
        }
    }

    /// Marks the replicas that have lost rows as incomplete. For a partition of another ring, which
    /// would inherit from this record, marks all replicas of the service.
    pub(crate) fn remove_damaged(&mut self, service: &str, partition: PartitionId, lost: &Hashes) {
        let size = RingSize::of_generation(self.ring.0.into(), self.ring.1).ok();
        let Some(size) = size.filter(|size| size.contains(partition)) else {
            self.services.remove(service);
            return;
        };
        for range in size.partitions() {
            if lost.first_in(size.hash_range(range)).is_some() {
                self.remove(service, size, ReplicaId { partition, range });
            }
        }
    }

    /// Marks every replica as incomplete.
    pub(crate) fn clear(&mut self) {
        for partitions in self.services.values_mut() {
            partitions.fill(Positions::default());
        }
    }

    /// The incomplete replicas of a service among those that the node owns.
    pub(crate) fn gaps(
        &self,
        view: &View,
        service: &str,
        n: u16,
    ) -> impl Iterator<Item = ReplicaId> {
        let size = view.ring().size();
        view.ring()
            .partitions_of(view.me())
            .flat_map(move |partition| {
                let complete = self.of(service, partition);
                let missing = (0..n).filter(move |position| !complete.contains(*position));
                missing.map(move |position| ReplicaId {
                    partition,
                    range: size.before(partition, position),
                })
            })
    }
}
