//! The effect and cost of the staged changes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::changes::Change;
use crate::cluster::MemberStatus;

/// What committing the staged changes would do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Plan {
    /// The id with which to commit this plan. It becomes invalid when the ring changes.
    pub id: String,
    /// The version of the cluster map that the plan is based on.
    pub epoch: u64,
    /// The staged changes.
    pub changes: Vec<Change>,
    /// Warnings for the operator to read before committing the plan.
    pub warnings: Vec<String>,
    /// The state of each member before and after the plan.
    pub members: Vec<PlannedMember>,
    /// The partition moves, summed for each pair of nodes.
    pub transfers: Vec<PlannedTransfer>,
    /// Each partition that changes its owner.
    pub moves: Vec<PlannedMove>,
    /// The cost of the resize that the plan begins, if any.
    pub resize: Option<PlannedResize>,
    /// The total cost of the partition moves that copy data. Moves that abandon the old owner's
    /// data are excluded.
    pub total: PlanTotal,
    /// How well the replicas are spread over nodes and locations after the plan.
    pub safety: Safety,
}

/// A member before and after a plan.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlannedMember {
    /// The name of the node.
    pub name: String,
    /// The member's status after the plan; null if it is removed.
    pub status: Option<MemberStatus>,
    /// The fraction of the ring that the member owns now.
    pub ring_share: f64,
    /// The fraction of the ring that the member will own.
    pub next_share: f64,
    /// The number of partitions that the member owns now.
    pub partitions: usize,
    /// The number of partitions that the member will own.
    pub next_partitions: usize,
}

/// The partitions that move from one node to another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlannedTransfer {
    /// The current owner.
    pub from: String,
    /// The next owner.
    pub to: String,
    /// Whether the current owner's data is abandoned instead of copied.
    pub lossy: bool,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of partitions whose size the owner did not report.
    pub unknown_partitions: usize,
    /// The number of rows in the partitions whose size was reported.
    pub objects: u64,
    /// The size of the rows in bytes.
    pub bytes: u64,
    /// The estimated time to copy the rows.
    pub estimated_seconds: f64,
}

/// One partition that changes its owner.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlannedMove {
    /// The partition.
    pub partition: u16,
    /// The current owner.
    pub from: String,
    /// The next owner.
    pub to: String,
    /// Whether the current owner's data is abandoned instead of copied.
    pub lossy: bool,
    /// The number of rows; null if unknown.
    pub objects: Option<u64>,
    /// The size of the rows; null if unknown.
    pub bytes: Option<u64>,
}

/// The rows that nodes copy locally to resize the ring.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlannedResize {
    /// The old number of partitions.
    pub from: u16,
    /// The new number of partitions.
    pub to: u16,
    /// The number of rows to copy, counting only the nodes that reported their sizes.
    pub objects: u64,
    /// The size of the rows in bytes.
    pub bytes: u64,
    /// The estimated time for the slowest node.
    pub estimated_seconds: f64,
}

/// The total cost of the partition moves that copy data. Moves that abandon the old owner's data
/// are excluded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlanTotal {
    /// The number of partitions.
    pub partitions: usize,
    /// The number of partitions whose size the owner did not report.
    pub unknown_partitions: usize,
    /// The number of rows in the partitions whose size was reported.
    pub objects: u64,
    /// The size of the rows in bytes.
    pub bytes: u64,
    /// The estimated transfer time of the sending node that takes longest.
    pub estimated_seconds: f64,
    /// The sending rate of one node that the estimates assume.
    pub rate_bytes_per_second: u64,
}

/// How well the replicas are spread over nodes and locations once a cluster plan has been carried
/// out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Safety {
    /// The number of replicas.
    pub n: u16,
    /// How preference lists are spread over nodes.
    pub nodes: Spread,
    /// How preference lists are spread over locations.
    pub locations: Spread,
    /// Alternative changes, any one of which would let every preference list span enough nodes and
    /// locations.
    #[schema(example = json!(["1 more node", "n=2"]))]
    pub cures: Vec<String>,
}

/// The spread of preference lists over nodes, or over locations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Spread {
    /// The number of distinct nodes or locations that each preference list should span.
    pub wanted: usize,
    /// The preference lists that span fewer than `wanted` nodes or locations. Each list is
    /// identified by its first partition.
    pub bad: Vec<u16>,
    /// A lower bound on the number of preference lists that span too few nodes or locations. No
    /// assignment of partitions to these members can do better.
    pub unavoidable: usize,
    /// The number of preference lists that would span too few nodes or locations after the
    /// worst-case loss of one node or location.
    pub bad_after_loss: usize,
}

impl From<&vnode_ring::Spread> for Spread {
    fn from(spread: &vnode_ring::Spread) -> Self {
        Self {
            wanted: spread.wanted,
            bad: spread.bad.clone(),
            unavoidable: spread.unavoidable,
            bad_after_loss: spread.after_loss,
        }
    }
}

/// Confirms that a plan was committed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Committed {
    /// The identifier of the plan.
    pub id: String,
    /// The version of the cluster map after the commit.
    pub epoch: u64,
}
