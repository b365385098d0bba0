//! Which version of a guest each vnode of this node runs: the one that the cluster map says, or none.
//!
//! Whatever was decided while this node was away, joining or starting, it does the same: it gets the components that it lacks from
//! other nodes, gives each vnode its version, and says so. A vnode whose version is not here serves nothing until it is.
//! Who decides is `driver`.

use std::sync::Arc;
use std::time::Duration;

use vnode::Figures;
use vnode::service::Service;
use vnode_cluster::failpoint;
use vnode_ring::{
    ClusterMap, FIRST_SCHEMA, MapEvent, PartitionId, Release, Rollout, RolloutEvent, Stage,
    Versions, View,
};
use vnode_runtime::registry;
use vnode_runtime::scheduler::vnodes::{self, not_here};
use vnode_wasm::Guest;

use crate::{RolloutManager, schemas};

/// The pause before unfinished work is tried again, unless the map changes first.
const RETRY_AFTER: Duration = Duration::from_secs(1);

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

/// Sees to the versions of a service's vnodes until it is purged or the node stops. Services do not
/// wait for each other: one may have to try many values while another has to go back.
pub async fn follow(rollouts: Arc<RolloutManager>, service: Arc<Service>) {
    let mut views = rollouts.runtime.router.views();
    let mut asked = rollouts.shadows.changes();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        asked.mark_unchanged();
        if service.is_retired() {
            return;
        }
        let name = service.name_in(view.map());
        let versions = view.map().versions().get(name);
        let mut busy = versions.and_then(Versions::under_way).is_some();
        if let Some(versions) = versions {
            let outcome = rollouts.follow_one(&view, &service, versions).await;
            busy |= outcome.is_err();
            rollouts.note_progress(name, view.map().epoch(), outcome);
        }
        busy |= rollouts.follow_shadows(&view, &service).await;
        tokio::select! {
            changed = views.changed() => if changed.is_err() { return },
            Ok(()) = asked.changed() => {}
            () = tokio::time::sleep(RETRY_AFTER), if busy => {}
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

    /// Brings the vnodes of a service in line with a view. The error says what is left to do.
    async fn follow_one(
        &self,
        view: &View,
        service: &Arc<Service>,
        versions: &Versions,
    ) -> Result<(), String> {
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
        if let Some(current) = service.guest_version(&versions.current().digest) {
            service.set_base_version(&current);
        }
        if rollout.is_none_or(|rollout| rollout.stage == Stage::Finalized) {
            service.drop_guard();
        }
        let mut unfit = None;
        for partition in self.order(rollout) {
            if is_outdated(&self.runtime.view(), service, versions) {
                return Err("the map has changed".into());
            }
            match self.follow_vnode(view, service, versions, partition).await {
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
                self.report(service, rollout, Ok(())).await
            }
            // Nothing is said yet: it is tried again.
            (_, None, Some(why)) | (None, Some(why), _) => {
                tracing::warn!(
                    service = service.name(),
                    why,
                    "a vnode does not run its version"
                );
                Err(why)
            }
            (None, None, None) => Ok(()),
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
        view: &View,
        service: &Arc<Service>,
        versions: &Versions,
        partition: PartitionId,
    ) -> Result<(), Obstacle> {
        let scheduler = &self.runtime.scheduler;
        let number = scheduler.cell(usize::from(service.index), partition);
        let assignment = vnodes::assignment(view.map(), service, partition);
        let cell = || scheduler.cells().lock(number);
        if assignment
            .as_ref()
            .is_ok_and(|wanted| cell().is_some_and(|cell| cell.runs(wanted)))
        {
            return Ok(());
        }
        failpoint("swap-next");
        if versions.under_way().is_none() {
            failpoint("swap-back");
        }
        let assignment = match assignment {
            Ok(assignment) => assignment,
            Err(why) => {
                self.withhold(number, &why).await;
                return Err(Obstacle::Passing(why));
            }
        };
        let version = &assignment.version;
        let is_serving = |now: &Figures| now.digest == *version.digest() && !now.withheld;
        if let Some(rollout) = versions.under_way()
            && rollout.to.digest == **version.digest()
            && rehearses(rollout, &version.guest)
            // A change of the guard or the settings needs no second trial.
            && !cell().is_some_and(|cell| is_serving(cell.figures()))
        {
            let mut views = self.runtime.router.views();
            tokio::select! {
                tried = schemas::rehearse(&self.runtime, service, partition, version) => tried?,
                _ = views.wait_for(|view| is_outdated(view, service, versions)) => {
                    return Err(Obstacle::Passing("it is not asked for any more".into()));
                }
            }
        }
        self.swap(number, assignment).await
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
        let guest = self.component(view, release).await?;
        let configured = guest.configured(service.name(), &service.settings());
        let started = self.try_start(configured, service.n()).await;
        started.map_err(Obstacle::Unfit)?;
        failpoint("version-here");
        self.add_version(service, guest);
        // The cluster may have given it up meanwhile.
        self.keep_versions().await.clear();
        Ok(())
    }

    /// Checks that a guest is a version of a service, and that it starts on no rows.
    ///
    /// # Errors
    /// Why not.
    pub async fn check_version(
        &self,
        service: &Arc<Service>,
        guest: &Arc<Guest>,
    ) -> Result<(), String> {
        let (name, running) = (guest.declared_name(), service.base_version());
        if name != service.name() && name != running.guest.declared_name() {
            return Err(format!(
                "it is a guest of {name}, not of {}",
                service.name()
            ));
        }
        if guest.is_strong() && !running.guest.is_strong() && !service.is_strong() {
            return Err(format!(
                "it declares strong consistency, and {0} is causal; convert the service first with \
                 `host service set {0} --consistency strong`",
                service.name()
            ));
        }
        let configured = guest.configured(service.name(), &service.settings());
        self.try_start(configured, service.n()).await
    }

    /// Takes a version in that was checked.
    pub fn add_version(&self, service: &Service, guest: Arc<Guest>) {
        service.add(guest);
        let _topology = self.runtime.scheduler.topology();
        registry::refresh_commands(&self.runtime, self.runtime.view().map());
    }

    async fn report(
        &self,
        service: &Service,
        rollout: &Rollout,
        outcome: Result<(), String>,
    ) -> Result<(), String> {
        let reported = outcome.clone();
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
            return Err(error.to_string());
        }
        reported
    }
}

/// Whether the map asks something else of the nodes by now than these versions do.
fn is_outdated(view: &View, service: &Service, versions: &Versions) -> bool {
    let step = |versions: &Versions| versions.rollout().map(|rollout| (rollout.id, rollout.step));
    let now = view.map().versions().get(service.name_in(view.map()));
    service.is_retired() || now.and_then(step) != step(versions)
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
