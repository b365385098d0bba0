//! Tests of nodes that restart with a lower SWIM incarnation than their peers remember, for example
//! because their data was lost or their clock was set back.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::task::AbortHandle;
use vnode_cluster::liveness::Liveness;
use vnode_cluster::net::TcpListener;
use vnode_cluster::peers::{Handlers, Peers};
use vnode_cluster::{Cluster, Founding};
use vnode_ring::{Addresses, HashId, RingSize};

use crate::nodes::{name, peers_in, until};

/// A running node with its failure detector. Dropping it stops the node.
struct Run {
    peers: Arc<Peers>,
    liveness: Arc<Liveness>,
    address: String,
    listener_task: AbortHandle,
    /// The number of packets received.
    received: Arc<Mutex<usize>>,
}

impl Drop for Run {
    fn drop(&mut self) {
        self.listener_task.abort();
    }
}

impl Run {
    async fn start(node: &str, incarnation: u64) -> Run {
        let (peers, gone) = peers_in(Some(crate::nodes::CLUSTER), node);
        let rng = SmallRng::seed_from_u64(incarnation);
        let liveness = Arc::new(Liveness::start(Arc::clone(&peers), gone, incarnation, rng));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let received = Arc::new(Mutex::new(0));
        let (detector, counts) = (Arc::clone(&liveness), Arc::clone(&received));
        let doors = Handlers {
            request: Arc::new(|_, body| Box::pin(async move { body })),
            message: Arc::new(move |_, packet| {
                *counts.lock().unwrap() += 1;
                detector.hear(packet);
            }),
            connection: Arc::new(|_, _| {}),
        };
        let listener_task = tokio::spawn(Arc::clone(&peers).serve(listener, doors)).abort_handle();
        Run {
            peers,
            liveness,
            address,
            listener_task,
            received,
        }
    }

    fn sees(&self, node: &str) -> bool {
        self.liveness.sight().borrow().up.contains(&name(node))
    }
}

/// Gives every node the addresses of all others.
fn introduce(runs: &BTreeMap<&str, Run>) {
    for run in runs.values() {
        for (node, other) in runs {
            run.peers.set_address(&name(node), &other.address);
        }
    }
}

async fn until_all_see_all(runs: &BTreeMap<&str, Run>) {
    until("all nodes see each other as up", async || {
        runs.values()
            .all(|run| runs.keys().all(|node| run.sees(node)))
    })
    .await;
}

/// Starts nodes a, b and c, with c at `incarnation`, and then makes c leave. Returns a and b, which
/// remember c's incarnation.
async fn peers_remembering(incarnation: u64) -> BTreeMap<&'static str, Run> {
    let mut runs = BTreeMap::new();
    for (node, incarnation) in [("a", 7), ("b", 7), ("c", incarnation)] {
        runs.insert(node, Run::start(node, incarnation).await);
    }
    introduce(&runs);
    until_all_see_all(&runs).await;
    runs["c"].liveness.leave().await;
    runs.remove("c");
    until("c is seen as down", async || {
        runs.values().all(|run| !run.sees("c"))
    })
    .await;
    runs
}

/// Restarts c, and checks that all nodes soon see it as up, without a flood of packets.
async fn comes_back(mut runs: BTreeMap<&'static str, Run>, incarnation: u64) {
    runs.insert("c", Run::start("c", incarnation).await);
    introduce(&runs);
    until_all_see_all(&runs).await;
    let received = *runs["c"].received.lock().unwrap();
    assert!(received < 2000, "{received} packets");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_rejoins_with_a_lower_incarnation_than_peers_remember() {
    comes_back(peers_remembering(1 << 30).await, (1 << 30) - (1 << 20)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_seen_as_up_after_restarting_with_its_clock_set_back_a_day() {
    let day = (24 * 60 * 60 * 1000) << 20;
    comes_back(peers_remembering(40 * day).await, 39 * day).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_rejoins_when_only_some_peers_remember_a_higher_swim_incarnation_for_it() {
    let mut runs = peers_remembering(1 << 30).await;
    for node in ["d", "e", "f", "g", "h", "i"] {
        runs.insert(node, Run::start(node, 7).await);
    }
    introduce(&runs);
    until_all_see_all(&runs).await;
    comes_back(runs, (1 << 30) - (1 << 20)).await;
}

#[tokio::test]
async fn swim_incarnation_rises_on_restart_even_after_disk_loss_or_a_clock_rollback() {
    let (disk, lost) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let now_ms = 1_700_000_000_000;
    let before = open(disk.path()).await;
    let mut last = 0;
    for start in 0..4 {
        let next = before.next_incarnation(now_ms + start).unwrap();
        assert!(next > last, "start {start}");
        last = next;
    }
    let anew = open(lost.path()).await;
    assert!(anew.next_incarnation(now_ms + 5000).unwrap() > last);
    // If the clock was set back, the stored incarnation is used.
    assert!(before.next_incarnation(now_ms - 5000).unwrap() > last);
}

async fn open(directory: &Path) -> Arc<Cluster> {
    let founding = Founding {
        name: name("c"),
        addresses: Addresses::default(),
        guests: BTreeMap::new(),
        location: None,
        n: 3,
        replicas: BTreeMap::new(),
        ring: (RingSize::new(8).unwrap(), HashId::V1),
        tls: None,
    };
    let rng = SmallRng::seed_from_u64(1);
    let opened = Cluster::open(directory.to_path_buf(), founding, rng).await;
    opened.unwrap().0
}
