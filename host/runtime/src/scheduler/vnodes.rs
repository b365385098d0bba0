//! Creates vnodes with the guest version that the cluster map assigns to them.

use std::sync::Arc;
use std::time::Duration;

use vnode::Vnode;
use vnode::failure::Failure;
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_ring::{ClusterMap, NodeName, PartitionId, Release, RingSize};
use vnode_store::{Store, StoreError};
use vnode_wasm::{Values, VnodeState};

use crate::Runtime;

/// How often a task checks whether a vnode is back in its cell.
const BACK_POLL: Duration = Duration::from_millis(1);

/// Says that a version of a guest is not on this node.
pub fn not_here(release: &Release) -> String {
    format!(
        "version {} is assigned, and its component is not on this node yet; it is fetched",
        release.version
    )
}

/// Does something with a vnode out of turn, as soon as it is in its cell.
pub async fn with_vnode<T>(
    runtime: &Runtime,
    number: usize,
    mut act: impl FnMut(&mut Vnode) -> T,
) -> Result<T, Failure> {
    loop {
        if runtime.router.is_draining() {
            return Err(Failure::Draining);
        }
        if let Some(done) = runtime.scheduler.cells().with(number, &mut act) {
            runtime.scheduler.wake(number);
            return Ok(done);
        }
        tokio::time::sleep(BACK_POLL).await;
    }
}

/// A vnode of a partition of a ring of that size. The guest of one that the node owns starts at once, that of another when there
/// is a command for it. One whose version is not here serves nothing.
///
/// # Errors
/// When its store cannot give it a name.
pub fn create(
    runtime: &Runtime,
    service: &Arc<Service>,
    (size, partition): (RingSize, PartitionId),
    store: Box<dyn Store>,
) -> Result<Vnode, StoreError> {
    let view = runtime.view();
    let owned = view.owns(partition) && !runtime.scheduler.is_filling(partition);
    let assigned = assigned(view.map(), service, partition);
    let guest_version = Arc::clone(assigned.as_ref().unwrap_or(service.first()));
    let values = Values::new(
        Arc::clone(&guest_version.guest),
        Arc::clone(&service.schemas),
    );
    let state = VnodeState::new(
        values,
        service.placement.clone(),
        (size, partition),
        view.me().as_str().into(),
        store,
    )?;
    let service = Arc::clone(service);
    Ok(match assigned {
        Ok(_) if owned => Vnode::start(service, guest_version, state),
        Ok(_) => Vnode::resting(service, guest_version, state),
        Err(why) => {
            let mut vnode = Vnode::resting(service, guest_version, state);
            vnode.withhold(&why);
            vnode
        }
    })
}

/// The version that a vnode is to run, or that it is not here.
pub fn assigned(
    map: &ClusterMap,
    service: &Service,
    partition: PartitionId,
) -> Result<Arc<GuestVersion>, String> {
    let Some(release) = map.assigned(service.name(), partition) else {
        return Ok(Arc::clone(service.first()));
    };
    service
        .guest_version(&release.digest)
        .ok_or_else(|| not_here(release))
}

/// Whether a node was started with another version of some guest than a partition runs: then it has to say that it has that one,
/// too, before the partition goes there.
pub fn came_with_other_versions(
    runtime: &Runtime,
    node: &NodeName,
    partition: PartitionId,
) -> bool {
    let view = runtime.view();
    let Some(member) = view.map().members().get(node) else {
        return false;
    };
    member.card.guests.iter().any(|(service, guest)| {
        let versions = view.map().versions().get(service);
        versions.is_some_and(|versions| versions.assigned(partition).digest != guest.digest)
    })
}

/// Why a vnode of this partition could not serve it if it came here now: the version of its guest is not here yet.
pub fn lacks_version(runtime: &Runtime, partition: PartitionId) -> Option<String> {
    let view = runtime.view();
    let lacking = runtime.services().iter().find(|service| {
        let versions = view.map().versions().get(service.name());
        let number = runtime
            .scheduler
            .cell(usize::from(service.index), partition);
        let cell = runtime.scheduler.cells().lock(number);
        versions.zip(cell).is_some_and(|(versions, cell)| {
            let figures = cell.figures();
            figures.withheld || *versions.assigned(partition).digest != *figures.digest
        })
    })?;
    let name = lacking.name();
    Some(format!(
        "it does not run the cluster's version of {name} yet"
    ))
}

/// Opens the cells of the partitions that this node owns at its start. They are still empty.
pub(crate) fn take_up_ownership(runtime: &Runtime) {
    let view = runtime.view();
    let resize = view.map().resize();
    // Rows may be left that lie by the numbers of the ring before.
    let filling = resize.is_some_and(|one| one.to == view.ring().size() && one.is_left(view.me()));
    for partition in view.ring().size().partitions() {
        let owned = view.owns(partition);
        for mut cell in runtime
            .scheduler
            .cells_of(partition)
            .filter_map(|n| runtime.scheduler.cells().lock(n))
        {
            if owned {
                cell.own();
            }
            cell.set_filling(filling);
        }
    }
}
