//! The order in which a service's partitions move to a new version.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Stage;
use crate::index::PartitionId;
use crate::ring::Ring;

/// The order in which a rollout moves partitions to the new version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// All partitions, in the order in which they switch to the new version.
    pub partitions: Vec<PartitionId>,
    /// The number of canaries, which are the first entries of `partitions`.
    pub canaries: u16,
    /// How many of the first `partitions` can switch to the new version while every preference list
    /// keeps a quorum on the old version.
    pub spared: u16,
}

impl Order {
    /// Computes the order in which the partitions of `ring` switch to the new version. In each
    /// preference list of `n` partitions, `w` stay on the old version as long as possible. If `w`
    /// equals `n`, one partition per list may still switch early.
    #[must_use]
    pub fn new(ring: &Ring, n: u16, w: u16, canaries_max: u16) -> Order {
        let owners = ring.owners();
        let size = owners.len();
        let n = usize::from(n).clamp(1, size.max(1));
        let movable = n.saturating_sub(usize::from(w)).max(1);
        // `moved_of[i]` counts the partitions chosen so far in the preference list that starts at
        // partition `i`.
        let mut moved_of = vec![0_usize; size];
        let mut chosen = vec![false; size];
        let mut partitions = Vec::with_capacity(size);
        let mut choose = |at: usize, most: usize, chosen: &mut Vec<bool>| {
            let lists = || (0..n).map(|back| (at + size - back) % size);
            let full = lists().any(|list| moved_of.get(list).is_none_or(|moved| *moved >= most));
            if full || chosen.get(at).copied().unwrap_or(true) {
                return false;
            }
            for list in lists() {
                if let Some(moved) = moved_of.get_mut(list) {
                    *moved += 1;
                }
            }
            if let Some(one) = chosen.get_mut(at) {
                *one = true;
            }
            partitions.extend(u16::try_from(at).map(|at| ring.size().at(at)));
            true
        };
        let mut nodes = BTreeSet::new();
        for (at, owner) in owners.iter().enumerate() {
            if nodes.len() < usize::from(canaries_max)
                && !nodes.contains(owner)
                && choose(at, 1, &mut chosen)
            {
                nodes.insert(owner);
            }
        }
        let spared = (0..size)
            .filter(|at| choose(*at, movable, &mut chosen))
            .count();
        for at in 0..size {
            choose(at, usize::MAX, &mut chosen);
        }
        let count = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
        Order {
            partitions,
            canaries: count(nodes.len()),
            spared: count(nodes.len() + spared),
        }
    }

    /// The number of partitions that run the new version in a stage.
    pub(super) fn moved(&self, stage: Stage) -> u16 {
        let all = u16::try_from(self.partitions.len()).unwrap_or(u16::MAX);
        match stage {
            Stage::Distributing | Stage::RolledBack => 0,
            Stage::Canary => self.canaries,
            Stage::Wave(100) | Stage::Done | Stage::Finalized => all,
            Stage::Wave(percent) => percent_of(all, percent).clamp(self.canaries, self.spared),
        }
    }
}

/// `percent` of `partitions`, rounded up.
fn percent_of(partitions: u16, percent: u8) -> u16 {
    let part = (u32::from(partitions) * u32::from(percent)).div_ceil(100);
    u16::try_from(part).unwrap_or(partitions)
}
