//! Reports the status of a local or remote node's vnodes to operators.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vnode_ring::{NodeName, PartitionId};
use vnode_runtime::Runtime;
use vnode_runtime::peer::rpc;
use vnode_runtime::scheduler::cell::CellView;

vnode_runtime::rpc! {
    /// Requests the status of the node's vnodes.
    pub(crate) GetVnodes -> Vec<VnodeStatus>, tag [9], within rpc::QUICK
}

/// The status of one vnode.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VnodeStatus {
    /// The name of the vnode's service.
    pub service: String,
    /// The vnode's partition.
    pub partition: PartitionId,
    /// The node that hosts the vnode.
    pub node: NodeName,
    /// `running`, `working` (in the blocking pool) or `down`.
    pub state: String,
    /// `primary` if the node owns the partition, otherwise `fallback`.
    pub kind: String,
    /// Why the vnode is down, if it is.
    pub why: Option<Arc<str>>,
    /// Number of commands queued for the vnode.
    pub mailbox: usize,
    /// The guest version that the vnode runs.
    pub version: Arc<str>,
    /// Number of live rows.
    pub objects: u64,
    /// Size of the rows in bytes.
    pub bytes: u64,
    /// Memory of the guest instance in bytes.
    pub guest_memory_bytes: usize,
    /// Number of times that the guest trapped.
    pub traps: u64,
    /// Number of times that the guest was restarted.
    pub restarts: u64,
    /// Number of times that the guest exceeded its time budget.
    pub overruns: u64,
}

/// The vnodes of a member, or `None` if it does not answer.
pub async fn of_node(runtime: &Runtime, node: &NodeName) -> Option<Vec<VnodeStatus>> {
    match node == runtime.view().me() {
        true => Some(local(runtime)),
        false => rpc::call(runtime, node, &GetVnodes {}).await.ok(),
    }
}

/// The status of this node's vnodes: those whose partition it owns, and fallbacks that hold rows.
pub(crate) fn local(runtime: &Runtime) -> Vec<VnodeStatus> {
    let view = runtime.view();
    let here = |cell: &CellView| cell.owned || cell.figures.store.live > 0;
    let cells = runtime
        .scheduler
        .cells()
        .views(view.ring().size())
        .filter(here);
    let vnodes = cells.filter_map(|cell| {
        let state = match (&cell.figures.down, cell.lent) {
            (Some(_), _) => "down",
            (None, true) => "working",
            (None, false) => "running",
        };
        Some(VnodeStatus {
            service: runtime.service_at(cell.service)?.name().to_owned(),
            partition: cell.partition,
            node: view.me().clone(),
            state: state.into(),
            kind: if cell.owned { "primary" } else { "fallback" }.into(),
            why: cell.figures.down,
            mailbox: cell.mailbox,
            version: cell.figures.version,
            objects: cell.figures.store.live,
            bytes: cell.figures.store.bytes,
            guest_memory_bytes: cell.figures.memory_bytes,
            traps: cell.figures.traps,
            restarts: cell.figures.restarts,
            overruns: cell.figures.overruns,
        })
    });
    vnodes.collect()
}
