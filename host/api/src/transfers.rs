//! Transfers of data between nodes, and their limits.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::encoding::string_enum;

/// The transfers of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Transfers {
    /// The number of transfers in the state `running`.
    pub running: usize,
    /// The transfers that are running or waiting.
    pub transfers: Vec<Transfer>,
    /// The nodes that did not report their transfers.
    pub silent: Vec<String>,
    /// Rows that the queried node keeps temporarily after handing their partition off to a new
    /// owner.
    pub retained: Vec<RetainedRows>,
    /// The transfer limits in effect on the queried node.
    pub limits: Limits,
}

/// One transfer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Transfer {
    /// The id of the transfer, which is unique on the sending node.
    pub id: u64,
    /// Why the rows are transferred.
    pub kind: TransferKind,
    /// The service of the rows; null for all services.
    pub service: Option<String>,
    /// The partition; null for a resize.
    pub partition: Option<u16>,
    /// For a resize: the old ring size.
    pub from_size: Option<u16>,
    /// For a resize: the new ring size.
    pub to_size: Option<u16>,
    /// The sender.
    pub from: String,
    /// The node that receives the rows.
    pub to: String,
    /// Whether rows are being sent.
    pub state: TransferState,
    /// The current phase.
    pub phase: TransferPhase,
    /// The progress, from 0 to 1.
    pub done_ratio: f64,
    /// The number of rows to send, if known.
    pub objects: Option<u64>,
    /// The size of the rows to send, if known.
    pub bytes: Option<u64>,
    /// The number of rows transferred so far.
    pub moved_objects: u64,
    /// The size of the rows that have arrived.
    pub moved_bytes: u64,
    /// The recent transfer rate.
    pub rate_bytes_per_second: f64,
    /// The estimated time left at the recent rate.
    pub eta_seconds: Option<f64>,
    /// Why the transfer is waiting.
    pub reason: Option<String>,
    /// When the current phase began.
    #[schema(format = DateTime)]
    pub since: Option<String>,
    /// The time of the next retry.
    #[schema(format = DateTime)]
    pub next_try: Option<String>,
}

string_enum! {
    /// The purpose of a transfer: ownership handoff, hinted handoff, repair of a replica, or a ring
    /// resize.
    TransferKind {
        Ownership = "ownership",
        Hinted = "hinted",
        Repair = "repair",
        Resize = "resize",
    }
}

string_enum! {
    /// Whether a transfer is sending rows.
    TransferState {
        Waiting = "waiting",
        Running = "running",
    }
}

string_enum! {
    /// The phase of a transfer. The phases are listed in order.
    TransferPhase {
        Waiting = "waiting",
        Copying = "copying",
        Dual = "dual",
        Flip = "flip",
        Cleanup = "cleanup",
    }
}

/// Rows that a node keeps temporarily after their partition has moved to another owner.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetainedRows {
    /// The service that the rows belong to.
    pub service: String,
    /// The partition of the rows.
    pub partition: u16,
    /// The number of rows.
    pub objects: u64,
    /// The size of the rows in bytes.
    pub bytes: u64,
    /// The time until the rows are deleted.
    pub seconds_left: Option<u64>,
}

/// The transfer limits in effect on a node, and the operator's overrides from which they are
/// derived.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Limits {
    /// Maximum number of concurrent incoming transfers of each kind.
    pub r#in: u16,
    /// Maximum number of concurrent outgoing transfers of each kind.
    pub out: u16,
    /// The highest sending rate; 0 is unlimited.
    pub bytes_per_second: u64,
    /// Whether transfers are paused.
    pub paused: bool,
    /// The transfer limits that an operator has set for all nodes.
    pub cluster: LimitOverrides,
    /// The transfer limits that an operator has set for this node only. They last until the node
    /// restarts.
    pub node: LimitOverrides,
}

/// Transfer limits set by an operator; null where none is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LimitOverrides {
    /// Maximum number of concurrent outgoing transfers.
    pub out: Option<u16>,
    /// Maximum number of concurrent incoming transfers.
    pub r#in: Option<u16>,
    /// The highest sending rate; 0 is unlimited.
    pub bytes_per_second: Option<u64>,
    /// Whether transfers are paused.
    pub paused: bool,
}

impl From<vnode_ring::TransferLimits> for LimitOverrides {
    fn from(limits: vnode_ring::TransferLimits) -> Self {
        Self {
            out: limits.out_max,
            r#in: limits.in_max,
            bytes_per_second: limits.bytes_per_second,
            paused: limits.paused,
        }
    }
}

/// New transfer limits. A limit that is absent or null stays unchanged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LimitRequest {
    /// Maximum number of concurrent outgoing transfers; must be at least 1.
    pub out: Option<u16>,
    /// Maximum number of concurrent incoming transfers; must be at least 1.
    pub r#in: Option<u16>,
    /// The highest sending rate; 0 is unlimited.
    pub bytes_per_second: Option<u64>,
    /// Apply only to this node until it restarts, instead of permanently to all nodes.
    #[serde(default)]
    pub here: bool,
}

/// The scope of a request to pause or resume transfers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// Apply only to this node until it restarts, instead of permanently to all nodes.
    #[serde(default)]
    pub here: bool,
}

/// The result of limiting, pausing or resuming transfers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LimitsChanged {
    /// The limits now in effect on the queried node.
    pub limits: Limits,
}

/// A partition to refill from its other replicas.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RepairRequest {
    /// The partition.
    pub partition: u32,
}

/// The response that confirms that a repair has started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RepairStarted {
    /// The partition.
    pub partition: u16,
    /// The owner, which carries out the repair.
    pub node: String,
}
