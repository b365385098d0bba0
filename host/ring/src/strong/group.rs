//! The configuration of one range of a strong service.

use serde::{Deserialize, Serialize};

use super::{Position, Rule, applies};

/// A [member's number](crate::Card::number), which changes when it loses its data directory.
pub type MemberId = u64;

/// The fewest copies with which a range serves, if the cluster has room for them.
const MIN_IN_SYNC: usize = 2;

/// A range's term, primary and in-sync set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Group {
    /// The epoch of the last change; 0 before the first.
    pub term: u64,
    /// The in-sync set, primary first. Each member has every acknowledged write.
    pub members: Vec<MemberId>,
    /// With fewer members the range does not serve.
    pub min: usize,
    /// The final position of a range that has stopped for a resize.
    pub sealed: Option<Position>,
    /// The range was converted and has never had enough members to serve, so its causal replicas
    /// are still current.
    pub is_provisional: bool,
}

/// A node's proposal for the next term.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reconfiguration {
    /// The term that the proposal ends. It is ignored in any other term.
    pub term: u64,
    /// See [`Group::members`].
    pub members: Vec<MemberId>,
    /// See [`Group::sealed`].
    pub sealed: Option<Position>,
}

impl Group {
    /// The member that runs the range's commands.
    #[must_use]
    pub fn primary(&self) -> Option<MemberId> {
        self.members.first().copied()
    }

    /// Whether that many members may serve (rule 2).
    #[must_use]
    pub fn is_enough(&self, members: usize) -> bool {
        members
            >= if applies(Rule::MinimumSet) {
                self.min
            } else {
                1
            }
    }

    /// Whether the in-sync set contains all `wanted` members.
    #[must_use]
    pub fn has_all(&self, wanted: &[MemberId]) -> bool {
        wanted.iter().all(|id| self.members.contains(id))
    }

    /// Whether the only copy of a converted range is lost, and must be gathered again.
    #[must_use]
    pub fn awaits_rows(&self) -> bool {
        self.is_provisional && self.members.is_empty()
    }

    /// A proposal to start the next term with these members.
    #[must_use]
    pub fn with_members(&self, members: Vec<MemberId>) -> Reconfiguration {
        Reconfiguration {
            term: self.term,
            members,
            sealed: None,
        }
    }

    /// Starts `term` as proposed, unless the proposal is outdated or illegal (rule 1).
    pub(super) fn reconfigure(&mut self, proposed: &Reconfiguration, term: u64) {
        let Some(primary) = proposed.members.first() else {
            return;
        };
        let is_current = proposed.term == self.term || !applies(Rule::CompareAndSet);
        let from_the_set = self.members.is_empty() || self.members.contains(primary);
        let count = proposed.members.len();
        if is_current && from_the_set && (self.is_enough(count) || count >= self.members.len()) {
            self.term = term;
            self.members.clone_from(&proposed.members);
            self.sealed = proposed.sealed;
            self.is_provisional &= !self.is_enough(count);
        }
    }

    /// The target [`min`](Self::min) when the cluster has room for `copies` of the range. It rises
    /// only once the copies exist, so that a cluster of one keeps serving while it grows.
    pub(super) fn due_min(&self, copies: usize) -> usize {
        self.min
            .max(self.members.len())
            .min(MIN_IN_SYNC)
            .min(copies)
    }

    /// A group that starts with these members, and serves once it has enough of its `copies`.
    pub(super) fn new(term: u64, members: Vec<MemberId>, copies: usize) -> Group {
        Group {
            term,
            members,
            min: copies.min(MIN_IN_SYNC),
            sealed: None,
            is_provisional: false,
        }
    }
}
