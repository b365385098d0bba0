//! Tracks *unserved* services. A service is unserved if this node stores its rows or finds it in
//! the cluster map, but does not run it.
//!
//! Only a service's own vnodes can move its rows. A node with an unserved service therefore cannot
//! hand off partitions, take part in a resize or leave the cluster.

use std::collections::BTreeSet;

use vnode_ring::service::storage_name;
use vnode_ring::{MemberStatus, NodeName, Plan};
use vnode_runtime::{Runtime, join_all};

use crate::HandoffManager;
use crate::survey::report_of;

/// The storage names of the services that this node does not run.
pub(crate) struct Unserved(BTreeSet<String>);

impl Unserved {
    /// Finds the services that have rows in the store but that this node does not run. Called at
    /// startup.
    pub(crate) fn find(runtime: &Runtime) -> Unserved {
        let engine = &runtime.engine;
        let stored = engine.partitions();
        let stored = stored
            .iter()
            .map(|(name, partition)| (name.as_str(), *partition));
        let is_served = |name| runtime.registry.stored_as(name).is_some();
        let mut others: Vec<_> = stored.filter(|(name, _)| !is_served(*name)).collect();
        // A partition that cannot be opened is assumed to have rows.
        if !others.is_empty()
            && let Ok(stores) = engine.open_all(&others)
        {
            let mut sizes = stores.iter().map(|store| store.stats().bytes);
            others.retain(|_| sizes.next() != Some(0));
        }
        let services: BTreeSet<_> = others
            .into_iter()
            .map(|(name, _)| name.to_owned())
            .collect();
        let found = Unserved(services);
        for service in found.now(runtime).services() {
            tracing::warn!(
                service,
                "this node has rows of a service that it does not run; the rows are kept"
            );
        }
        found
    }

    /// The services that are unserved now. These are the services found at startup that have not
    /// been installed or purged since, plus those whose guests the node is still fetching, even if
    /// it has no rows of them.
    pub(crate) fn now(&self, runtime: &Runtime) -> Unserved {
        let view = runtime.view();
        let services = view.map().services();
        let left = self.0.iter().filter(|name| {
            runtime.registry.stored_as(name).is_none() && services.purged_on(name).is_none()
        });
        let pending = runtime.registry.pending(view.map()).into_iter();
        let pending =
            pending.filter_map(|name| Some(storage_name(name, services.get(name)?.generation)));
        Unserved(left.cloned().chain(pending).collect())
    }

    pub(crate) fn services(&self) -> &BTreeSet<String> {
        &self.0
    }

    /// Returns the error message that explains why `node` cannot move its rows, or `None` if it has
    /// no unserved service.
    pub(crate) fn obstacle(&self, node: &NodeName) -> Option<String> {
        let service = self.0.first()?;
        Some(format!(
            "{node} cannot move its rows of {service} because it does not run that service; \
             deploy {service}, or check `host status` if the service is already deployed"
        ))
    }
}

/// Returns a reason to reject `plan` if it would move rows off a member that has an unserved
/// service. Members that do not reply are skipped, since each node checks again before its own
/// transfers.
pub async fn objection(handoff: &HandoffManager, plan: &Plan) -> Option<String> {
    let view = handoff.runtime.view();
    let resizes = plan
        .after
        .resize()
        .is_some_and(|resize| resize.is_filling());
    let movers = plan.after.members().iter().filter(|(name, member)| {
        let sends = plan
            .moves
            .iter()
            .any(|one| one.from == **name && !one.lossy);
        (sends || resizes || member.status == MemberStatus::Exiting) && view.is_seen(name)
    });
    let movers: Vec<_> = movers.map(|(name, _)| name).collect();
    let reports = join_all(movers.iter().map(|name| report_of(handoff, name)).collect()).await;
    let mut reports = movers.into_iter().zip(reports);
    reports.find_map(|(name, report)| Unserved(report.ok()??.unserved).obstacle(name))
}
