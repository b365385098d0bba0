//! Adjusts the current ring so that each node owns its quota of partitions, with the fewest moves.
//!
//! A node below its quota takes partitions from nodes that are above their quota or have left. It
//! picks the partitions that create the fewest unsafe preference lists (lists that span too few
//! nodes or locations). `improve.rs` then tries to fix the remaining unsafe lists.

use std::cmp::Reverse;

use super::improve::Budget;
use super::spacing::{Assignment, Badness, NOBODY, Spacing};

/// The minimum number of partition moves needed for every node to reach its quota.
pub(super) fn min_moves(owned: &[usize], quotas: &[usize]) -> usize {
    let pairs = owned.iter().zip(quotas);
    pairs
        .map(|(owned, quota)| quota.saturating_sub(*owned))
        .sum()
}

/// Gives unowned partitions, and those of nodes above their quota, to nodes below their quota.
pub(super) fn hand_out(
    ring: &mut Assignment,
    spacing: &Spacing<'_>,
    owned: &[usize],
    quotas: &[usize],
    budget: &mut Budget,
) {
    let mut needs = Needs::new(owned, quotas);
    for partition in 0..ring.len() {
        if ring.owner(partition) == NOBODY
            && let Some(node) = neediest(ring, spacing, &needs, partition, budget)
        {
            ring.give(partition, node);
            needs.got(node);
        }
    }
    let mut takers: Vec<usize> = (0..quotas.len())
        .filter(|&node| needs.lacks(node) > 0)
        .collect();
    takers.sort_by_key(|&node| (Reverse(needs.lacks(node)), node));
    for node in takers {
        let wanted = quotas.get(node).copied().unwrap_or(0).max(1);
        while needs.lacks(node) > 0 {
            let gap = ring.len() / wanted;
            let Some(partition) = best_place(ring, spacing, &needs, node, gap, budget) else {
                break;
            };
            needs.lost(ring.owner(partition));
            ring.give(partition, node);
            needs.got(node);
        }
    }
}

/// The number of partitions that each node owns, and its quota.
struct Needs {
    owned: Vec<usize>,
    quotas: Vec<usize>,
}

impl Needs {
    fn new(owned: &[usize], quotas: &[usize]) -> Needs {
        Needs {
            owned: owned.to_vec(),
            quotas: quotas.to_vec(),
        }
    }

    fn lacks(&self, node: usize) -> usize {
        self.quotas
            .get(node)
            .zip(self.owned.get(node))
            .map_or(0, |(quota, owned)| quota.saturating_sub(*owned))
    }

    fn spares(&self, node: usize) -> usize {
        self.quotas
            .get(node)
            .zip(self.owned.get(node))
            .map_or(0, |(quota, owned)| owned.saturating_sub(*quota))
    }

    fn got(&mut self, node: usize) {
        self.owned
            .get_mut(node)
            .into_iter()
            .for_each(|owned| *owned += 1);
    }

    fn lost(&mut self, node: usize) {
        self.owned
            .get_mut(node)
            .into_iter()
            .for_each(|owned| *owned -= 1);
    }
}

/// The change in the number of preference lists that span too few nodes or locations, if `node`
/// became the owner of `partition`.
fn change(ring: &mut Assignment, spacing: &Spacing<'_>, partition: usize, node: usize) -> Badness {
    let owner = ring.owner(partition);
    let before = spacing.badness_at(ring, partition);
    ring.give(partition, node);
    let after = spacing.badness_at(ring, partition);
    ring.give(partition, owner);
    after.minus(before)
}

/// Picks an owner for an unowned partition: the node that causes the fewest preference lists to
/// span too few nodes or locations. Ties go to the node that is furthest below its quota.
fn neediest(
    ring: &mut Assignment,
    spacing: &Spacing<'_>,
    needs: &Needs,
    partition: usize,
    budget: &mut Budget,
) -> Option<usize> {
    let nodes = || (0..needs.quotas.len()).filter(|&node| needs.lacks(node) > 0);
    let preference = |node: usize| (Reverse(needs.lacks(node)), node);
    let first = nodes().min_by_key(|&node| preference(node))?;
    let harmless = change(ring, spacing, partition, first) <= Badness::default();
    if harmless || !budget.spend(needs.quotas.len()) {
        return Some(first);
    }
    nodes().min_by_key(|&node| (change(ring, spacing, partition, node), preference(node)))
}

/// Picks a partition for `node` to take from an owner that is above its quota. The criteria, in
/// order:
///
/// 1. it adds the fewest unsafe preference lists;
/// 2. its distance from `node`'s nearest partition is closest to `gap`;
/// 3. its owner is furthest above its quota.
fn best_place(
    ring: &mut Assignment,
    spacing: &Spacing<'_>,
    needs: &Needs,
    node: usize,
    gap: usize,
    budget: &mut Budget,
) -> Option<usize> {
    let distances = distances(ring, node);
    let preference = |ring: &Assignment, (partition, distance): (usize, usize)| {
        let spares = needs.spares(ring.owner(partition));
        (spares > 0).then_some((distance.abs_diff(gap), Reverse(spares), partition))
    };
    let places = || distances.iter().copied().enumerate();
    let (_, _, first) = places().filter_map(|place| preference(ring, place)).min()?;
    let harmless = change(ring, spacing, first, node) <= Badness::default();
    if harmless || !budget.spend(ring.len()) {
        return Some(first);
    }
    let places = places().filter_map(|place| {
        let preference = preference(ring, place)?;
        Some((change(ring, spacing, place.0, node), preference))
    });
    places.min().map(|(_, (_, _, partition))| partition)
}

/// Each partition's distance to the nearest partition of `node`, in either direction; the ring
/// length if `node` owns none.
fn distances(ring: &Assignment, node: usize) -> Vec<usize> {
    let turns = || (0..ring.len()).chain(0..ring.len());
    let mut distances = vec![ring.len(); ring.len()];
    let mut walk = |partition: usize, since: &mut usize| {
        *since = if ring.owner(partition) == node {
            0
        } else {
            (*since + 1).min(ring.len())
        };
        if let Some(distance) = distances.get_mut(partition) {
            *distance = (*distance).min(*since);
        }
    };
    let mut since = ring.len();
    turns().for_each(|partition| walk(partition, &mut since));
    since = ring.len();
    turns()
        .rev()
        .for_each(|partition| walk(partition, &mut since));
    distances
}
