//! One simulated node, and the simulated operator that runs on it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::time::sleep;
use vnode_cluster::join::JoinError;
use vnode_config::{Config, Consistency, GuestSource, ServiceSettings};
use vnode_handoff::partition_sizes::has_rows;
use vnode_ring::{Change, ClusterMap, MapEvent, MemberStatus, NodeName, Staged};
use vnode_server::node::{Addresses, Shared, component, inspect, simulated};
use vnode_store::Simulated;
use vnode_wasm::Guest;

use crate::disk::{self, DiskStore};
use crate::{board, deploys};

/// The nodes of every simulation.
pub(crate) const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
/// The services that the nodes run.
pub(crate) const SERVICES: [&str; 2] = ["kv", "counter"];
/// The initial ring size.
pub(crate) const RING: u16 = 16;
/// The number of replicas of each range.
pub(crate) const COPIES: u16 = 3;
/// The peer port.
const PEER: u16 = 7100;
/// The client port.
pub(crate) const RESP: u16 = 7300;
/// The wall-clock time at the start of a run, in milliseconds since 1970.
const BEGINNING: u64 = 1_800_000_000_000;
/// How often the operator compares the cluster with the desired state.
const OPERATE_EVERY: Duration = Duration::from_millis(300);
/// How long a sender retains rows after a handoff.
const RETENTION: Duration = Duration::from_millis(300);
/// The maximum duration of a disk sync, in milliseconds.
const SYNC_MS_MAX: u64 = 8;

/// The desired state of the cluster. A simulated operator on each running node moves the cluster
/// towards it.
#[derive(Clone)]
pub(crate) struct DesiredState {
    pub(crate) members: BTreeSet<&'static str>,
    /// The desired number of partitions in the ring.
    pub(crate) ring: u16,
    /// The simulated operator's current deployment goal; see [`deploys`].
    pub(crate) deploys: deploys::Goal,
}

/// A node's configuration and state that survive restarts.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) name: &'static str,
    pub(crate) number: u64,
    pub(crate) seed: u64,
    pub(crate) path: PathBuf,
    pub(crate) disk: disk::Shared,
    /// The skew of the node's clock, in milliseconds.
    pub(crate) clock: Arc<AtomicI64>,
    pub(crate) served: Served,
    pub(crate) board: board::Shared,
    pub(crate) desired: Arc<Mutex<DesiredState>>,
}

/// The guests and settings that the nodes run with.
#[derive(Clone)]
pub(crate) struct Served {
    pub(crate) guests: Vec<Arc<Guest>>,
    /// The settings of every service.
    settings: ServiceSettings,
    /// The consistency with which services are first deployed; `None` uses each guest's default.
    pub(crate) consistency: Option<Consistency>,
    /// The components that the operator can deploy.
    pub(crate) components: Vec<deploys::Component>,
    /// Guests that a node does not start with, but runs after fetching them from its cluster.
    fetched: Vec<Arc<Guest>>,
    /// The number of partitions in a newly created ring.
    pub(crate) ring: u16,
    dead_node_timeout: Duration,
}

/// Compiles a guest once for all tests of the process.
pub(crate) fn load(source: &GuestSource) -> Arc<Guest> {
    static LOADED: Mutex<BTreeMap<Vec<u8>, Arc<Guest>>> = Mutex::new(BTreeMap::new());
    crate::init();
    let compile = || inspect(&Config::default(), source).unwrap();
    Arc::clone(
        LOADED
            .lock()
            .unwrap()
            .entry(component(source).unwrap())
            .or_insert_with(compile),
    )
}

impl Served {
    /// Loads the default guests.
    pub(crate) fn new(settings: ServiceSettings) -> Served {
        Served::of(&SERVICES.map(GuestSource::parse), settings)
    }

    /// Like `new`, with the given guests.
    pub(crate) fn of(sources: &[GuestSource], settings: ServiceSettings) -> Served {
        let guests = sources.iter().map(load).collect();
        Served {
            guests,
            settings,
            consistency: None,
            components: Vec::new(),
            fetched: Vec::new(),
            ring: RING,
            dead_node_timeout: Config::default().dead_node_timeout,
        }
    }

