//! Payloads of RPCs that are handled by higher-level crates. Field order is part of the wire
//! format.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vnode_ring::{NodeName, PartitionId};

use crate::transfer::Kind;

use super::call::PATIENT;

crate::rpc! {
    /// Asks whether the node has applied a service's configuration of this map epoch.
    pub HasApplied { service: String, epoch: u64 } -> Result<(), String>, tag [16], within PATIENT
}

crate::rpc! {
    /// Requests a component's size, and a chunk of it.
    pub GetComponent { part: ComponentRpc } -> Result<(u64, Vec<u8>), String>,
    tag [4], within Duration::from_secs(10)
}

crate::rpc! {
    /// Requests the epoch of the node's cluster map.
    pub GetEpoch -> u64, tag [23], within PATIENT
}

/// A sender's request to acquire, renew or release a transfer permit at the receiver.
#[derive(Serialize, Deserialize)]
pub struct Receive {
    /// The node that sends the rows.
    pub from: NodeName,
    /// The reason for the transfer.
    pub kind: Kind,
    /// The partition whose rows are transferred.
    pub partition: PartitionId,
    /// The service's name, if the transfer covers only one service.
    pub service: Option<String>,
    /// Whether the transfer has finished. If so, the receiver releases the transfer's slot.
    pub over: bool,
}

/// A request for a chunk of a guest component.
#[derive(Serialize, Deserialize)]
pub struct ComponentRpc {
    /// The digest of the component.
    pub digest: String,
    /// The offset in the component of the first requested byte.
    pub from: u64,
}

/// Asks another replica which of these rows it stores with the same digest.
#[derive(Serialize, Deserialize)]
pub struct Verify {
    /// The name of the service.
    pub service: String,
    /// The partition that holds the rows.
    pub partition: PartitionId,
    /// The range that the rows belong to.
    pub range: PartitionId,
    /// Hash, key and digest of each row.
    pub rows: Vec<(u64, Vec<u8>, u64)>,
}

/// A request for the next page of a node's undo record, which lists the keys that a rolled-back
/// guest version wrote.
#[derive(Clone, Serialize, Deserialize)]
pub struct UndoRpc {
    /// The service.
    pub service: String,
    /// The id of the rollout.
    pub rollout: u64,
    /// The last key of the previous page.
    pub after: Option<Vec<u8>>,
    /// Whether to restore the keys in addition to listing them.
    pub restore: bool,
}
