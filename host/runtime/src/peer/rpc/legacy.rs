//! The untyped RPC interface of the released API. The host itself uses [`Call`](super::Call), whose
//! requests have the same bytes.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode_ring::{NodeName, PartitionId, Release};

use super::call::{PATIENT, QUICK};
use super::encoding::{from_bytes, to_bytes};
use super::messages::{ComponentRpc, Receive, UndoRpc, Verify};
use super::observe;
use crate::Runtime;
use crate::peer::health::PeerReport;
use crate::peer::rpc::payloads::{Notice, PageRpc, Query, Stage};
use crate::replication::lineage;
use crate::replication::state::Manifest;

/// An RPC request. The variant order is part of the wire format. A node answers an unknown variant
/// with an error.
#[derive(Serialize, Deserialize)]
pub enum Rpc {
    /// Requests one page of a coverage command's results.
    Page(PageRpc),
    /// Acquires or renews a transfer permit.
    Receive(Receive),
    /// Refills a partition from its other replicas.
    Repair(PartitionId),
    /// Requests the size of each partition that the node owns.
    Holdings,
    /// Requests a chunk of a guest component.
    Component(ComponentRpc),
    /// Requests the statistics of two guest versions of a service, given by their digests.
    Samples(String, [String; 2]),
    /// Requests the Raft leader's verdict on whether a service's rollout meets its health
    /// thresholds.
    Gate(String),
    /// Requests the results of comparing the old and new guest versions during a rollout. The
    /// fields are the service name and the rollout id.
    Compared(String, u64),
    /// Requests the node's transfers in progress.
    Transfers,
    /// Requests the status of the node's vnodes.
    Vnodes,
    /// Reports the sender's health problems.
    Hear(PeerReport),
    /// Requests the list of complete replicas. Release 0.1.0 does not know this variant or any
    /// later one.
    Report,
    /// Exchanges the run histories (lineages) of the two nodes' stores, to detect a store that was
    /// restored from an older copy.
    Lineage(lineage::Summary, lineage::Action),
    /// Notifies the receiver that a partition is being handed off to it, and lists which of the
    /// partition's replicas are complete.
    Manifest(Manifest),
    /// Asks which of the given rows have an identical copy on the receiver. It is sent by a node
    /// whose store was restored from an older copy.
    Verify(Verify),
    /// Makes the node fetch and compile a component that is about to be deployed.
    Prepare(Release),
    /// Asks whether the node has applied a service's configuration. The fields are the service name
    /// and the cluster map epoch of that configuration.
    Applied(String, u64),
    /// Requests the findings of a rollout's guard, which runs each command in both guest versions.
    /// The fields are the service name and the rollout id.
    Findings(String, u64),
    /// Requests the keys that a rolled-back guest version wrote.
    Undo(UndoRpc),
    /// Announces the stage that the sender has reached in a graceful stop or restart.
    Handover(NodeName, Stage),
    /// Delivers pub/sub notices to the node's subscribers and blocked commands.
    Notices(Vec<Notice>),
    /// Requests the key counts of these replicas.
    KeyCounts(Vec<Query>),
    /// Requests the node's clock, hot keys or guest logs.
    Observe(observe::Observe),
    /// Requests the epoch of the node's current cluster map, which shows whether the node enforces
    /// a change to the user accounts yet.
    Epoch,
}

/// Makes a read-only RPC with a short timeout. Returns `None` on a timeout or any other failure.
pub async fn query<T: for<'a> Deserialize<'a>>(
    runtime: &Runtime,
    node: &NodeName,
    rpc: &Rpc,
) -> Option<T> {
    let deadline = Instant::now() + QUICK;
    let answer = runtime.cluster.ask_vnodes(node, to_bytes(rpc), deadline);
    from_bytes(&answer.await.ok()?).ok()
}

/// Makes an RPC that older releases do not support. Returns `None` if the peer runs such a release.
pub async fn call_optional<T: for<'a> Deserialize<'a>>(
    runtime: &Runtime,
    node: &NodeName,
    rpc: &Rpc,
) -> Result<Option<T>, String> {
    call_optional_within(runtime, node, rpc, PATIENT).await
}

/// Like [`call_optional`], with the timeout `within`.
pub async fn call_optional_within<T: for<'a> Deserialize<'a>>(
    runtime: &Runtime,
    node: &NodeName,
    rpc: &Rpc,
    within: Duration,
) -> Result<Option<T>, String> {
    let deadline = Instant::now() + within;
    let answer = runtime
        .cluster
        .ask_vnodes(node, to_bytes(rpc), deadline)
        .await;
    let answer = from_bytes::<Result<T, String>>(&answer.map_err(|error| error.to_string())?);
    Ok(answer.map_err(|failure| failure.to_string())?.ok())
}

/// Makes an RPC that performs an action. The inner error is the peer's reason for refusing.
pub async fn request(
    runtime: &Runtime,
    node: &NodeName,
    rpc: &Rpc,
    deadline: Instant,
) -> Result<Result<(), String>, Failure> {
    match runtime
        .cluster
        .ask_vnodes(node, to_bytes(rpc), deadline)
        .await
    {
        Ok(answer) => from_bytes(&answer),
        Err(error) => Err(Failure::Unanswered(error.to_string())),
    }
}
