//! Compares the size of each service's rows on this node with its storage quota, and reports the
//! services that stay at a limit. The router enforces the command rate, and the executors the CPU
//! share.

use std::sync::Arc;
use std::time::Duration;

use vnode::service::Service;
use vnode_cluster::worker::{self, Next};
use vnode_ring::map::quotas::Quota;

use crate::Runtime;
use crate::observe::overloads::{Cause, Resource};

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Checks the services that have a quota, for as long as the node runs.
pub async fn watch(runtime: Arc<Runtime>) {
    worker::run(runtime.router.views(), async move || {
        let (view, mut has_quotas) = (runtime.view(), false);
        for service in runtime.services() {
            let quota = view.map().quota(service.name());
            has_quotas |= quota != Quota::default();
            check(&runtime, service, quota);
        }
        Ok(Next::poll_if(has_quotas, CHECK_EVERY))
    })
    .await;
}

fn check(runtime: &Runtime, service: &Service, quota: Quota) {
    let note = |resource| runtime.note_overload(Cause::Quota(service.index, resource));
    let reached = (quota.storage_bytes).filter(|max| stored_bytes(runtime, service) >= *max);
    service.quota().storage_gate().set_reached(reached);
    if reached.is_some() {
        note(Resource::Storage);
    }
    if service.quota().is_out_of_cpu() {
        note(Resource::Cpu);
    }
}

/// The size of a service's rows on this node.
pub fn stored_bytes(runtime: &Runtime, service: &Service) -> u64 {
    let (cells, partitions) = (runtime.scheduler.cells(), runtime.ring_size().partitions());
    let numbers = partitions.map(|one| runtime.scheduler.cell(service.index.into(), one));
    let sizes = numbers.filter_map(|number| Some(cells.lock(number)?.figures().store.bytes));
    sizes.sum()
}
