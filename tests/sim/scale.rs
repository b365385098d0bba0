//! Measures a large cluster: the time to form, the idle traffic, and how it gets through a crash.
//! `make scale` runs 32 nodes, and prints the figures for `host/docs/reference/performance.md`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use tests::resp::Reply;
use tokio::task::JoinSet;
use turmoil::{Builder, Protocol, Segment, Sim};
use vnode_cluster::raft::runtime;
use vnode_config::{GuestSource, ServiceSettings};
use vnode_ring::View;

use crate::client::Connection;
use crate::disk::Disk;
use crate::node::{self, DesiredState, Served, Setup};
use crate::{board, deploys, world};

/// The length of a simulation step. It is also the network latency, so every message takes exactly
/// one step.
const TICK: Duration = Duration::from_millis(5);
const WITHIN: Duration = Duration::from_secs(120);
const IDLE_FOR: Duration = Duration::from_secs(10);
const LOADED_FOR: Duration = Duration::from_secs(1);
/// The number of wallets of each client.
const WALLETS: usize = 8;

struct Fleet {
    sim: Sim<'static>,
    board: board::Shared,
    desired: Arc<Mutex<DesiredState>>,
    served: Served,
    /// The open connections of each node, inbound and outbound.
    connections: Arc<Mutex<BTreeMap<&'static str, usize>>>,
    directory: TempDir,
}

impl Fleet {
    fn new(guest: &str, ring: u16) -> Fleet {
        crate::init();
        runtime::seed_this_thread(Some(1));
        let sim = Builder::new()
            .rng_seed(1)
            .simulation_duration(10 * WITHIN)
            .min_message_latency(TICK)
            .max_message_latency(TICK)
            .tick_duration(TICK)
            .tcp_capacity(1 << 12)
            .build();
        let (file, directory) = (tests::guest(guest), world::directory());
        let source = GuestSource::parse(tests::arg(&file));
        let mut served = Served::of(&[source], ServiceSettings::default());
        served.ring = ring;
        // Write the guest component into the first node's directory, so that the other nodes can
        // fetch it. A simulated node does not store its guests by itself.
        let components = directory.path().join("n001/guests");
        std::fs::create_dir_all(&components).unwrap();
        let stored = components.join(format!("{}.wasm", served.guests[0].digest()));
        std::fs::copy(file, stored).unwrap();
        let desired = DesiredState {
            members: [].into(),
            ring,
            deploys: deploys::Goal::default(),
        };
        Fleet {
            sim,
            board: board::Shared::default(),
            desired: Arc::new(Mutex::new(desired)),
            served,
            connections: Arc::default(),
            directory,
        }
    }

    /// Starts a node that joins the first one, and gets its guest from the cluster.
    fn add(&mut self, number: u64) -> &'static str {
        let name: &'static str = format!("n{number:03}").leak();
        self.desired.lock().unwrap().members.insert(name);
        let setup = Setup {
            name,
            number,
            seed: 1,
            path: self.directory.path().join(name),
            disk: Disk::new(number, Default::default()),
            clock: Arc::default(),
            served: match number {
                1 => self.served.clone(),
                _ => self.served.fetching(),
            },
            board: Arc::clone(&self.board),
            desired: Arc::clone(&self.desired),
        };
        let connections = Arc::clone(&self.connections);
        self.sim.host(name, move || {
            let (setup, connections) = (setup.clone(), Arc::clone(&connections));
            async move {
                tokio::task::spawn_local(async move {
                    loop {
                        let open = turmoil::established_tcp_stream_count();
                        connections.lock().unwrap().insert(name, open);
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                });
                node::run(setup).await
            }
        });
        name
    }

    /// Runs until the number of nodes whose view satisfies `holds` equals `nodes`. Prints the time
    /// taken.
    fn until(&mut self, what: &str, nodes: usize, holds: impl Fn(&View) -> bool) {
        let begun = self.sim.elapsed();
        loop {
            let board = self.board.lock().unwrap();
            let views = board.live.values().map(|live| live.runtime().view());
            let agreeing = views.filter(|view| holds(view)).count();
            drop(board);
            let took = self.sim.elapsed() - begun;
            if agreeing == nodes {
                return println!("{what}: {took:.2?}");
            }
            assert!(took < WITHIN, "{what}: {agreeing} of {nodes} nodes");
            self.sim.step().unwrap();
        }
    }

    /// Runs for `time`, and returns each node's send rates: bytes per second and socket writes per
    /// second.
    fn traffic(&mut self, time: Duration) -> Vec<(u64, u64)> {
        let (end, mut sent) = (
            self.sim.elapsed() + time,
            BTreeMap::<IpAddr, (u64, u64)>::new(),
        );
        while self.sim.elapsed() < end {
            self.sim.step().unwrap();
            self.sim.links(|links| {
                for message in links.flatten() {
                    if let Protocol::Tcp(Segment::Data(_, bytes)) = message.protocol() {
                        let sum = sent.entry(message.pair().0.ip()).or_default();
                        *sum = (sum.0 + bytes.len() as u64, sum.1 + 1);
                    }
                }
            });
        }
        let per_second = |(bytes, writes)| (bytes / time.as_secs(), writes / time.as_secs());
        sent.into_values().map(per_second).collect()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        runtime::seed_this_thread(None);
        if let Ok(mut board) = self.board.lock() {
            board.live.clear();
        }
    }
}

