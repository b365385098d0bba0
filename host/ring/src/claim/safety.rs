//! Reports how well a ring spreads replicas over nodes and locations. A preference list is *unsafe*
//! (or *bad*) if it spans too few of them. The report lists the unsafe preference lists, how many
//! are unavoidable, and which cluster changes would avoid them.

use std::collections::BTreeSet;

use super::members::Members;
use super::quotas;
use super::spacing::{Assignment, distinct};
use super::{ClaimError, Claimer};
use crate::ring::NodeName;

/// A report on whether each key's replicas are on distinct nodes and in distinct locations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Safety {
    /// How replicas are spread over nodes.
    pub nodes: Spread,
    /// How replicas are spread over locations. A node without a location counts as a separate
    /// location.
    pub locations: Spread,
    /// Alternative cluster changes, each of which would allow every preference list to span enough
    /// distinct nodes and locations. Empty if no change is needed.
    pub cures: Vec<Cure>,
}

/// How replicas are spread over nodes or over locations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spread {
    /// The number of distinct nodes or locations that each preference list should span. This is
    /// `n`, or the number of locations if that is smaller.
    pub wanted: usize,
    /// The preference lists that span fewer than `wanted` nodes or locations. Each is identified by
    /// its first partition, in ring order.
    pub bad: Vec<u16>,
    /// A lower bound on the length of `bad` for any assignment of partitions to these nodes. The
    /// bound assumes that no node gets more than twice its weighted share.
    pub unavoidable: usize,
    /// The number of unsafe preference lists after the worst-case failure of one node or location,
    /// assuming that the next partition's owner is the fallback. A list is unsafe if it spans fewer
    /// nodes or locations than `wanted`, and also fewer than are still up.
    pub after_loss: usize,
}

/// A cluster change that would allow every preference list to span enough distinct nodes and
/// locations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cure {
    /// Add nodes of average weight.
    AddNodes {
        /// The number of nodes to add.
        count: usize,
        /// The location of the new nodes; `None` if each needs a location of its own.
        location: Option<String>,
    },
    /// Store fewer replicas of each key.
    SmallerN {
        /// The largest replica count at which every preference list can span enough distinct nodes
        /// and locations.
        n: usize,
    },
}

/// Reports whether each key's `n` replicas are on distinct nodes and in distinct locations, given
/// the owner of each partition.
///
/// Owners that are not among the claimers count as nodes without a location.
///
/// # Errors
/// As for [`claim()`](super::claim()).
pub fn safety(owners: &[NodeName], claimers: &[Claimer], n: u16) -> Result<Safety, ClaimError> {
    if n == 0 {
        return Err(ClaimError::NoReplicas);
    }
    let members = Members::new(claimers)?;
    let everyone = Members::new(&with_unlisted_owners(claimers, owners))?;
    let ring = everyone.assignment(owners);
    let width = super::width(n, ring.len());
    let extended = (width + 1).min(ring.len());
    let locations = members.location_count();
    let node = |node| node;
    let location = |node| everyone.location(node);
    Ok(Safety {
        nodes: Spread {
            wanted: width,
            bad: lists_on_fewer(&ring, width, width, node),
            unavoidable: unavoidable_by_node(&members, ring.len(), width),
            after_loss: lists_on_fewer(&ring, extended, extended, node).len(),
        },
        locations: Spread {
            wanted: width.min(locations),
            bad: lists_on_fewer(&ring, width, width.min(locations), location),
            unavoidable: unavoidable_by_location(&members, ring.len(), width),
            after_loss: lists_on_fewer(&ring, extended, extended.min(locations), location).len(),
        },
        cures: cures(&members, ring.len(), width),
    })
}

/// Returns all `claimers`, including those with weight 0, plus an entry for each node in `owners`
/// that is missing from `claimers`.
fn with_unlisted_owners(claimers: &[Claimer], owners: &[NodeName]) -> Vec<Claimer> {
    let known: BTreeSet<&NodeName> = claimers.iter().map(|claimer| &claimer.node).collect();
    let unlisted: BTreeSet<&NodeName> =
        owners.iter().filter(|node| !known.contains(node)).collect();
    let unlisted = unlisted.into_iter().map(|node| Claimer {
        node: node.clone(),
        location: None,
        weight: 1,
    });
    let claimers = claimers.iter().cloned().map(|claimer| Claimer {
        weight: claimer.weight.max(1),
        ..claimer
    });
    claimers.chain(unlisted).collect()
}

