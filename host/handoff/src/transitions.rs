//! Opens and closes the cells (the slots that hold vnodes) of partitions that change owner or are
//! renumbered by a resize.
//!
//! An incoming partition is opened before the new cluster view is published, and an outgoing
//! partition is closed afterwards. So if a closed cell rejects a request, a newer view is always
//! available to reroute the request.

use std::sync::Arc;

use tokio::time::Instant;
use vnode_cluster::failpoint;
use vnode_ring::{NodeName, PartitionId, RingSize, View};
use vnode_runtime::registry;
use vnode_runtime::replication::transfer::TransferKey;

use crate::resize::placement;
use crate::transfers::Phase;
use crate::{HandoffManager, hooks};

/// Switches to the resized ring. Commands for the old partitions are rerouted to the new vnodes,
/// and wait there until those vnodes have received their rows.
pub fn flip(handoff: &HandoffManager, old: RingSize, view: Arc<View>) {
    let runtime = &handoff.runtime;
    let size = view.ring().size();
    if let Err(error) = placement::open_cells(runtime, size) {
        tracing::error!(%error, "cannot open the resized ring; no commands are served");
    }
    for (number, partition) in placement::cells_of_ring(runtime, size) {
        if let Some(mut cell) = runtime.scheduler.cells().lock(number) {
            if view.owns(partition) {
                cell.own();
            }
            cell.set_filling(true);
        }
    }
    let map = Arc::clone(view.map());
    runtime.router.publish(view);
    registry::refresh_commands(runtime, &map);
    for (number, _) in placement::cells_of_ring(runtime, old) {
        if let Some(mut cell) = runtime.scheduler.cells().lock(number) {
            runtime.scheduler.send_all(number, cell.close());
        }
        runtime.scheduler.wake(number);
    }
    handoff.transfers().forget_all_but(size);
    failpoint("resize-flipped");
}

/// Takes ownership of a partition, so that its commands can run.
pub fn take_over(handoff: &HandoffManager, partition: PartitionId) {
    for number in handoff.runtime.scheduler.cells_of(partition) {
        if let Some(mut cell) = handoff.runtime.scheduler.cells().lock(number) {
            cell.own();
        }
        handoff.runtime.scheduler.wake(number);
    }
    failpoint("taken-over");
}

/// Releases a partition to its new owner. If all rows were handed off, they are kept here for the
/// retention time.
pub fn give_up(handoff: &HandoffManager, partition: PartitionId, owner: &NodeName) {
    let which = TransferKey::ownership(partition);
    let flips = handoff.transfers().all().get(&which).map(|one| one.phase);
    let carried = flips == Some(Phase::Flip);
    for number in handoff.runtime.scheduler.cells_of(partition) {
        let Some(mut cell) = handoff.runtime.scheduler.cells().lock(number) else {
            continue;
        };
        let elsewhere = cell.disown();
        cell.set_new_owner(owner);
        if carried {
            cell.keep_until(Instant::now() + handoff.runtime.limits.retention);
        }
        drop(cell);
        handoff.runtime.scheduler.send_all(number, elsewhere);
        hooks::finish_handoff_soon(&handoff.runtime, number);
        handoff.runtime.scheduler.wake(number);
    }
    failpoint("given-up");
    if handoff.transfers().all().contains_key(&which) {
        handoff.log_event(
            which,
            "finished: the new owner has taken over the partition",
        );
        handoff.transfers().finish(which);
    }
}
