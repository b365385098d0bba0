//! Derives from the store's catalog which rings each service has partitions of.

use std::collections::BTreeMap;
use std::sync::Arc;

use vnode_ring::{ClusterMap, PartitionId, RingSize};
use vnode_store::Engine;

use super::partitions;

/// Stored rings, by storage name and ring generation.
pub struct StoredRings(BTreeMap<(String, u8), RingSize>);

impl StoredRings {
    /// All rings of the store.
    pub fn read(engine: &Engine) -> StoredRings {
        StoredRings::from_catalog(engine.partitions())
    }

    /// The highest partition number gives a ring's size, because all its partitions are created
    /// together and the highest is removed last.
    fn from_catalog(mut catalog: Vec<(String, u16)>) -> StoredRings {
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

    /// The copies of a cancelled resize whose partition ids now belong to a ring of `map`. A
    /// restored data directory can have them. They must be deleted before that ring is opened.
    ///
    /// A ring that is still being filled does not count, since an outdated map may show the
    /// resize that was cancelled.
    pub fn abandoned(engine: &Engine, map: &ClusterMap) -> StoredRings {
        let size = map.ring().size();
        let previous = map.resize().map_or(size, |resize| resize.from);
        StoredRings::read(engine).displaced_by(&[previous, size])
    }

    /// The rings that were doubled from a stored ring of which one of `served` is the half, or the
    /// reverse. Only one of those two resizes can have flipped.
    fn displaced_by(&self, served: &[RingSize]) -> StoredRings {
        let displaced = self.iter().filter_map(|(name, source)| {
            let count = u32::from(source.get());
            let half = source.next_generation(count / 2).ok()?;
            let double = source.next_generation(count * 2).ok()?;
            let key = (name.to_owned(), half.generation());
            let stored = *self.0.get(&key)?;
            let is_displaced = (stored == half && served.contains(&double))
                || (stored == double && served.contains(&half));
            is_displaced.then_some((key, stored))
        });
        StoredRings(displaced.collect())
    }

    /// Each ring, with its service's storage name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, RingSize)> {
        self.0.iter().map(|((name, _), ring)| (&**name, *ring))
    }

    /// Deletes the partitions of these rings, which must have no vnodes.
    pub async fn delete(&self, engine: &Arc<Engine>) -> Result<(), String> {
        partitions::delete(engine, |name, one| {
            self.0.contains_key(&(name.to_owned(), one.generation()))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring((count, generation): (u32, u8)) -> RingSize {
        RingSize::of_generation(count, generation).unwrap()
    }

    #[test]
    fn only_the_copies_of_the_opposite_resize_are_displaced() {
        for (stored, served, displaced) in [
            (&[(16, 0), (32, 1)][..], (8, 1), Some((32, 1))),
            (&[(16, 0), (8, 1)], (32, 1), Some((8, 1))),
            (&[(16, 15), (32, 0)], (8, 0), Some((32, 0))),
            (&[(16, 0), (32, 1)], (32, 1), None),
            (&[(16, 0), (32, 1)], (16, 0), None),
            (&[(16, 0), (32, 1)], (8, 3), None),
            // Without their source, these rows are no copies.
            (&[(32, 1)], (8, 1), None),
            // A node has joined with these rows.
            (&[(16, 0), (16, 1)], (8, 1), None),
        ] {
            let kv = stored.iter().flat_map(|one| ring(*one).partitions());
            let kv = kv.map(|one| ("kv".to_owned(), one.id()));
            let other = ("other".to_owned(), ring((16, 0)).at(15).id());
            let rings = StoredRings::from_catalog(kv.chain([other]).collect());
            assert_eq!(
                Vec::from_iter(rings.displaced_by(&[ring(served)]).iter()),
                Vec::from_iter(displaced.map(|one| ("kv", ring(one)))),
                "{stored:?} {served:?}"
            );
        }
    }
}
