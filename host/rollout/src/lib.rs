//! Deploys services to a cluster and changes their guests while they serve.
//!
//! An operator's request becomes an event of the cluster map ([`deploy`]), and so does `--vnode`
//! ([`adopt`]). Each node follows the map: it installs and purges [`services`], and gives each
//! vnode its version ([`versions`], [`swap`]). The claimant advances a rollout ([`driver`]) and
//! judges it by the findings of its `guard`, or by [`shadows`] if it has none. [`schemas`] migrates
//! stored values, and [`undo`] restores those that a rolled-back version wrote. Restores and
//! imports hold `leases` on their services.

pub mod adopt;
mod components;
pub mod deploy;
mod differences;
pub mod driver;
mod effects;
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
use tokio::time::Instant;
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
    /// The gate of each rollout that this node drives, by service.
    gates: Mutex<BTreeMap<String, Gate>>,
    /// The digests that were in use when the other components were last removed.
    kept_versions: tokio::sync::Mutex<BTreeSet<String>>,
    pinned: Mutex<Pinned>,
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
