//! Guest upgrades on a serving cluster: no command fails, no write is lost, and a bad version is
//! rolled back automatically.

mod backups;
mod bad;
mod crashes;
mod good;
mod guarded;
mod languages;
mod schemas;
mod services;
mod shadow;
mod versions;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use serde_json::Value;
use tests::resp::{Client, Reply};
use tests::{Cluster, Node, eventually};

/// The number of accounts per load client.
const ACCOUNTS: usize = 20;

const NO_LATENCY_GATES: &[&str] = &[
    "--rollout-p99-percent",
    "1000000",
    "--rollout-time-percent",
    "1000000",
];

fn guest(variant: &str) -> String {
    tests::guest(variant).display().to_string()
}

/// Writes a copy of the `kv` guest with an extra custom section: the same code, but a new version.
fn another_kv(folder: &Path) -> String {
    let file = folder.join("kv.wasm");
    let mut bytes = fs::read(guest("kv")).expect("the file is readable");
    bytes.extend_from_slice(b"\0\x05\x04demo");
    fs::write(&file, bytes).expect("the component is written");
    file.display().to_string()
}

/// Starts `count` nodes that serve the first version of the `clerk` guest, with extra `flags`.
fn cluster(count: usize, flags: &[&str]) -> Cluster {
    let one = guest("clerk");
    // Disable the latency gates, which machine load could trigger, unless the test sets them
    // itself.
    let sets_latency_gates =
        flags.contains(&"--rollout-p99-percent") || flags.contains(&"--rollout-time-percent");
    let gate_flags = if sets_latency_gates {
        &[][..]
    } else {
        NO_LATENCY_GATES
    };
    let flags = [&["--vnode", &one], gate_flags, flags].concat();
    if count == 1 {
        return Cluster::apart(1, &flags);
    }
    let cluster = Cluster::of(count, &flags);
    cluster.seated();
    cluster
}

/// The `clerk` service's current rollout.
fn rollout(node: &Node) -> Value {
    node.json("/v1/services/clerk/rollouts/current")
}

/// Waits until the rollout is done, and fails if it is rolled back.
fn done(node: &Node) {
    eventually("the rollout to be done", || {
        let rollout = rollout(node);
        assert_ne!(rollout["state"], "rolled-back", "{rollout}");
        (rollout["state"] == "done").then_some(())
    });
}

/// The number of partitions assigned to each guest version, according to one node.
fn running(node: &Node) -> BTreeMap<String, u64> {
    let services = node.json("/v1/services");
    let mut services = services["services"]
        .as_array()
        .expect("the JSON field is an array")
        .iter();
    let clerk = services.find(|service| service["name"] == "clerk");
    let running = clerk.expect("the clerk service is listed")["versions"]["running"].clone();
    serde_json::from_value(running).expect("`running` maps versions to counts")
}

/// Upgrades all partitions to `variant` at once, with soak time `soak`. Returns the CLI's output.
fn replace_at_once(node: &Node, variant: &str, soak: &str) -> String {
    let file = guest(variant);
    let how = ["--all-at-once", "--soak", soak, "--wait"];
    node.must(&[&["guest", "upgrade", "clerk", &file][..], &how].concat())
}

/// Rolls out the second version. The rollout allows the two versions' replies to `WHO` to differ,
/// so clients get the new version's reply.
fn upgrade_to_second_version(node: &Node) -> String {
    let how = ["--expect-divergence=WHO", "--soak", "0s", "--wait"];
    node.must(
        &[
            &["guest", "upgrade", "clerk", &guest("clerk-two")][..],
            &how,
        ]
        .concat(),
    )
}

/// Waits until every `clerk` vnode on these nodes runs `version`.
fn await_version<'a>(nodes: impl Iterator<Item = &'a Node>, version: &str) {
    await_service_version(nodes, "clerk", version);
}

/// Waits until every vnode of `service` on these nodes runs `version`.
pub(crate) fn await_service_version<'a>(
    nodes: impl Iterator<Item = &'a Node>,
    service: &str,
    version: &str,
) {
    for node in nodes {
        eventually(&format!("{} to run {version}", node.name), || {
            let vnodes = node.json("/v1/vnodes");
            let vnodes = vnodes["vnodes"].as_array()?.iter();
            let mut vnodes = vnodes.filter(|vnode| vnode["service"] == service);
            vnodes
                .all(|vnode| vnode["version"] == version)
                .then_some(())
        });
    }
}

/// A background client that increments its own accounts and verifies every reply.
struct LoadClient {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    thread: JoinHandle<Vec<i64>>,
}

impl LoadClient {
    /// Starts a client of the node at `address`, with accounts prefixed by `name`.
    fn at(address: SocketAddr, name: String) -> LoadClient {
        let (stop, done) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicU64::new(0)),
        );
        let (stopped, counted) = (Arc::clone(&stop), Arc::clone(&done));
        let thread = std::thread::spawn(move || {
            let stream =
                std::net::TcpStream::connect(address).expect("the node accepts connections");
            let mut client = Client::new(stream);
            let mut accounts = vec![0_i64; ACCOUNTS];
            while !stopped.load(Ordering::Relaxed) {
                for (n, account) in accounts.iter_mut().enumerate() {
                    let reply = client.run(&format!("ADD {name}-{n} 1"));
                    assert_eq!(reply, Reply::Int(*account + 1), "{name}-{n}");
                    *account += 1;
                    let reply = client.run(&format!("BALANCE {name}-{n}"));
                    assert_eq!(reply, Reply::Int(*account), "{name}-{n}");
                    counted.fetch_add(2, Ordering::Relaxed);
                }
            }
            accounts
        });
        LoadClient { stop, done, thread }
    }

    fn count(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// Waits until the client has completed `more` further commands.
    fn await_progress(&self, more: u64) {
        let wanted = self.count() + more;
        eventually("a load client to complete more commands", || {
            (self.count() >= wanted).then_some(())
        });
    }

    /// Stops the client and returns the sum of its accounts.
    fn finish(self) -> i64 {
        self.stop.store(true, Ordering::Relaxed);
        let accounts = self
            .thread
            .join()
            .expect("the load client got only correct replies");
        accounts.iter().sum()
    }
}

/// Starts `each` load clients on every node.
fn load_clients(cluster: &Cluster, each: usize) -> Vec<LoadClient> {
    let nodes = cluster.nodes();
    let at =
        nodes.flat_map(|node| (0..each).map(move |n| (node.resp, format!("{}-{n}", node.name))));
    at.map(|(address, name)| LoadClient::at(address, name))
        .collect()
}

/// Stops the clients, and asserts that every node's `TOTAL` equals the sum of their accounts.
fn assert_total(cluster: &Cluster, load_clients: Vec<LoadClient>) {
    let counted: i64 = load_clients.into_iter().map(LoadClient::finish).sum();
    for node in cluster.alive() {
        assert_eq!(
            node.client().run("TOTAL"),
            Reply::Int(counted),
            "at {}",
            node.name
        );
    }
}
