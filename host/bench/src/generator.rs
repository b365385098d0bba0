//! The event loop of a load generator thread, which drives many connections.
//!
//! For each ready connection, it reads the replies, queues new requests and sends them in one
//! write, reusing its buffers. A [`Traffic`] supplies the protocol, and decides what is checked and
//! counted.

mod connection;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Events, Poll, Token};

use self::connection::{Connection, Loss};
use super::client::Dialer;
use super::reply::Malformed;
use super::schedule::Schedule;
pub use super::stream::Stream;
use super::ticker::Ticker;

/// Maximum poll timeout, which bounds how late a stop request or a timeout is noticed.
const POLL_TIMEOUT_MAX: Duration = Duration::from_millis(50);
/// How often replies and connection attempts are checked for timeouts.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum events per poll.
const EVENTS: usize = 1024;
/// The token of the timer. A connection's token is its index.
const TIMER: Token = Token(usize::MAX);

/// What a generator sends, and what it does with the replies. Times count from the start of the
/// run.
pub trait Traffic {
    /// The state of one connection.
    type Client;

    /// The number of requests that wait for a reply.
    fn in_flight(client: &Self::Client) -> usize;

    /// When the oldest request in flight was sent.
    fn waits_since(client: &Self::Client) -> Option<Duration>;

    /// The encoded requests that have not been written yet.
    fn output(client: &mut Self::Client) -> &mut Vec<u8>;

    /// Queues one request, if any is left. Its latency is measured from `since`.
    fn enqueue(&mut self, client: &mut Self::Client, since: Duration, now: Duration);

    /// Handles the complete replies in `input`, and returns their length.
    ///
    /// # Errors
    /// Fails on a malformed or unsolicited reply, which closes the connection.
    fn receive(
        &mut self,
        client: &mut Self::Client,
        input: &[u8],
        now: Duration,
    ) -> Result<usize, Malformed>;

    /// Fails the requests of a lost connection, and discards its output.
    fn lose(&mut self, client: &mut Self::Client, kind: &str, detail: &str);

    /// Whether to stop sending before the run's duration has passed.
    fn is_over(&self) -> bool;

    /// Is called before each poll, and returns the time by which it must be called again.
    fn advance(&mut self, _now: Duration) -> Option<Duration> {
        None
    }
}

/// The configuration of a generator thread.
#[derive(Default)]
pub struct GeneratorConfig {
    /// Maximum requests in flight per connection.
    pub pipeline: usize,
    /// Timeout for a reply.
    pub timeout: Duration,
    /// The addresses of all nodes. A lost connection is replaced by one to the next node.
    pub nodes: Vec<SocketAddr>,
    /// How to replace a lost connection.
    pub dialer: Dialer,
}

/// The state of one generator thread.
pub struct Generator<T: Traffic> {
    /// The requests to send, and the results so far.
    pub traffic: T,
    config: GeneratorConfig,
    /// The send schedule for a fixed request rate (open loop). `None` if requests are sent as soon
    /// as replies arrive (closed loop).
    schedule: Option<Schedule>,
    /// The start of the run, from which all times are measured.
    start: Instant,
    duration: Duration,
    poll: Poll,
    ticker: Option<Ticker>,
    /// The time for which the timer is armed.
    wakes: Duration,
    connections: Vec<Connection<T>>,
    /// The connection that sends the next scheduled request. They take turns.
    turn: usize,
    /// Number of connections that were lost or could not be established.
    pub(super) lost: u64,
}

impl<T: Traffic> Generator<T> {
    /// Creates a generator without connections.
    ///
    /// # Errors
    /// Fails if the poller cannot be set up.
    pub fn new(config: GeneratorConfig, traffic: T) -> std::io::Result<Self> {
        Ok(Self {
            traffic,
            config,
            schedule: None,
            start: Instant::now(),
            duration: Duration::ZERO,
            poll: Poll::new()?,
            ticker: None,
            wakes: Duration::MAX,
            connections: Vec::new(),
            turn: 0,
            lost: 0,
        })
    }

    /// Adds a connection to the node with this index.
    ///
    /// # Errors
    /// Fails if the socket cannot be polled.
    pub fn add(
        &mut self,
        client: T::Client,
        stream: Stream<std::net::TcpStream>,
        node: usize,
    ) -> std::io::Result<()> {
        stream.socket.set_nonblocking(true)?;
        let mut stream = stream.map(TcpStream::from_std);
        connection::register(&self.poll, &mut stream.socket, self.connections.len())?;
        self.connections.push(Connection::new(client, stream, node));
        Ok(())
    }

    /// Sends requests at a fixed rate.
    pub(super) fn follow(&mut self, schedule: Schedule) -> std::io::Result<()> {
        self.schedule = Some(schedule);
        self.ticker = Ticker::new(self.poll.registry(), TIMER)?;
        Ok(())
    }

    /// The number of requests that were due before `end`, but found all connections busy.
    pub(super) fn not_sent(&self, end: Duration) -> u64 {
        self.schedule.as_ref().map_or(0, |one| one.left(end))
    }

