//! Strong services on real nodes: commands on one tag stay linearizable under any fault.

mod causal;
mod conversion;
mod dead_nodes;
mod failover;
mod membership;
pub(crate) mod nemesis;
mod operations;
mod resizing;
mod tokens;
mod transactions;

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::thread::JoinHandle;
use std::time::Duration;

use tests::checkers::{Serial, Verdict};
use tests::dice::Dice;
use tests::resp::{Client, Reply};
use tests::workload::vaults::{Calls, VaultClient};
use tests::{Cluster, Node, eventually};

/// Flags for a small ring, with rollout thresholds so high that a busy machine cannot cause a
/// rollback.
pub(crate) const SMALL: &[&str] = &[
    "--ring-size",
    "16",
    "--rollout-p99-percent",
    "1000000",
    "--rollout-time-percent",
    "1000000",
];
/// The client read timeout, longer than the request timeout of test nodes.
const REPLY_WITHIN: Duration = Duration::from_secs(30);
/// Pause between the commands of a client, so that clients leave the nodes some CPU time.
pub(crate) const PACE: Duration = Duration::from_millis(2);

/// Deploys a guest under its own name, with these flags.
pub(crate) fn deploy(node: &Node, guest: &str, flags: &[&str]) -> String {
    let file = tests::guest(guest);
    node.must(&[&["service", "deploy", tests::arg(&file)], flags].concat())
}

/// Deploys the `vault` guest as a strong service, and waits until all its copies are in sync.
fn deploy_vault(cluster: &Cluster) {
    deploy(cluster.node(1), "vault", &["--consistency", "strong"]);
    await_in_sync(cluster);
}

/// Starts a cluster that runs `vault` as a strong service.
fn vaults(nodes: usize) -> Cluster {
    vaults_with(nodes, SMALL)
}

fn vaults_with(nodes: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::of(nodes, flags);
    cluster.seated();
    deploy_vault(&cluster);
    cluster
}

/// Flags for tests in which no command may fail. They select memory storage, because a stalled disk
/// would cause a failover.
pub(crate) fn in_memory() -> Vec<&'static str> {
    [SMALL, &["--storage", "memory"]].concat()
}

pub(crate) fn is_failover(reply: &Reply) -> bool {
    let codes = ["TIMEOUT", "CLUSTERDOWN", "TRYAGAIN"];
    codes.iter().any(|code| reply.is_error(code))
}

/// Runs a command, and retries while it fails with a failover error.
pub(crate) fn retry(node: &Node, command: &str) -> Reply {
    let mut client = node.client();
    eventually("a reply other than a failover error", || {
        Some(client.run(command)).filter(|reply| !is_failover(reply))
    })
}

/// Waits until no node reports a range that lacks a copy.
pub(crate) fn await_in_sync(cluster: &Cluster) {
    let is_whole = |node: &Node| {
        let problems = node.json("/v1/status")["problems"].to_string();
        !problems.contains("ranges_") && !problems.contains("service_converting")
    };
    eventually("all ranges to be in sync", || {
        cluster.alive().all(is_whole).then_some(())
    });
}

/// Deploys `vault` and starts clients. The returned closure stops them and checks the history.
pub(crate) fn load_vaults(cluster: &Cluster) -> impl FnOnce() + use<> {
    deploy_vault(cluster);
    let mut load = Load::start(cluster.nodes(), true);
    move || load.verdict().require()
}

/// Background clients of the `vault` service. If `retries` is set, every second client retries with
/// idempotency tokens.
struct Load {
    calls: Arc<Calls>,
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    fn start<'a>(nodes: impl IntoIterator<Item = &'a Node>, retries: bool) -> Load {
        let addresses: Vec<SocketAddr> = nodes.into_iter().map(|node| node.resp).collect();
        let (calls, stop) = (Arc::<Calls>::default(), Arc::<AtomicBool>::default());
        let start = |number: u64| {
            let (calls, stop, addresses) =
                (Arc::clone(&calls), Arc::clone(&stop), addresses.clone());
            let client = VaultClient::new(Dice::of(1, number), retries && number.is_multiple_of(2));
            std::thread::spawn(move || work(client, Dice::of(2, number), &addresses, &calls, &stop))
        };
        let clients = (0..6).map(start).collect();
        let load = Load {
            calls,
            stop,
            clients,
        };
        load.await_progress();
        load
    }

    /// Waits until the background clients have received new replies for every vault (each vault is
    /// one tag of the test service).
    fn await_progress(&self) {
        let now = self.calls.now();
        eventually("every vault to answer", || {
            self.calls.all_answered_since(now, 5).then_some(())
        });
    }

    /// Waits for a new reply from every vault, then stops the clients and checks their history.
    fn verdict(&mut self) -> Serial {
        self.await_progress();
        self.stop.store(true, Ordering::Relaxed);
        self.clients
            .drain(..)
            .for_each(|client| client.join().unwrap());
        let verdict = self.calls.check();
        println!("{verdict}");
        verdict
    }

    /// Asserts that the history is linearizable and that no command failed.
    fn require_no_failure(mut self) {
        self.verdict().require();
        assert_eq!(self.calls.failures(), []);
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn work(
    mut client: VaultClient,
    mut dice: Dice,
    addresses: &[SocketAddr],
    calls: &Calls,
    stop: &AtomicBool,
) {
    let mut connection: Option<Client> = None;
    let mut send = async |words: &[&str]| {
        let first = dice.index(addresses.len());
        let mut others = addresses.iter().cycle().skip(first).take(addresses.len());
        let open = connection.take().or_else(|| others.find_map(connect));
        let mut open = open.ok_or(ErrorKind::NotConnected)?;
        let reply = open.attempt(words)?;
        connection = (!dice.percent(2)).then_some(open);
        Ok(reply)
    };
    while !stop.load(Ordering::Relaxed) {
        // `send` is blocking, so the future completes on its first poll.
        let turn = pin!(client.turn(calls, &mut send));
        assert!(
            turn.poll(&mut Context::from_waker(Waker::noop()))
                .is_ready()
        );
        std::thread::sleep(PACE);
    }
}

pub(crate) fn connect(address: &SocketAddr) -> Option<Client> {
    let stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(REPLY_WITHIN)).ok()?;
    Some(Client::new(stream))
}
