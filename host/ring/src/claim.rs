//! Ring claim: assigns partitions to nodes.
//!
//! This module chooses owners and reports how well they spread the replicas. It never changes a
//! ring or moves data: its result becomes a plan, which an operator commits. It is deterministic,
//! so every node computes the same result.
//!
//! Goals, most important first:
//!
//! 1. Minimise the preference lists that have two replicas on one node.
//! 2. Minimise the preference lists that span fewer locations than they could.
//! 3. Minimise the preference lists that would violate goal 1 or 2 if a node or a location failed.
//! 4. Give each node a share proportional to its weight (rounded), unless goal 1 or 2 prevents it.
//! 5. Move few partitions.
//!
//! Goal 3 may add at most 20% to the minimum number of moves. `claim/quotas.rs` computes the number
//! of partitions per node, `claim/keep.rs` adjusts the current ring, `claim/layout.rs` builds a
//! ring from scratch, and `claim/safety.rs` makes the report.

mod improve;
mod keep;
mod layout;
mod members;
mod quotas;
mod safety;
mod spacing;

use self::improve::{Budget, Judge};
use self::layout::Pattern;
use self::members::Members;
pub use self::safety::{Cure, Safety, Spread, safety};
use self::spacing::{Assignment, Spacing};
use crate::ring::NodeName;

/// The maximum number of partition evaluations in one run of the algorithm that assigns partitions
/// to nodes. That is about a second of work, and far more than a typical ring needs.
const EVALUATIONS_MAX: usize = 300_000;

/// The maximum number of iterations of the algorithm that assigns partitions to nodes. It usually
/// converges in two or three.
const STEPS_MAX: usize = 16;

/// Limits the search for the best rotation of a new ring layout: the number of rotations tried,
/// times the ring size, is at most this value.
const ROTATIONS_MAX: usize = 1 << 24;

/// A node that may own partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimer {
    /// The node.
    pub node: NodeName,
    /// The node's failure domain, such as a rack. A node without one is its own failure domain.
    pub location: Option<String>,
    /// The node's relative share of the ring. The usual weight is 100. A node with weight 0 owns no
    /// partitions.
    pub weight: u16,
}

/// Why partitions could not be assigned to nodes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// No node has a weight above 0, so none can own a partition.
    #[error(
        "no node is eligible to own partitions; add a node, or give an existing node a weight \
             above 0"
    )]
    Nobody,
    /// A node appears twice in the list of candidate owners.
    #[error("node {node} appears twice in the list of candidate partition owners")]
    Duplicate {
        /// The node.
        node: NodeName,
    },
    /// The replica count `n` is 0.
    #[error("n is 0; a key needs at least one replica")]
    NoReplicas,
}

/// Returns an owner for each partition, in ring order, so that each key's `n` replicas are on
/// distinct nodes and locations where possible.
///
/// `owners` lists the current owners. An owner that is missing from `claimers`, or has weight 0,
/// loses all its partitions. The order of `claimers` does not matter.
///
/// # Errors
/// Fails if `n` is 0, a node is listed twice, or no claimer has a weight above 0.
pub fn claim(
    owners: &[NodeName],
    claimers: &[Claimer],
    n: u16,
) -> Result<Vec<NodeName>, ClaimError> {
    if n == 0 {
        return Err(ClaimError::NoReplicas);
    }
    let members = Members::new(claimers)?;
    let before = members.assignment(owners);
    let after = assign(&members, &before, width(n, owners.len()));
    Ok(after
        .0
        .iter()
        .filter_map(|&node| members.name(node))
        .cloned()
        .collect())
}

/// The length of a preference list: `n`, clamped between 1 and the ring size.
fn width(n: u16, partitions: usize) -> usize {
    usize::from(n).min(partitions).max(1)
}

fn assign(members: &Members, before: &Assignment, n: usize) -> Assignment {
    let mut budget = Budget(EVALUATIONS_MAX);
    let spacing = Spacing::new(members, before.len(), n);
    let mut ring = step(members, &spacing, before, &mut budget);
    // Repeat the ring claim until its result stops changing. Otherwise the next plan would move
    // partitions although the cluster has not changed.
    for _ in 1..STEPS_MAX {
        let next = step(members, &spacing, &ring, &mut budget);
        if next == ring {
            break;
        }
        ring = next;
    }
    ring
}

/// Runs one iteration of the partition assignment algorithm. It builds one ring by adjusting
/// `before` and another from scratch, and returns the better of the two.
fn step(
    members: &Members,
    spacing: &Spacing<'_>,
    before: &Assignment,
    budget: &mut Budget,
) -> Assignment {
    let owned = members.owned(before);
    let quotas = quotas::quotas(members, before.len(), spacing.list, &owned);
    let min_moves = keep::min_moves(&owned, &quotas);
    let judge = Judge {
        members,
        spacing,
        before,
        moves_allowed: min_moves + min_moves / 5,
    };
    let Some(mut fresh) = best_layout(members, &quotas, &judge) else {
        return before.clone();
    };
    if judge.rate(&fresh) <= ((0, 0), 0, 0, min_moves) {
        return fresh;
    }
    let mut kept = before.clone();
    keep::hand_out(&mut kept, spacing, &owned, &quotas, budget);
    improve::improve(&mut kept, &judge, budget);
    if judge.rate(&kept).0 != (0, 0) {
        improve::improve(&mut fresh, &judge, budget);
    }
    if judge.rate(&fresh) < judge.rate(&kept) {
        fresh
    } else {
        kept
    }
}

fn best_layout(members: &Members, quotas: &[usize], judge: &Judge<'_>) -> Option<Assignment> {
    let by_location = members.by_location(judge.before);
    let by_node: Vec<Vec<usize>> = layout::interleaved(&by_location)
        .map(|node| vec![node])
        .collect();
    let layouts = [&by_location, &by_node].into_iter().flat_map(|groups| {
        let patterns = [Pattern::Blocks, Pattern::Diagonal, Pattern::Even];
        patterns.map(|pattern| layout::layout(groups, quotas, pattern, judge.spacing.extended))
    });
    let rotated = layouts.map(|layout| rotated(&layout, judge.before));
    rotated.min_by_key(|layout| judge.rate(layout))
}

/// Rotates the ring so that the fewest partitions change owner.
fn rotated(ring: &Assignment, before: &Assignment) -> Assignment {
    let turn = |by: usize| {
        let mut turned = ring.clone();
        turned.0.rotate_left(by);
        turned
    };
    let turns = (ROTATIONS_MAX / ring.len().max(1)).min(ring.len());
    let moves = |by: &usize| turn(*by).moves_from(before);
    (0..turns)
        .min_by_key(moves)
        .map_or_else(|| ring.clone(), turn)
}
