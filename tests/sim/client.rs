//! Simulated clients. Each sends its workload's requests to random nodes and records the outcomes.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tests::checkers::Recorder;
use tests::dice::Dice;
use tests::resp::{Reply, encode};
use tests::workload::commands::{Session, plans};
use tests::workload::{Plan, Workload};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use turmoil::net::TcpStream;

use crate::node::RESP;

/// The client's timeout. It exceeds a node's request timeout, so it fires only if the node is
/// paused or cut off.
const PATIENCE: Duration = Duration::from_millis(2_500);
/// The number of workload iterations (turns) after which clients switch to new keys.
const TURNS_PER_ROUND: u64 = 60;
/// The longest pause between two turns of a client, in milliseconds.
const PAUSE_MS_MAX: u64 = 60;

/// The workloads that must lose no acknowledged write under any fault.
pub(crate) fn lossless_plans() -> [Plan; 5] {
    plans(TURNS_PER_ROUND)
}

/// The state that all clients of a run share.
pub(crate) struct Run {
    pub(crate) seed: u64,
    pub(crate) recorder: Recorder,
    pub(crate) stop: AtomicBool,
    /// The nodes that clients connect to.
    pub(crate) entry_nodes: Mutex<Vec<&'static str>>,
    /// The number of clients that have stopped.
    pub(crate) ended: AtomicUsize,
}

impl Run {
    fn entry_node(&self, dice: &mut Dice) -> &'static str {
        let entry_nodes = self.entry_nodes.lock().unwrap();
        entry_nodes[dice.index(entry_nodes.len())]
    }
}

/// Simulated nanoseconds since the start of the run, the same for all clients.
fn now() -> u64 {
    turmoil::sim_elapsed().unwrap_or_default().as_nanos() as u64
}

/// Runs one client of one workload until the run is stopped.
pub(crate) async fn run(run: Arc<Run>, plan: Plan, number: u32) -> turmoil::Result {
    let mut dice = Dice::of(run.seed, u64::from(number) + 1_000);
    let mut workload = Workload::new(&plan, run.seed, number);
    let mut session = Session::default();
    let mut connection: Option<Connection> = None;
    while !run.stop.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(dice.number() % PAUSE_MS_MAX)).await;
        let mut open = match connection.take().filter(|_| !dice.percent(2)) {
            Some(open) => open,
            // Connect before recording the operation, so that a failed connection attempt is not
            // recorded as an operation of unknown outcome.
            None => match Connection::open(run.entry_node(&mut dice)).await {
                Ok(open) => open,
                Err(_) => continue,
            },
        };
        let turn = workload.turn_async(&run.recorder, now, async |request| {
            let call = async |words: &[&str]| open.call(words).await;
            session.ask(request, call).await
        });
        turn.await;
        connection = (!open.broken).then_some(open);
    }
    run.ended.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

/// A connection to one node.
pub(crate) struct Connection {
    stream: TcpStream,
    unread: Vec<u8>,
    /// Whether a command failed to get its reply.
    broken: bool,
}

impl Connection {
    pub(crate) async fn open(node: &str) -> io::Result<Connection> {
        let stream = timeout(PATIENCE, TcpStream::connect((node, RESP))).await??;
        Ok(Connection {
            stream,
            unread: Vec::new(),
            broken: false,
        })
    }

    /// Runs one command. After an error, the outcome is unknown and the connection is unusable.
    pub(crate) async fn call(&mut self, words: &[&str]) -> io::Result<Reply> {
        if self.broken {
            return Err(ErrorKind::NotConnected.into());
        }
        self.broken = true;
        let reply = timeout(PATIENCE, self.exchange(words)).await??;
        self.broken = false;
        Ok(reply)
    }

    async fn exchange(&mut self, words: &[&str]) -> io::Result<Reply> {
        self.stream.write_all(&encode(words)).await?;
        loop {
            let mut rest = self.unread.as_slice();
            match Reply::read(&mut rest) {
                Ok(reply) => {
                    self.unread = rest.to_vec();
                    return Ok(reply);
                }
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error),
                Err(_) => {}
            }
            if self.stream.read_buf(&mut self.unread).await? == 0 {
                return Err(ErrorKind::ConnectionReset.into());
            }
        }
    }
}
