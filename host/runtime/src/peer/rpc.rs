//! RPCs between nodes on the control link. The server dispatches them to their handlers.

#[doc(hidden)]
pub mod extension;
pub mod messages;
pub mod observe;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode_ring::{NodeName, PartitionId, Release};

use self::messages::{UndoRpc, Verify};
use crate::Runtime;
use crate::keyspace::Query;
use crate::peer::health::PeerReport;
use crate::peer::rpc::messages::{ComponentRpc, Receive};
use crate::pubsub::Notice;
use crate::replication::state::Manifest;
use crate::replication::{handover, lineage};
use crate::router::remote_coverage::PageRpc;

/// Time for a node to say something that it knows.
const SAY_WITHIN: Duration = Duration::from_secs(1);
/// Time for an RPC that may wait for a disk.
const RPC_WITHIN: Duration = Duration::from_secs(3);

/// A request. Variant order is wire format; a node answers an unknown variant with an error.
#[derive(Serialize, Deserialize)]
pub enum Rpc {
    /// For a page of a coverage command.
    Page(PageRpc),
    /// Acquires or renews a transfer permit.
    Receive(Receive),
    /// To fill a partition again from its other replicas.
    Repair(PartitionId),
    /// How much each partition holds that the node owns.
    Holdings,
    /// For a part of a component.
    Component(ComponentRpc),
    /// What two versions of a service, by their digests, have done.
    Samples(String, [String; 2]),
    /// What the claimant thinks of the rollout of a service.
    Gate(String),
    /// How the versions of a rollout of a service, by its number, have compared.
    Compared(String, u64),
    /// What it moves.
    Transfers,
    /// How its vnodes are.
    Vnodes,
    /// To know what is wrong with the asker.
    Hear(PeerReport),
    /// Which of its replicas are complete. Release 0.1.0 knows none of the requests from here on.
    Report,
    /// To compare the histories of the two stores.
    Lineage(lineage::Summary, lineage::Action),
    /// To expect a partition with these complete replicas.
    Manifest(Manifest),
    /// Which rows of a restored copy it holds unchanged.
    Verify(Verify),
    /// To fetch and compile a component that is about to be deployed.
    Prepare(Release),
    /// Whether it runs a service as the map of this epoch says.
    Applied(String, u64),
    /// What the guard of a service's rollout, by its number, has found.
    Findings(String, u64),
    /// For keys that a rolled-back version wrote.
    Undo(UndoRpc),
    /// To take part in the handover of this node's ranges.
    Handover(NodeName, handover::Stage),
    /// To pass these on to its subscribers and waiting commands.
    Notices(Vec<Notice>),
    /// How many keys these replicas have.
    KeyCounts(Vec<Query>),
    /// For its clock, hot keys or guest logs.
    Observe(observe::Observe),
    /// The epoch of the map whose users it enforces.
    Epoch,
}

/// Asks another node for something that it knows. `None` when it does not answer soon, or does not understand.
pub async fn query<T: for<'a> Deserialize<'a>>(
    runtime: &Runtime,
    node: &NodeName,
    ask: &Rpc,
) -> Option<T> {
    let deadline = Instant::now() + SAY_WITHIN;
    let answer = runtime.cluster.ask_vnodes(node, to_bytes(ask), deadline);
    from_bytes(&answer.await.ok()?).ok()
}

/// Makes an RPC that an older release does not know; `None` if the node runs such a release.
pub async fn call_optional<T: for<'a> Deserialize<'a>>(
    runtime: &Runtime,
    node: &NodeName,
    ask: &Rpc,
) -> Result<Option<T>, String> {
    call_optional_within(runtime, node, ask, RPC_WITHIN).await
}

/// The same with another time limit.
pub async fn call_optional_within<T: for<'a> Deserialize<'a>>(
    runtime: &Runtime,
    node: &NodeName,
    ask: &Rpc,
    within: Duration,
) -> Result<Option<T>, String> {
    let answer = runtime
        .cluster
        .ask_vnodes(node, to_bytes(ask), Instant::now() + within)
        .await;
    let answer = from_bytes::<Result<T, String>>(&answer.map_err(|error| error.to_string())?);
    Ok(answer.map_err(|failure| failure.to_string())?.ok())
}

/// Asks another node for something that it does or says why not.
pub async fn request(
    runtime: &Runtime,
    node: &NodeName,
    ask: &Rpc,
    deadline: Instant,
) -> Result<Result<(), String>, Failure> {
    match runtime
        .cluster
        .ask_vnodes(node, to_bytes(ask), deadline)
        .await
    {
        Ok(answer) => from_bytes(&answer),
        Err(error) => Err(Failure::Unanswered(error.to_string())),
    }
}

/// As it goes over the link.
pub fn to_bytes<T: Serialize>(value: &T) -> Vec<u8> {
    // No bytes are refused by whoever reads them.
    bincode::serde::encode_to_vec(value, bincode::config::standard()).unwrap_or_default()
}

/// From what came over the link.
pub fn from_bytes<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<T, Failure> {
    /// Far above any page; a length inside foreign bytes must not make room for what is not there.
    const BYTES_MAX: usize = 64 * 1024 * 1024;
    let config = bincode::config::standard().with_limit::<BYTES_MAX>();
    match bincode::serde::decode_from_slice(bytes, config) {
        Ok((value, read)) if read == bytes.len() => Ok(value),
        _ => Err(Failure::Unanswered(
            "cannot decode a message from another node; check that both run the same version"
                .into(),
        )),
    }
}
