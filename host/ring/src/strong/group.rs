//! The configuration of one range of a strong service.

use serde::{Deserialize, Serialize};

use super::{Position, Rule, applies};

/// A [member's number](crate::Card::number). A node that loses its data directory gets a new
/// number.
pub type MemberId = u64;

/// The minimum number of in-sync copies that a range needs to serve commands, unless the cluster
/// has fewer nodes or `n` is lower.
const MIN_IN_SYNC: usize = 2;

/// A range's term, primary and in-sync set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Group {
    /// The map epoch at which this group last changed; 0 if it never has.
    pub term: u64,
    /// The in-sync set, primary first. Each member has every acknowledged write.
    pub members: Vec<MemberId>,
    /// The minimum size of the in-sync set. With fewer members, the range serves no commands.
    pub min: usize,
    /// The final log position of the range, set once it has stopped serving for a resize.
    pub sealed: Option<Position>,
    /// The range was converted from causal to strong, but has never had enough members to serve.
    /// Its causal replicas are therefore still up to date.
    pub is_provisional: bool,
}

/// A node's proposal for the next term.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reconfiguration {
    /// The term in which the proposal was made. The proposal is ignored if the range has moved to
    /// another term.
    pub term: u64,
    /// See [`Group::members`].
    pub members: Vec<MemberId>,
    /// The range's final log position before a resize; see [`Group::sealed`].
    pub sealed: Option<Position>,
}

impl Group {
    /// The member that runs the range's commands.
    #[must_use]
    pub fn primary(&self) -> Option<MemberId> {
        self.members.first().copied()
    }

    /// Whether an in-sync set of this size is large enough to serve commands (rule 2).
    #[must_use]
    pub fn is_enough(&self, members: usize) -> bool {
        members
            >= if applies(Rule::MinimumSet) {
                self.min
            } else {
                1
            }
    }

    /// Whether a node whose cluster map has this group confirms to the primary that `term` is still
    /// current. The primary needs this confirmation for a linearizable read (rule 5). `started` is
    /// the node's [`Context::started`](super::Context::started).
    #[doc(hidden)]
    #[must_use]
    pub fn confirms(&self, term: u64, started: u64) -> bool {
        (term == self.term || !applies(Rule::ConfirmOwnTerm))
            && (term > started || !applies(Rule::NewTermAfterRestart))
    }

    /// Whether the in-sync set contains all `wanted` members.
    #[must_use]
    pub fn has_all(&self, wanted: &[MemberId]) -> bool {
        wanted.iter().all(|id| self.members.contains(id))
    }

    /// Whether the range lost its only strong copy right after a conversion from causal. Its rows
    /// must then be collected again from the causal replicas.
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

    /// The value that [`min`](Self::min) should have when the cluster can hold `copies` copies of
    /// the range. The minimum rises only after the new copies are in sync, so a single-node cluster
    /// keeps serving while it grows.
    pub(super) fn due_min(&self, copies: usize) -> usize {
        self.min
            .max(self.members.len())
            .min(MIN_IN_SYNC)
            .min(copies)
    }

    /// Creates a group with these members. `copies` is the number of copies that the cluster can
    /// hold, which caps the minimum size of the in-sync set.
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
