//! Connects a node's control plane to its data plane and to its handoff, resize and rollout
//! managers.

use std::sync::Arc;

use vnode::service::Service;
use vnode_cluster::Cluster;
use vnode_handoff::HandoffManager;
use vnode_handoff::resize::{KeepRing, Resizer};
use vnode_handoff::status::TransferReport;
use vnode_ring::View;
use vnode_rollout::RolloutManager;
use vnode_runtime::{Limits, Runtime, Stamps};
use vnode_store::{Acknowledge, Engine};
use vnode_wasm::component_store::ComponentStore;

use crate::health::HealthReport;
use crate::observe::Observer;

/// Holds the components that manage a node's vnodes. It has no state of its own: it dispatches new
/// views and incoming RPCs to the components.
pub struct Coordinator {
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) handoff: Arc<HandoffManager>,
    pub(crate) resizer: Arc<Resizer>,
    pub(crate) rollouts: Arc<RolloutManager>,
    pub(crate) health: Arc<HealthReport>,
    pub(crate) observer: Arc<Observer>,
}

impl Coordinator {
    /// Creates the runtime and the managers for `services`, with `executors` executor threads.
    pub fn new(
        services: Vec<Arc<Service>>,
        view: View,
        executors: usize,
        limits: Limits,
        acknowledge: Acknowledge,
        stamps: Stamps,
        (cluster, components, engine, keep_ring): (
            Arc<Cluster>,
            Arc<ComponentStore>,
            Arc<Engine>,
            KeepRing,
        ),
    ) -> Arc<Coordinator> {
        let below = (cluster, engine, acknowledge);
        let runtime = Runtime::new(services, view, executors, limits, stamps, below);
        let handoff = Arc::new(HandoffManager::new(Arc::clone(&runtime)));
        let rollouts = Arc::new(RolloutManager::new(Arc::clone(&runtime), components));
        Arc::new(Coordinator {
            resizer: Arc::new(Resizer::new(Arc::clone(&handoff), keep_ring)),
            health: Arc::new(HealthReport::new(
                Arc::clone(&runtime),
                Arc::clone(&handoff),
                Arc::clone(&rollouts),
            )),
            observer: Arc::default(),
            rollouts,
            handoff,
            runtime,
        })
    }

    /// Describes the transfers of this node and of the cluster.
    pub(crate) fn transfer_report(&self) -> TransferReport<'_> {
        TransferReport::new(&self.resizer)
    }
}

impl AsRef<Arc<Runtime>> for Coordinator {
    fn as_ref(&self) -> &Arc<Runtime> {
        &self.runtime
    }
}
