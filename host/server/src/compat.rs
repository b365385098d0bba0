//! Deprecated API of release 0.1.0, kept for compatibility. Each item forwards to its replacement,
//! and nothing in the workspace uses it.

#![allow(deprecated, missing_docs, reason = "old names")]

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use vnode::Vnode;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::guest_version::GuestVersion;
use vnode::request::Consistency;
use vnode::service::{CommandStats, Service};
use vnode::trace::Step;
use vnode_handoff::partition_sizes::{self, PartitionSizes};
use vnode_handoff::resize::{self, Resizing};
use vnode_handoff::status::ClusterTransfers;
use vnode_handoff::{hinted, ownership, refill, repair};
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::facts::Facts;
use vnode_protocol::resp::session::ClientInfo;
use vnode_ring::rollout::shadow::Tally;
use vnode_ring::{ClusterMap, NodeName, PartitionId, RingSize, View};
use vnode_rollout::driver::{self, Gate};
use vnode_rollout::shadows::ShadowRun;
use vnode_rollout::swap::Pauses;
use vnode_rollout::{schemas, versions};
use vnode_runtime::Limits;
use vnode_runtime::client::info::NodeInfo;
use vnode_runtime::registry::command_table::CommandTable;
use vnode_runtime::replication::hints::{self, Hint};
use vnode_runtime::replication::repair_metrics::RepairMetrics;
use vnode_runtime::replication::replicas::{self, Replica};
use vnode_runtime::replication::transfer::Amount;
use vnode_runtime::replication::{anti_entropy, tombstone_gc};
use vnode_runtime::router::call;
use vnode_runtime::router::coverage::{self, Part};
use vnode_runtime::router::options::{self, RequestOptions, WithOptions};
use vnode_runtime::router::route::{self, Route};
use vnode_runtime::scheduler::blocking_pool::{self, Work};
use vnode_runtime::scheduler::cell::VnodeTable;
use vnode_runtime::scheduler::inbox::Inbox;
use vnode_runtime::scheduler::vnodes;
use vnode_store::{Store, StoreError};
use vnode_wasm::Guest;
use vnode_wasm::component_store::ComponentStore;

use crate::about::About;
use crate::coordinator::Coordinator;
use crate::health::{Problem, gossip};
use crate::vnodes::VnodeStatus;

