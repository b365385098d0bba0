//! The data plane of a node: the modules that process commands on the executor threads.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! A `SET` passes through the modules in this order:
//!
//! 1. [`client`] parses the request.
//! 2. [`router`] finds the key's range, and decides which node runs the command.
//! 3. `executor` takes the vnode from the [`scheduler`] and runs it. The vnode calls the guest and
//!    commits its write.
//! 4. [`replication`] sends the rows to the other replicas and holds the reply for a quorum.
//! 5. [`peer`] carries them to the other nodes.
//! 6. `connection` writes the reply, in the order of the client's requests.
//!
//! For a strong service, [`strong`] replaces step 4. [`tasks`] and [`pubsub`] carry out the
//! deferred effects of commands: timers, messages and publications.
//!
//! A module imports only from the modules below it. `module_order.rs` states the order.

pub mod backup;
pub mod blocking;
pub mod client;
pub mod clock;
mod compat;
mod connection;
mod event_loop;
mod executor;
pub mod expiry;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
#[doc(hidden)]
pub mod heap;
mod install;
pub mod keyspace;
mod limits;
#[cfg(test)]
mod module_order;
mod node_info;
pub mod observe;
mod outbound;
mod outbox;
pub mod peer;
pub mod pubsub;
#[doc(hidden)]
pub mod quotas;
pub mod registry;
pub mod replication;
pub mod router;
pub mod scheduler;
#[doc(hidden)]
pub mod secrets;
mod signal;
pub mod strong;
pub mod tasks;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use vnode::service::Service;
use vnode_access::AccessControl;
use vnode_cluster::{Cluster, FeatureLevel, ProposeError};
use vnode_ring::{MapChange, RingSize, View};
use vnode_store::{Acknowledge, Engine};

pub use self::blocking::join_all;
use self::clock::Clock;
use self::executor::handover::Handover;
pub use self::limits::Limits;
use self::peer::health::PeerHealth;
use self::registry::ServiceRegistry;
use self::replication::repair_metrics::RepairMetrics;
use self::replication::state::ReplicaState;
use self::router::Router;
use self::scheduler::Scheduler;

/// How much longer an async task waits for a vnode's reply than the vnode's own timeout.
pub(crate) const REPLY_GRACE: Duration = Duration::from_millis(200);

