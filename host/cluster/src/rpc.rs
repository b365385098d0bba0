//! The RPC requests and responses that nodes exchange over control links.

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

/// A request on a control link. Add new variants at the end; a node refuses variants that it does
/// not support.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ControlRequest {
    /// A Raft request for the member with number `to`, in the given [recovery
    /// epoch](crate::raft::era).
    Raft { to: u64, era: Era, request: Vec<u8> },
    /// Proposes a change to the cluster map. A node that is not the leader accepts the proposal
    /// only if it is a join.
    Propose(Box<Proposal>),
    /// Requests the cluster's state, before joining or after losing contact with the leader.
    About,
    /// A request for the vnodes, opaque to this crate.
    Vnodes(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A proposal from a node that cannot reach the leader. The receiver forwards it to the leader.
    /// A proposal is forwarded at most once.
    PassOn(Box<Proposal>),
    /// Requests the node's host version and feature levels. Host 0.1.0 answers `Failed`.
    Version,
    /// A probe by a node that is looking for its cluster, or for members that have moved.
    Introduce(Introduction),
    /// A request to admit the sender in place of the existing member with the same name. A node
    /// sends it after losing its data directory.
    Replace(Replacement),
    /// Credentials and an encoded join request, for a cluster that requires authentication.
    WithCredentials(JoinCredentials, Vec<u8>),
    /// Exchanges the progress counters by which a node detects that it was restored from an older
    /// copy. Hosts before 0.1.2 answer `Failed`.
    Marks(Box<memory::Report>),
}

/// A response to a control request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// A Raft response.
    Raft(Vec<u8>),
    /// The change was committed at this epoch, or the map rejected it.
    Proposed(Result<u64, MapError>),
    /// The outcome is unknown: the change may be committed already, or later.
    Unknown,
    /// The cluster's state, as known to the responding node.
    About(About),
    /// An encoded response from the node's vnode layer.
    Vnodes(#[serde(with = "serde_bytes")] Vec<u8>),
    /// The request failed, for this reason.
    Failed(String),
    /// The request was rejected because it comes from another recovery epoch (a number that each
    /// forced recovery raises). The field is the responder's recovery epoch.
    OtherEra(Era),
    /// The node's host version and feature levels.
    Version(Report),
    /// The reply to a probe.
    Introduced(Introduction),
    /// The request to replace a member cannot be granted yet, for this reason. The caller should
    /// retry; no operator action is needed.
    NotYet(String),
    /// The credentials were rejected, for this reason.
    Denied(String),
    /// The responder's progress counters, which are used to detect a restore from an older copy.
    /// They were read before the responder processed the caller's counters.
    Marks(Box<memory::Report>),
}

/// A description of a cluster, for nodes outside it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct About {
    pub(crate) map: Arc<ClusterMap>,
    /// The member numbers of the voters.
    pub(crate) voters: BTreeSet<u64>,
    /// The replica count `n` on the responding node, by service name.
    pub(crate) replicas: BTreeMap<String, u16>,
    /// The cluster's [recovery epoch](crate::raft::era).
    pub(crate) era: u64,
}

impl About {
    /// Whether `node` is a member with this member number.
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

impl ControlRequest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        // If encoding fails, send an empty request, which the receiver reports as undecodable.
        encode("request", self).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<ControlRequest, EncodingError> {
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
