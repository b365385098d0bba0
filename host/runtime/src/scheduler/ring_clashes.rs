//! Frees the partition ids of a ring that the node is about to open.
//!
//! Two rings of one generation share their partition ids. A restored node may have the copies of a
//! cancelled resize under those ids, and a joining node its own rows. The catalog cannot tell
//! these apart, so the rows move to a spare generation. The resizer then treats them like any
//! obsolete ring: it merges causal rows into the current ring, and discards strong copies.

use std::sync::Arc;

use vnode_ring::index::GENERATIONS;
use vnode_ring::{ClusterMap, RingSize};
use vnode_store::Engine;

use super::partitions;
use super::stored_rings::StoredRings;

/// A stored ring with the generation of one of the cluster's rings, but another size.
pub struct Clash {
    /// The service's storage name.
    pub service: String,
    /// The stored ring.
    pub ring: RingSize,
    spare: Option<RingSize>,
}

impl Clash {
    /// The clashes with the rings that `map` has reached since `opened`, which is the last ring
    /// that the node has opened. An older release may have served on that ring despite a clash.
    ///
    /// A ring that is still being filled does not count, since an outdated map may show the
    /// resize that was cancelled.
    pub fn find(engine: &Engine, opened: RingSize, map: &ClusterMap) -> Vec<Clash> {
        let size = map.ring().size();
        let previous = map.resize().map_or(size, |resize| resize.from);
        match &rings_since(opened, [previous, size])[..] {
            [] => Vec::new(),
            new => clashes(&StoredRings::read(engine), new),
        }
    }

    /// Moves the stored ring, which must have no vnodes, out of the way. It is safe to repeat.
    pub async fn resolve(&self, engine: &Arc<Engine>) -> Result<(), String> {
        let (service, ring) = (self.service.as_str(), self.ring);
        let failed = |why: &str| format!("cannot set aside the old rows of {service}: {why}");
        let spare = self
            .spare
            .ok_or_else(|| failed("no partition ids are free"))?;
        tracing::info!(service, %ring, "setting the rows of another ring aside");
        let moved = partitions::move_ring(engine, service, (ring, spare)).await;
        moved.map_err(|why| failed(&why))
    }
}

/// The rings that follow `opened` in `history`, or all of them if it is not there.
fn rings_since(opened: RingSize, history: [RingSize; 2]) -> Vec<RingSize> {
    let latest_first = history.into_iter().rev();
    latest_first.take_while(|ring| *ring != opened).collect()
}

fn clashes(stored: &StoredRings, new: &[RingSize]) -> Vec<Clash> {
    let found = stored.iter().filter(|(_, ring)| {
        let shares_ids = |one: &RingSize| one.generation() == ring.generation() && one != ring;
        new.iter().any(shares_ids)
    });
    let found = found.map(|(service, ring)| Clash {
        service: service.to_owned(),
        ring,
        spare: spare_ring(stored, service, ring),
    });
    found.collect()
}

/// A ring of the same size, in a generation that the cluster is far from.
fn spare_ring(stored: &StoredRings, service: &str, ring: RingSize) -> Option<RingSize> {
    let distant = (GENERATIONS / 2..GENERATIONS - 2).map(|step| ring.generation() + step);
    distant
        .filter_map(|generation| RingSize::of_generation(ring.get().into(), generation).ok())
        .find(|spare| {
            // An interrupted move continues in the same ring.
            let occupant = stored.get(service, spare.generation());
            occupant.is_none_or(|one| one == *spare)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring((count, generation): (u32, u8)) -> RingSize {
        RingSize::of_generation(count, generation).unwrap()
    }

    #[test]
    fn a_ring_that_the_node_has_opened_is_left_alone() {
        let [other, old, new] = [(16, 1), (16, 0), (8, 1)].map(ring);
        assert_eq!(rings_since(new, [old, new]), []);
        assert_eq!(rings_since(new, [new, new]), []);
        assert_eq!(rings_since(old, [old, new]), [new]);
        assert_eq!(rings_since(other, [old, new]), [new, old]);
    }

    #[test]
    fn a_ring_of_the_same_generation_and_another_size_moves_to_a_spare_one() {
        for (stored, new, expected) in [
            (&[(16, 0), (32, 1)][..], (8, 1), Some([(32, 1), (32, 9)])),
            (&[(16, 0), (8, 1)], (32, 1), Some([(8, 1), (8, 9)])),
            (&[(16, 15), (32, 0)], (8, 0), Some([(32, 0), (32, 8)])),
            (&[(16, 0), (32, 1)], (32, 1), None),
            (&[(16, 0), (32, 1)], (16, 0), None),
            (&[(16, 0), (32, 1)], (8, 3), None),
            (&[(16, 1), (16, 9)], (32, 1), Some([(16, 1), (16, 9)])),
            (&[(16, 9), (8, 1)], (32, 9), Some([(16, 9), (16, 2)])),
        ] {
            let kv = stored.iter().flat_map(|one| ring(*one).partitions());
            let kv = kv.map(|one| ("kv".to_owned(), one.id()));
            let other = ("other".to_owned(), ring((64, 8)).at(63).id());
            let rings = StoredRings::from_catalog(kv.chain([other]).collect());
            let found = clashes(&rings, &[ring(new)]).into_iter();
            assert_eq!(
                Vec::from_iter(found.map(|one| [one.ring, one.spare.unwrap()])),
                Vec::from_iter(expected.map(|pair| pair.map(ring))),
                "{stored:?} {new:?}"
            );
        }
    }
}
