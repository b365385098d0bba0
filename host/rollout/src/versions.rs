//! Which version of a guest each vnode of this node runs: the one that the cluster map says, or none.
//!
//! Whatever was decided while this node was away, joining or starting, it does the same: it gets the components that it lacks from
//! other nodes, gives each vnode its version, and says so. A vnode whose version is not here serves nothing until it is.
//! Who decides is `rollouts`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::MutexGuard;
use tokio::time::Instant;
use vnode::Figures;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_ring::{
    ClusterMap, FIRST_SCHEMA, MapEvent, NodeName, PartitionId, Release, Rollout, RolloutEvent,
    Versions, View,
};
use vnode_runtime::blocking::run_blocking;
use vnode_runtime::peer::rpc::messages::ComponentRpc;
use vnode_runtime::peer::rpc::{Rpc, from_bytes, to_bytes};
use vnode_runtime::registry;
use vnode_runtime::scheduler::vnodes::not_here;
use vnode_store::Engine;
use vnode_wasm::component_store::ComponentStoreError;
use vnode_wasm::{Guest, Instance, Values, VnodeState, digest_of};

use crate::{RolloutManager, schemas};

/// How often it is looked whether something is left to do, besides at each change of the map.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Bytes of a component that are asked for at once: few, since what nodes have to tell each other about who is up waits behind them.
const PART_BYTES: usize = 64 << 10;
/// Time of a node for one part.
const PART_WITHIN: Duration = Duration::from_secs(10);

/// Why a vnode does not run its version.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    /// It may later.
    #[error("{0}")]
    Passing(String),
    /// The version is here and cannot serve it.
    #[error("{0}")]
    Unfit(String),
}

/// Sees to the versions of a service's vnodes until the node ends. Services do not wait for each other: one may have to try many
/// values while another has to go back.
pub async fn follow(rollouts: Arc<RolloutManager>, service: Arc<Service>) {
    let mut views = rollouts.runtime.router.views();
    let mut asked = rollouts.shadows.changes();
    let mut look = tokio::time::interval(LOOK_EVERY);
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        asked.mark_unchanged();
        if let Some(versions) = view.map().versions().get(service.name()) {
            rollouts.follow_one(&view, &service, versions).await;
        }
        rollouts.forget_versions();
        rollouts.follow_shadows(&view, &service).await;
        tokio::select! {
            changed = views.changed() => if changed.is_err() { return },
            Ok(()) = asked.changed() => {}
            _ = look.tick() => {}
        }
    }
}

impl RolloutManager {
    /// Opens what is here of the versions that the map asks for; before the vnodes start.
    pub fn open_versions(&self, map: &ClusterMap) {
        for service in self.runtime.services() {
            let versions = map.versions().get(service.name());
            if let Some(versions) = versions {
                service.schemas.set_ceiling(versions.ceiling());
            }
            for release in versions.iter().flat_map(|versions| versions.at_hand()) {
                if service.guest_version(&release.digest).is_some() {
                    continue;
                }
                match self.components.open(&release.digest) {
                    Ok(guest) => drop(service.add(guest)),
                    Err(error) => {
                        tracing::warn!(%error, service = service.name(), version = release.version, "other nodes will be asked for a version");
                    }
                }
            }
        }
        registry::refresh_commands(&self.runtime, map);
    }