/// The sources of the ids and timestamps that are assigned to commands.
pub struct Stamps {
    /// The id of the first command. Later commands get increasing ids.
    pub first_id: u64,
    /// The node's wall clock, milliseconds since 1970. It may be wrong and jump.
    pub clock: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// A handle to the parts of the data plane. Each part owns its state; operations that need several
/// of them are functions that take this handle.
pub struct Runtime {
    /// The services and their commands.
    pub registry: ServiceRegistry,
    /// The vnodes and the executors that run them.
    pub scheduler: Scheduler,
    /// The current view of the cluster, and the commands in progress.
    pub router: Router,
    /// User accounts, and the logins on this node.
    pub access: AccessControl,
    /// The node's clocks.
    pub clock: Clock,
    /// Problems that the cluster members report about themselves.
    pub peer_health: PeerHealth,
    /// Counts of repaired rows.
    pub repairs: RepairMetrics,
    /// Which replicas are complete.
    pub replica_state: Arc<ReplicaState>,
    /// Hands coordination of this node's causal ranges to other replicas during a restart, and
    /// takes it back afterwards.
    pub handover: Handover,
    /// This node's state as a member of the in-sync sets of strong services.
    pub strong: strong::Controller,
    /// Pub/sub subscribers and blocked commands.
    pub pubsub: pubsub::PubSub,
    /// The key counts of `INFO`.
    pub keyspace: keyspace::Keyspace,
    /// Slow commands, hot keys and counters for operators.
    pub observations: observe::Observations,
    /// Limits and timeouts.
    pub limits: Limits,
    /// Decides when a commit may be acknowledged.
    pub acknowledge: Acknowledge,
    /// The control plane.
    pub cluster: Arc<Cluster>,
    /// The storage engine.
    pub engine: Arc<Engine>,
}

impl Runtime {
    /// A data plane for `services` on `executors` executors. It has no vnodes yet.
    pub fn new(
        services: Vec<Arc<Service>>,
        view: View,
        executors: usize,
        limits: Limits,
        stamps: Stamps,
        (cluster, engine, acknowledge): (Arc<Cluster>, Arc<Engine>, Acknowledge),
    ) -> Arc<Runtime> {
        let view = Arc::new(view);
        let replica_state = ReplicaState::open(
            &engine,
            services.clone(),
            Arc::clone(&view),
            (stamps.first_id, cluster.feature_level()),
        );
        let runtime = Runtime {
            scheduler: Scheduler::new(services.len(), view.ring().size(), executors),
            registry: ServiceRegistry::new(services, view.map(), limits.request_timeout),
            handover: Handover::new(&view),
            access: AccessControl::new(view.map().users().clone()),
            router: Router::new(view, stamps.first_id),
            clock: Clock::new(stamps.clock),
            peer_health: PeerHealth::new(Arc::clone(&engine)),
            repairs: RepairMetrics::default(),
            pubsub: pubsub::PubSub::default(),
            keyspace: keyspace::Keyspace::default(),
            observations: observe::Observations::new(executors),
            strong: strong::Controller::default(),
            replica_state: Arc::new(replica_state),
            limits,
            acknowledge,
            cluster,
            engine,
        };
        for service in runtime.services() {
            service.encrypt_with(&runtime.access.keyring);
        }
        runtime
            .access
            .keyring
            .follow(runtime.view().map().secrets_key().in_use());
        scheduler::vnodes::take_up_ownership(&runtime);
        Arc::new(runtime)
    }

    /// Short for [`Router::view`].
    pub fn view(&self) -> Arc<View> {
        self.router.view()
    }

    /// Short for [`Router::ring_size`].
    pub fn ring_size(&self) -> RingSize {
        self.router.ring_size()
    }

    /// Short for [`ServiceRegistry::services`].
    pub fn services(&self) -> registry::Services<'_> {
        self.registry.services()
    }

    /// Whether every member reads the formats of feature level 4.
    #[doc(hidden)]
    pub fn is_at_level_4(&self) -> bool {
        self.cluster.feature_level() >= FeatureLevel::V4
    }

    /// Whether every member reads the formats of feature level 5.
    pub fn is_at_level_5(&self) -> bool {
        self.cluster.feature_level() >= FeatureLevel::V5
    }

    /// Commits a change of the cluster map, and returns its epoch once this node's view has it.
    #[doc(hidden)]
    pub async fn change_map(&self, change: MapChange) -> Result<u64, ProposeError> {
        let epoch = self.cluster.change_map(change).await?;
        let mut views = self.router.views();
        drop(views.wait_for(|view| view.map().epoch() >= epoch).await);
        Ok(epoch)
    }

    /// The services that clients can call: all but those that an operator has removed.
    pub fn served(&self, view: &View) -> Vec<&Arc<Service>> {
        let is_served = |one: &&Arc<Service>| !view.map().services().is_removed(one.name());
        self.services().filter(is_served).collect()
    }

    /// The causal services, that is, all services except the strong ones.
    pub fn causal_services(&self) -> impl Iterator<Item = &Arc<Service>> + Clone {
        self.services().filter(|service| !service.is_strong())
    }

    /// Records that work was refused or delayed.
    pub(crate) fn note_overload(&self, cause: observe::overloads::Cause) {
        self.observations.refusals.note_overload(cause);
    }

    /// Short for [`ServiceRegistry::at`].
    #[inline]
    pub fn service_at(&self, index: usize) -> Option<&Arc<Service>> {
        self.registry.at(index)
    }
}
