//! Lists the rows that this node stores for partitions it does not own.
//!
//! Hints have no separate bookkeeping: any non-empty local partition that the node does not own
//! counts as a hint.

use std::cell::LazyCell;
use std::sync::Arc;

use tokio::time::Instant;
use vnode::service::Service;
use vnode_ring::{MemberStatus, PartitionId};

use crate::Runtime;
use crate::transfer::{Kind, TransferKey};

/// The rows that this node stores for a partition that another node owns.
#[derive(Clone)]
pub struct Hint {
    /// The index of the cell that holds the partition's vnode.
    pub seat: usize,
    /// The service.
    pub service: Arc<Service>,
    /// The partition that the rows belong to. Another node owns it.
    pub partition: PartitionId,
    /// The number of live rows stored here.
    pub objects: u64,
    /// The size in bytes of the rows that this node stores for the partition.
    pub bytes: u64,
    /// If the rows have already been handed off, the time until which this node keeps its copy.
    pub kept_until: Option<Instant>,
}

impl Hint {
    /// Identifies the hinted handoff of these rows.
    pub fn which(&self) -> TransferKey {
        TransferKey {
            kind: Kind::Hinted,
            partition: self.partition,
            service: Some(self.service.index),
        }
    }
}

/// The hints to deliver now, including handed-off rows whose retention has expired.
pub fn due(runtime: &Runtime) -> Vec<Hint> {
    let (_, due) = kept_and_due(runtime);
    due
}

/// The partitions that this node has handed off and still retains.
pub fn kept(runtime: &Runtime) -> Vec<Hint> {
    let (kept, _) = kept_and_due(runtime);
    kept
}

fn kept_and_due(runtime: &Runtime) -> (Vec<Hint>, Vec<Hint>) {
    let (now, goes_back) = (Instant::now(), may_go_back(runtime));
    // An exiting node does not retain handed-off rows, because it cannot leave until it has no
    // rows.
    let leaves = status(runtime) == Some(MemberStatus::Exiting);
    let has_room = LazyCell::new(|| runtime.engine.has_room_for(0));
    let keeps = |until| goes_back || (until > now && !leaves && *has_room);
    let kept = |hint: &Hint| hint.kept_until.is_some_and(keeps);
    not_owned(runtime).into_iter().partition(kept)
}

/// Whether this node may become a standalone node again, and would then need its data. That is the
/// case while its join is uncommitted, or after the join was cancelled.
pub fn may_go_back(runtime: &Runtime) -> bool {
    matches!(status(runtime), None | Some(MemberStatus::Joining))
}

fn status(runtime: &Runtime) -> Option<MemberStatus> {
    let view = runtime.view();
    let member = view.map().members().get(view.me());
    member.map(|member| member.status)
}

/// Lists the non-empty local partitions of causal services that this node does not own. Their rows
/// are hints for the owners, or copies that were kept after a handoff.
fn not_owned(runtime: &Runtime) -> Vec<Hint> {
    let view = runtime.view();
    let foreign = view.ring().size().partitions();
    // Skip the partitions that are being transferred to this node, because their rows are not
    // hints.
    let foreign = foreign.filter(|partition| {
        view.ring().owner(*partition) != view.me() && !is_incoming(runtime, *partition)
    });
    let here = foreign.flat_map(|partition| {
        runtime.causal_services().filter_map(move |service| {
            let number = runtime
                .scheduler
                .cell(usize::from(service.index), partition);
            let cell = runtime.scheduler.cells().lock(number)?;
            let store = cell.figures().store;
            (store.bytes > 0 && !cell.is_filling()).then(|| Hint {
                seat: number,
                service: Arc::clone(service),
                partition,
                objects: store.live,
                bytes: store.bytes,
                kept_until: cell.kept_until(),
            })
        })
    });
    here.collect()
}

/// Whether the partition's ownership is being transferred to this node.
pub fn is_incoming(runtime: &Runtime, partition: PartitionId) -> bool {
    let view = runtime.view();
    let transfer = view.map().transfers().get(&partition);
    transfer.is_some_and(|transfer| transfer.to == *view.me())
}
