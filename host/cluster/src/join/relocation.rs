//! Finding members whose addresses have changed.
//!
//! A member that moves proposes its new address, which takes a majority. If a majority has moved,
//! no leader can be elected at the addresses in the map. Members therefore exchange addresses
//! through probes, and use those until the map has caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use vnode_ring::{ClusterMap, Member, NodeName};

use super::probe::{Introduction, Prober, Role, Survey};
use crate::cluster::Cluster;
use crate::rpc::Answer;

/// Peer addresses that are newer than those in the map.
#[derive(Default)]
pub(crate) struct Relocations(Mutex<BTreeMap<NodeName, Move>>);

struct Move {
    /// The member's old address, as listed in the map. This record is obsolete once the map lists a
    /// different address.
    from: String,
    to: String,
}

impl Relocations {
    /// Returns the address at which to dial a member.
    pub(crate) fn address_of(&self, node: &NodeName, member: &Member) -> String {
        let listed = &member.card.addresses.peer;
        let mut moves = self.0.lock();
        match moves.get(node) {
            Some(moved) if moved.from == *listed => moved.to.clone(),
            _ => {
                moves.remove(node);
                listed.clone()
            }
        }
    }
}

impl Cluster {
    /// Begins a round of probes if a member is unreachable, or if the cluster map has an outdated
    /// address for this node.
    pub fn begin_search(&self) -> Option<Prober> {
        let map = self.map()?;
        let has_moved = map.members().get(&self.name)?.card.addresses != self.card.addresses;
        let wanted = map
            .members()
            .iter()
            .filter(|(node, _)| **node != self.name && (has_moved || self.peers.is_broken(node)));
        let leads: Vec<String> = wanted
            .map(|(node, member)| self.relocations.address_of(node, member))
            .collect();
        (!leads.is_empty()).then(|| Prober {
            me: Arc::clone(&self.me),
            introduction: self.introduction(&map, &BTreeSet::new()),
            leads,
        })
    }

    /// Adopts the addresses of the members that a round of probes has found.
    pub fn end_search(&self, survey: &Survey) {
        let Some(map) = self.map() else { return };
        for reply in survey.replies() {
            if let Some(introduction) = &reply.introduction {
                self.note_address(&map, &reply.node, introduction);
            }
        }
    }

    pub(crate) fn answer_probe(&self, from: &NodeName, caller: &Introduction) -> Answer {
        let Some(map) = self.map() else {
            return Answer::Failed("the node is still starting".into());
        };
        self.note_address(&map, from, caller);
        let wanted = match &caller.role {
            Role::Member {
                cluster, missing, ..
            } if *cluster == map.cluster() => missing,
            Role::Member {
                cluster, missing, ..
            } if missing.contains(&self.name) => {
                // A member of another cluster lists this node as missing. Record that now: if this
                // node's address has changed, that cluster cannot dial it later.
                *self.me.missed_by() = Some(*cluster);
                &BTreeSet::new()
            }
            _ => &BTreeSet::new(),
        };
        Answer::Introduced(self.introduction(&map, wanted))
    }

    /// Builds this member's description of itself for a probe or its reply. It includes the address
    /// of each `wanted` member that this node is connected to.
    fn introduction(&self, map: &ClusterMap, wanted: &BTreeSet<NodeName>) -> Introduction {
        let (linked, missing): (Vec<_>, Vec<_>) = map
            .members()
            .iter()
            .filter(|(node, _)| **node != self.name)
            .partition(|(node, _)| self.peers.is_open(node));
        let referrals = linked
            .into_iter()
            .filter(|(node, _)| wanted.contains(node))
            .map(|(node, member)| self.relocations.address_of(node, member));
        Introduction {
            address: self.card.addresses.peer.clone(),
            referrals: referrals.collect(),
            role: Role::Member {
                cluster: map.cluster(),
                number: self.consensus().number(),
                missing: missing.into_iter().map(|(node, _)| node.clone()).collect(),
            },
        }
    }

    fn note_address(&self, map: &ClusterMap, node: &NodeName, introduction: &Introduction) {
        let Some(member) = map.members().get(node) else {
            return;
        };
        let is_that_member = matches!(introduction.role, Role::Member { cluster, number, .. }
            if cluster == map.cluster() && number == member.card.number);
        let address = &introduction.address;
        // Do not change the address of a member whose link works. The probe may come from a second
        // process that runs on a copy of the member's data directory.
        if is_that_member
            && !self.peers.is_open(node)
            && self.relocations.address_of(node, member) != *address
        {
            tracing::info!(%node, address, "found a member at a new address");
            let moved = Move {
                from: member.card.addresses.peer.clone(),
                to: address.clone(),
            };
            self.relocations.0.lock().insert(node.clone(), moved);
            self.peers.set_address(node, address);
        }
    }
}
