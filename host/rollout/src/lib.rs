//! Deploys services to a cluster and replaces their guests while they serve.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! - [`deploy`] turns an operator's request into an event of the cluster map, and [`adopt`] does
//!   the same for `--vnode`.
//! - [`services`] installs and purges services on each node to match the map.
//! - [`versions`] and [`swap`] give each vnode the guest version that the map assigns.
//! - [`driver`] advances a rollout on the claimant. The comparison results come from `guard`, or
//!   from [`shadows`] if the rollout is unguarded.
//! - [`schemas`] migrates stored values, and [`undo`] restores the values that a rolled-back
//!   version overwrote.
//! - `archive` keeps earlier versions, and `activity` says what a rollout is waiting for.
//! - `leases` blocks other operations on a service during a restore or an import.

mod activity;
pub mod adopt;
mod archive;
mod components;
mod controls;
pub mod deploy;
pub mod driver;
mod gate;
#[doc(hidden)]
pub mod leases;
mod obstacle;
mod progress;
#[doc(hidden)]
pub mod project;
#[doc(hidden)]
pub mod reports;
mod restore;
pub mod schemas;
pub mod services;
pub mod shadows;
pub mod swap;
pub mod undo;
pub mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::MutexGuard;
use tokio::time::Instant;
use vnode::guest_version::GuestVersion;
use vnode::service::Service;
use vnode_ring::{ClusterMap, PartitionId, Release};
use vnode_runtime::peer::rpc::messages::ComponentRpc;
use vnode_runtime::{Runtime, registry};
use vnode_wasm::Guest;
use vnode_wasm::component_store::ComponentStore;

use self::activity::Activities;
use self::components::Components;
use self::gate::Gate;
use self::progress::Progress;
use self::shadows::{ShadowRun, Shadows};
use self::swap::Pauses;

/// The entry point for deploys and rollouts on this node. Each of its parts owns its own state.
pub struct RolloutManager {
    runtime: Arc<Runtime>,
    components: Components,
    /// The latest health assessment of each rollout that this node drives, by service name.
    gates: Mutex<BTreeMap<String, Gate>>,
    progress: Mutex<Progress>,
    activities: Activities,
    /// When this node last renewed each lease.
    renewed: Mutex<BTreeMap<u64, Instant>>,
    /// The epoch at which this node started.
    first_epoch: u64,
    shadows: Shadows,
    pauses: Pauses,
}

impl RolloutManager {
    /// Creates a manager that stores its components in `components`.
    pub fn new(runtime: Arc<Runtime>, components: Arc<ComponentStore>) -> RolloutManager {
        RolloutManager {
            first_epoch: runtime.view().map().epoch(),
            components: Components::new(Arc::clone(&runtime), components),
            shadows: Shadows::new(Arc::clone(&runtime)),
            runtime,
            progress: Mutex::default(),
            activities: Activities::default(),
            renewed: Mutex::default(),
            gates: Mutex::default(),
            pauses: Pauses::default(),
        }
    }

    /// The components on this node.
    pub fn components(&self) -> &Arc<ComponentStore> {
        &self.components.files
    }

    /// The histogram of how long commands waited during guest version swaps.
    pub fn pauses(&self) -> &Pauses {
        &self.pauses
    }

    /// Checks and compiles a component without storing it.
    ///
    /// # Errors
    /// If the component is not a valid guest.
    pub async fn load(
        &self,
        bytes: impl AsRef<[u8]> + Send + 'static,
    ) -> Result<Arc<Guest>, String> {
        self.components.load(bytes).await
    }

    /// Like [`Self::load`], but uploaders take turns. Returns `None` if `uploader` already has too
    /// many uploads waiting.
    #[doc(hidden)]
    pub async fn load_in_turn(
        &self,
        uploader: &str,
        bytes: impl AsRef<[u8]> + Send + 'static,
    ) -> Option<Result<Arc<Guest>, String>> {
        self.components.load_in_turn(uploader, bytes).await
    }

    /// Keeps the guest of a deploy's plan compiled for a while, because the deploy itself follows.
    #[doc(hidden)]
    pub fn keep_planned(&self, guest: &Arc<Guest>) {
        self.components.keep_planned(guest);
    }

    /// Fetches and compiles the component of a deploy before it is proposed.
    ///
    /// # Errors
    /// When this node cannot fetch, store or run it.
    pub async fn prepare(&self, release: &Release) -> Result<(), String> {
        self.components.prepare(release).await
    }

    /// Handles another node's RPC for one part of a component.
    pub async fn component_part(&self, request: ComponentRpc) -> Result<(u64, Vec<u8>), String> {
        self.components.component_part(request).await
    }

    /// Prevents the deletion of unused components while the returned guard is held. The guard
    /// contains the digests of the components that the last cleanup kept. Clearing that set forces
    /// the next cleanup to run.
    pub async fn keep_versions(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.components.keep_versions().await
    }

    /// Starts a shadow run on the given partitions of this node, for the duration `within`. `tried`
    /// is the shadow version, and `running` is the serving version that it is compared with.
    ///
    /// # Errors
    /// If the service already has a shadow run, returns the shadow version of that run.
    pub fn begin_shadow(
        &self,
        service: &Service,
        running: Arc<GuestVersion>,
        tried: Arc<GuestVersion>,
        partitions: BTreeSet<PartitionId>,
        within: Duration,
    ) -> Result<(), Arc<GuestVersion>> {
        self.shadows
            .begin_shadow(service, running, tried, partitions, within)
    }

    /// Stops the shadow run that an operator started for a service.
    pub fn end_shadow(&self, service: &Service) {
        self.shadows.end_shadow(service)
    }

    /// Returns the current or most recent shadow run that an operator requested for a service.
    pub fn shadow(&self, service: &Service) -> Option<ShadowRun> {
        self.shadows.shadow(service)
    }

    /// Loads the versions that the map needs from the local component store. Call it before the
    /// vnodes start.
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
                match self.components().open(&release.digest) {
                    Ok(guest) => drop(service.add(guest)),
                    Err(error) => {
                        tracing::warn!(%error, service = service.name(), version = release.version, "cannot open the guest version; fetching it from other nodes");
                    }
                }
            }
            if let Some(versions) = versions {
                archive::open(self.components(), service, versions);
            }
        }
        registry::refresh_commands(&self.runtime, map);
    }
}
