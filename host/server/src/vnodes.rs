//! What operators see of the vnodes of any node.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vnode_ring::{NodeName, PartitionId};
use vnode_runtime::Runtime;
use vnode_runtime::peer::rpc::{self, Rpc};
use vnode_runtime::scheduler::cell::CellView;

/// One vnode, as it is shown.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VnodeStatus {
    /// Its service.
    pub service: String,
    /// Its partition.
    pub partition: PartitionId,
    /// Where it is.
    pub node: NodeName,
    /// `running`, `working` on a slow thread, or `down`.
    pub state: String,
    /// `primary` or `fallback`.
    pub kind: String,
    /// Why it is down.
    pub why: Option<Arc<str>>,
    /// Commands that wait for it.
    pub mailbox: usize,
    /// The version of its guest.
    pub version: Arc<str>,
    /// Live rows.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// Memory of its guest.
    pub guest_memory_bytes: usize,
    /// How often its guest trapped.
    pub traps: u64,
    /// How often its guest was started again.
    pub restarts: u64,
    /// How often its guest took longer than it may.
    pub overruns: u64,
}

/// The vnodes of a member. None when it does not answer.
pub async fn of_node(runtime: &Runtime, node: &NodeName) -> Option<Vec<VnodeStatus>> {
    match node == runtime.view().me() {
        true => Some(local(runtime)),
        false => rpc::query(runtime, node, &Rpc::Vnodes).await,
    }
}

/// The vnodes that this node owns or that hold something for others.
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
