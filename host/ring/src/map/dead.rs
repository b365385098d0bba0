//! Dead members: members that have been down for so long that substitute nodes copy their data.
//!
//! A dead member keeps its partitions and its status, and may return at any time. Marking a member
//! as dead only decides where substitute copies go. A mistake therefore causes needless copying,
//! but never loses a write.

use super::ClusterMap;
use crate::ring::NodeName;
use crate::strong::MemberId;

impl ClusterMap {
    /// The dead members, in the order in which they were marked. A removed member may stay listed
    /// briefly.
    #[doc(hidden)]
    #[must_use]
    pub fn dead(&self) -> &[MemberId] {
        &self.extended.dead
    }

    /// The node's index in the list of [dead members](Self::dead); `None` if it is not dead.
    #[doc(hidden)]
    #[must_use]
    pub fn death_rank(&self, node: &NodeName) -> Option<usize> {
        let number = self.members.get(node)?.card.number;
        self.dead().iter().position(|id| *id == number)
    }

    /// Whether a node is one of the [dead members](Self::dead).
    #[doc(hidden)]
    #[must_use]
    pub fn is_dead(&self, node: &NodeName) -> bool {
        self.death_rank(node).is_some()
    }

    pub(super) fn mark_dead(&mut self, member: MemberId) {
        if self.name_of(member).is_some() && !self.dead().contains(&member) {
            self.extended.dead.push(member);
        }
    }

    pub(super) fn mark_alive(&mut self, member: MemberId) {
        self.extended.dead.retain(|id| *id != member);
    }
}
