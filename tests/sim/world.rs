//! The simulated network with its nodes and clients, and the methods that inject faults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use tests::checkers::{Convergence, Judgement, Recorder, Verdict};
use tests::nemesis::Fault;
use tests::workload::Plan;
use turmoil::{Builder, Sim};
use vnode_cluster::raft::runtime;
use vnode_ring::ClusterMap;

use crate::board::{self, Board};
use crate::book;
use crate::client::{self, Run};
use crate::copies;
use crate::deaths::{Deaths, Trap};
use crate::deploys;
use crate::disk::{self, Disk};
use crate::judge;
use crate::links::{Links, State};
use crate::node::{self, DesiredState, NODES, Served, Setup};

/// The time allowed for a cluster to form.
const FORM_WITHIN: Duration = Duration::from_secs(60);
/// The maximum latency of a healthy link.
const LATENCY_MAX: Duration = Duration::from_millis(8);
/// The time limit for a client to finish one workload iteration, which may need a new connection
/// and two commands.
const TURN_WITHIN: Duration = Duration::from_secs(10);
/// The interval at which the copies of strong ranges are compared.
const COMPARE_EVERY_MS: u128 = 100;
/// The names of the clients.
const CLIENT_NAMES: [&str; 10] = ["c0", "c1", "c2", "c3", "c4", "c5", "c6", "c7", "c8", "c9"];

/// One simulation run: its nodes, clients, disks, clocks and network links.
pub(crate) struct World {
    pub(crate) sim: Sim<'static>,
    pub(crate) seed: u64,
    pub(crate) board: board::Shared,
    pub(crate) run: Arc<Run>,
    pub(crate) book: book::Shared,
    desired: Arc<Mutex<DesiredState>>,
    pub(crate) deaths: Rc<Deaths>,
    disks: BTreeMap<&'static str, disk::Shared>,
    clocks: BTreeMap<&'static str, Arc<AtomicI64>>,
    links: Links,
    machines: Vec<&'static str>,
    /// Machines that are powered off, so all their traffic is dropped.
    off: BTreeSet<&'static str>,
    paused: BTreeSet<&'static str>,
    cuts: BTreeMap<(&'static str, &'static str), State>,
    /// Nodes that crashed at a failpoint and have not been restarted.
    pub(crate) died: Vec<&'static str>,
    /// The parent of the directories in which the nodes store their cluster state.
    directory: TempDir,
}

/// A snapshot of a node's files and rows.
pub(crate) struct Backup {
    files: TempDir,
    rows: BTreeMap<disk::Place, disk::Rows>,
}

/// Creates a temporary directory. Uses `/dev/shm` if possible, because disk I/O is the only thing
/// that a simulation waits for in real time.
pub(crate) fn directory() -> TempDir {
    let memory = Path::new("/dev/shm");
    let directory = match memory.is_dir() {
        true => tempfile::tempdir_in(memory),
        false => tempfile::tempdir(),
    };
    directory.unwrap()
}

/// The name of the node with this number, counted from 1.
fn name(number: u32) -> &'static str {
    NODES[number as usize - 1]
}

impl Drop for World {
    fn drop(&mut self) {
        runtime::seed_this_thread(None);
        Deaths::end();
        let mut board = match self.board.lock() {
            Ok(board) => board,
            Err(poisoned) => poisoned.into_inner(),
        };
        if std::thread::panicking() {
            println!("{}\nseed {}", board.trace.join("\n"), self.seed);
        }
        board.live.clear();
    }
}

