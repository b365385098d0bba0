//! Copies rows between the replicas of a range that are on the same node.
//!
//! An *alias* is a replica that stores no rows, because a *backing replica* on the same node has
//! them. This module copies rows in three cases:
//!
//! - Before partitions move, aliases are *filled* from their backing replicas, so that a handoff or
//!   a resize finds whole partitions.
//! - After the move, redundant replicas are merged into their backing replicas and become aliases
//!   (they are *retired*). [`trim`](crate::trim) then removes their rows.
//! - A node that has joined a cluster copies (*spreads*) its existing rows to all replicas of their
//!   ranges, so that every owner gets them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use vnode::Vnode;
use vnode::service::Service;
use vnode_cluster::worker::{self, Next};
use vnode_protocol::descriptor::CommandKind;
use vnode_replica::{AliasState, ReplicaId};
use vnode_ring::PartitionId;
use vnode_runtime::Runtime;
use vnode_runtime::replication::anti_entropy::Pair;
use vnode_runtime::replication::replicas::To;
use vnode_runtime::replication::row_pages::RowPages;
use vnode_runtime::scheduler::vnodes;
use vnode_store::Changes;

use crate::rows::{group_by, make_durable, may_have_rows};
use crate::sending::Stop;
use crate::{HandoffManager, ownership, partition_sizes};

/// The reason shown to operators while a handoff or a resize waits for every local replica to get
/// its own copy of the rows.
pub(crate) const FILLING: &str =
    "waiting until each replica on this node has its own copy of the rows";

/// The delay before the task that fills and creates alias replicas retries work that it could not
/// finish.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Runs until the node stops. Copies rows into aliases (replicas that use another local replica's
/// rows) when they need their own rows, and turns redundant replicas into aliases.
pub async fn run(handoff: Arc<HandoffManager>) {
    let changes = handoff.runtime.replica_state.changes();
    worker::run_with_retry(changes, RETRY_AFTER, async move || {
        let outcome = round(&handoff).await;
        if !handoff.runtime.view().map().transfers().is_empty() {
            handoff.partition_copied.notify_one();
        }
        outcome.map(|()| Next::OnChange)
    })
    .await;
}

impl HandoffManager {
    /// Whether handoffs must wait until rows have been copied into this node's aliases (replicas
    /// that normally store no rows of their own). Handoffs do not wait if the store has no room for
    /// those rows: the aliases are then handed off empty and refilled later.
    pub(crate) fn awaits_aliases(&self) -> bool {
        !self.lacks_room.load(Ordering::Relaxed) && self.runtime.replica_state.has_filling_aliases()
    }
}

/// The partitions of a service that still have local work pending: their rows must be copied to
/// other replicas after a join, or removed as redundant.
pub(crate) fn unsettled(runtime: &Runtime, service: &Service) -> Vec<PartitionId> {
    // Read the replica states in the order in which a replica moves through them. This ensures that
    // a replica is not missed if it changes state between two reads.
    let spreads = runtime.replica_state.has_rows_to_spread();
    let spread = runtime.ring_size().partitions().filter(|_| spreads);
    let mut replicas = runtime.replica_state.redundant(service);
    replicas.extend(service.gaps.aliases(AliasState::Retiring));
    let retiring = replicas.into_iter().map(|(replica, _)| replica.partition);
    let partitions = spread.chain(retiring).chain(outdated(runtime, service));
    partitions
        .filter(|one| may_have_rows(runtime, service, *one))
        .collect()
}

async fn round(handoff: &HandoffManager) -> Result<(), Stop> {
    let runtime = &*handoff.runtime;
    for service in runtime.causal_services() {
        for partition in outdated(runtime, service) {
            let cell = runtime.scheduler.cell(service.index.into(), partition);
            vnodes::with_vnode(runtime, cell, Vnode::check_surplus).await?;
        }
    }
    if runtime.replica_state.has_rows_to_spread() {
        return spread(handoff).await;
    }
    let has_room = has_room(runtime, bytes_to_fill(runtime));
    handoff.lacks_room.store(!has_room, Ordering::Relaxed);
    for service in runtime.causal_services() {
        if has_room {
            fill(handoff, service).await?;
        }
        retire(handoff, service).await?;
    }
    match has_room {
        true => Ok(()),
        false => Err(Stop::Held(
            "the store is too full to hold more copies of the rows".into(),
        )),
    }
}

/// The partitions whose vnode has an outdated list of idle aliases (replicas that store no rows of
/// their own).
fn outdated(runtime: &Runtime, service: &Service) -> Vec<PartitionId> {
    let view = runtime.view();
    let is_outdated = |partition: &PartitionId| {
        let idle = service.gaps.idle_positions(view.ring().size(), *partition);
        let cell = runtime.scheduler.cell(service.index.into(), *partition);
        let cells = runtime.scheduler.cells();
        !cells.is_vacant(cell)
            && cells
                .lock(cell)
                .is_some_and(|cell| cell.idle_positions() != idle)
    };
    view.ring()
        .size()
        .partitions()
        .filter(is_outdated)
        .collect()
}

fn bytes_to_fill(runtime: &Runtime) -> u64 {
    let mut bytes = 0;
    for service in runtime.causal_services() {
        for (_, backing) in service.gaps.aliases(AliasState::Filling) {
            bytes += partition_sizes::range_size(runtime, service, backing).bytes;
        }
    }
    bytes
}

