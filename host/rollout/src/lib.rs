//! Changes the version of a guest while it serves.
//!
//! The cluster map says which partition runs which version. The claimant advances a rollout
//! ([`driver`]), each node follows the map ([`versions`]) one vnode at a time ([`swap`]), and
//! [`shadows`] compare two versions on live commands. [`schemas`] migrates stored values.

pub mod driver;
pub mod schemas;
pub mod shadows;
pub mod swap;
pub mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use vnode_runtime::Runtime;
use vnode_wasm::component_store::ComponentStore;

use self::driver::Gate;
use self::shadows::Shadows;
use self::swap::Pauses;

/// Owns the components on this node and the state of its rollouts.
pub struct RolloutManager {
    runtime: Arc<Runtime>,
    components: Arc<ComponentStore>,
    /// The gate of each rollout that this node drives, by service.
    gates: Mutex<BTreeMap<String, Gate>>,
    /// The digests that were in use when the other components were last removed.
    kept_versions: tokio::sync::Mutex<BTreeSet<String>>,
    shadows: Shadows,
    pauses: Pauses,
}

impl RolloutManager {
    /// A manager of the components in `components`.
    pub fn new(runtime: Arc<Runtime>, components: Arc<ComponentStore>) -> RolloutManager {
        RolloutManager {
            runtime,
            components,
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

    /// How long commands waited for swaps.
    pub fn pauses(&self) -> &Pauses {
        &self.pauses
    }
}
