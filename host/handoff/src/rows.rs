//! Helpers that background tasks use to operate on the rows of local vnodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::service::Service;
use vnode_ring::PartitionId;
use vnode_runtime::Runtime;
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::scheduler::vnodes;
use vnode_store::{Batch, Change, Commit, Verdict};

/// Returns `false` only if the local vnode of `partition` is known to be empty.
pub(crate) fn may_have_rows(runtime: &Runtime, service: &Service, partition: PartitionId) -> bool {
    let cell = runtime.scheduler.lock_cell(service.index, partition);
    cell.is_none_or(|cell| cell.may_have_rows())
}

/// Groups rows by the partition that `target` returns for their hash.
pub(crate) fn group_by<'a>(
    rows: impl Iterator<Item = Change<'a>>,
    target: impl Fn(u64) -> PartitionId,
) -> BTreeMap<PartitionId, Batch> {
    let mut groups = BTreeMap::<_, Batch>::new();
    for Change { row, object, .. } in rows {
        if let Some(object) = object {
            let group = groups.entry(target(row.hash)).or_default();
            group.pass_on(row, object);
        }
    }
    groups
}

/// Removes `rows`, except those that have changed since they were read.
pub async fn discard(
    runtime: &Runtime,
    service: &Service,
    partition: PartitionId,
    rows: &Batch,
) -> Result<(), Failure> {
    let cell = runtime.scheduler.cell(service.index.into(), partition);
    vnodes::with_vnode(runtime, cell, |vnode| vnode.discard(rows)).await?
}

/// Waits until everything that a vnode has written is on disk.
pub async fn make_durable(
    runtime: &Runtime,
    service: &Arc<Service>,
    partition: PartitionId,
) -> Result<(), Failure> {
    make_durable_at(runtime, service, partition, To::Here(partition)).await
}

/// Like [`make_durable`], for a vnode on any node.
pub(crate) async fn make_durable_at(
    runtime: &Runtime,
    service: &Arc<Service>,
    range: PartitionId,
    vnode: To<'_>,
) -> Result<(), Failure> {
    let confirmed = replicas::confirm(runtime, service, range, vnode, CommandArgs::default());
    confirmed.await.map(drop)
}

/// Waits until a commit is on disk.
pub(crate) async fn wait_for_disk(runtime: &Runtime, commit: Commit) -> Result<(), Failure> {
    let mut disk = runtime.acknowledge.clone();
    loop {
        match disk.verdict_for(commit, true) {
            Verdict::Now => return Ok(()),
            Verdict::Failed => return Err(Failure::NotDurable),
            Verdict::Wait => {
                disk.hurry();
                disk.disk_changed().await;
            }
        }
    }
}