    async fn follow_one(&self, view: &View, service: &Arc<Service>, versions: &Versions) {
        // Before anything runs a version that could store something else.
        service.schemas.set_ceiling(versions.ceiling());
        let rollout = versions.rollout();
        let reports = |rollout: &&Rollout| {
            view.map().members().contains_key(view.me()) && !rollout.has_reported(view.me())
        };
        let report = rollout.filter(reports);
        self.withhold_strangers(service, versions).await;
        let mut passing = None;
        for release in versions.at_hand() {
            let Err(obstacle) = self.obtain(view, service, release).await else {
                continue;
            };
            let version = &release.version;
            tracing::warn!(
                service = service.name(),
                version,
                why = %obstacle,
                "a version is not here"
            );
            match (obstacle, report) {
                (Obstacle::Unfit(why), Some(rollout)) if rollout.to == *release => {
                    let why = format!("version {version} is not served: {why}");
                    return self.report(service, rollout, Err(why)).await;
                }
                (why, _) => passing = Some(why.to_string()),
            }
        }
        let mut unfit = None;
        for partition in self.order(rollout) {
            if is_outdated(&self.runtime.view(), service, versions) {
                return;
            }
            match self.follow_vnode(service, versions, partition).await {
                Ok(()) => {}
                Err(Obstacle::Passing(why)) => {
                    passing = Some(format!("partition {partition}: {why}"));
                }
                Err(Obstacle::Unfit(why)) => {
                    unfit = unfit.or(Some(format!("partition {partition}: {why}")));
                    // No other vnode is to stay with what was given up.
                    if versions.under_way().is_some() {
                        break;
                    }
                }
            }
        }
        match (report, unfit, passing) {
            (Some(rollout), Some(why), _) => self.report(service, rollout, Err(why)).await,
            (Some(rollout), None, None) => {
                failpoint("swap-done");
                self.report(service, rollout, Ok(())).await;
            }
            // Nothing is said yet: it is tried again.
            (_, None, Some(why)) | (None, Some(why), _) => tracing::warn!(
                service = service.name(),
                why,
                "a vnode does not run its version"
            ),
            (None, None, None) => {}
        }
    }

    /// Has the vnodes serve nothing whose version the cluster does not know, until the right one is here: those of a node that comes
    /// from a cluster of its own.
    async fn withhold_strangers(&self, service: &Arc<Service>, versions: &Versions) {
        let is_missing = |release: &Release| service.guest_version(&release.digest).is_none();
        if !versions.at_hand().into_iter().any(is_missing) {
            return;
        }
        for partition in self.runtime.ring_size().partitions() {
            let release = versions.assigned(partition);
            let number = self
                .runtime
                .scheduler
                .cell(usize::from(service.index), partition);
            let stranger = self
                .runtime
                .scheduler
                .cells()
                .lock(number)
                .is_some_and(|cell| {
                    let figures = cell.figures();
                    !figures.withheld && !knows(versions, figures)
                });
            if stranger && is_missing(release) {
                self.withhold(number, &not_here(release)).await;
            }
        }
    }

    /// The partitions in the order in which they get their versions: those that go back, the newest first.
    fn order(&self, rollout: Option<&Rollout>) -> Vec<PartitionId> {
        let size = self.runtime.ring_size();
        let in_use = |rollout: &Rollout| {
            let mut partitions = rollout.order().partitions.iter();
            partitions.all(|partition| size.contains(*partition))
        };
        match rollout {
            // The ring may have been resized since.
            Some(rollout) if rollout.moved().is_empty() && in_use(rollout) => {
                let order = rollout.order().partitions.iter();
                order.rev().copied().collect()
            }
            _ => size.partitions().collect(),
        }
    }

    /// Gives a vnode the version that it is to run.
    async fn follow_vnode(
        &self,
        service: &Arc<Service>,
        versions: &Versions,
        partition: PartitionId,
    ) -> Result<(), Obstacle> {
        let release = versions.assigned(partition);
        let number = self
            .runtime
            .scheduler
            .cell(usize::from(service.index), partition);
        let runs = self
            .runtime
            .scheduler
            .cells()
            .lock(number)
            .is_some_and(|cell| {
                let figures = cell.figures();
                *figures.digest == *release.digest && !figures.withheld
            });
        if runs {
            return Ok(());
        }
        failpoint("swap-next");
        if versions.under_way().is_none() {
            failpoint("swap-back");
        }
        match service.guest_version(&release.digest) {
            Some(guest_version) => {
                if let Some(rollout) = versions.under_way()
                    && rollout.to == *release
                    && rehearses(rollout, &guest_version.guest)
                {
                    let mut views = self.runtime.router.views();
                    tokio::select! {
                        tried = schemas::rehearse(&self.runtime, service, partition, &guest_version) => tried?,
                        _ = views.wait_for(|view| is_outdated(view, service, versions)) => {
                            return Err(Obstacle::Passing("it is not asked for any more".into()));
                        }
                    }
                }
                self.swap(number, &guest_version).await
            }
            None => {
                let why = not_here(release);
                self.withhold(number, &why).await;
                Err(Obstacle::Passing(why))
            }
        }
    }

