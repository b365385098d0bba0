//! Deploys services to a cluster and replaces their guests while they serve.
//!
//! - [`deploy`] turns an operator's request into an event of the cluster map, and [`adopt`] does
//!   the same for `--vnode`.
//! - [`services`] installs and purges services on each node to match the map.
//! - [`versions`] and [`swap`] give each vnode the guest version that the map assigns.
//! - [`driver`] advances a rollout on the claimant. The comparison results come from `guard`, or
//!   from [`shadows`] if the rollout is unguarded.
//! - [`schemas`] migrates stored values, and [`undo`] restores the values that a rolled-back
//!   version overwrote.
//! - `leases` blocks other operations on a service during a restore or an import.

pub mod adopt;
mod components;
mod controls;
pub mod deploy;
mod differences;
pub mod driver;
mod guard;
#[doc(hidden)]
pub mod leases;
mod restore;
pub mod schemas;
pub mod services;
pub mod shadows;
pub mod swap;
pub mod undo;
pub mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use vnode_access::lanes::Lanes;
use vnode_runtime::Runtime;
use vnode_wasm::component_store::ComponentStore;

use self::components::Pinned;
use self::driver::Gate;
use self::services::AllProgress;
use self::shadows::Shadows;
use self::swap::Pauses;

/// Owns the components on this node and the state of its deploys and rollouts.
pub struct RolloutManager {
    runtime: Arc<Runtime>,
    components: Arc<ComponentStore>,
    /// The latest health assessment of each rollout that this node drives, by service name.
    gates: Mutex<BTreeMap<String, Gate>>,
    /// The digests of the components that the last cleanup kept because they were in use.
    kept_versions: tokio::sync::Mutex<BTreeSet<String>>,
    pinned: Mutex<Pinned>,
    /// Limits how many uploaded components are compiled at once.
    compile_slots: Arc<Semaphore>,
    /// Makes the uploaders take turns at `compile_slots`.
    uploaders: Lanes,
    progress: Mutex<AllProgress>,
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
            runtime,
            components,
            compile_slots: Arc::new(Semaphore::new(components::COMPILES_MAX)),
            uploaders: Lanes::default(),
            pinned: Mutex::default(),
            progress: Mutex::default(),
            renewed: Mutex::default(),
            gates: Mutex::default(),
            kept_versions: tokio::sync::Mutex::default(),
            shadows: Shadows::default(),
            pauses: Pauses::default(),
        }
    }

    /// The components on this node.
    pub fn components(&self) -> &Arc<ComponentStore> {
        &self.components
    }

    /// The histogram of how long commands waited during guest version swaps.
    pub fn pauses(&self) -> &Pauses {
        &self.pauses
    }
}