/// Finds each run of `width` consecutive partitions whose owners belong to fewer than `wanted`
/// groups (nodes or locations). Returns the first partition of each run.
fn lists_on_fewer(
    ring: &Assignment,
    width: usize,
    wanted: usize,
    group: impl Fn(usize) -> usize,
) -> Vec<u16> {
    let found = |first: usize| distinct(width, |step| group(ring.owner(first + step)));
    let positions = 0..u16::try_from(ring.len()).unwrap_or(u16::MAX);
    positions
        .filter(|first| found(usize::from(*first)) < wanted)
        .collect()
}

fn unavoidable_by_node(members: &Members, partitions: usize, n: usize) -> usize {
    if members.len() < n {
        partitions
    } else {
        unavoidable(partitions, n, &vec![partitions; members.len()])
    }
}

fn unavoidable_by_location(members: &Members, partitions: usize, n: usize) -> usize {
    unavoidable(
        partitions,
        n,
        &quotas::location_limits(members, partitions, n),
    )
}

/// Returns a lower bound on the number of preference lists that span too few groups (nodes or
/// locations). `limits` holds each group's maximum number of partitions. The bound is exact if no
/// limit is below `partitions / n`.
fn unavoidable(partitions: usize, n: usize, limits: &[usize]) -> usize {
    let groups = limits.len();
    if groups <= n {
        // Every group should appear in every preference list, but one partition appears in only n
        // lists. Count the lists that the smallest group has too few partitions to appear in.
        let missing = limits
            .iter()
            .map(|limit| partitions.saturating_sub(n * limit))
            .max()
            .unwrap_or(0);
        // With exactly n groups, every preference list contains all groups only if the groups
        // repeat in a fixed order. If n does not divide the ring size, that order is out of phase
        // where the ring wraps around. Restoring the phase means permuting all n positions of the
        // pattern, which makes at least n - 1 lists unsafe (permuting k positions affects k - 1
        // lists).
        let shift = if groups == n && !partitions.is_multiple_of(n) {
            n - 1
        } else {
            0
        };
        return missing.max(shift);
    }
    let even = partitions / n;
    if limits.iter().map(|&limit| even.min(limit)).sum::<usize>() >= partitions {
        return 0;
    }
    // A node group with a low partition limit leaves more partitions to the other groups. Those
    // groups then own more than 1/n of the ring, so they appear twice in some preference lists. One
    // list can contain at most n - 1 duplicates.
    let (narrow, wide): (Vec<usize>, Vec<usize>) =
        limits.iter().partition(|&&limit| n * limit < partitions);
    let left = partitions.saturating_sub(narrow.iter().sum());
    let surplus = (n * left).saturating_sub(wide.len() * partitions);
    surplus.div_ceil(n - 1).max(1)
}

fn cures(members: &Members, partitions: usize, n: usize) -> Vec<Cure> {
    let safe = |members: &Members, n: usize| {
        unavoidable_by_node(members, partitions, n) == 0
            && unavoidable_by_location(members, partitions, n) == 0
    };
    if safe(members, n) {
        return Vec::new();
    }
    // Limit the suggested number of new nodes to about the cluster's current size.
    let nodes_max = members.len() + n;
    let enough = |location: Option<usize>| {
        (1..=nodes_max).find(|&count| safe(&members.with_more(count, location), n))
    };
    let new_locations = enough(None).map(|count| Cure::AddNodes {
        count,
        location: None,
    });
    let named = (0..members.location_count()).filter_map(|location| {
        let name = members.location_name(location)?;
        Some((enough(Some(location))?, name))
    });
    let named = named.min().map(|(count, location)| Cure::AddNodes {
        count,
        location: Some(location.to_owned()),
    });
    let smaller = (1..n).rev().find(|&n| safe(members, n));
    let smaller = smaller.map(|n| Cure::SmallerN { n });
    new_locations
        .into_iter()
        .chain(named)
        .chain(smaller)
        .collect()
}
