//! The safety report of an assignment: bad preference lists, how many are unavoidable, and
//! remedies.

use std::collections::BTreeSet;

use super::members::Members;
use super::quotas;
use super::spacing::{Assignment, distinct};
use super::{ClaimError, Claimer};
use crate::ring::NodeName;

/// How safe the preference lists of a ring are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Safety {
    /// How replicas are spread over nodes.
    pub nodes: Spread,
    /// How replicas are spread over locations. A node without a location counts as its own.
    pub locations: Spread,
    /// Changes that would each let a claim avoid all bad lists; empty if none are unavoidable.
    pub cures: Vec<Cure>,
}

/// How replicas are spread over nodes or over locations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spread {
    /// How many distinct nodes or locations each list should span: `n`, but no more locations than
    /// exist.
    pub wanted: usize,
    /// The lists that span fewer than `wanted`, each given by its first partition, in ring order.
    pub bad: Vec<u16>,
    /// A lower bound on the bad lists of any ring of these claimers, given that no node owns more
    /// than twice its share to balance locations.
    pub unavoidable: usize,
    /// How many lists would span fewer than `wanted` (or than remain) after the worst-case loss of
    /// one node or location, with the next partition's owner as the fallback.
    pub after_loss: usize,
}

/// A change that would let a claim avoid all lists that are bad now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cure {
    /// More nodes of average weight.
    AddNodes {
        /// The number of nodes to add.
        count: usize,
        /// The location of the new nodes; `None` if each needs a location of its own.
        location: Option<String>,
    },
    /// Fewer replicas of each key.
    SmallerN {
        /// The largest `n` without unavoidable bad lists.
        n: usize,
    },
}

/// Reports how safe preference lists of `n` are when the partitions have the owners given.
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

/// All claimers, including those with weight 0, plus the owners that are not claimers.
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

/// The windows of `width` partitions with fewer than `wanted` groups among their owners.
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

/// A lower bound on the lists of `n` that span fewer groups than possible, when no group can exceed
/// its limit. The bound is tight if no limit is below `partitions / n`.
fn unavoidable(partitions: usize, n: usize, limits: &[usize]) -> usize {
    let groups = limits.len();
    if groups <= n {
        // Every list needs every group, and a partition is in n lists.
        let missing = limits
            .iter()
            .map(|limit| partitions.saturating_sub(n * limit))
            .max()
            .unwrap_or(0);
        // With exactly n groups, each good list is a permutation and the next list is its rotation
        // by one. Unless n divides the ring size, the sequence is out of phase where the ring
        // wraps. Fixing the phase takes rearrangements that together cover all n positions, and one
        // over k positions makes k - 1 lists bad.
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
    // Partitions that the capped groups cannot take push the others above one partition in n, and
    // one bad list absorbs at most n - 1 surplus replicas.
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
    // Do not suggest much more than doubling the cluster.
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