    /// Sends requests for `duration` from `start` on, and waits for the outstanding replies.
    /// Returns when it stopped sending.
    ///
    /// # Errors
    /// Fails if polling fails.
    pub fn run(&mut self, start: Instant, duration: Duration) -> std::io::Result<Duration> {
        (self.start, self.duration) = (start, duration);
        let mut events = Events::with_capacity(EVENTS);
        let (mut ended, mut checked) = (None, Duration::ZERO);
        if start.elapsed() < duration && !self.traffic.is_over() {
            (0..self.connections.len()).for_each(|number| self.send(number, true));
        }
        loop {
            let now = start.elapsed();
            if now - checked >= TIMEOUT_CHECK_INTERVAL {
                checked = now;
                self.fail_timed_out(now);
            }
            if ended.is_none() {
                self.send_due();
                ended = (now >= duration || self.traffic.is_over()).then(|| now.min(duration));
            }
            let due = self.traffic.advance(ended.unwrap_or(now));
            match ended {
                Some(ended) if self.connections.iter().all(Connection::is_idle) => {
                    return Ok(ended);
                }
                None if self.lost > 0 => self.reconnect(now),
                _ => {}
            }
            self.tick()?;
            match self.poll.poll(&mut events, Some(self.poll_timeout(due))) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            for event in &events {
                self.serve(event, ended.is_none());
            }
        }
    }

    /// Arms the timer for the next scheduled operation. An overdue operation needs no timer,
    /// because it is sent as soon as a reply frees a connection.
    fn tick(&mut self) -> std::io::Result<()> {
        let (Some(schedule), Some(ticker)) = (&self.schedule, &self.ticker) else {
            return Ok(());
        };
        let (next, now) = (schedule.next(), self.start.elapsed());
        if next > now && next != self.wakes {
            ticker.wake(next - now)?;
            self.wakes = next;
        }
        Ok(())
    }

    /// Returns the timeout for the next poll, given when the traffic is `due` to advance.
    fn poll_timeout(&self, due: Option<Duration>) -> Duration {
        let now = self.start.elapsed();
        let left = due.unwrap_or(self.duration).saturating_sub(now);
        let timeout = left.clamp(Duration::from_millis(1), POLL_TIMEOUT_MAX);
        match (&self.schedule, &self.ticker) {
            (Some(schedule), None) => timeout.min(schedule.next().saturating_sub(now)),
            _ => timeout,
        }
    }

    fn reconnect(&mut self, now: Duration) {
        for (number, connection) in self.connections.iter_mut().enumerate() {
            connection.reconnect(&self.config, &self.poll, number, now);
        }
    }

    fn fail_timed_out(&mut self, now: Duration) {
        for number in 0..self.connections.len() {
            self.attempt(number, |one, _, config| one.check_time(now, config.timeout));
        }
    }

    /// Handles a readiness event.
    fn serve(&mut self, event: &Event, is_sending: bool) {
        if event.token() == TIMER {
            // The main loop sends the requests that are due.
            self.wakes = Duration::MAX;
            return;
        }
        let (number, start) = (event.token().0, self.start);
        self.attempt(number, |connection, traffic, config| {
            connection.finish_opening(event, &config.dialer)?;
            connection.read(event, traffic, start)
        });
        self.send(number, is_sending);
    }

    /// Writes a connection's output. In a closed loop, first `refills` its pipeline if all earlier
    /// replies have arrived.
    fn send(&mut self, number: usize, refills: bool) {
        let (start, refills) = (self.start, refills && self.schedule.is_none());
        self.attempt(number, |connection, traffic, config| {
            if refills && connection.has_room(1) {
                let now = start.elapsed();
                for _ in 0..config.pipeline {
                    traffic.enqueue(&mut connection.client, now, now);
                }
            }
            connection.flush()
        });
    }

    /// In an open loop, sends the requests whose scheduled time has passed, on connections whose
    /// pipeline is not full. Requests that do not fit wait for a later call.
    fn send_due(&mut self) {
        let (now, count) = (self.start.elapsed(), self.connections.len());
        // The number of consecutive connections that cannot take another request.
        let mut full = 0;
        while full < count
            && let Some(schedule) = &mut self.schedule
            && let Some(connection) = self.connections.get_mut(self.turn)
        {
            full += 1;
            if connection.has_room(self.config.pipeline) {
                let Some(intended) = schedule.take(now).filter(|at| *at < self.duration) else {
                    break;
                };
                self.traffic.enqueue(&mut connection.client, intended, now);
                self.send(self.turn, false);
                full = 0;
            }
            self.turn = (self.turn + 1) % count;
        }
    }

    /// Takes a step on a connection, and drops the connection if that fails.
    fn attempt(
        &mut self,
        number: usize,
        step: impl FnOnce(&mut Connection<T>, &mut T, &GeneratorConfig) -> Result<(), Loss>,
    ) {
        if let Some(connection) = self.connections.get_mut(number)
            && let Err(loss) = step(connection, &mut self.traffic, &self.config)
        {
            self.lost += 1;
            let now = self.start.elapsed();
            connection.close(loss, &mut self.traffic, &self.config.nodes, now);
        }
    }
}
