//! The preference lists of all ranges, precomputed.
//!
//! Applies the rule of [`preflist_from`](crate::preflist_from) to a whole ring, with node indices
//! instead of names.

use std::collections::BTreeSet;

use super::{Holder, Role};
use crate::index::{PartitionId, RingSize};
use crate::map::ClusterMap;
use crate::preflist::stand_ins;
use crate::ring::NodeName;

/// The preference lists of all ranges, for one replica count.
#[derive(Clone, Debug)]
pub(super) struct Lists {
    size: RingSize,
    /// The preference lists of all ranges, concatenated in ring order.
    holders: Vec<Holder>,
    /// For each range, the end of its entries in `holders`.
    ends: Vec<usize>,
}

impl Lists {
    /// Computes the preference list of `n` replicas for each range. `up` returns a node's index if
    /// the node is up, and `None` otherwise.
    pub(super) fn new(map: &ClusterMap, up: &impl Fn(&NodeName) -> Option<u16>, n: usize) -> Lists {
        let ring = map.ring();
        let owners: Vec<Option<u16>> = ring.owners().iter().map(up).collect();
        let owners_up = owners.iter().flatten().collect::<BTreeSet<_>>().len();
        let mut lists = Lists {
            size: ring.size(),
            holders: Vec::with_capacity(owners.len() * n),
            ends: Vec::with_capacity(owners.len()),
        };
        for range in ring.size().partitions() {
            lists.add(map, &owners, owners_up, range, n);
        }
        lists
    }

    /// Appends the preference list of the next range. `owners` has each partition's owner, or
    /// `None` if that owner is down.
    fn add(
        &mut self,
        map: &ClusterMap,
        owners: &[Option<u16>],
        owners_up: usize,
        range: PartitionId,
        n: usize,
    ) {
        let (before, from) = owners.split_at(usize::from(range.number()));
        let walk = from.iter().chain(before).copied();
        let primaries = walk.clone().take(n);
        let size = self.size;
        let places = (0..).zip(primaries.clone());
        let absent = places.filter(|(_, owner)| owner.is_none());
        let mut absent: Vec<u16> = absent.map(|(steps, _)| steps).collect();
        let mut fallbacks = Vec::new();
        if !absent.is_empty() {
            // Assign fallbacks to the partitions of dead members first, so that those fallbacks do
            // not change when another owner goes down.
            absent.sort_by_key(|steps| {
                let owner = map.ring().owner(size.after(range, *steps));
                map.death_rank(owner).unwrap_or(usize::MAX)
            });
            let listed = primaries.clone().flatten().collect();
            let nodes = stand_ins(walk.skip(n).flatten(), listed, absent.len(), owners_up);
            fallbacks.extend(absent.into_iter().zip(nodes));
        }
        for (steps, owner) in (0..).zip(primaries) {
            let primary = owner.map(|node| (node, Role::Primary));
            let fallback = fallbacks.iter().find(|(place, _)| *place == steps);
            let found = primary.or(fallback.map(|(_, node)| (*node, Role::Fallback)));
            self.holders.extend(found.map(|(node, role)| Holder {
                partition: size.after(range, steps),
                node,
                role,
            }));
        }
        self.ends.push(self.holders.len());
    }

    /// The preference list of one range; empty if the range belongs to another ring.
    pub(super) fn of(&self, range: PartitionId) -> &[Holder] {
        if !self.size.contains(range) {
            return &[];
        }
        let at = usize::from(range.number());
        let start = at.checked_sub(1).and_then(|before| self.ends.get(before));
        let end = self.ends.get(at);
        end.and_then(|&end| self.holders.get(start.copied().unwrap_or_default()..end))
            .unwrap_or_default()
    }
}
