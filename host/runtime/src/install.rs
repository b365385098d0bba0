//! Adds a service to a running node's [`Runtime`].

use std::sync::Arc;

use vnode::Vnode;
use vnode::service::Service;
use vnode_ring::RingSize;

use crate::Runtime;
use crate::registry::{follow, refresh_commands};
use crate::scheduler::vnodes::awaits_resized_rows;

/// Starts to serve a service, with one vnode for each partition of a ring of `size`. The service
/// must have the [next index](crate::registry::ServiceRegistry::next_index). Returns false if the
/// ring has been resized meanwhile.
pub fn install(
    runtime: &Runtime,
    service: &Arc<Service>,
    size: RingSize,
    vnodes: Vec<Vnode>,
) -> bool {
    let (topology, index) = (runtime.scheduler.topology(), usize::from(service.index));
    let view = runtime.view();
    let slot = runtime.registry.free_slot(index);
    let Some(slot) = slot.filter(|_| view.ring().size() == size) else {
        return false;
    };
    service.encrypt_with(&runtime.access.keyring);
    let cells = runtime.scheduler.cells();
    for (partition, vnode) in size.partitions().zip(vnodes) {
        let number = cells.number(index, partition);
        cells.place(number, vnode);
        if let Some(mut cell) = cells.lock(number) {
            if view.owns(partition) {
                cell.own();
                cell.set_frozen(topology.is_frozen(partition));
            }
            cell.set_filling(awaits_resized_rows(&view));
        }
    }
    cells.add_service(index);
    // Register the replicas before the service becomes visible, so that no read mistakes the new,
    // empty replicas for complete ones.
    runtime.replica_state.add_service(Arc::clone(service));
    crate::registry::follow_history(service, view.map());
    slot.get_or_init(|| Arc::clone(service));
    follow(runtime, view.map());
    runtime.replica_state.follow(&view);
    crate::strong::follow(runtime, &view);
    refresh_commands(runtime, view.map());
    true
}
