//! One node of the simulation, and the operator who works at it.

use std::collections::BTreeSet;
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
use vnode_server::node::{Addresses, Shared, inspect, simulated};
use vnode_store::Simulated;
use vnode_wasm::Guest;

use crate::disk::{self, DiskStore};
use crate::{board, deploys};

/// The nodes of every simulation.
pub(crate) const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
/// What they serve.
pub(crate) const SERVICES: [&str; 2] = ["kv", "counter"];
/// Partitions of the ring in the beginning.
pub(crate) const RING: u16 = 16;
/// Copies of each range.
pub(crate) const COPIES: u16 = 3;
/// Where nodes listen for each other.
const PEER: u16 = 7100;
/// Where nodes listen for clients.
pub(crate) const RESP: u16 = 7300;
/// The date of the beginning, milliseconds since 1970.
const BEGINNING: u64 = 1_800_000_000_000;
/// How often the operator looks whether the cluster is what it is to be.
const OPERATE_EVERY: Duration = Duration::from_millis(300);
/// For how long rows are kept where they were handed over.
const RETENTION: Duration = Duration::from_millis(300);
/// How long a sync takes at most, milliseconds.
const SYNC_MS_MAX: u64 = 8;

/// What the cluster is to be. The operator works at whatever node is up, and goes on until it is.
#[derive(Clone)]
pub(crate) struct Wish {
    pub(crate) members: BTreeSet<&'static str>,
    /// Partitions of the ring.
    pub(crate) ring: u16,
    /// How far the operator is to take the story of [`deploys`].
    pub(crate) deploys: deploys::Goal,
}

/// What a node is whenever it starts.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) name: &'static str,
    pub(crate) number: u64,
    pub(crate) seed: u64,
    pub(crate) path: PathBuf,
    pub(crate) disk: disk::Shared,
    /// How far its clock is off, milliseconds.
    pub(crate) clock: Arc<AtomicI64>,
    pub(crate) served: Served,
    pub(crate) board: board::Shared,
    pub(crate) wish: Arc<Mutex<Wish>>,
}

/// What nodes serve.
#[derive(Clone)]
pub(crate) struct Served {
    pub(crate) guests: Vec<Arc<Guest>>,
    /// Those of every service.
    settings: ServiceSettings,
    /// The mode in which they are first deployed, unless their guests decide.
    pub(crate) consistency: Option<Consistency>,
    /// What the operator can deploy.
    pub(crate) components: Vec<deploys::Component>,
    /// Guests that a node runs once its cluster has them.
    fetched: Vec<Arc<Guest>>,
    /// Partitions of a new ring.
    pub(crate) ring: u16,
    dead_node_timeout: Duration,
}

impl Served {
    /// The guests, compiled once for all nodes and seeds of a process.
    pub(crate) fn new(settings: ServiceSettings) -> Served {
        Served::of(&SERVICES.map(GuestSource::parse), settings)
    }

    /// The same with other guests.
    pub(crate) fn of(sources: &[GuestSource], settings: ServiceSettings) -> Served {
        crate::init();
        let load = |source| inspect(&Config::default(), source).unwrap();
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

    /// The same, but for even seeds a node counts as dead within most faults. It then returns while
    /// its copies are being restored elsewhere, or afterwards.
    pub(crate) fn for_storm(&self, seed: u64) -> Served {
        let mut served = self.clone();
        if seed.is_multiple_of(2) {
            served.dead_node_timeout = Duration::from_millis(500);
        }
        served
    }

    /// The same for a node that starts without guests.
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

/// A run of the node, which ends when it is no member of its cluster any more.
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
        let wish = Arc::clone(&setup.wish);
        let components = setup.served.components.clone();
        if !components.is_empty() {
            tokio::task::spawn_local(deploys::operate(
                Arc::clone(shared),
                Arc::clone(&wish),
                components,
            ));
        }
        tokio::task::spawn_local(operate(setup.name, Arc::clone(shared), wish));
    };
    let deployable = setup
        .served
        .components
        .iter()
        .map(|(guest, _)| Arc::clone(guest));
    let deployable = deployable.chain(setup.served.fetched.iter().cloned());
    simulated::run_with(parts, deployable.collect(), ready).await?;
    setup.board.lock().unwrap().leaves(setup.name);
    Ok(())
}

/// A disk as its node knows it.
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

/// Brings what was written to disk, again and again.
async fn sync(disk: disk::Shared, mut rng: SmallRng) {
    loop {
        sleep(Duration::from_millis(rng.random_range(1..=SYNC_MS_MAX))).await;
        let mut disk = disk.lock().unwrap();
        if !disk.is_stalled {
            disk.sync();
        }
    }
}

/// Brings the cluster to what it is to be, as far as that can be done at this node.
async fn operate(name: &'static str, shared: Arc<Shared>, wish: Arc<Mutex<Wish>>) {
    loop {
        let wish = wish.lock().unwrap().clone();
        if let Some(map) = shared.cluster.map() {
            let decides = shared.cluster.claimant().as_ref() == Some(&shared.name);
            match map.members().len() {
                1 => join(name, &shared, &wish).await,
                _ if decides => change(&shared, &map, &wish).await,
                _ => {}
            }
        }
        sleep(OPERATE_EVERY).await;
    }
}

/// Joins the first node of the others, if this one is to be a member.
async fn join(name: &str, shared: &Shared, wish: &Wish) {
    let first = wish.members.first().filter(|first| **first != name);
    let Some(first) = first.filter(|_| wish.members.contains(name)) else {
        return;
    };
    let (address, has_rows) = (format!("{first}:{PEER}"), has_rows(shared.runtime()));
    match shared.cluster.join(&address, has_rows).await {
        // The map comes in a moment.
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

/// Stages what is missing, and commits it when all is staged. What does not come about now is tried again.
async fn change(shared: &Shared, map: &ClusterMap, wish: &Wish) {
    let staged = map.staged();
    for (node, member) in map.members() {
        let stays = wish.members.contains(node.as_str());
        let goes = staged.iter().any(|staged| staged.node == *node);
        if !stays && !goes && member.status == MemberStatus::Valid {
            stage(shared, node, Change::Leave).await;
        }
    }
    if staged.is_empty() && size_to_be(map) != wish.ring {
        let (partitions, n) = (wish.ring, COPIES);
        stage(shared, &shared.name, Change::Resize { partitions, n }).await;
    }
    let joined = |node: &&str| map.members().keys().any(|member| member.as_str() == *node);
    let plan = shared.cluster.map().and_then(|map| map.plan().ok());
    if let Some(plan) = plan.filter(|_| wish.members.iter().all(joined)) {
        drop(shared.cluster.propose(plan.commit()).await);
    }
}

/// The size of the ring, or the one after the resize under way.
fn size_to_be(map: &ClusterMap) -> u16 {
    let resize = map.resize().filter(|resize| resize.is_filling());
    resize.map_or(map.ring().size(), |resize| resize.to).get()
}

async fn stage(shared: &Shared, node: &NodeName, change: Change) {
    let node = node.clone();
    let staged = MapEvent::ChangeStaged(Staged { node, change });
    drop(shared.cluster.propose(staged).await);
}