    /// Sees to it that a version is here, checked and compiled.
    async fn obtain(
        &self,
        view: &View,
        service: &Arc<Service>,
        release: &Release,
    ) -> Result<(), Obstacle> {
        if service.guest_version(&release.digest).is_some() {
            return Ok(());
        }
        let (components, digest) = (Arc::clone(&self.components), release.digest.clone());
        let opened = run_blocking(move || components.open(&digest)).await;
        let guest = match opened {
            Ok(Ok(guest)) => guest,
            Ok(Err(ComponentStoreError::Load(error))) => {
                return Err(Obstacle::Unfit(error.to_string()));
            }
            _ => {
                let bytes = self.fetch(view, release).await.map_err(Obstacle::Passing)?;
                failpoint("version-fetched");
                let (components, digest) = (Arc::clone(&self.components), release.digest.clone());
                let taken = run_blocking(move || components.take_in(&digest, &bytes)).await;
                match taken {
                    Ok(Ok(guest)) => guest,
                    Ok(Err(ComponentStoreError::Load(error))) => {
                        return Err(Obstacle::Unfit(error.to_string()));
                    }
                    Ok(Err(error)) => return Err(Obstacle::Passing(error.to_string())),
                    Err(error) => return Err(Obstacle::Passing(error.to_string())),
                }
            }
        };
        self.check_version(service, &guest)
            .await
            .map_err(Obstacle::Unfit)?;
        failpoint("version-here");
        self.add_version(service, guest);
        // The cluster may have given it up meanwhile.
        self.keep_versions().await.clear();
        Ok(())
    }

    /// Checks that an instance of a version starts, on no rows.
    ///
    /// # Errors
    /// Why it does not, or why it is no version of the service.
    pub async fn check_version(
        &self,
        service: &Arc<Service>,
        guest: &Arc<Guest>,
    ) -> Result<(), String> {
        let descriptor = guest.descriptor();
        if descriptor.name != service.name() {
            return Err(format!(
                "it is a guest of {}, not of {}",
                descriptor.name,
                service.name()
            ));
        }
        let (service, guest) = (Arc::clone(service), Arc::clone(guest));
        let view = self.runtime.view();
        let started = run_blocking(move || {
            let node: Arc<str> = view.me().as_str().into();
            let store = Engine::memory().open(service.name(), 0);
            let store = store.map_err(|error| error.to_string())?;
            let placement = service.placement.clone();
            let values = Values::new(guest, Arc::default());
            let size = view.ring().size();
            let state = VnodeState::new(values, placement, (size, size.at(0)), node, store);
            let state = state.map_err(|error| error.to_string())?;
            Instance::start(state)
                .map(drop)
                .map_err(|failed| format!("it does not start: {}", failed.1))
        });
        started.await.map_err(|error| error.to_string())?
    }

    /// Takes a version in that was checked.
    pub fn add_version(&self, service: &Service, guest: Arc<Guest>) {
        service.add(guest);
        registry::refresh_commands(&self.runtime, self.runtime.view().map());
    }

    /// Gets a component from whoever has it, part by part.
    async fn fetch(&self, view: &View, release: &Release) -> Result<Vec<u8>, String> {
        let mut why = "no other node is up".to_owned();
        let others = view.map().members().keys();
        for node in others.filter(|node| *node != view.me() && view.is_up(node)) {
            match self.fetch_from(node, release).await {
                Ok(bytes) if digest_of(&bytes) == release.digest => return Ok(bytes),
                Ok(_) => why = format!("{node}: what it has is damaged"),
                Err(error) => why = format!("{node}: {error}"),
            }
        }
        Err(why)
    }

