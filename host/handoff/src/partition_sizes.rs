//! Measures partitions, on this node and on others, for planning transfers.

use std::collections::{BTreeMap, BTreeSet};

use vnode::service::Service;
use vnode_replica::AliasState;
use vnode_ring::{NodeName, PartitionId};
use vnode_runtime::peer::rpc;
use vnode_runtime::replication::transfer::Amount;
use vnode_runtime::scheduler::cell::CellView;
use vnode_runtime::{Runtime, join_all};

use crate::ownership;

vnode_runtime::rpc! {
    /// Requests the size of each partition that the node owns.
    pub GetSizes -> PartitionSizes, tag [3], within rpc::QUICK
}

/// The size of each partition that a node owns.
pub type PartitionSizes = BTreeMap<PartitionId, Amount>;

/// Queries `nodes` for the sizes of the partitions they own. Nodes that do not reply are omitted.
pub async fn collect(
    runtime: &Runtime,
    nodes: &BTreeSet<NodeName>,
) -> BTreeMap<NodeName, PartitionSizes> {
    let mut queries = Vec::new();
    for node in nodes {
        queries.push(of_node(runtime, node));
    }
    let replies = nodes.iter().cloned().zip(join_all(queries).await);
    replies
        .filter_map(|(node, reply)| Some((node, reply?)))
        .collect()
}

async fn of_node(runtime: &Runtime, node: &NodeName) -> Option<PartitionSizes> {
    if node == runtime.view().me() {
        return Some(local(runtime));
    }
    rpc::call(runtime, node, &GetSizes {}).await.ok()
}

/// The sizes of the partitions that this node owns.
pub fn local(runtime: &Runtime) -> PartitionSizes {
    let view = runtime.view();
    let mine = view.ring().partitions_of(view.me());
    let mut sizes: PartitionSizes = mine.map(|one| (one, local_size(runtime, one))).collect();
    // A replica that uses another local replica's rows gets its own copy of them before a handoff,
    // so include those rows in the size.
    for service in runtime.causal_services() {
        for (alias, backing) in service.gaps.aliases(AliasState::Idle) {
            let shared = range_size(runtime, service, backing);
            if let Some(size) = sizes.get_mut(&alias.partition) {
                *size += shared;
            }
        }
    }
    add_strong_copies(runtime, &mut sizes);
    sizes
}

/// Adds each local copy of a strong range to the first of these partitions at or after the range,
/// which is normally the one that places the copy on this node.
fn add_strong_copies(runtime: &Runtime, sizes: &mut PartitionSizes) {
    let is_strong = |index| runtime.service_at(index).is_some_and(|one| one.is_strong());
    let cells = runtime.scheduler.cells().views(runtime.ring_size());
    for cell in cells.filter(|cell| is_strong(cell.service)) {
        let mut from_range = sizes.range(cell.partition..).chain(sizes.iter());
        let placing = from_range.next().map(|(partition, _)| *partition);
        if let Some(size) = placing.and_then(|partition| sizes.get_mut(&partition)) {
            size.objects += cell.figures.store.live;
            size.bytes += cell.figures.store.bytes;
        }
    }
}

/// The average size of the ranges that a vnode stores.
pub(crate) fn range_size(runtime: &Runtime, service: &Service, partition: PartitionId) -> Amount {
    let ranges = ownership::ranges_of(runtime, service, partition);
    let stored = ranges.filter(|range| !service.gaps.contains(partition, *range));
    let ranges = stored.count().max(1) as u64;
    let cell = runtime.scheduler.lock_cell(service.index, partition);
    let store = cell.map(|cell| cell.figures().store);
    let store = store.unwrap_or_default();
    Amount {
        objects: store.live / ranges,
        bytes: store.bytes.div_ceil(ranges),
    }
}

/// Whether any local vnode has rows.
pub fn has_rows(runtime: &Runtime) -> bool {
    let mut partitions = runtime.ring_size().partitions();
    partitions.any(|partition| local_size(runtime, partition).bytes > 0) || has_strong_rows(runtime)
}

/// Whether any local copy of a strong range has keys, private rows, timers or messages.
pub fn has_strong_rows(runtime: &Runtime) -> bool {
    let cells = runtime.scheduler.cells();
    let strong = |index| runtime.service_at(index).filter(|one| one.is_strong());
    let copies = || cells.views(runtime.ring_size());
    let holds_uncounted = |cell: CellView| {
        let service = strong(cell.service)?;
        let number = runtime.scheduler.cell(cell.service, cell.partition);
        let held = cells.with(number, vnode::Vnode::holds_uncounted);
        runtime.scheduler.wake(number);
        // A busy vnode cannot be inspected, so look for its pending tasks in the timer schedule
        // instead.
        held.or_else(|| Some(service.agenda.backlog(cell.partition) != Default::default()))
    };
    copies().any(|cell| cell.figures.store.live > 0 && strong(cell.service).is_some())
        || copies().filter_map(holds_uncounted).any(|held| held)
}

/// The total size of a partition's local causal vnodes.
pub fn local_size(runtime: &Runtime, partition: PartitionId) -> Amount {
    let mut held = Amount::default();
    for service in runtime.causal_services() {
        if let Some(cell) = runtime.scheduler.lock_cell(service.index, partition) {
            let store = &cell.figures().store;
            held.objects += store.live;
            held.bytes += store.bytes;
        }
    }
    held
}
