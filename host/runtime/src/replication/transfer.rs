//! The vocabulary of transfers, which RPCs, anti-entropy and handoff share.

use serde::{Deserialize, Serialize};
use vnode_ring::PartitionId;

/// Why rows move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A partition goes to its next owner.
    Ownership,
    /// What a node held for another goes home.
    Hinted,
    /// A partition is filled again from its other replicas.
    Repair,
    /// A node divides or joins its own rows, because the ring is resized.
    Resize,
}

impl Kind {
    /// All that go from node to node.
    pub const ALL: [Kind; 3] = [Kind::Ownership, Kind::Hinted, Kind::Repair];

    /// As it is shown.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Ownership => "ownership",
            Kind::Hinted => "hinted",
            Kind::Repair => "repair",
            Kind::Resize => "resize",
        }
    }
}

/// Names a transfer on its node. Ownership and repair are about all services of a partition at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Which {
    /// Why it moves.
    pub kind: Kind,
    /// What moves.
    pub partition: PartitionId,
    /// Position of the service, for hints.
    pub service: Option<u16>,
}

impl Which {
    /// A partition on its way to its next owner.
    pub fn ownership(partition: PartitionId) -> Which {
        Which {
            kind: Kind::Ownership,
            partition,
            service: None,
        }
    }
}

/// An amount of rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// Rows.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// What holds for a node after all have been asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Transfers of one kind that it sends at once, so that what was held for a node goes home whatever else moves.
    pub out_max: u16,
    /// The same for those that it receives.
    pub in_max: u16,
    /// Bytes that it sends in a second; 0 is as many as it can.
    pub bytes_per_second: u64,
}