    async fn fetch_from(&self, node: &NodeName, release: &Release) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        loop {
            let ask = Rpc::Component(ComponentRpc {
                digest: release.digest.clone(),
                from: bytes.len() as u64,
            });
            let deadline = Instant::now() + PART_WITHIN;
            let answer = self
                .runtime
                .cluster
                .ask_vnodes(node, to_bytes(&ask), deadline);
            let answer = answer.await.map_err(|error| error.to_string())?;
            let part: Result<(u64, Vec<u8>), String> =
                from_bytes(&answer).map_err(|error| error.to_string())?;
            let (size, part) = part?;
            if size > self.components.bytes_max() as u64 {
                return Err(format!("it has {size} bytes (component_bytes_max)"));
            }
            if part.is_empty() {
                return Err("it ends early".into());
            }
            bytes.extend_from_slice(&part);
            if bytes.len() as u64 >= size {
                return Ok(bytes);
            }
        }
    }

    /// Answers another node that asks for a part of a component.
    pub async fn component_part(&self, ask: ComponentRpc) -> Result<(u64, Vec<u8>), String> {
        let components = Arc::clone(&self.components);
        let read = run_blocking(move || components.read(&ask.digest, ask.from, PART_BYTES));
        let read = read.await.map_err(|error| error.to_string())?;
        read.map_err(|error| error.to_string())
    }

    async fn report(&self, service: &Service, rollout: &Rollout, outcome: Result<(), String>) {
        let event = RolloutEvent::Reported {
            id: rollout.id,
            step: rollout.step,
            node: self.runtime.view().me().clone(),
            outcome,
        };
        let event = MapEvent::Rollout {
            service: service.name().to_owned(),
            event,
        };
        if let Err(error) = self.runtime.cluster.propose(event).await {
            tracing::debug!(%error, "a step of a rollout could not be reported; it is tried again");
        }
    }

    /// The digests of what vnodes run or may go back to.
    fn needed_versions(&self, map: &ClusterMap) -> BTreeSet<String> {
        let mut needed = BTreeSet::new();
        for service in self.runtime.services() {
            needed.insert(service.first().digest().to_string());
            let Some(versions) = map.versions().get(service.name()) else {
                continue;
            };
            let next = versions.rollout().map(|rollout| &rollout.to);
            let releases = versions.past().iter().chain(versions.at_hand()).chain(next);
            needed.extend(releases.map(|release| release.digest.clone()));
        }
        needed
    }

    /// Has no version forgotten as long as this is held: for one that the map does not know yet. Whoever clears it has all of them
    /// looked at afterwards.
    pub async fn keep_versions(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.kept_versions.lock().await
    }

    /// Forgets the versions that are not needed, if those that are have changed.
    fn forget_versions(&self) {
        let Ok(mut kept) = self.kept_versions.try_lock() else {
            return;
        };
        let needed = self.needed_versions(self.runtime.view().map());
        if needed != *kept {
            for service in self.runtime.services() {
                service.retain(&needed);
            }
            self.components.retain(&needed);
            *kept = needed;
        }
    }
}

/// Whether the map asks something else of the nodes by now than these versions do.
fn is_outdated(view: &View, service: &Service, versions: &Versions) -> bool {
    let step = |versions: &Versions| versions.rollout().map(|rollout| (rollout.id, rollout.step));
    let now = view.map().versions().get(service.name());
    now.and_then(step) != step(versions)
}

/// Whether the version that a vnode runs is one that the cluster may run now.
fn knows(versions: &Versions, figures: &Figures) -> bool {
    let mut known = versions.at_hand().into_iter();
    known.any(|release| *release.digest == *figures.digest)
}

/// Whether what is stored may be something that the new version cannot read, and no operator has said that this is known.
fn rehearses(rollout: &Rollout, guest: &Guest) -> bool {
    let unread = rollout.to.schema_reads_from > FIRST_SCHEMA && !rollout.terms.forced;
    guest.migrates() || unread
}
