//! Types that describe transfers, shared by RPCs, anti-entropy and handoff.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};
use vnode_ring::PartitionId;

/// The reason for a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Ownership handoff: a partition moves to its next owner.
    Ownership,
    /// Hinted handoff: a fallback returns rows to their owner.
    Hinted,
    /// A partition is refilled from its other replicas.
    Repair,
    /// A node splits or merges its own partitions, because the ring is resized.
    Resize,
}

impl Kind {
    /// The kinds of transfer that move rows between nodes.
    pub const ALL: [Kind; 3] = [Kind::Ownership, Kind::Hinted, Kind::Repair];

    /// The name shown to users.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Ownership => "ownership",
            Kind::Hinted => "hinted",
            Kind::Repair => "repair",
            Kind::Resize => "resize",
        }
    }
}

/// Identifies a transfer within a node. An ownership handoff or a repair covers all services of a
/// partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransferKey {
    /// The kind of transfer.
    pub kind: Kind,
    /// The partition that is transferred.
    pub partition: PartitionId,
    /// The index of the service, for hinted handoff.
    pub service: Option<u16>,
}

/// The former name of [`TransferKey`], kept for compatibility.
#[deprecated(since = "0.1.2", note = "renamed to `TransferKey`")]
pub type Which = TransferKey;

impl TransferKey {
    /// Returns the key that identifies the ownership handoff of a partition.
    pub fn ownership(partition: PartitionId) -> TransferKey {
        TransferKey {
            kind: Kind::Ownership,
            partition,
            service: None,
        }
    }
}

/// A row count and the total size of those rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// The number of rows.
    pub objects: u64,
    /// The total size of the rows in bytes.
    pub bytes: u64,
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Amount) {
        self.objects += other.objects;
        self.bytes += other.bytes;
    }
}

/// A node's limits on transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of concurrent outgoing transfers of each kind. Each kind is limited
    /// separately, so that other transfers cannot block hinted handoff.
    pub out_max: u16,
    /// Maximum concurrent incoming transfers of each kind.
    pub in_max: u16,
    /// Maximum bytes sent per second; 0 means no limit.
    pub bytes_per_second: u64,
}