impl World {
    /// Creates all simulated nodes. `members` names the nodes that should form a cluster.
    pub(crate) fn new(seed: u64, served: &Served, members: &[&'static str]) -> World {
        crate::init();
        runtime::seed_this_thread(Some(seed));
        let mut sim = Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(100_000))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(LATENCY_MAX)
            .tick_duration(Duration::from_millis(1))
            .tcp_capacity(1 << 16)
            .enable_random_order()
            .build();
        let (board, directory) = (board::Shared::default(), directory());
        let book = book::Shared::default();
        let desired = Arc::new(Mutex::new(DesiredState {
            members: members.iter().copied().collect(),
            ring: node::RING,
            deploys: deploys::Goal::default(),
        }));
        let (mut disks, mut clocks) = (BTreeMap::new(), BTreeMap::new());
        for (number, name) in (1..).zip(NODES) {
            let disk = Disk::new(seed * 10 + number, Arc::clone(&book));
            let clock = Arc::new(AtomicI64::new(0));
            disks.insert(name, Arc::clone(&disk));
            clocks.insert(name, Arc::clone(&clock));
            let setup = Setup {
                name,
                number,
                seed,
                path: directory.path().join(name),
                disk,
                clock,
                served: served.clone(),
                board: Arc::clone(&board),
                desired: Arc::clone(&desired),
            };
            sim.host(name, move || node::run(setup.clone()));
        }
        let deaths = Deaths::watch(&board, &disks, directory.path());
        let run = Run {
            seed,
            entry_nodes: Mutex::new(members.to_vec()),
            recorder: Recorder::new(),
            stop: AtomicBool::new(false),
            ended: AtomicUsize::new(0),
        };
        World {
            sim,
            seed,
            board,
            run: Arc::new(run),
            book,
            desired,
            deaths,
            disks,
            clocks,
            links: Links::default(),
            machines: NODES.to_vec(),
            off: BTreeSet::new(),
            paused: BTreeSet::new(),
            cuts: BTreeMap::new(),
            died: Vec::new(),
            directory,
        }
    }

    /// Creates the nodes and runs until `members` have formed a settled cluster.
    pub(crate) fn formed(seed: u64, served: &Served, members: &[&'static str]) -> World {
        let mut world = World::new(seed, served, members);
        world.until(
            "the cluster to form",
            FORM_WITHIN,
            World::is_settled_as_desired,
        );
        world
    }

    /// Sets the membership that the simulated operator tries to reach.
    pub(crate) fn set_members(&self, members: &[&'static str]) {
        self.note(&format!("desired members: {members:?}"));
        self.desired.lock().unwrap().members = members.iter().copied().collect();
    }

    /// Sets the simulated operator's target ring size.
    pub(crate) fn set_ring_size(&self, ring: u16) {
        self.note(&format!("desired ring size: {ring}"));
        self.desired.lock().unwrap().ring = ring;
    }

    /// Sets the operator's deployment goal.
    pub(crate) fn set_deploy_goal(&self, goal: deploys::Goal) {
        self.note(&format!("deploy goal: {goal:?}"));
        self.desired.lock().unwrap().deploys = goal;
    }

    /// Whether a node is a cluster member. Consults the newest cluster map among the nodes that the
    /// test wants in the cluster.
    pub(crate) fn is_member(&self, node: &str) -> bool {
        let board = self.board();
        let maps = self
            .members()
            .into_iter()
            .filter_map(|node| board.map(node));
        let newest = maps.max_by_key(|map| (map.members().len() > 1, map.epoch()));
        newest.is_some_and(|map| map.members().keys().any(|member| member.as_str() == node))
    }

    /// Returns a node that accepts clients and is in the simulated operator's desired member list.
    pub(crate) fn entry_node(&self) -> &'static str {
        let members = self.members();
        let entry_nodes = self.run.entry_nodes.lock().unwrap();
        let mut entry_nodes = entry_nodes
            .iter()
            .filter(|entry_node| members.contains(entry_node));
        entry_nodes.next_back().unwrap()
    }

    fn members(&self) -> Vec<&'static str> {
        self.desired
            .lock()
            .unwrap()
            .members
            .iter()
            .copied()
            .collect()
    }

    /// Whether every member has the desired ring size and no resize in progress.
    pub(crate) fn has_desired_ring(&self) -> bool {
        let (board, desired) = (self.board(), self.desired.lock().unwrap().clone());
        let has = |map: Arc<ClusterMap>| {
            map.resize().is_none() && map.ring().size().get() == desired.ring
        };
        desired
            .members
            .iter()
            .all(|node| board.map(node).is_some_and(has))
    }

