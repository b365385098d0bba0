//! The ring and the replicas of a key.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::encoding::string_enum;
use crate::transfers::TransferPhase;

/// The owner of each partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Ring {
    /// The number of partitions.
    pub size: u16,
    /// The version of the ring.
    pub epoch: u64,
    /// How keys are hashed.
    pub hash: HashFunction,
    /// The owner of each partition, in ring order.
    pub owners: Vec<String>,
    /// The partitions that are moving to another owner.
    pub pending: Vec<PendingMove>,
    /// A short label for each owner, by node name.
    pub letters: BTreeMap<String, String>,
    /// The position of each partition on the 160-bit ring, in decimal.
    pub indexes: Vec<String>,
    /// The partitions whose owner is not up.
    pub fallbacks: Vec<Fallback>,
}

/// A partition whose owner is not up. Causal services use other nodes in its place.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Fallback {
    /// The partition.
    pub partition: u16,
    /// The nodes that stand in for the owner, each for some of the keys. They are listed only for
    /// rings of up to 256 partitions.
    pub nodes: Vec<String>,
}

string_enum! {
    /// The hash function for keys. `etf-sha1` places keys as riak_core does, and `slots` as Redis
    /// Cluster does.
    HashFunction {
        V1 = "v1",
        EtfSha1 = "etf-sha1",
        Slots = "slots",
    }
}

impl From<vnode_ring::HashId> for HashFunction {
    fn from(hash: vnode_ring::HashId) -> Self {
        match hash {
            vnode_ring::HashId::V1 | vnode_ring::HashId::Single => Self::V1,
            vnode_ring::HashId::EtfSha1 => Self::EtfSha1,
            vnode_ring::HashId::Slots => Self::Slots,
        }
    }
}

/// A partition that is moving to another owner.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PendingMove {
    /// The partition.
    pub partition: u16,
    /// The current owner.
    pub from: String,
    /// The node that will own the partition after the transfer.
    pub to: String,
    /// The phase of the transfer, as far as the queried node knows.
    pub phase: TransferPhase,
}

/// The query of `GET /v1/ring/preflist`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PreflistQuery {
    /// The key.
    pub key: String,
    /// The service of the key; by default the node's first service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The number of replicas; by default that of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub n: Option<u16>,
}

/// The preference list of a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Preflist {
    /// The key.
    pub key: String,
    /// The service of the key.
    pub service: String,
    /// The hash of the key, in hexadecimal.
    pub hash: String,
    /// The partition of the first replica.
    pub partition: u16,
    /// The replicas, in the order in which they are tried.
    pub replicas: Vec<Replica>,
}

/// One entry of a preference list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Replica {
    /// The partition.
    pub partition: u16,
    /// The node that serves the partition.
    pub node: String,
    /// Whether the serving node is the partition's owner or a fallback.
    pub kind: ReplicaKind,
    /// For a fallback: the owner that it stands in for.
    pub instead_of: Option<String>,
    /// Whether the node is reachable.
    pub up: bool,
}

string_enum! {
    /// `primary` is the partition's owner; a `fallback` stands in for an unreachable owner.
    ReplicaKind {
        Primary = "primary",
        Fallback = "fallback",
    }
}