#[deprecated(
    since = "0.1.1",
    note = "call the corresponding method on `Runtime`, or on a manager such as `RolloutManager`"
)]
impl Coordinator {
    pub fn services(&self) -> &[Arc<Service>] {
        self.runtime.registry.initial()
    }
    pub fn service(&self, name: &str) -> Option<&Arc<Service>> {
        self.runtime.registry.service(name)
    }
    pub fn ring_size(&self) -> RingSize {
        self.runtime.ring_size()
    }
    pub fn view(&self) -> Arc<View> {
        self.runtime.view()
    }
    pub fn views(&self) -> watch::Receiver<Arc<View>> {
        self.runtime.router.views()
    }
    pub fn library(&self) -> &Arc<ComponentStore> {
        self.rollouts.components()
    }
    pub fn limits(&self) -> &Limits {
        &self.runtime.limits
    }
    pub fn inboxes(&self) -> &[Arc<Inbox>] {
        self.runtime.scheduler.inboxes()
    }
    pub fn seats(&self) -> &VnodeTable {
        self.runtime.scheduler.cells()
    }
    pub fn seat(&self, service: usize, partition: PartitionId) -> usize {
        self.runtime.scheduler.cell(service, partition)
    }
    pub fn executor_of(&self, seat: usize) -> usize {
        self.runtime.scheduler.executor_of(seat)
    }
    pub fn drain(&self) {
        self.runtime.router.drain();
    }
    pub fn is_draining(&self) -> bool {
        self.runtime.router.is_draining()
    }
    pub fn front(&self) -> Arc<CommandTable> {
        self.runtime.registry.command_table()
    }
    pub fn consistency(&self, front: &CommandTable, target: GuestCommand) -> Consistency {
        self.runtime.registry.consistency(front, target)
    }
    pub fn healing(&self) -> &RepairMetrics {
        &self.runtime.repairs
    }
    pub fn pauses(&self) -> &Pauses {
        self.rollouts.pauses()
    }
    pub fn next_id(&self) -> u64 {
        self.runtime.router.next_id()
    }
    pub fn next_ids(&self, count: u64) -> Range<u64> {
        self.runtime.router.next_ids(count)
    }
    pub fn now_ms(&self) -> u64 {
        self.runtime.clock.now_ms()
    }
    pub fn steady_ms(&self) -> u64 {
        self.runtime.clock.steady_ms()
    }
    pub fn is_idle(&self) -> bool {
        self.runtime.router.is_idle()
    }
    pub async fn call(
        &self,
        target: GuestCommand,
        words: CommandArgs,
        wishes: RequestOptions,
    ) -> Vec<u8> {
        call::run(&self.runtime, target, words, wishes).await
    }
    pub async fn call_traced(
        &self,
        target: GuestCommand,
        words: CommandArgs,
        wishes: RequestOptions,
    ) -> (Vec<u8>, Vec<Step>) {
        call::run_traced(&self.runtime, target, words, wishes).await
    }
    pub fn has_rows(&self) -> bool {
        partition_sizes::has_rows(&self.runtime)
    }
    pub fn held(&self, partition: PartitionId) -> Amount {
        partition_sizes::local_size(&self.runtime, partition)
    }
    pub async fn stream(
        &self,
        target: GuestCommand,
        words: &CommandArgs,
        parts: mpsc::Sender<Result<Part, Failure>>,
    ) {
        coverage::stream(&self.runtime, target, words, parts).await;
    }
    pub fn hints(&self) -> Vec<Hint> {
        hints::due(&self.runtime)
    }
    pub fn kept(&self) -> Vec<Hint> {
        hints::kept(&self.runtime)
    }
    pub async fn holdings(&self, nodes: &BTreeSet<NodeName>) -> BTreeMap<NodeName, PartitionSizes> {
        partition_sizes::collect(&self.runtime, nodes).await
    }
    pub fn serves(&self, partition: PartitionId) -> bool {
        self.runtime.scheduler.serves(partition)
    }
    pub fn problems(&self) -> Vec<Problem> {
        self.health.problems()
    }
    pub fn tell_of_traps(&self, service: &str, commands: u64) {
        self.health.tell_of_traps(service, commands);
    }
    pub async fn repair(&self, partition: PartitionId) -> Result<NodeName, String> {
        repair::start(&self.handoff, partition).await
    }
    pub async fn replicas(
        &self,
        service: &Arc<Service>,
        key: &[u8],
    ) -> Result<Vec<Replica>, Failure> {
        replicas::inspect(&self.runtime, service, key).await
    }
    pub fn resizing(&self) -> MutexGuard<'_, Resizing> {
        self.resizer.resizing()
    }
    pub async fn gate(&self, service: &str) -> Option<Gate> {
        self.rollouts.gate(service).await
    }
    pub fn route(
        &self,
        front: &CommandTable,
        target: GuestCommand,
        words: &CommandArgs,
    ) -> Result<Route, Failure> {
        route::locate(&self.runtime, front, target, words)
    }
    pub fn begin_shadow(
        &self,
        service: &Service,
        running: Arc<GuestVersion>,
        tried: Arc<GuestVersion>,
        partitions: BTreeSet<PartitionId>,
        within: Duration,
    ) -> Result<(), Arc<GuestVersion>> {
        self.rollouts
            .begin_shadow(service, running, tried, partitions, within)
    }
    pub fn end_shadow(&self, service: &Service) {
        self.rollouts.end_shadow(service);
    }
    pub fn shadow(&self, service: &Service) -> Option<ShadowRun> {
        self.rollouts.shadow(service)
    }
    pub fn shadowed(&self) -> BTreeMap<(String, String), Tally> {
        self.rollouts.shadowed()
    }
    pub async fn cluster_transfers(&self) -> ClusterTransfers {
        self.transfer_report().cluster_transfers().await
    }
    pub fn open_versions(&self, map: &ClusterMap) {
        self.rollouts.open_versions(map);
    }
    pub fn vnode(
        &self,
        service: &Arc<Service>,
        (size, partition): (RingSize, PartitionId),
        store: Box<dyn Store>,
    ) -> Result<Vnode, StoreError> {
        vnodes::create(&self.runtime, service, (size, partition), store)
    }
    pub fn assigned(
        &self,
        map: &ClusterMap,
        service: &Service,
        partition: PartitionId,
    ) -> Result<Arc<GuestVersion>, String> {
        vnodes::assigned(map, service, partition)
    }
    pub async fn check_version(
        &self,
        service: &Arc<Service>,
        guest: &Arc<Guest>,
    ) -> Result<(), String> {
        self.rollouts.check_version(service, guest).await
    }
    pub fn add_version(&self, service: &Service, guest: Arc<Guest>) {
        self.rollouts.add_version(service, guest);
    }
    pub async fn keep_versions(&self) -> tokio::sync::MutexGuard<'_, BTreeSet<String>> {
        self.rollouts.keep_versions().await
    }
    pub async fn vnodes_of(&self, node: &NodeName) -> Option<Vec<VnodeStatus>> {
        crate::vnodes::of_node(&self.runtime, node).await
    }
    pub fn wished(&self, words: &CommandArgs) -> Result<WithOptions, Failure> {
        options::parse(&self.runtime, words)
    }
}

