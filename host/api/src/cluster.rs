//! The members of a cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::changes::Change;
use crate::encoding::string_enum;

/// A cluster and its members, as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Cluster {
    /// The name of the node that sent this response.
    #[schema(required = true, nullable = false)]
    pub as_seen_by: Option<String>,
    /// The identifier of the cluster.
    pub cluster: String,
    /// The version of the cluster map.
    pub epoch: u64,
    /// The member that coordinates changes; null during an election.
    pub claimant: Option<String>,
    /// The feature level, which selects the formats that all members use. It rises once every
    /// member is upgraded, and never falls. Absent before version 0.1.1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub feature_level: Option<u16>,
    /// The highest feature level that the queried node supports. Absent before version 0.1.1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub feature_level_supported: Option<u16>,
    /// The number of partitions.
    pub ring_size: u16,
    /// The number of replicas that the ring is laid out for.
    pub n: u16,
    /// The resize in progress, if any.
    pub resize: Option<Resize>,
    /// Whether the cluster is stable: no partition is moving, the queried node knows which members
    /// are up, and that node is itself an active member.
    #[schema(required = true, nullable = false)]
    pub ready: Option<bool>,
    /// The number of ranges whose in-sync set or primary is changing, over all strong services.
    /// This includes ranges that are being copied to a node, being removed from a node, or about to
    /// return to their preferred primary.
    pub moving_ranges: usize,
    /// The members, sorted by name.
    pub members: Vec<Member>,
    /// Changes that are staged but not committed.
    pub staged: Vec<Change>,
}

/// One node of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Member {
    /// The name of the node.
    pub name: String,
    /// The node's membership status.
    pub status: MemberStatus,
    /// Whether the queried node can reach this member.
    #[schema(required = true, nullable = false)]
    pub up: Option<bool>,
    /// Whether the queried node has determined yet if this member is up.
    #[schema(required = true, nullable = false)]
    pub heard: Option<bool>,
    /// Whether the member is a Raft voter.
    #[schema(required = true, nullable = false)]
    pub votes: Option<bool>,
    /// The fraction of the ring that the member owns, from 0 to 1.
    pub ring_share: f64,
    /// The fraction of the ring that the member will own after the pending transfers; null if there
    /// are none.
    pub pending_share: Option<f64>,
    /// The number of partitions that the member owns.
    pub partitions: usize,
    /// The number of partitions that the member will own after the pending transfers.
    pub next_partitions: usize,
    /// The host version that the member last reported; null if it has not answered yet.
    pub host_version: Option<String>,
    /// The services that the member runs.
    pub guests: Vec<MemberGuest>,
    /// The member's failure domain, such as a rack.
    pub location: Option<String>,
    /// The member's relative share of the ring; 100 by default.
    #[schema(required = true, nullable = false)]
    pub weight: Option<u16>,
    /// The addresses that the member listens on.
    pub addresses: Addresses,
}

impl Member {
    /// Whether the queried node can reach the member.
    pub fn is_up(&self) -> bool {
        self.up == Some(true)
    }

    /// Whether the member is on its way out of the cluster.
    pub fn is_departing(&self) -> bool {
        matches!(self.status, MemberStatus::Leaving | MemberStatus::Exiting)
    }
}

string_enum! {
    /// The membership status of a node. Only an operator marks a node `down`.
    MemberStatus from vnode_ring::MemberStatus {
        Joining = "joining",
        Valid = "valid",
        Leaving = "leaving",
        Exiting = "exiting",
        Down = "down",
    }
}

/// The guest that a member runs for one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct MemberGuest {
    /// The name of the service.
    pub name: String,
    /// The version of the guest.
    pub version: String,
    /// The SHA-256 of the component, in hexadecimal.
    pub digest: String,
    /// The version that is being rolled out, if any.
    pub next_version: Option<String>,
    /// The digest of the version that is being rolled out, if any.
    pub next_digest: Option<String>,
}

/// The listeners of a member, each as `HOST:PORT`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Addresses {
    /// The address for Redis clients.
    pub resp: String,
    /// The address of the HTTP API.
    pub http: String,
    /// The address to which other nodes connect.
    pub peer: String,
}

/// A change of the ring size that is in progress.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Resize {
    /// The epoch at which the resize began.
    pub id: u64,
    /// The old number of partitions.
    pub from: u16,
    /// The new number of partitions.
    pub to: u16,
    /// The stage of the resize: `filling` while members copy rows into the new partitions, then
    /// `cleaning` while they delete the old rows.
    pub stage: String,
    /// The members that have finished copying their rows; null in the `cleaning` stage.
    pub filled: Option<Vec<String>>,
    /// The members that still have to delete their old rows; null in the `filling` stage.
    pub left: Option<Vec<String>>,
}
