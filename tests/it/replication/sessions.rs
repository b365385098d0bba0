//! Background clients for fault tests. Each sends a workload's requests to a random node and
//! records the outcomes.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tests::checkers::{History, Outcome, Recorder};
use tests::dice::Dice;
use tests::eventually;
use tests::resp::Client;
use tests::workload::commands::{Session, plans};
use tests::workload::{Plan, Request, Workload};

/// The clients' read timeout, longer than a node's request timeout. If it expires, the client's
/// node is paused or partitioned.
const PATIENCE: Duration = Duration::from_millis(2_500);
/// The pause between a client's operations, so that clients do not starve the nodes of CPU on a
/// machine with few cores.
const PACE: Duration = Duration::from_millis(3);

/// The number of workload iterations (turns) after which clients switch to new keys.
const TURNS_PER_ROUND: u64 = 150;

/// The state shared by all clients of a run.
pub(super) struct Run {
    recorder: Recorder,
    addresses: Vec<SocketAddr>,
    plans: Vec<Plan>,
    seed: u64,
    begun: Instant,
    stop: AtomicBool,
    /// The number of acknowledged operations.
    served: AtomicUsize,
}

impl Run {
    /// Prepares a run of the workloads in `plans` against the nodes at `addresses`.
    pub(super) fn new(addresses: Vec<SocketAddr>, plans: Vec<Plan>, seed: u64) -> Run {
        Run {
            recorder: Recorder::new(),
            addresses,
            plans,
            seed,
            begun: Instant::now(),
            stop: AtomicBool::new(false),
            served: AtomicUsize::new(0),
        }
    }

    /// Runs `clients` clients per workload until the closure `happens` returns. Returns the
    /// recorded history.
    pub(super) fn record_during(
        &self,
        clients: u32,
        note: String,
        happens: impl FnOnce(),
    ) -> History {
        std::thread::scope(|scope| {
            for client in 0..clients {
                for (nth, plan) in (0..).zip(&self.plans) {
                    scope.spawn(move || self.client(plan, nth * clients + client));
                }
            }
            // Stop the clients even if `happens` panics.
            let _stop = StopAtEnd(self);
            happens();
        });
        self.recorder.history(note)
    }

    /// Waits until `operations` more operations have been acknowledged.
    pub(super) fn await_operations(&self, operations: usize) {
        let served = || self.served.load(Ordering::SeqCst);
        let wanted = served() + operations;
        eventually("more client operations to be acknowledged", || {
            (served() >= wanted).then_some(())
        });
    }

    /// Tells each client to stop after its current workload iteration.
    fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
    }

    /// The time since the run started.
    pub(super) fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    fn nanos(&self) -> u64 {
        u64::try_from(self.now().as_nanos()).expect("runs are shorter than centuries")
    }

    /// Runs one client of one workload until the run is stopped.
    fn client(&self, plan: &Plan, number: u32) {
        let mut client = Connected {
            run: self,
            dice: Dice::of(self.seed, u64::from(number) + 1_000),
            session: Session::default(),
            connection: None,
        };
        let mut workload = Workload::new(plan, self.seed, number);
        while !self.stop.load(Ordering::SeqCst) {
            // Connect before recording an operation, so that every unknown outcome belongs to a
            // request that was sent.
            if client.connect().is_some() {
                let clock = || self.nanos();
                workload.turn(&self.recorder, clock, |request| {
                    let outcome = client.ask(request);
                    let served = usize::from(matches!(outcome, Outcome::Ok(_)));
                    self.served.fetch_add(served, Ordering::SeqCst);
                    outcome
                });
            }
            std::thread::sleep(PACE);
        }
    }
}

/// The workloads that must lose no acknowledged write under any fault.
pub(super) fn lossless_workloads() -> Vec<Plan> {
    plans(TURNS_PER_ROUND).into()
}

struct StopAtEnd<'a>(&'a Run);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

struct Connected<'a> {
    run: &'a Run,
    dice: Dice,
    session: Session,
    connection: Option<Client>,
}

impl Connected<'_> {
    /// Connects to a random node if there is no connection, and occasionally switches nodes.
    /// Returns `None` if connecting fails.
    fn connect(&mut self) -> Option<()> {
        if self.connection.is_none() || self.dice.percent(2) {
            self.connection = None;
            let addresses = &self.run.addresses;
            let address = addresses[self.dice.index(addresses.len())];
            let stream = TcpStream::connect_timeout(&address, PATIENCE).ok()?;
            stream.set_nodelay(true).ok()?;
            stream.set_read_timeout(Some(PATIENCE)).ok()?;
            self.connection = Some(Client::new(stream));
        }
        Some(())
    }

    fn ask(&mut self, request: &Request) -> Outcome {
        let mut connection = self.connection.take().expect("the client is connected");
        let mut broken = None;
        let call = async |words: &[&str]| {
            let reply = connection.attempt(words);
            broken = reply.as_ref().err().map(io::Error::kind);
            reply
        };
        let outcome = {
            let asked = pin!(self.session.ask(request, call));
            // The call blocks, so one poll completes the future.
            match asked.poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(outcome) => outcome,
                Poll::Pending => panic!("a blocking call returned Pending"),
            }
        };
        self.connection = broken.is_none().then_some(connection);
        outcome
    }
}
