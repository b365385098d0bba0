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

/// What every part of a running node may look at.
pub struct Shared {
    /// Name of the node.
    pub name: NodeName,
    /// Random name of this start of the node, hexadecimal.
    pub run_id: String,
    /// Its settings.
    pub config: Config,
    /// Services, routing and executors.
    pub coordinator: Arc<Coordinator>,
    /// What the node knows of its cluster, and can ask of it.
    pub cluster: Arc<Cluster>,
    /// The plan that this node has shown last.
    pub shown_plan: Mutex<Option<PlanId>>,
    /// The last minutes, second by second.
    pub stats: Arc<Stats>,
    /// The store.
    pub engine: Arc<Engine>,
    /// Prometheus.
    pub metrics: Metrics,
    /// Addresses that clients use.
    pub addresses: Addresses,
    /// When it started.
    pub started: Instant,
    /// Notified to drain and stop the node.
    pub drain: tokio::sync::Notify,
}

impl Shared {
    /// The data plane.
    pub fn runtime(&self) -> &Arc<Runtime> {
        &self.coordinator.runtime
    }

    /// The services that clients can call here, in the order in which the cluster got them.
    pub(crate) fn serving(&self) -> Vec<&Arc<Service>> {
        let view = self.runtime().view();
        let known = view.map().services();
        let mut serving = self.runtime().served(&view);
        serving.sort_by_key(|one| known.get(one.name()).map_or(u64::MAX, |entry| entry.id));
        serving
    }

    /// Whether the store has rows, of services that run here or not.
    pub(crate) fn has_rows(&self) -> bool {
        partition_sizes::has_rows(self.runtime()) || self.handoff().has_unserved_rows()
    }

    /// How clients use TLS, if they do.
    pub(crate) fn client_tls(&self) -> Option<&ListenerTls> {
        self.health().certificates.get()?.client.as_ref()
    }

    pub(crate) fn handoff(&self) -> &Arc<HandoffManager> {
        &self.coordinator.handoff
    }

    /// Deploys services and rolls guests out.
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
    /// Redis clients.
    pub resp: SocketAddr,
    /// HTTP.
    pub http: SocketAddr,
    /// Other nodes.
    pub peer: SocketAddr,
}