#[deprecated(since = "0.1.1", note = "use NodeInfo")]
impl About {
    pub fn next_client(&self) -> u64 {
        NodeInfo::next_client(self)
    }
    pub fn with_facts<T>(
        &self,
        front: &CommandTable,
        now_ms: u64,
        clients: &[ClientInfo],
        run: impl FnOnce(&Facts<'_>) -> T,
    ) -> T {
        <dyn NodeInfo>::with_facts(self, front, now_ms, clients, run)
    }
}

#[deprecated(since = "0.1.1", note = "use blocking_pool::PoolJob")]
pub struct Loan {
    pub seat: usize,
    pub vnode: Box<Vnode>,
    pub lender: usize,
    pub coordinator: Arc<Coordinator>,
    pub stats: Arc<Vec<CommandStats>>,
    pub work: Work,
}

impl From<Loan> for blocking_pool::PoolJob {
    fn from(loan: Loan) -> Self {
        Self {
            cell: loan.seat,
            vnode: loan.vnode,
            lender: loan.lender,
            runtime: Arc::clone(&loan.coordinator.runtime),
            stats: loan.stats,
            work: loan.work,
        }
    }
}

pub async fn carry(coordinator: Arc<Coordinator>) {
    ownership::carry(Arc::clone(&coordinator.handoff)).await;
}

pub async fn tell(coordinator: Arc<Coordinator>) {
    gossip::tell(Arc::clone(&coordinator.health)).await;
}

pub async fn exchange(coordinator: Arc<Coordinator>) {
    anti_entropy::exchange(Arc::clone(&coordinator.runtime)).await;
}

pub async fn hand_back(coordinator: Arc<Coordinator>) {
    hinted::hand_back(Arc::clone(&coordinator.handoff)).await;
}

pub async fn reap(coordinator: Arc<Coordinator>) {
    tombstone_gc::reap(Arc::clone(&coordinator.runtime)).await;
}

pub async fn fill(coordinator: Arc<Coordinator>) {
    refill::fill(Arc::clone(&coordinator.handoff)).await;
}

pub async fn tend(coordinator: Arc<Coordinator>) {
    resize::tend(Arc::clone(&coordinator.resizer)).await;
}

pub async fn drive(coordinator: Arc<Coordinator>) {
    driver::drive(Arc::clone(&coordinator.rollouts)).await;
}

pub async fn keep_up(coordinator: Arc<Coordinator>) {
    schemas::keep_up(Arc::clone(&coordinator.runtime)).await;
}

pub async fn follow(coordinator: Arc<Coordinator>, service: Arc<Service>) {
    versions::follow(Arc::clone(&coordinator.rollouts), service).await;
}