    /// Returns a copy of these settings for a run with random faults. For even seeds, the dead-node
    /// timeout is shorter than most faults last. A failed node then comes back during or after the
    /// re-replication of its data.
    pub(crate) fn for_storm(&self, seed: u64) -> Served {
        let mut served = self.clone();
        if seed.is_multiple_of(2) {
            served.dead_node_timeout = Duration::from_millis(500);
        }
        served
    }

    /// Returns a copy of these settings for a node that starts without guests and fetches them from
    /// the cluster.
    pub(crate) fn fetching(&self) -> Served {
        Served {
            guests: Vec::new(),
            fetched: self.guests.clone(),
            ..self.clone()
        }
    }

    /// Whether one of the guests has this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.guests
            .iter()
            .any(|guest| guest.descriptor().name == name)
    }
}

impl Default for Served {
    fn default() -> Served {
        Served::new(ServiceSettings::default())
    }
}

fn config(name: &str, served: &Served) -> Config {
    let mut config = Config::default();
    let names = served
        .guests
        .iter()
        .map(|guest| guest.descriptor().name.clone());
    config.services = names.map(|name| (name, served.settings)).collect();
    let names = config.services.keys().cloned();
    config.consistency = names
        .filter_map(|name| Some((name, served.consistency?)))
        .collect();
    config.name = Some(name.to_owned());
    config.advertise = Some(format!("{name}:{PEER}"));
    config.ring_size = served.ring.into();
    config.limits.transfers_retention = RETENTION;
    config.dead_node_timeout = served.dead_node_timeout;
    config
}

/// Runs the node until it has left its cluster, or stops for a repair.
pub(crate) async fn run(setup: Setup) -> turmoil::Result {
    let runtime = Handle::current().id();
    let count = setup.board.lock().unwrap().starts(setup.name, runtime);
    let mut rng = SmallRng::seed_from_u64(setup.seed * 10_000 + setup.number * 100 + count);
    let syncs = SmallRng::from_rng(&mut rng);
    tokio::task::spawn_local(sync(Arc::clone(&setup.disk), syncs));
    let address = turmoil::lookup(setup.name);
    let clock = Arc::clone(&setup.clock);
    let parts = simulated::Setup {
        config: config(setup.name, &setup.served),
        guests: setup.served.guests.clone(),
        path: setup.path.clone(),
        addresses: Addresses {
            resp: (address, RESP).into(),
            http: (address, 0).into(),
            peer: (address, PEER).into(),
        },
        rng,
        clock: Box::new(move || {
            let passed = turmoil::sim_elapsed().unwrap_or_default().as_millis() as u64;
            (BEGINNING + passed).saturating_add_signed(clock.load(Ordering::Relaxed))
        }),
        storage: storage(&setup.disk),
    };
    let ready = |shared: &Arc<Shared>| {
        setup.board.lock().unwrap().lives(setup.name, shared);
        let desired = Arc::clone(&setup.desired);
        let components = setup.served.components.clone();
        if !components.is_empty() {
            tokio::task::spawn_local(deploys::operate(
                Arc::clone(shared),
                Arc::clone(&desired),
                components,
            ));
        }
        tokio::task::spawn_local(operate(setup.name, Arc::clone(shared), desired));
    };
    let deployable = setup
        .served
        .components
        .iter()
        .map(|(guest, _)| Arc::clone(guest));
    let deployable = deployable.chain(setup.served.fetched.iter().cloned());
    match simulated::run_damaged(parts, deployable.collect(), faults(&setup.disk), ready).await? {
        true => setup.board.lock().unwrap().repairs(setup.name),
        false => setup.board.lock().unwrap().leaves(setup.name),
    }
    Ok(())
}

fn faults(disk: &disk::Shared) -> simulated::FaultyDisk {
    let (scrubs, salvages) = (Arc::clone(disk), Arc::clone(disk));
    simulated::FaultyDisk {
        alarm: Arc::clone(&disk.lock().unwrap().alarm),
        scrub: Box::new(move || scrubs.lock().unwrap().damaged()),
        salvage: Box::new(move |given_up| salvages.lock().unwrap().salvage(given_up)),
    }
}

