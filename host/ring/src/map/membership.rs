//! Changes the members of the map, and the transfers of partitions between them.
//!
//! A *dead* member has been down for so long that substitute nodes copy its data. It keeps its
//! partitions and its status, and may return at any time. Marking a member as dead by mistake
//! therefore causes needless copying, but never loses a write.

use std::collections::BTreeMap;

use super::{ClusterMap, MEMBERS_MAX, MapError, resize};
use crate::member::{Card, Member, MemberStatus, WEIGHT};
use crate::strong::MemberId;
use crate::{HashId, NodeName, PartitionId, RingSize};

impl ClusterMap {
    /// The dead members, in the order in which they were marked. A removed member may stay listed
    /// briefly.
    #[doc(hidden)]
    #[must_use]
    pub fn dead(&self) -> &[MemberId] {
        &self.level3.dead
    }

    /// The node's index in the list of [dead members](Self::dead); `None` if it is not dead.
    pub(crate) fn death_rank(&self, node: &NodeName) -> Option<usize> {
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
            self.level3.dead.push(member);
        }
    }

    pub(super) fn check_join(
        &self,
        node: &NodeName,
        card: &Card,
        size: RingSize,
        hash: HashId,
    ) -> Result<(), MapError> {
        resize::check_none(self)?;
        if let Some(member) = self.members.get(node)
            && member.status != MemberStatus::Joining
            && member.card.number != card.number
        {
            return Err(MapError::NameTaken { node: node.clone() });
        }
        if self.members.len() >= MEMBERS_MAX && !self.members.contains_key(node) {
            return Err(MapError::TooManyMembers);
        }
        self.check_ring(node, size, hash)
    }

    /// Checks that a node's ring size and hash function match the cluster's, so that the node can
    /// keep its existing rows when it joins.
    ///
    /// # Errors
    /// Fails if the ring size or the hash function differs.
    pub fn check_ring(
        &self,
        node: &NodeName,
        size: RingSize,
        hash: HashId,
    ) -> Result<(), MapError> {
        // The ring generation may differ, because the joining node renumbers its partitions to
        // match the cluster's ring.
        if (size.get(), hash) != (self.ring.size().get(), self.ring.hash()) {
            return Err(MapError::OtherRing {
                node: node.clone(),
                wanted: self.ring.size(),
                wanted_hash: self.ring.hash(),
                found: size,
                hash,
            });
        }
        Ok(())
    }

    /// Adds a joining member. A repeated join request only updates the member's `Card`.
    pub(super) fn add_joining(&mut self, node: NodeName, card: Card, location: Option<String>) {
        let member = self.members.entry(node).or_insert_with(|| Member {
            status: MemberStatus::Joining,
            card: card.clone(),
            location,
            weight: WEIGHT,
        });
        member.card = card;
    }

    pub(super) fn mark_down(&mut self, node: &NodeName) -> Result<(), MapError> {
        self.check_other_owner_exists(node)?;
        match self.member(node)?.status {
            status @ (MemberStatus::Leaving | MemberStatus::Exiting) => {
                let wanted = "marked down; if the node is permanently lost, remove it with `host \
                              cluster force-remove`";
                Err(self.illegal(node, status, wanted))
            }
            _ => self.set_status(node, MemberStatus::Down),
        }
    }

    pub(super) fn mark_left(&mut self, node: &NodeName) -> Result<(), MapError> {
        let status = self.member(node)?.status;
        if status != MemberStatus::Exiting {
            return Err(self.illegal(node, status, "gone"));
        }
        self.forget(node);
        Ok(())
    }

    pub(super) fn mark_returned(&mut self, node: &NodeName, card: &Card) -> Result<(), MapError> {
        let member = self
            .members
            .get_mut(node)
            .ok_or_else(|| MapError::NotMember { node: node.clone() })?;
        if member.card.number != card.number {
            return Err(MapError::NameTaken { node: node.clone() });
        }
        member.card = card.clone();
        if member.status == MemberStatus::Down {
            member.status = MemberStatus::Valid;
        }
        Ok(())
    }

    pub(super) fn replace(
        &mut self,
        node: &NodeName,
        old_number: u64,
        card: &Card,
    ) -> Result<(), MapError> {
        if let Some(member) = self.members.get_mut(node)
            && member.card.number == old_number
        {
            member.card.number = card.number;
        }
        self.mark_returned(node, card)?;
        // Restart every transfer to or from the replaced node. The rows that it had received are
        // lost, and transfer offers that the old node sent must be rejected.
        for (partition, transfer) in &mut self.transfers {
            if transfer.to == *node || self.ring.is_owner(node, *partition) {
                transfer.attempt = self.next_attempt;
                self.next_attempt += 1;
            }
        }
        Ok(())
    }

    /// Fails unless a member other than `node` may own partitions.
    pub(super) fn check_other_owner_exists(&self, node: &NodeName) -> Result<(), MapError> {
        self.member(node)?;
        let other = self.members.iter().any(|(name, member)| {
            name != node && member.status == MemberStatus::Valid && member.weight > 0
        });
        if other {
            Ok(())
        } else {
            Err(MapError::OnlyMember { node: node.clone() })
        }
    }

    pub(super) fn set_status(
        &mut self,
        node: &NodeName,
        next: MemberStatus,
    ) -> Result<(), MapError> {
        let status = self.member(node)?.status;
        if !status.may_become(next) {
            return Err(self.illegal(node, status, &next.to_string()));
        }
        if let Some(member) = self.members.get_mut(node) {
            member.status = next;
        }
        Ok(())
    }

    pub(super) fn illegal(&self, node: &NodeName, status: MemberStatus, wanted: &str) -> MapError {
        MapError::Status {
            node: node.clone(),
            status,
            wanted: wanted.to_owned(),
        }
    }

    pub(super) fn hand_over(
        &mut self,
        attempts: BTreeMap<PartitionId, u64>,
    ) -> Result<(), MapError> {
        for (partition, attempt) in attempts {
            match self.transfers.remove(&partition) {
                Some(transfer) if transfer.attempt == attempt => {
                    self.ring.set_owner(partition, transfer.to);
                }
                _ => return Err(MapError::NoTransfer { partition, attempt }),
            }
        }
        Ok(())
    }

    pub(super) fn renew_transfers(&mut self, attempts: &BTreeMap<PartitionId, u64>) {
        for (partition, transfer) in &mut self.transfers {
            if attempts.get(partition) == Some(&transfer.attempt) {
                transfer.attempt = self.next_attempt;
                self.next_attempt += 1;
            }
        }
    }

    pub(super) fn new_attempt(&mut self) -> u64 {
        let attempt = self.next_attempt;
        self.next_attempt += 1;
        attempt
    }

    /// Removes a member and its staged changes.
    pub(super) fn forget(&mut self, node: &NodeName) {
        self.members.remove(node);
        self.staged
            .retain(|staged| staged.node != *node && staged.change.by() != Some(node));
    }

    /// Changes a member's status from `Leaving` to `Exiting` once it owns no partitions, is the
    /// target of no transfer, and holds no rows of strong services.
    pub(super) fn mark_drained_as_exiting(&mut self) {
        let owns = |node: &NodeName| {
            self.ring.owners().contains(node)
                || self.transfers.values().any(|t| t.to == *node)
                || self.holds_strong_rows(node)
        };
        let done: Vec<NodeName> = self
            .members
            .iter()
            .filter(|(node, member)| member.status == MemberStatus::Leaving && !owns(node))
            .map(|(node, _)| node.clone())
            .collect();
        for node in done {
            if let Some(member) = self.members.get_mut(&node) {
                member.status = MemberStatus::Exiting;
            }
        }
    }
}
