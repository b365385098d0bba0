//! The state of a running node. `node` builds it and `http` reads it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use vnode::service::Service;
use vnode_cluster::Cluster;
use vnode_config::Config;
use vnode_handoff::{HandoffManager, partition_sizes};
use vnode_ring::{NodeName, PlanId};
use vnode_rollout::RolloutManager;
use vnode_runtime::Runtime;
use vnode_store::Engine;

use crate::certificates::ListenerTls;
use crate::coordinator::Coordinator;
use crate::health::HealthReport;
use crate::metrics::Metrics;
use crate::stats::Stats;

/// The state shared by all components of a running node.
pub struct Shared {
    /// Name of the node.
    pub name: NodeName,
    /// A random hexadecimal id that changes on every start.
    pub run_id: String,
    /// The node's settings.
    pub config: Config,
    /// Gives access to the services, the router and the executors.
    pub coordinator: Arc<Coordinator>,
    /// The control plane: the cluster map, membership and proposals.
    pub cluster: Arc<Cluster>,
    /// The id of the plan that this node last returned from `GET /v1/plan`.
    pub shown_plan: Mutex<Option<PlanId>>,
    /// Per-second statistics of the last 15 minutes.
    pub stats: Arc<Stats>,
    /// The store.
    pub engine: Arc<Engine>,
    /// The Prometheus metrics registry.
    pub metrics: Metrics,
    /// The addresses that the node listens on.
    pub addresses: Addresses,
    /// When the node started.
    pub started: Instant,
    /// The signal that makes the node drain and stop.
    pub drain: tokio::sync::Notify,
}

impl Shared {
    /// The data plane.
    pub fn runtime(&self) -> &Arc<Runtime> {
        &self.coordinator.runtime
    }

    /// The services that clients can call on this node, in the order in which they were deployed.
    pub(crate) fn serving(&self) -> Vec<&Arc<Service>> {
        let view = self.runtime().view();
        let known = view.map().services();
        let mut serving = self.runtime().served(&view);
        serving.sort_by_key(|one| known.get(one.name()).map_or(u64::MAX, |entry| entry.id));
        serving
    }

    /// Whether the store has any rows, including those of services that this node does not run.
    pub(crate) fn has_rows(&self) -> bool {
        partition_sizes::has_rows(self.runtime()) || self.handoff().has_unserved_rows()
    }

    /// The TLS settings of the client listeners, if TLS is on.
    pub(crate) fn client_tls(&self) -> Option<&ListenerTls> {
        self.health().certificates.get()?.client.as_ref()
    }

    pub(crate) fn handoff(&self) -> &Arc<HandoffManager> {
        &self.coordinator.handoff
    }

    /// The manager that deploys services and runs guest rollouts.
    pub fn rollouts(&self) -> &Arc<RolloutManager> {
        &self.coordinator.rollouts
    }

    pub(crate) fn health(&self) -> &Arc<HealthReport> {
        &self.coordinator.health
    }
}

/// Where a node listens.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    /// The listener for Redis clients.
    pub resp: SocketAddr,
    /// The HTTP listener.
    pub http: SocketAddr,
    /// The address of the listener for other nodes.
    pub peer: SocketAddr,
}
