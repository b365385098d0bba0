//! Payloads of RPCs whose handlers are in the crates above. Field order is wire format.

use serde::{Deserialize, Serialize};
use vnode_ring::{NodeName, PartitionId};

use crate::replication::transfer::Kind;

/// What a sender says to the receiver.
#[derive(Serialize, Deserialize)]
pub struct Receive {
    /// The sender.
    pub from: NodeName,
    /// Why the rows move.
    pub kind: Kind,
    /// The partition that holds the rows.
    pub partition: PartitionId,
    /// Its name, where the transfer is about one.
    pub service: Option<String>,
    /// That was all.
    pub over: bool,
}

/// A part of a component that another node is asked for.
#[derive(Serialize, Deserialize)]
pub struct ComponentRpc {
    /// The digest of the component.
    pub digest: String,
    /// The offset of the first byte.
    pub from: u64,
}

/// Asks a witness which of these rows it holds unchanged.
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

/// Asks for the next keys in a node's undo record of a rollout.
#[derive(Clone, Serialize, Deserialize)]
pub struct UndoRpc {
    /// The service.
    pub service: String,
    /// The id of the rollout.
    pub rollout: u64,
    /// The last key of the previous page.
    pub after: Option<Vec<u8>>,
    /// Whether to restore the keys as well.
    pub restore: bool,
}
