//! Collects the members' reports about their replicas.

use vnode_ring::NodeName;
use vnode_ring::service::Mode;
use vnode_runtime::join_all;
use vnode_runtime::peer::rpc;
use vnode_runtime::replication::hints;
use vnode_runtime::replication::state::{Report, ServiceReport, Survey};

use crate::rows::may_have_rows;
use crate::{HandoffManager, trim};

vnode_runtime::rpc! {
    /// Requests the node's [`report`].
    pub GetReport -> Report, tag [11], within rpc::PATIENT
}

/// Requests a report from every member that is up. Fails if any of them does not reply.
pub async fn survey(handoff: &HandoffManager) -> Result<Survey, String> {
    let view = handoff.runtime.view();
    let members = Vec::from_iter(view.nodes().iter().filter(|one| view.is_up(one)).cloned());
    let reports = join_all(members.iter().map(|one| report_of(handoff, one)).collect()).await;
    let reports: Vec<_> = reports.into_iter().collect::<Result<_, _>>()?;
    let reports = members.into_iter().zip(reports).collect();
    Ok(Survey { view, reports })
}

/// Fetches one member's replica report; `None` if the member's host version does not support
/// reports.
pub(crate) async fn report_of(
    handoff: &HandoffManager,
    member: &NodeName,
) -> Result<Option<Report>, String> {
    match member == handoff.runtime.view().me() {
        true => Ok(Some(report(handoff))),
        false => Ok(rpc::if_supported(
            rpc::call(&handoff.runtime, member, &GetReport {}).await,
        )?),
    }
}

/// The report of this node.
pub fn report(handoff: &HandoffManager) -> Report {
    // Read which replicas are complete before reading which are empty. In the opposite order, a
    // replica that is filled in between would be reported as both complete and empty.
    let mut report = handoff.runtime.replica_state.report();
    report.is_catching_up = !handoff.runtime.replica_state.incomplete().is_empty()
        || !hints::due(&handoff.runtime).is_empty()
        // A conversion to strong mode reads only `n` replicas, so surplus rows must first be moved
        // into those replicas.
        || trim::pending(handoff).iter().any(|(service, _)| service.mode() == Mode::Converting);
    // List the services that this node does not run first, and the running services second. A
    // service that is installed between the two steps then appears in at least one list.
    report.unserved = handoff.unserved().services().clone();
    for service in handoff.runtime.causal_services() {
        let occupied = handoff
            .runtime
            .ring_size()
            .partitions()
            .filter(|partition| may_have_rows(&handoff.runtime, service, *partition))
            .collect();
        let about = ServiceReport {
            n: service.n(),
            occupied,
        };
        report
            .services
            .insert(service.storage_name().to_owned(), about);
    }
    report
}
