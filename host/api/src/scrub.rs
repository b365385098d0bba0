//! Scrubs, which verify the files in the nodes' data directories.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::encoding::string_enum;

/// The latest scrub of each member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Scrubs {
    /// One entry for each member.
    pub nodes: Vec<NodeScrub>,
}

/// The latest scrub of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NodeScrub {
    /// The name of the node.
    pub node: String,
    /// The progress or the result.
    pub state: ScrubState,
    /// The bytes of rows that the scrub has verified.
    pub verified_bytes: u64,
    /// What is or was damaged, each with the remedy.
    pub findings: Vec<String>,
}

string_enum! {
    /// The progress or result of a scrub. It is `pending` until a node's first scrub begins, and
    /// `unknown` if the node does not answer. A node that is `damaged` cannot repair itself now.
    ScrubState {
        Pending = "pending",
        Running = "running",
        Clean = "clean",
        Repairing = "repairing",
        Repaired = "repaired",
        Damaged = "damaged",
        Unknown = "unknown",
    }
}