    /// Whether the cluster has reached the desired state. All desired members must see each other
    /// as up, have the same map, and own partitions. No transfer or resize may be pending.
    pub(crate) fn is_settled_as_desired(&self) -> bool {
        if !self.has_desired_ring() {
            return false;
        }
        let board = self.board();
        let desired = self.desired.lock().unwrap().clone();
        let members = &desired.members;
        let whole = |node: &&'static str| {
            let view = board.live.get(node).map(|live| live.runtime().view());
            view.is_some_and(|view| {
                let (map, ring) = (view.map(), view.ring());
                let owns = |node: &&str| ring.owners().iter().any(|owner| owner.as_str() == *node);
                let all_up = view.nodes().iter().all(|other| view.is_up(other));
                let settled = map.transfers().is_empty() && members.iter().all(owns);
                view.nodes().len() == members.len() && all_up && settled
            })
        };
        let epoch = |node: &&'static str| board.map(node).map(|map| map.epoch());
        let first = members.first().and_then(epoch);
        members
            .iter()
            .all(|node| whole(node) && epoch(node) == first)
    }

    /// Stops the clients and waits for their requests in progress to finish.
    pub(crate) fn stop_clients(&mut self) {
        self.run.stop.store(true, Ordering::Relaxed);
        self.until("the clients to stop", TURN_WITHIN, |world| {
            world.run.ended.load(Ordering::Relaxed) == CLIENT_NAMES.len()
        });
    }

    /// Starts all clients, assigning the plans round-robin.
    pub(crate) fn start_clients(&mut self, plans: &[Plan]) {
        let plans = plans.iter().cycle().cloned();
        for ((number, name), plan) in (0..).zip(CLIENT_NAMES).zip(plans) {
            let run = Arc::clone(&self.run);
            self.sim.client(name, client::run(run, plan, number));
            self.machines.push(name);
        }
    }

    /// Starts one more client.
    pub(crate) fn start_client(
        &mut self,
        name: &'static str,
        client: impl Future<Output = turmoil::Result> + 'static,
    ) {
        self.sim.client(name, client);
        self.machines.push(name);
    }

    pub(crate) fn board(&self) -> std::sync::MutexGuard<'_, Board> {
        self.board.lock().unwrap()
    }

    pub(crate) fn note(&self, what: &str) {
        self.board().note("test", what);
    }

    pub(crate) fn step(&mut self) {
        self.sim.step().unwrap();
        if let Some(node) = self.deaths.take_dead() {
            let machine_too = self.sim.elapsed().as_millis() % 2 == 0;
            self.crash(node, machine_too);
            self.deaths.roll_back_directory(node);
            self.died.push(node);
        }
        let mut board = self.board();
        board.at = self.sim.elapsed().as_millis();
        board.check_maps();
        board.assert_single_owner();
        if board.at.is_multiple_of(COMPARE_EVERY_MS)
            && let Some(map) = NODES
                .iter()
                .filter_map(|node| board.map(node))
                .max_by_key(|map| map.epoch())
            && !map.groups().is_empty()
        {
            copies::assert_equal(map.ring().size(), &self.disks);
        }
        let gone = std::mem::take(&mut board.gone);
        let repairing = std::mem::take(&mut board.repairing);
        drop(board);
        for node in gone {
            self.crash(node, false);
        }
        for node in repairing {
            self.crash(node, false);
            self.start(node);
        }
    }

    /// Arms a failpoint that crashes a node.
    pub(crate) fn arm(&self, trap: Trap) {
        self.deaths.arm(trap, &self.machines);
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.sim.elapsed() + time;
        while self.sim.elapsed() < end {
            self.step();
        }
    }

    pub(crate) fn until(&mut self, what: &str, within: Duration, holds: impl Fn(&World) -> bool) {
        let end = self.sim.elapsed() + within;
        while !holds(self) {
            assert!(self.sim.elapsed() < end, "timed out waiting for {what}");
            self.step();
        }
    }

    /// Applies one step of a fault schedule.
    pub(crate) fn inject(&mut self, fault: Fault, held: bool) {
        self.note(&fault.to_string());
        let cut = if held { State::Held } else { State::Lost };
        match fault {
            Fault::Kill { node } => return self.crash(name(node), held),
            Fault::Restart { node } => return self.start(name(node)),
            Fault::Pause { node } => drop(self.paused.insert(name(node))),
            Fault::Resume { node } => drop(self.paused.remove(name(node))),
            Fault::Cut { one, other } => {
                let (one, other) = (name(one), name(other));
                self.cuts.insert((one, other), cut);
                self.cuts.insert((other, one), cut);
            }
            Fault::CutOneWay { from, to } => {
                self.cuts.insert((name(from), name(to)), State::Lost);
            }
            Fault::Heal { one, other } => {
                let (one, other) = (name(one), name(other));
                self.cuts.remove(&(one, other));
                self.cuts.remove(&(other, one));
            }
            Fault::ClockStep { node, by_ms } => {
                self.clocks[name(node)].fetch_add(by_ms, Ordering::Relaxed);
            }
        }
        self.set_links();
    }

    fn set_links(&mut self) {
        let (off, paused, cuts) = (&self.off, &self.paused, &self.cuts);
        self.links.set(&self.sim, &self.machines, |from, to| {
            let is = |set: &BTreeSet<&'static str>| set.contains(from) || set.contains(to);
            match () {
                () if is(off) => State::Lost,
                () if is(paused) => State::Held,
                () => cuts.get(&(from, to)).copied().unwrap_or_default(),
            }
        });
    }

    /// Crashes a node. Its machine then refuses connections, or drops all packets if `machine_too`
    /// is set.
    ///
    /// The node's links are cut first to keep the run deterministic: a crash closes connections in
    /// an order that the seed does not control.
    fn crash(&mut self, node: &'static str, machine_too: bool) {
        self.off.insert(node);
        self.set_links();
        let live = self.board().dies(node);
        drop(live);
        self.sim.crash(node);
        self.disks[node].lock().unwrap().crash();
        if !machine_too {
            self.off.remove(node);
            self.set_links();
        }
    }

    pub(crate) fn start(&mut self, node: &'static str) {
        self.off.remove(node);
        self.set_links();
        self.sim.bounce(node);
    }

    /// Stalls or resumes a node's disk.
    pub(crate) fn stall_disk(&self, node: u32, is_stalled: bool) {
        self.note(&format!("the disk of {node} is stalled: {is_stalled}"));
        self.disks[name(node)].lock().unwrap().is_stalled = is_stalled;
    }

    /// Makes some of a node's rows unreadable.
    pub(crate) fn damage_disk(&self, node: u32) {
        self.note(&format!("the disk of {node} is damaged"));
        self.disks[name(node)].lock().unwrap().damage();
    }

    /// Whether a node has unreadable rows.
    pub(crate) fn is_damaged(&self, node: u32) -> bool {
        !self.disks[name(node)].lock().unwrap().damaged().is_empty()
    }

    /// A snapshot of a node's data directory and rows.
    pub(crate) fn back_up(&self, node: u32) -> Backup {
        let files = directory();
        tests::copy(
            &self.directory.path().join(name(node)),
            &files.path().join("data"),
        );
        let rows = self.disks[name(node)].lock().unwrap().places.clone();
        Backup { files, rows }
    }

    /// Replaces the data of a killed node with `backup`, or wipes it if `backup` is `None`.
    pub(crate) fn replace_disk(&self, node: u32, backup: Option<Backup>) {
        self.note(&format!(
            "the disk of {node} is replaced, from a backup: {}",
            backup.is_some()
        ));
        let path = self.directory.path().join(name(node));
        std::fs::remove_dir_all(&path).unwrap();
        let places = &mut self.disks[name(node)].lock().unwrap().places;
        places.clear();
        if let Some(Backup { files, rows }) = backup {
            tests::copy(&files.path().join("data"), &path);
            *places = rows;
            self.board().restores(name(node));
        }
    }

    /// Checks whether the nodes' data has converged.
    pub(crate) fn convergence(&self) -> Convergence {
        let board = self.board();
        let members = self.members();
        let maps = members
            .iter()
            .filter_map(|node| Some((*node, board.map(node)?)));
        let maps: BTreeMap<_, _> = maps.collect();
        let disks: BTreeMap<_, _> = NODES
            .map(|node| (node, self.disks[node].lock().unwrap()))
            .into();
        let snapshots = maps
            .iter()
            .map(|(node, map)| (*node, (&**map, &*disks[node])));
        let desired = self.desired.lock().unwrap();
        judge::converged(&desired, &snapshots.collect())
    }

    /// Runs until the nodes converge, and returns the time elapsed since `healed`. Panics if that
    /// time reaches `within`.
    pub(crate) fn converge(&mut self, healed: Duration, within: Duration) -> Duration {
        loop {
            let verdict = self.convergence();
            let took = self.sim.elapsed() - healed;
            if verdict.judgement() == Judgement::Holds {
                return took;
            }
            assert!(took < within, "{verdict}\n{}", verdict.explanation());
            self.run_for(Duration::from_millis(50));
        }
    }

    /// The number of row changes lost in crashes.
    pub(crate) fn rows_lost(&self) -> usize {
        self.disks
            .values()
            .map(|disk| disk.lock().unwrap().lost)
            .sum()
    }
}
