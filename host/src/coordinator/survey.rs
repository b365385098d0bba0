//! Collects the members' reports about their replicas.

use vnode_ring::{NodeName, PartitionId};

use super::asks::Ask;
use super::{Coordinator, join_all};
use crate::replica_state::{Report, ServiceReport, Survey};

/// Asks every member that is up. Fails if one does not answer.
pub(super) async fn survey(node: &Coordinator) -> Result<Survey, String> {
    let view = node.view();
    let members: Vec<_> = view
        .nodes()
        .iter()
        .filter(|one| view.is_up(one))
        .cloned()
        .collect();
    let reports = join_all(
        members
            .iter()
            .map(|member| report_of(node, member))
            .collect(),
    )
    .await;
    let reports: Vec<_> = reports.into_iter().collect::<Result<_, _>>()?;
    let reports = members.into_iter().zip(reports).collect();
    Ok(Survey { view, reports })
}

/// The report of one member; `None` if its release has none.
pub(super) async fn report_of(
    node: &Coordinator,
    member: &NodeName,
) -> Result<Option<Report>, String> {
    match member == node.view().me() {
        true => Ok(Some(report(node))),
        false => node.call_optional(member, &Ask::Report).await,
    }
}

/// The report of this node.
pub(super) fn report(node: &Coordinator) -> Report {
    // Completeness is read first: a replica that is complete and then empty really has no rows.
    let mut report = node.replica_state.report();
    for service in node.services() {
        let has_rows = |partition: &PartitionId| {
            let seat = node.seats.lock(node.seat(service.index.into(), *partition));
            seat.is_none_or(|seat| seat.may_have_rows())
        };
        let occupied = node.ring_size().partitions().filter(has_rows).collect();
        let about = ServiceReport {
            n: service.n(),
            occupied,
        };
        report.services.insert(service.name().to_owned(), about);
    }
    report.unserved = node.unserved.services().clone();
    report
}
