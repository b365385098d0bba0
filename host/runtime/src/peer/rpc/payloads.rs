//! Payloads of RPCs that this crate handles. The handling modules export them. Field order is part
//! of the wire format.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vnode_ring::PartitionId;

/// A request for the key counts of some replicas of a service. The order of the fields is part of
/// the wire format.
#[derive(Serialize, Deserialize)]
pub struct Query {
    /// The storage name of the service.
    pub(crate) service: String,
    /// The partition and the range of each replica.
    pub(crate) replicas: Vec<(PartitionId, PartitionId)>,
}

/// An event that one node broadcasts to all others. Variant order is wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Notice {
    /// A channel and a message.
    Published(Arc<[u8]>, #[serde(with = "shared_bytes")] Arc<[u8]>),
    /// The tag with this hash has changed. Commands that are blocked on the tag must run again.
    Changed(u64),
}

/// Copies shared bytes in one piece. The encoding is that of a sequence, which serde would
/// otherwise handle byte by byte.
mod shared_bytes {
    use std::sync::Arc;

    use serde::{Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Arc<[u8]>, D::Error> {
        serde_bytes::deserialize::<Vec<u8>, D>(from).map(Arc::from)
    }
}

/// The stage of a graceful restart, as a node announces it to its peers. Variant order is part of
/// the wire format.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Stage {
    /// The sender has restarted. The peer responds with true once it has links to the sender, and
    /// once all commands that it routed to other replicas in place of the sender are answered.
    Returned,
    /// The sender is about to stop, so the peer must delay new commands that it would route to the
    /// sender. The peer responds with true once all commands that it has already sent are answered.
    Stopping,
    /// The sender has stopped coordinating commands, so the peer must route them to other replicas.
    Stopped,
}

/// An RPC that requests one page of a coverage command's results from a vnode on the remote node.
#[derive(Serialize, Deserialize)]
pub struct PageRpc {
    pub(crate) service: String,
    pub(crate) partition: PartitionId,
    pub(crate) cursor: Option<Vec<u8>>,
    pub(crate) name: String,
    pub(crate) args: Vec<Vec<u8>>,
    pub(crate) request_id: u64,
    pub(crate) range: PartitionId,
    pub(crate) writes: bool,
    pub(crate) now_ms: u64,
    pub(crate) seed: u64,
    /// The timeout in milliseconds, after which the caller no longer waits for the page.
    pub(crate) within_ms: u64,
}
