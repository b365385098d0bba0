//! Cluster members and their statuses.
//!
//! Defines the statuses and their legal transitions, modelled on Riak's `riak_core_claimant` and
//! `riak_core_ring:member_status`. Liveness is not tracked here: only an operator sets `Down`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The default weight of a member.
pub const WEIGHT: u16 = 100;

/// A member's status in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberStatus {
    /// The node has asked to join. It owns no partitions until a plan with its join is committed.
    Joining,
    /// The node may own partitions.
    Valid,
    /// The node is handing off its partitions. It serves each one until its handoff completes.
    Leaving,
    /// The node has handed off all its partitions and may shut down.
    Exiting,
    /// An operator has marked the node as down for an extended time. Nothing waits for the node,
    /// except transfers to or from it.
    Down,
}

impl MemberStatus {
    /// Every status, in lifecycle order.
    pub const ALL: [MemberStatus; 5] = [
        MemberStatus::Joining,
        MemberStatus::Valid,
        MemberStatus::Leaving,
        MemberStatus::Exiting,
        MemberStatus::Down,
    ];

    /// Whether a member may change from this status to `next`. Removing a member is not a status
    /// change, and is always allowed. A leaving member cannot be marked down, because it would
    /// become valid again when it returned.
    #[must_use]
    pub fn may_become(self, next: MemberStatus) -> bool {
        use MemberStatus::{Down, Exiting, Joining, Leaving, Valid};
        matches!(
            (self, next),
            (Joining | Down, Valid) | (Valid, Leaving | Down) | (Leaving, Exiting)
        )
    }

    /// Whether a member with this status is assigned partitions. As in Riak, this includes down
    /// members, which are expected to return.
    #[must_use]
    pub fn claims(self) -> bool {
        matches!(self, MemberStatus::Valid | MemberStatus::Down)
    }
}

impl fmt::Display for MemberStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            MemberStatus::Joining => "joining",
            MemberStatus::Valid => "valid",
            MemberStatus::Leaving => "leaving",
            MemberStatus::Exiting => "exiting",
            MemberStatus::Down => "down",
        })
    }
}

/// A node's listener addresses, each in the form `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// The RESP listener, for Redis clients.
    pub resp: String,
    /// The HTTP listener, for operators and tools.
    pub http: String,
    /// The peer listener, for other nodes.
    pub peer: String,
}

/// A guest that a node serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestCard {
    /// The version that the guest declares.
    pub version: String,
    /// SHA-256 of the component, hexadecimal.
    pub digest: String,
}

/// A node's self-description, sent when it joins and at every start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Card {
    /// The node's Raft voter id. A node gets a new id each time it joins a cluster, so it is never
    /// mistaken for an earlier member.
    pub number: u64,
    /// The node's listener addresses.
    pub addresses: Addresses,
    /// The node's guests, by service name.
    pub guests: BTreeMap<String, GuestCard>,
}

/// One node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The member's status.
    pub status: MemberStatus,
    /// The member's Raft id, addresses and guests.
    pub card: Card,
    /// The member's failure domain, such as a rack.
    pub location: Option<String>,
    /// The member's share of the ring, relative to the other weights; with 0 it owns nothing.
    pub weight: u16,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_status_never_moves_backwards_except_from_down_to_valid() {
        let legal: Vec<String> = MemberStatus::ALL
            .into_iter()
            .flat_map(|from| MemberStatus::ALL.map(|to| (from, to)))
            .filter(|(from, to)| from.may_become(*to))
            .map(|(from, to)| format!("{from} -> {to}"))
            .collect();
        assert_eq!(
            legal,
            [
                "joining -> valid",
                "valid -> leaving",
                "valid -> down",
                "leaving -> exiting",
                "down -> valid"
            ]
        );
    }
}
