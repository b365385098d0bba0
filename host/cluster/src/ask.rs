//! What nodes ask each other over control links, and what they answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vnode_ring::{ClusterMap, MapError, NodeName};

use super::features::Report;
use super::join::{Introduction, JoinCredentials, Replacement};
use super::raft::Proposal;
use super::raft::encoding::{EncodingError, decode, encode};
use super::raft::era::Era;
use super::raft::memory;

/// A request. New kinds are added at the end; a node refuses kinds that it does not know.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// Something of the consensus, for the membership of that number in that [era](crate::raft::era).
    Raft { to: u64, era: Era, request: Vec<u8> },
    /// To have a change of the map agreed on. A node that does not lead refuses, but for those who want to join.
    Propose(Box<Proposal>),
    /// What a node has to know before it joins, or when it hears nothing of its cluster.
    About,
    /// Something of the vnodes, in the words of the node around this.
    Vnodes(Vec<u8>),
    /// To have a change of the map agreed on that its node cannot bring to who leads. This one proposes it in its stead, once.
    PassOn(Box<Proposal>),
    /// The node's host version and feature levels. Host 0.1.0 answers `Failed`.
    Version,
    /// A probe by a node that is looking for its cluster, or for members that have moved.
    Introduce(Introduction),
    /// To let the caller, which has lost its data directory, replace the member of its name.
    Replace(Replacement),
    /// An encoded request to join a cluster that has users.
    WithCredentials(JoinCredentials, Vec<u8>),
    /// To compare marks, by which a node notices a restore. Hosts before 0.1.2 answer `Failed`.
    Marks(Box<memory::Report>),
}

/// An answer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// Of the consensus.
    Raft(Vec<u8>),
    /// The change was agreed on, or the map does not allow it.
    Proposed(Result<u64, MapError>),
    /// The change may have been agreed on, or be yet.
    Unknown,
    /// The cluster as the node that was asked knows it.
    About(About),
    /// Of the vnodes.
    Vnodes(Vec<u8>),
    /// It cannot be done here, and why.
    Failed(String),
    /// The consensus here is in this era, and hears nobody of another one.
    OtherEra(Era),
    /// The node's host version and feature levels.
    Version(Report),
    /// The reply to a probe.
    Introduced(Introduction),
    /// A replacement is held up by something that resolves without an operator, and why.
    NotYet(String),
    /// The credentials do not admit the node, and why.
    Denied(String),
    /// The marks before the caller's were noted.
    Marks(Box<memory::Report>),
}

/// A cluster, for nodes outside of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct About {
    pub(crate) map: Arc<ClusterMap>,
    /// The numbers of those who vote.
    pub(crate) voters: BTreeSet<u64>,
    /// Replicas of a key on the node that was asked, by the names of the services.
    pub(crate) replicas: BTreeMap<String, u16>,
    /// The [era](crate::raft::era) of its consensus.
    pub(crate) era: u64,
}

impl About {
    /// Whether a node is a member under that number.
    pub(crate) fn lists(&self, node: &NodeName, number: u64) -> bool {
        let member = self.map.members().get(node);
        member.is_some_and(|member| member.card.number == number)
    }

    /// The peer addresses of the members other than `me`.
    pub(crate) fn addresses_except(&self, me: &NodeName) -> Vec<String> {
        let members = self.map.members().iter();
        members
            .filter(|(node, _)| *node != me)
            .map(|(_, member)| member.card.addresses.peer.clone())
            .collect()
    }
}

impl Ask {
    pub(crate) fn encode(&self) -> Vec<u8> {
        // No bytes are no request: the other side says that it cannot decode them.
        encode("request", self).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Ask, EncodingError> {
        decode("request", bytes)
    }
}

impl Answer {
    pub(crate) fn encode(&self) -> Vec<u8> {
        encode("answer", self).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Answer {
        decode("answer", bytes).unwrap_or_else(|error| Answer::Failed(error.to_string()))
    }
}
