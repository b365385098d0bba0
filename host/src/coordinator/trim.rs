//! Trims the surplus that a smaller `n` leaves: rows of ranges that a partition no longer
//! replicates. A surplus row may be the only copy of a write, so it is removed only once every
//! remaining replica has it on disk.

use std::sync::Arc;
use std::time::Duration;

use vnode_ring::{PartitionId, Role, View};

use super::Coordinator;
use super::replicas::To;
use super::rows::{discard, group_by_range};
use super::sending::Stop;
use super::survey::survey;
use super::transfers::{Amount, Kind, Which};
use crate::replica_state::position;
use crate::store::Changes;
use crate::vnode::Vnode;
use crate::vnode::service::Service;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Trims for as long as the node runs.
pub(crate) async fn run(node: Arc<Coordinator>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if let Err(Stop::Held(why) | Stop::Failed(why)) = round(&node).await {
            tracing::debug!(why, "surplus rows stay for now");
        }
    }
}

/// The owned vnodes that hold a surplus. That of other vnodes goes to their owners as hints.
pub(super) fn pending(node: &Coordinator) -> Vec<(&Arc<Service>, PartitionId)> {
    let view = node.view();
    let owned = view.ring().partitions_of(view.me());
    let vnodes = owned.flat_map(|one| node.services().iter().map(move |service| (service, one)));
    let has_surplus = |(service, partition): &(&Arc<Service>, PartitionId)| {
        let seat = node.seats.lock(node.seat(service.index.into(), *partition));
        seat.is_some_and(|seat| seat.has_surplus())
    };
    vnodes.filter(has_surplus).collect()
}

/// To operators a trim is a hinted transfer: rows go where they belong.
pub(super) fn transfer(service: &Service, partition: PartitionId) -> Which {
    Which {
        kind: Kind::Hinted,
        partition,
        service: Some(service.index),
    }
}

async fn round(node: &Coordinator) -> Result<(), Stop> {
    let pending = pending(node);
    if pending.is_empty() || node.replica_state.is_quarantined() {
        return Ok(());
    }
    // One node with a mistyped `--n` must not drop anything.
    let survey = survey(node).await.map_err(Stop::Held)?;
    survey.check_agreement().map_err(Stop::Held)?;
    if survey.reports.len() < survey.view.nodes().len() {
        return Err(Stop::Held("a member is not up".into()));
    }
    for (service, partition) in pending {
        trim(node, &survey.view, service, partition).await?;
    }
    Ok(())
}

async fn trim(
    node: &Coordinator,
    view: &View,
    service: &Arc<Service>,
    partition: PartitionId,
) -> Result<(), Stop> {
    let (size, n) = (view.ring().size(), service.n());
    let mut cursor = Vec::new();
    while view.owns(partition) {
        while !node.may_go_on().await? {}
        let (page, next) = node.rows_here(service, partition, &cursor).await?;
        let is_surplus = |hash| position(size, partition, size.range_of(hash)) >= n;
        let surplus = Changes::new(&page).filter(|change| is_surplus(change.row.hash));
        for (range, rows) in group_by_range(size, surplus) {
            for replica in (0..n).map(|position| size.after(range, position)) {
                let owner = To::Vnode(view.ring().owner(replica), replica, Role::Primary);
                node.entrust(service, range, owner, rows.as_bytes()).await?;
            }
            discard(node, service, partition, &rows).await?;
            let amount = Amount {
                objects: rows.len() as u64,
                bytes: rows.as_bytes().len() as u64,
            };
            node.transfers()
                .moved(transfer(service, partition), amount, None, node.steady_ms());
        }
        if next.is_empty() {
            let seat = node.seat(service.index.into(), partition);
            return Ok(node.with_vnode(seat, Vnode::check_surplus).await?);
        }
        cursor = next;
    }
    Ok(())
}
