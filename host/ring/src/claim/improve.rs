//! Local search that improves a ring.
//!
//! Each step either swaps the owners of two partitions, or moves a partition to a node that has the
//! same weight as the owner and one partition fewer. The search tries partitions whose preference
//! lists span too few nodes or locations. If too many partitions have moved, it also tries the
//! moved ones. It stops when no step improves the ring.

use super::members::Members;
use super::spacing::{Assignment, Badness, Spacing};

/// The remaining work budget of the search for a better partition assignment. One unit is the
/// evaluation of one partition and its neighbours.
#[derive(Debug)]
pub(super) struct Budget(pub(super) usize);

impl Budget {
    pub(super) fn spend(&mut self, evaluations: usize) -> bool {
        let left = self.0.checked_sub(evaluations);
        self.0 = left.unwrap_or(0);
        left.is_some()
    }
}

/// The cost of a partition assignment; lower is better. The fields are compared in order:
///
/// 1. the numbers of preference lists that span too few nodes and too few locations;
/// 2. the number of partition moves beyond `moves_allowed`;
/// 3. the number of preference lists that would span too few nodes or locations after one failure;
/// 4. the total number of partition moves.
pub(super) type Rating = ((i64, i64), usize, i64, usize);

/// Rates a candidate ring by its number of unsafe preference lists and of moved partitions.
#[derive(Debug)]
pub(super) struct Judge<'r> {
    pub(super) members: &'r Members,
    pub(super) spacing: &'r Spacing<'r>,
    /// The current ring.
    pub(super) before: &'r Assignment,
    /// The maximum number of partition moves. The search exceeds it only to fix preference lists
    /// that are already unsafe, not lists that would become unsafe after a failure.
    pub(super) moves_allowed: usize,
}

impl Judge<'_> {
    pub(super) fn rate(&self, ring: &Assignment) -> Rating {
        self.rating(self.spacing.badness(ring), ring.moves_from(self.before))
    }

    fn rating(&self, badness: Badness, moves: usize) -> Rating {
        let excess = moves.saturating_sub(self.moves_allowed);
        (badness.now(), excess, badness.after_loss, moves)
    }

    fn moved(&self, ring: &Assignment, partition: usize) -> usize {
        usize::from(ring.owner(partition) != self.before.owner(partition))
    }

    /// Evaluates the one or two partitions that `step` affects. Returns the counts of unsafe
    /// preference lists that contain these partitions, and how many of the partitions have changed
    /// owner compared with `before`.
    fn around(&self, ring: &Assignment, partition: usize, step: Step) -> (Badness, usize) {
        let badness = self.spacing.badness_at(ring, partition);
        let moved = self.moved(ring, partition);
        match step {
            Step::Swap(other) => {
                // A preference list that contains both swapped partitions is counted twice. That is
                // harmless, because it is counted twice both before and after the swap.
                let there = self.spacing.badness_at(ring, other);
                (badness.plus(there), moved + self.moved(ring, other))
            }
            Step::Give(_) => (badness, moved),
        }
    }
}

/// A change of one partition's owner.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Swaps the partition's owner with the owner of the given partition.
    Swap(usize),
    /// Assigns the partition to the given node.
    Give(usize),
}

impl Step {
    fn take(self, ring: &mut Assignment, partition: usize) {
        match self {
            Step::Swap(other) => ring.swap(partition, other),
            Step::Give(node) => ring.give(partition, node),
        }
    }
}

/// Improves the assignment step by step, until no step improves it or the search budget is used up.
pub(super) fn improve(ring: &mut Assignment, judge: &Judge<'_>, budget: &mut Budget) {
    let mut moves = ring.moves_from(judge.before);
    let mut owned = judge.members.owned(ring);
    loop {
        let mut improved = false;
        for partition in 0..ring.len() {
            let badness = judge.spacing.badness_at(ring, partition);
            let is_excess_move = moves > judge.moves_allowed && judge.moved(ring, partition) > 0;
            if badness == Badness::default() && !is_excess_move {
                continue;
            }
            let recipients = recipients(judge.members, &owned, ring.owner(partition));
            if !budget.spend(ring.len() + recipients.len()) {
                return;
            }
            if let Some((step, moves_then)) = best_step(ring, judge, partition, &recipients, moves)
            {
                step.take(ring, partition);
                moves = moves_then;
                owned = judge.members.owned(ring);
                improved = true;
            }
        }
        if !improved {
            return;
        }
    }
}

/// The nodes that may take over one partition from `owner`. Such a node has the same weight as
/// `owner` and one partition less. If any two nodes share a location, it must also be in `owner`'s
/// location, so that each location keeps its quota.
fn recipients(members: &Members, owned: &[usize], owner: usize) -> Vec<usize> {
    let owns = |node: usize| owned.get(node).copied().unwrap_or(0);
    let nodes = (0..members.len()).filter(|&node| {
        owns(node) + 1 == owns(owner)
            && members.weight(node) == members.weight(owner)
            && (!members.share_locations() || members.location(node) == members.location(owner))
    });
    nodes.collect()
}

/// Finds the best change to the owner of `partition`. Returns that change and the total number of
/// moved partitions after it, or `None` if no change improves the ring.
fn best_step(
    ring: &mut Assignment,
    judge: &Judge<'_>,
    partition: usize,
    recipients: &[usize],
    moves: usize,
) -> Option<(Step, usize)> {
    let owner = ring.owner(partition);
    let mut best = (judge.rating(Badness::default(), moves), None);
    let swaps = (0..ring.len()).map(Step::Swap);
    for step in swaps.chain(recipients.iter().copied().map(Step::Give)) {
        let undo = match step {
            Step::Swap(other) if ring.owner(other) == owner => continue,
            Step::Swap(_) => step,
            Step::Give(_) => Step::Give(owner),
        };
        let (bad, moved) = judge.around(ring, partition, step);
        step.take(ring, partition);
        let (bad_then, moved_then) = judge.around(ring, partition, step);
        undo.take(ring, partition);
        let moves_then = moves + moved_then - moved;
        let rating = judge.rating(bad_then.minus(bad), moves_then);
        if rating < best.0 {
            best = (rating, Some((step, moves_then)));
        }
    }
    best.1
}
