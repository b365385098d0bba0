//! Derives from the store's catalog which rings each service has partitions of.

use std::collections::BTreeMap;

use vnode_ring::{PartitionId, RingSize};
use vnode_store::Engine;

/// Stored rings, by storage name and ring generation.
pub struct StoredRings(BTreeMap<(String, u8), RingSize>);

impl StoredRings {
    /// All rings of the store.
    pub fn read(engine: &Engine) -> StoredRings {
        StoredRings::from_catalog(engine.partitions())
    }

    /// The highest partition number gives a ring's size, because all its partitions are created
    /// together and the highest is removed last. A rescued store may lack the highest ones until
    /// its services are opened; the smaller ring still covers all its rows.
    pub(super) fn from_catalog(mut catalog: Vec<(String, u16)>) -> StoredRings {
        catalog.sort_unstable();
        let mut rings = BTreeMap::new();
        for (name, id) in catalog {
            let partition = PartitionId::from_id(id);
            let count = (u32::from(partition.number()) + 1).next_power_of_two();
            let ring = RingSize::of_generation(count.max(RingSize::MIN), partition.generation());
            rings.extend(ring.map(|ring| ((name, ring.generation()), ring)));
        }
        StoredRings(rings)
    }

    /// A service's ring of this generation.
    pub(super) fn get(&self, name: &str, generation: u8) -> Option<RingSize> {
        self.0.get(&(name.to_owned(), generation)).copied()
    }

    /// Each ring, with its service's storage name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, RingSize)> {
        self.0.iter().map(|((name, _), ring)| (&**name, *ring))
    }
}
