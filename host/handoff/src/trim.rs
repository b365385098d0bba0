//! Removes *surplus* rows. A row is surplus if its partition no longer replicates the row's range.
//! It is also surplus if the partition is an idle alias for that range, that is, another replica on
//! the same node stores the range for it.
//!
//! A surplus row may be the only copy of a write. It is therefore removed only once it is on disk
//! on every remaining replica or, for an alias, on the replica that stores its rows.

use std::sync::Arc;
use std::time::Duration;

use vnode::Vnode;
use vnode::service::Service;
use vnode_cluster::worker::{self, Next};
use vnode_replica::{AliasState, position};
use vnode_ring::{PartitionId, Role, View};
use vnode_runtime::Runtime;
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::replication::row_pages::RowPages;
use vnode_runtime::replication::state::Survey;
use vnode_runtime::replication::transfer::{Amount, Kind, TransferKey};
use vnode_runtime::scheduler::vnodes;
use vnode_store::Changes;

use crate::rows::group_by;
use crate::sending::Stop;
use crate::survey::survey;
use crate::{HandoffManager, aliases};

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Periodically removes surplus rows. Runs until the node stops.
pub async fn run(handoff: Arc<HandoffManager>) {
    tokio::time::sleep(CHECK_EVERY).await;
    worker::run((), async move || {
        round(&handoff).await?;
        Ok(Next::After(CHECK_EVERY))
    })
    .await;
}

/// Lists the vnodes that this node owns and that have, or will soon have, rows of ranges that they
/// should no longer store. Vnodes that this node does not own are omitted, because hinted handoff
/// sends their rows to the owners.
pub(crate) fn pending(handoff: &HandoffManager) -> Vec<(&Arc<Service>, PartitionId)> {
    let (runtime, view) = (&*handoff.runtime, handoff.runtime.view());
    let mut pending = Vec::new();
    for service in runtime.causal_services() {
        let unsettled = aliases::unsettled(runtime, service);
        let owned = view.ring().partitions_of(view.me());
        let owned =
            owned.filter(|one| unsettled.contains(one) || has_surplus(runtime, service, *one));
        pending.extend(owned.map(|partition| (service, partition)));
    }
    pending
}

fn has_surplus(runtime: &Runtime, service: &Service, partition: PartitionId) -> bool {
    let cell = runtime.scheduler.lock_cell(service.index, partition);
    cell.is_some_and(|cell| cell.has_surplus())
}

/// Identifies the transfer that removes a vnode's surplus rows. Operators see this removal as a
/// hinted handoff.
pub(crate) fn transfer(service: &Service, partition: PartitionId) -> TransferKey {
    TransferKey {
        kind: Kind::Hinted,
        partition,
        service: Some(service.index),
    }
}

/// Checks that it is safe to lower `n`: the replicas that remain must have every acknowledged
/// write.
///
/// # Errors
/// A member is down, does not reply, or is still catching up.
pub async fn check_ready(handoff: &HandoffManager) -> Result<(), String> {
    check_caught_up(&survey(handoff).await?)
}

/// Like [`check_ready`], but uses member reports that the caller has already collected.
pub(crate) fn check_caught_up(survey: &Survey) -> Result<(), String> {
    for node in survey.view.nodes() {
        match survey.reports.get(node) {
            None => return Err(format!("{node} is not up")),
            Some(Some(report)) if report.is_catching_up => {
                return Err(format!(
                    "{node} is refilling replicas or delivering hinted writes"
                ));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

async fn round(handoff: &HandoffManager) -> Result<(), Stop> {
    let (runtime, view) = (&*handoff.runtime, handoff.runtime.view());
    let mut pending = Vec::new();
    for partition in view.ring().partitions_of(view.me()) {
        let services = runtime.causal_services();
        let services = services.filter(|service| has_surplus(runtime, service, partition));
        pending.extend(services.map(|service| (service, partition)));
    }
    if pending.is_empty() || handoff.runtime.replica_state.is_quarantined() {
        return Ok(());
    }
    let agreed = agreed_view(handoff).await;
    for (service, partition) in pending {
        if agreed.is_ok() || service.gaps.idle_positions(view.ring().size(), partition) != 0 {
            let view = agreed.as_ref().unwrap_or(&view);
            trim(handoff, (view, agreed.is_ok()), service, partition).await?;
        }
    }
    agreed.map(drop).map_err(Stop::Held)
}

/// Returns the cluster view if all members are up and agree on both the view and the replica count
/// `n`. The check keeps a node with a mistyped `--n` from dropping rows.
async fn agreed_view(handoff: &HandoffManager) -> Result<Arc<View>, String> {
    let survey = survey(handoff).await?;
    survey.check_agreement()?;
    match survey.reports.len() < survey.view.nodes().len() {
        true => Err("at least one cluster member is not up".into()),
        false => Ok(survey.view),
    }
}

/// Removes the rows that a partition does not need to store.
///
/// A range's rows are removed if another replica on this node stores them in the partition's place
/// (the partition is an idle alias). They are also removed if the partition is not among the
/// range's first `n` replicas, but only if all members are up and agree on the view and on `n`
/// (`is_agreed`).
async fn trim(
    handoff: &HandoffManager,
    (view, is_agreed): (&View, bool),
    service: &Arc<Service>,
    partition: PartitionId,
) -> Result<(), Stop> {
    let runtime = &handoff.runtime;
    let (size, n) = (view.ring().size(), service.n());
    let cell = runtime.scheduler.cell(service.index.into(), partition);
    let mut pages = RowPages::new(runtime, service, partition);
    while view.owns(partition) {
        while !handoff.await_throttle().await? {}
        let Some(page) = pages.next().await? else {
            return Ok(vnodes::with_vnode(runtime, cell, Vnode::check_surplus).await?);
        };
        // Returns the replicas that must have a range's rows before they are removed here. The list
        // is empty if the rows are not surplus.
        let holders_of = |range| match service.gaps.alias(partition, range) {
            Some(alias) if alias.state == AliasState::Idle => vec![alias.keeper],
            None if is_agreed && position(size, partition, range) >= n && service.n() <= n => {
                Vec::from_iter((0..n).map(|position| size.after(range, position)))
            }
            _ => Vec::new(),
        };
        for (range, rows) in group_by(Changes::new(&page), |hash| size.range_of(hash)) {
            let replicas = holders_of(range);
            if replicas.is_empty() {
                continue;
            }
            for &replica in &replicas {
                let owner = To::Vnode(view.ring().owner(replica), replica, Role::Primary);
                replicas::merge_durably(runtime, service, range, owner, rows.as_bytes()).await?;
            }
            // With the vnode locked, check again that the partition does not need the rows. It may
            // have become responsible for storing the range in the meantime.
            let may_go = || holders_of(range) == replicas;
            let discard = |vnode: &mut Vnode| may_go().then(|| vnode.discard(&rows));
            let Some(discarded) = vnodes::with_vnode(runtime, cell, discard).await? else {
                return Ok(());
            };
            discarded?;
            let amount = Amount {
                objects: rows.len() as u64,
                bytes: rows.as_bytes().len() as u64,
            };
            handoff
                .transfers()
                .moved(transfer(service, partition), amount, None, handoff.now_ms());
        }
    }
    Ok(())
}
