//! Opens and closes the vnodes of the old and the new ring during a resize.

use std::cmp::Reverse;
use std::sync::Arc;

use vnode::failure::Failure;
use vnode::service::Service;
use vnode_ring::{PartitionId, RingSize};
use vnode_runtime::Runtime;
use vnode_runtime::scheduler::stored_rings::StoredRings;
use vnode_runtime::scheduler::vnodes;

/// The cells of a ring, for all services, each with its partition.
pub(crate) fn cells_of_ring(
    runtime: &Runtime,
    size: RingSize,
) -> impl Iterator<Item = (usize, PartitionId)> {
    let cells = move |one| runtime.scheduler.cells_of(one).map(move |cell| (cell, one));
    size.partitions().flat_map(cells)
}

/// The cells of a ring whose vnodes still wait for their rows.
pub(crate) fn filling_cells(runtime: &Runtime, size: RingSize) -> impl Iterator<Item = usize> {
    let (cells, numbers) = (runtime.scheduler.cells(), cells_of_ring(runtime, size));
    numbers.filter_map(|(number, _)| cells.lock(number)?.is_filling().then_some(number))
}

/// Creates the missing vnodes of the ring of this size.
pub(crate) fn place_vnodes(runtime: &Runtime, size: RingSize) -> Result<(), Failure> {
    open_cells(runtime, size)?;
    let mut places = Vec::new();
    for service in runtime.services().map(|service| usize::from(service.index)) {
        let partitions = size.partitions();
        places.extend(partitions.map(|partition| (service, partition)));
    }
    place_at(runtime, size, places)
}

/// Stops the vnodes of a ring that is no longer in use from accepting commands. Also opens a vnode
/// for each partition that `services` have stored on that ring, so that its rows can be moved.
pub(crate) fn place_closed(
    runtime: &Runtime,
    size: RingSize,
    services: &[&Arc<Service>],
) -> Result<(), Failure> {
    open_cells(runtime, size)?;
    for (number, _) in cells_of_ring(runtime, size) {
        if let Some(mut cell) = runtime.scheduler.cells().lock(number) {
            runtime.scheduler.send_all(number, cell.close());
        }
    }
    let known = runtime.engine.partitions().into_iter();
    let places = known.filter_map(|(name, partition)| {
        let service = services.iter().find(|one| one.storage_name() == name)?;
        let partition = PartitionId::from_id(partition);
        size.contains(partition)
            .then_some((service.index.into(), partition))
    });
    place_at(runtime, size, places.collect())
}

pub(crate) fn open_cells(runtime: &Runtime, size: RingSize) -> Result<(), Failure> {
    match runtime.scheduler.cells().open(size) {
        true => Ok(()),
        false => Err(Failure::Usage(
            "the ring was resized too many times since this node started; restart the node".into(),
        )),
    }
}

fn place_at(
    runtime: &Runtime,
    size: RingSize,
    mut places: Vec<(usize, PartitionId)>,
) -> Result<(), Failure> {
    let cells = runtime.scheduler.cells();
    places.retain(|&(service, one)| cells.is_vacant(runtime.scheduler.cell(service, one)));
    let named: Vec<(&str, u16)> = places
        .iter()
        .filter_map(|(service, partition)| {
            Some((runtime.service_at(*service)?.storage_name(), partition.id()))
        })
        .collect();
    let failed = |error| Failure::of_store(&error, size.at(0));
    let stores = runtime.engine.open_all(&named).map_err(failed)?;
    for ((service, partition), store) in places.into_iter().zip(stores) {
        if let Some(of) = runtime.service_at(service) {
            let vnode = vnodes::create(runtime, of, (size, partition), store).map_err(failed)?;
            cells.place(runtime.scheduler.cell(service, partition), vnode);
        }
    }
    Ok(())
}

/// Sets how long a partition of the resized ring retains rows that were already handed off to
/// another node.
///
/// If all of its non-empty source partitions are retaining such rows, the partition keeps them
/// until the latest of their deadlines. Otherwise its rows are treated as ordinary hints.
pub(crate) fn inherit_retention(
    runtime: &Runtime,
    successor: usize,
    sources: impl Iterator<Item = usize>,
) {
    let sources = sources.filter_map(|number| {
        let cell = runtime.scheduler.cells().lock(number)?;
        (cell.figures().store.bytes > 0).then(|| cell.kept_until())
    });
    let until: Option<Vec<_>> = sources.collect();
    if let (Some(until), Some(mut cell)) = (until, runtime.scheduler.cells().lock(successor))
        && let Some(until) = until.into_iter().max()
    {
        cell.keep_until(until);
    }
}

/// Marks a vnode as having received all its rows, and schedules its queued commands.
pub(crate) fn start_serving(runtime: &Runtime, number: usize) {
    if let Some(mut cell) = runtime.scheduler.cells().lock(number) {
        cell.set_filling(false);
    }
    runtime.scheduler.wake(number);
}

/// Whether the node is moving rows to the current ring, outside a resize. It accepts no partition
/// meanwhile: the pending transfers hold off a resize, which could reuse those rows' partition ids.
pub(crate) fn is_renumbering(runtime: &Runtime) -> bool {
    let (view, cells) = (runtime.view(), runtime.scheduler.cells());
    view.map().resize().is_none() && cells.closed_except(view.ring().size()).is_some()
}

/// Finds an obsolete ring that still has local rows. The ring `next`, which a resize fills, is in
/// use.
pub(crate) fn leftover_ring(
    runtime: &Runtime,
    size: RingSize,
    next: Option<RingSize>,
) -> Option<RingSize> {
    let rings = StoredRings::read(&runtime.engine);
    let stored = rings.iter().filter_map(|(name, ring)| {
        let is_obsolete = ring.generation() != size.generation() && Some(ring) != next;
        (is_obsolete && runtime.registry.stored_as(name).is_some()).then_some(ring)
    });
    let stored = stored.min_by_key(|ring| (ring.generation(), Reverse(ring.get())));
    runtime.scheduler.cells().closed_except(size).or(stored)
}