/// Pays into a client's own wallets through `node` until `is_over`, and then once more into each.
/// Every balance must include all acknowledged deposits. Returns the number of those.
async fn deposit(node: &str, is_over: Rc<Cell<bool>>) -> u64 {
    let mut connection = Connection::open(node).await.unwrap();
    let (mut balances, mut acknowledged) = ([0; WALLETS], 0);
    loop {
        let is_last = is_over.get();
        for (number, balance) in balances.iter_mut().enumerate() {
            let wallet = format!("{node}-{number}");
            for attempts in 1.. {
                match connection.call(&["DEPOSIT", &wallet, "1"]).await {
                    failed @ (Err(_) | Ok(Reply::Error(_))) => {
                        assert!(attempts < 10, "{wallet}: {failed:?}");
                        connection = Connection::open(node).await.unwrap();
                    }
                    Ok(reply) => {
                        let added = reply.int() - *balance;
                        assert!((1..=attempts).contains(&added), "{wallet} grew by {added}");
                        (*balance, acknowledged) = (*balance + added, acknowledged + 1);
                        break;
                    }
                }
            }
        }
        if is_last {
            return acknowledged;
        }
    }
}

fn up(view: &View) -> usize {
    view.nodes()
        .iter()
        .filter(|node| view.is_seen(node))
        .count()
}

/// Whether the number of members that are up equals `nodes`, every member owns a partition, and no
/// transfer is pending.
fn is_settled(view: &View, nodes: usize) -> bool {
    let map = view.map();
    up(view) == nodes
        && map.transfers().is_empty()
        && view
            .nodes()
            .iter()
            .all(|node| view.ring().owners().contains(node))
}

/// Prints and returns the median and the maximum.
fn spread(what: &str, figures: impl Iterator<Item = u64>) -> (u64, u64) {
    let mut figures = Vec::from_iter(figures);
    figures.sort_unstable();
    let (median, most) = (figures[figures.len() / 2], figures[figures.len() - 1]);
    println!("{what}: median {median}, most {most}");
    (median, most)
}

/// Forms a cluster, checks its idle traffic, and crashes and restarts one node. `before_crash` gets
/// the names of the others.
fn form_and_crash(guest: &str, before_crash: impl FnOnce(&mut Fleet, Vec<&'static str>)) -> Fleet {
    let count = crate::number("SCALE_NODES", 12);
    let (nodes, peers) = (count as usize, count - 1);
    let mut fleet = Fleet::new(guest, (4 * count as u16).next_power_of_two());
    println!("{nodes} nodes, {} partitions", fleet.served.ring);
    let names = Vec::from_iter((1..count).map(|number| fleet.add(number)));
    let first = nodes - 1;
    fleet.until("all but one start and join", first, |view| {
        view.nodes().len() == first
    });
    fleet.until("their plan settles", first, |view| is_settled(view, first));
    let last = fleet.add(count);
    fleet.until("one more starts, joins and settles", nodes, |view| {
        is_settled(view, nodes)
    });

    fleet.traffic(IDLE_FOR / 2);
    let traffic = fleet.traffic(IDLE_FOR);
    let (bytes, _) = spread(
        "idle bytes per second and node",
        traffic.iter().map(|one| one.0),
    );
    spread(
        "idle writes per second and node",
        traffic.iter().map(|one| one.1),
    );
    let open = fleet.connections.lock().unwrap().clone().into_values();
    let (_, open) = spread("connections of a node", open.map(|open| open as u64));
    assert!(bytes < 4000 + 200 * peers);
    // Each peer accounts for at most four connections: a control link and a data link in each
    // direction.
    assert!(open <= 4 * peers);

    before_crash(&mut fleet, names);
    drop(fleet.board.lock().unwrap().dies(last));
    fleet.sim.crash(last);
    fleet.until("all see a crash", first, |view| up(view) == first);
    fleet.sim.bounce(last);
    fleet.until("all see the restart", nodes, |view| is_settled(view, nodes));
    fleet
}

#[test]
fn large_cluster_converges_and_idle_traffic_per_node_is_linear_in_the_peer_count() {
    form_and_crash("kv", |_, _| ());
}

#[test]
fn strong_service_in_a_large_cluster_loses_no_write_in_a_crash() {
    let is_over = Rc::new(Cell::new(false));
    let stop = Rc::clone(&is_over);
    let mut fleet = form_and_crash("wallet", |fleet, names| {
        fleet.sim.client("clients", async move {
            let mut clients = JoinSet::new();
            for node in names {
                clients.spawn_local(deposit(node, Rc::clone(&is_over)));
            }
            spread("deposits of a client", clients.join_all().await.into_iter());
            Ok(())
        });
        let traffic = fleet.traffic(LOADED_FOR);
        spread(
            "bytes per second and node under load",
            traffic.iter().map(|one| one.0),
        );
    });
    stop.set(true);
    fleet.sim.run().unwrap();
}