/// Whether the store has room for a copy of `bytes` of keys and objects, plus overhead.
fn has_room(runtime: &Runtime, bytes: u64) -> bool {
    bytes == 0 || runtime.engine.has_room_for(2 * bytes)
}

/// Copies each local row into every partition that replicates the row's range. Hinted handoff then
/// sends the copies to the owners of those partitions.
async fn spread(handoff: &HandoffManager) -> Result<(), Stop> {
    let (runtime, state) = (&*handoff.runtime, &handoff.runtime.replica_state);
    let (era, size) = (state.era(), state.view().ring().size());
    if runtime.ring_size() != size || runtime.scheduler.cells().closed_except(size).is_some() {
        return Err(Stop::Held(
            "rows are still being moved to the resized ring".into(),
        ));
    }
    let bytes = size
        .partitions()
        .map(|one| partition_sizes::local_size(runtime, one).bytes);
    if has_room(runtime, 2 * bytes.sum::<u64>()) {
        for service in runtime.causal_services() {
            // Iterate from the last partition to the first. Rows are copied to later partitions, so
            // this order avoids reading the new copies again.
            for source in (0..size.get()).rev().map(|number| size.at(number)) {
                let replicas = ownership::ranges_of(runtime, service, source).flat_map(|range| {
                    let partitions = (0..service.n()).map(move |steps| size.after(range, steps));
                    partitions.map(move |partition| ReplicaId { partition, range })
                });
                let others = Vec::from_iter(replicas.filter(|one| one.partition != source));
                copy(handoff, service, source, &others).await?;
            }
        }
    } else {
        tracing::warn!(
            "the store is too full to copy this node's rows to the other replicas; anti-entropy \
             will copy the rows later"
        );
    }
    state.finish_join(era);
    handoff.transfers().hurry();
    Ok(())
}

async fn fill(handoff: &HandoffManager, service: &Arc<Service>) -> Result<(), Stop> {
    let state = &handoff.runtime.replica_state;
    let era = state.era();
    let mut by_backing = BTreeMap::<_, Vec<ReplicaId>>::new();
    for (alias, backing) in service.gaps.aliases(AliasState::Filling) {
        by_backing.entry(backing).or_default().push(alias);
    }
    let mut filled = Vec::new();
    for (backing, aliases) in by_backing {
        let has_copied = copy(handoff, service, backing, &aliases).await?;
        if has_copied && has_each_command(service) {
            catch_up(&handoff.runtime, service, backing, &aliases).await?;
        }
        filled.extend(aliases.into_iter().map(|alias| (service, alias)));
        if has_copied {
            break;
        }
    }
    if !filled.is_empty() {
        // Marking the replicas complete wakes this task, which then fills the remaining aliases.
        state.mark_complete(era, &filled);
    }
    Ok(())
}

fn has_each_command(service: &Service) -> bool {
    service.guest_versions().iter().any(|version| {
        let commands = &version.guest.descriptor().commands;
        commands.iter().any(|spec| spec.kind == CommandKind::Each)
    })
}

/// Brings the alias replicas up to date after they have been filled. Commands of kind `Each` that
/// ran during the fill wrote only to the `backing` replica, so their rows are copied here.
async fn catch_up(
    runtime: &Runtime,
    service: &Arc<Service>,
    backing: PartitionId,
    aliases: &[ReplicaId],
) -> Result<(), Stop> {
    for alias in aliases {
        let pair = Pair {
            runtime,
            service,
            range: alias.range,
            first: To::Here(backing),
            other: To::Here(alias.partition),
        };
        pair.push_all().await?;
        make_durable(runtime, service, alias.partition).await?;
    }
    Ok(())
}

async fn retire(handoff: &HandoffManager, service: &Arc<Service>) -> Result<(), Stop> {
    let state = &handoff.runtime.replica_state;
    let era = state.era();
    let mut by_partition = BTreeMap::<_, Vec<_>>::new();
    for (replica, backing) in state.redundant(service) {
        let of_partition = by_partition.entry(replica.partition).or_default();
        of_partition.push((replica, backing));
    }
    let mut merged = Vec::new();
    for (partition, replicas) in by_partition {
        let backing_replicas = replicas.iter().map(|&(replica, partition)| ReplicaId {
            partition,
            ..replica
        });
        let has_copied = copy(
            handoff,
            service,
            partition,
            &Vec::from_iter(backing_replicas),
        )
        .await?;
        merged.extend(replicas);
        if has_copied {
            break;
        }
    }
    if !merged.is_empty() {
        state.retire(era, service, &merged);
    }
    Ok(())
}

/// Merges each row of the vnode `source` into the `targets` that replicate its range, and waits
/// until the rows are durable. Returns false if the vnode is empty.
async fn copy(
    handoff: &HandoffManager,
    service: &Arc<Service>,
    source: PartitionId,
    targets: &[ReplicaId],
) -> Result<bool, Stop> {
    let runtime = &*handoff.runtime;
    if !may_have_rows(runtime, service, source) {
        return Ok(false);
    }
    let (size, mut pages) = (runtime.ring_size(), RowPages::new(runtime, service, source));
    while let Some(page) = pages.next_paced().await? {
        for (range, rows) in group_by(Changes::new(&page), |hash| size.range_of(hash)) {
            for target in targets.iter().filter(|target| target.range == range) {
                let to = To::Here(target.partition);
                handoff
                    .send_page(service, range, to, rows.as_bytes())
                    .await?;
            }
        }
    }
    for target in targets {
        make_durable(runtime, service, target.partition).await?;
    }
    Ok(true)
}