/// Adapts a simulated disk to the node's storage interface.
fn storage(disk: &disk::Shared) -> Simulated {
    let (opens, knows, forgets) = (Arc::clone(disk), Arc::clone(disk), Arc::clone(disk));
    Simulated {
        open: Box::new(move |service, partition| {
            Box::new(DiskStore::open(&opens, service, partition))
        }),
        partitions: Box::new(move || knows.lock().unwrap().places.keys().cloned().collect()),
        forget: Box::new(move |service, partition| {
            forgets.lock().unwrap().forget(service, partition);
        }),
        durable: disk.lock().unwrap().progress(),
    }
}

/// Syncs the disk at random intervals.
async fn sync(disk: disk::Shared, mut rng: SmallRng) {
    loop {
        sleep(Duration::from_millis(rng.random_range(1..=SYNC_MS_MAX))).await;
        let mut disk = disk.lock().unwrap();
        if !disk.is_stalled {
            disk.sync();
        }
    }
}

/// The operator loop on one node. It moves the cluster towards the desired state: a lone node joins
/// the cluster, and the claimant stages and commits changes.
async fn operate(name: &'static str, shared: Arc<Shared>, desired: Arc<Mutex<DesiredState>>) {
    loop {
        let desired = desired.lock().unwrap().clone();
        if let Some(map) = shared.cluster.map() {
            let is_claimant = shared.cluster.claimant().as_ref() == Some(&shared.name);
            match map.members().len() {
                1 => join(name, &shared, &desired).await,
                _ if is_claimant => change(&shared, &map, &desired).await,
                _ => {}
            }
        }
        sleep(OPERATE_EVERY).await;
    }
}

/// If this node should be a cluster member, joins it to the first node in the desired member list.
async fn join(name: &str, shared: &Shared, desired: &DesiredState) {
    let first = desired.members.first().filter(|first| **first != name);
    let Some(first) = first.filter(|_| desired.members.contains(name)) else {
        return;
    };
    let (address, has_rows) = (format!("{first}:{PEER}"), has_rows(shared.runtime()));
    match shared.cluster.join(&address, has_rows).await {
        // Wait for the new cluster's map, which arrives shortly.
        Ok(()) | Err(JoinError::AlreadyMember) => {
            let mut maps = shared.cluster.maps();
            let joined = |map: &Option<Arc<ClusterMap>>| {
                map.as_ref().is_some_and(|map| map.members().len() > 1)
            };
            drop(maps.wait_for(joined).await);
        }
        Err(_) => {}
    }
}

/// Stages the leaves and the resize that the desired state needs, and commits the plan once all
/// desired members have joined. The operator's next round retries any failure.
async fn change(shared: &Shared, map: &ClusterMap, desired: &DesiredState) {
    let staged = map.staged();
    for (node, member) in map.members() {
        let stays = desired.members.contains(node.as_str());
        let goes = staged.iter().any(|staged| staged.node == *node);
        if !stays && !goes && member.status == MemberStatus::Valid {
            stage(shared, node, Change::Leave).await;
        }
    }
    if staged.is_empty() && target_size(map) != desired.ring {
        let (partitions, n) = (desired.ring, COPIES);
        stage(shared, &shared.name, Change::Resize { partitions, n }).await;
    }
    let joined = |node: &&str| map.members().keys().any(|member| member.as_str() == *node);
    let plan = shared.cluster.map().and_then(|map| map.plan().ok());
    if let Some(plan) = plan.filter(|_| desired.members.iter().all(joined)) {
        drop(shared.cluster.propose(plan.commit()).await);
    }
}

/// The ring size, or the target size if a resize is under way.
fn target_size(map: &ClusterMap) -> u16 {
    let resize = map.resize().filter(|resize| resize.is_filling());
    resize.map_or(map.ring().size(), |resize| resize.to).get()
}

async fn stage(shared: &Shared, node: &NodeName, change: Change) {
    let node = node.clone();
    let staged = MapEvent::ChangeStaged(Staged { node, change });
    drop(shared.cluster.propose(staged).await);
}
