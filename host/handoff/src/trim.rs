//! Trims the surplus that a smaller `n` leaves: rows of ranges that a partition no longer
//! replicates. A surplus row may be the only copy of a write, so it is removed only once every
//! remaining replica has it on disk.

use std::sync::Arc;
use std::time::Duration;

use vnode::Vnode;
use vnode::service::Service;
use vnode_replica::position;
use vnode_ring::{PartitionId, Role, View};
use vnode_runtime::replication::replicas::{self, To};
use vnode_runtime::replication::state::Survey;
use vnode_runtime::replication::transfer::{Amount, Kind, Which};
use vnode_runtime::scheduler::vnodes;
use vnode_store::Changes;

use crate::HandoffManager;
use crate::rows::group_by_range;
use crate::sending::Stop;
use crate::survey::survey;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Trims for as long as the node runs.
pub async fn run(handoff: Arc<HandoffManager>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if let Err(Stop::Held(why) | Stop::Failed(why)) = round(&handoff).await {
            tracing::debug!(why, "surplus rows stay for now");
        }
    }
}

/// The owned vnodes that hold a surplus. That of other vnodes goes to their owners as hints.
pub(crate) fn pending(handoff: &HandoffManager) -> Vec<(&Arc<Service>, PartitionId)> {
    let view = handoff.runtime.view();
    let owned = view.ring().partitions_of(view.me());
    let vnodes = owned.flat_map(|one| {
        handoff
            .runtime
            .causal_services()
            .map(move |service| (service, one))
    });
    let has_surplus = |(service, partition): &(&Arc<Service>, PartitionId)| {
        let cell = handoff.runtime.scheduler.cells().lock(
            handoff
                .runtime
                .scheduler
                .cell(service.index.into(), *partition),
        );
        cell.is_some_and(|cell| cell.has_surplus())
    };
    vnodes.filter(has_surplus).collect()
}

/// To operators a trim is a hinted transfer: rows go where they belong.
pub(crate) fn transfer(service: &Service, partition: PartitionId) -> Which {
    Which {
        kind: Kind::Hinted,
        partition,
        service: Some(service.index),
    }
}

/// Checks that the first replicas of every key have all its acknowledged writes, so that reads stay
/// correct with fewer replicas.
///
/// # Errors
/// What is in the way.
pub async fn check_ready(handoff: &HandoffManager) -> Result<(), String> {
    check_caught_up(&survey(handoff).await?)
}

/// The same for a survey that has been taken.
pub(crate) fn check_caught_up(survey: &Survey) -> Result<(), String> {
    for node in survey.view.nodes() {
        match survey.reports.get(node) {
            None => return Err(format!("{node} is not up")),
            Some(Some(report)) if report.is_catching_up => {
                return Err(format!(
                    "{node} is refilling replicas or handing writes back"
                ));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

async fn round(handoff: &HandoffManager) -> Result<(), Stop> {
    let pending = pending(handoff);
    if pending.is_empty() || handoff.runtime.replica_state.is_quarantined() {
        return Ok(());
    }
    // One node with a mistyped `--n` must not drop anything.
    let survey = survey(handoff).await.map_err(Stop::Held)?;
    survey.check_agreement().map_err(Stop::Held)?;
    if survey.reports.len() < survey.view.nodes().len() {
        return Err(Stop::Held("a member is not up".into()));
    }
    for (service, partition) in pending {
        trim(handoff, &survey.view, service, partition).await?;
    }
    Ok(())
}

async fn trim(
    handoff: &HandoffManager,
    view: &View,
    service: &Arc<Service>,
    partition: PartitionId,
) -> Result<(), Stop> {
    let (size, n) = (view.ring().size(), service.n());
    let cell = handoff
        .runtime
        .scheduler
        .cell(service.index.into(), partition);
    let mut cursor = Vec::new();
    while view.owns(partition) {
        while !handoff.may_go_on().await? {}
        let (page, next) =
            replicas::local_rows(&handoff.runtime, service, partition, &cursor).await?;
        let is_surplus = |hash| position(size, partition, size.range_of(hash)) >= n;
        let surplus = Changes::new(&page).filter(|change| is_surplus(change.row.hash));
        for (range, rows) in group_by_range(size, surplus) {
            for replica in (0..n).map(|position| size.after(range, position)) {
                let owner = To::Vnode(view.ring().owner(replica), replica, Role::Primary);
                replicas::entrust(&handoff.runtime, service, range, owner, rows.as_bytes()).await?;
            }
            // Checked with the vnode in hand: once `n` is higher, these rows count as a replica
            // again.
            let discard = |vnode: &mut Vnode| (service.n() <= n).then(|| vnode.discard(&rows));
            let Some(discarded) = vnodes::with_vnode(&handoff.runtime, cell, discard).await? else {
                return Ok(());
            };
            discarded?;
            let amount = Amount {
                objects: rows.len() as u64,
                bytes: rows.as_bytes().len() as u64,
            };
            handoff.transfers().moved(
                transfer(service, partition),
                amount,
                None,
                handoff.runtime.clock.steady_ms(),
            );
        }
        if next.is_empty() {
            return Ok(vnodes::with_vnode(&handoff.runtime, cell, Vnode::check_surplus).await?);
        }
        cursor = next;
    }
    Ok(())
}
