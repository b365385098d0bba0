//! Creates vnodes with the guest version that the cluster map assigns to them.

use std::sync::Arc;

use vnode::Vnode;
use vnode::failure::Failure;
use vnode::guard::{Assignment, Guard};
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_ring::service::Guarding;
use vnode_ring::{ClusterMap, NodeName, PartitionId, Release, RingSize, Versions, View};
use vnode_store::{Store, StoreError};
use vnode_wasm::{Values, VnodeState};

use crate::Runtime;
use crate::scheduler::BACK_POLL;

/// The error message for a guest version whose component is not on this node yet.
pub fn not_here(release: &Release) -> String {
    format!(
        "the assigned guest version {} is not on this node yet; its component is being fetched",
        release.version
    )
}

/// Runs `act` on a vnode, bypassing its mailbox, as soon as the vnode is in its cell.
pub async fn with_vnode<T>(
    runtime: &Runtime,
    number: usize,
    mut act: impl FnMut(&mut Vnode) -> T,
) -> Result<T, Failure> {
    loop {
        if runtime.router.is_draining() {
            return Err(Failure::Draining);
        }
        if runtime.scheduler.cells().is_retired(number) {
            return Err(Failure::Usage("the service has been purged".into()));
        }
        if let Some(done) = runtime.scheduler.cells().with(number, &mut act) {
            runtime.scheduler.wake(number);
            vnode_cluster::worker::progress();
            return Ok(done);
        }
        tokio::time::sleep(BACK_POLL).await;
    }
}

/// Creates the vnode for `partition` on a ring of `size` partitions. The guest starts with the
/// first command, or immediately if the node owns the partition and `--vnode` names the service. If
/// the assigned guest version is not on this node, the vnode serves no commands.
///
/// # Errors
/// The store cannot provide the vnode's actor id.
pub fn create(
    runtime: &Runtime,
    service: &Arc<Service>,
    (size, partition): (RingSize, PartitionId),
    store: Box<dyn Store>,
) -> Result<Vnode, StoreError> {
    let view = runtime.view();
    let owned = view.owns(partition) && !runtime.scheduler.is_filling(partition);
    let guest_version = service.base_version();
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
    let mut vnode = Vnode::resting(Arc::clone(service), guest_version, state);
    let assignment = assignment(view.map(), service, partition);
    match assignment.and_then(|assignment| vnode.assign(assignment, false)) {
        Ok(()) if owned && service.flags().is_some() => drop(vnode.try_start()),
        Ok(()) => {}
        Err(why) => vnode.withhold(&why),
    }
    Ok(vnode)
}

/// Returns the guest version that a vnode must run, or an error if this node does not have that
/// version.
pub fn assigned(
    map: &ClusterMap,
    service: &Service,
    partition: PartitionId,
) -> Result<Arc<GuestVersion>, String> {
    match map.assigned(service.name_in(map), partition) {
        Some(release) => version_here(service, release),
        None => Ok(service.base_version()),
    }
}

/// The [`assigned`] guest version, together with its rollout guard if there is one. Fails if the
/// guard needs the old version and that version is not on this node.
pub fn assignment(
    map: &ClusterMap,
    service: &Service,
    partition: PartitionId,
) -> Result<Assignment, String> {
    let mut assignment = Assignment::plain(assigned(map, service, partition)?);
    let name = service.name_in(map);
    let rollout = map.versions().get(name).and_then(Versions::under_way);
    let guarding = map.guarding(name);
    if let Some(rollout) = rollout.filter(|one| one.moved().contains(&partition))
        && guarding != Guarding::Off
    {
        let (old, new) = (version_here(service, &rollout.from)?, &assignment.version);
        let guard = || Guard::new(rollout.id, &old, new, &rollout.terms.expected);
        let guard = service.guard_or(rollout.id, guard);
        if rollout.moved().len() >= usize::from(map.ring().size().get()) {
            guard.note_offered();
        }
        if rollout.stage == vnode_ring::Stage::Done {
            guard.note_done();
        }
        assignment.guard = Some(guard);
        assignment.reference = (guarding == Guarding::On).then_some(old);
    }
    Ok(assignment)
}

fn version_here(service: &Service, release: &Release) -> Result<Arc<GuestVersion>, String> {
    let version = service.guest_version(&release.digest);
    version.ok_or_else(|| not_here(release))
}

/// Whether `node` was started with a different guest version than the one assigned to `partition`,
/// for any service. If so, the node must confirm that it has the assigned version before the
/// partition moves there.
pub fn came_with_other_versions(
    runtime: &Runtime,
    node: &NodeName,
    partition: PartitionId,
) -> bool {
    let view = runtime.view();
    let Some(member) = view.map().members().get(node) else {
        return false;
    };
    view.map().versions().iter().any(|(service, versions)| {
        let started_with = member.card.guests.get(service).map(|guest| &guest.digest);
        view.map().runs(member, service)
            && started_with != Some(&versions.assigned(partition).digest)
    })
}

/// Why this node cannot receive the partition in a handoff yet: the node lacks a service or a guest
/// version. `None` if the node is ready.
pub fn lacks_version(runtime: &Runtime, partition: PartitionId) -> Option<String> {
    let view = runtime.view();
    if let Some(name) = runtime.registry.pending(view.map()).first() {
        return Some(format!(
            "the receiving node does not run service {name} yet"
        ));
    }
    let lacking = runtime.services().find(|service| {
        let versions = view.map().versions().get(service.name());
        let cell = runtime.scheduler.lock_cell(service.index, partition);
        versions.zip(cell).is_some_and(|(versions, cell)| {
            let figures = cell.figures();
            figures.withheld || *versions.assigned(partition).digest != *figures.digest
        })
    })?;
    let name = lacking.name();
    Some(format!(
        "the receiver does not run the cluster's version of {name} yet"
    ))
}

/// Whether some of this node's rows may still be stored under the partitions of the previous ring.
pub(crate) fn awaits_resized_rows(view: &View) -> bool {
    let resize = view.map().flipped_resize();
    resize.is_some_and(|one| one.is_left(view.me()))
}

/// Marks the cells of the partitions that this node owns at startup as owned. The cells have no
/// vnodes yet.
pub(crate) fn take_up_ownership(runtime: &Runtime) {
    let view = runtime.view();
    let filling = awaits_resized_rows(&view);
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
