//! A load generator thread, which drives many connections from one event loop.
//!
//! For each ready connection, the thread reads and verifies the replies, queues new requests and
//! sends them in one write, reusing its buffers. To keep the measurements accurate, it leaves all
//! other work to the collector thread. It sends the results of each finished sampling window to the
//! collector.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use super::client::Dialer;
use super::schedule::Schedule;
use super::stream::Stream;
use super::ticker::Ticker;
use super::windows::{Failures, Window};
use super::worker::{Shared, Tally, Worker};

/// Maximum poll timeout, which bounds how late a stop request or a timeout is noticed.
const POLL_TIMEOUT_MAX: Duration = Duration::from_millis(50);
/// How long a worker waits after failing to connect to every node.
const RETRY: Duration = Duration::from_millis(100);
/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often replies and connection attempts are checked for timeouts.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Initial size of a connection's input buffer, which grows to fit the largest reply.
const INPUT_BYTES: usize = 16 << 10;
/// Maximum events per poll.
const EVENTS: usize = 1024;

/// The configuration of a generator thread.
pub(super) struct GeneratorConfig<'a> {
    pub(super) shared: &'a Shared,
    /// Maximum operations in flight per worker.
    pub(super) pipeline: usize,
    /// The send schedule for a fixed request rate (open loop). `None` if requests are sent as soon
    /// as replies arrive (closed loop).
    pub(super) schedule: Option<Schedule>,
    pub(super) duration: Duration,
    /// Timeout for a reply.
    pub(super) timeout: Duration,
    /// The addresses of all nodes. A worker that loses its connection reconnects to the next node
    /// in the list.
    pub(super) nodes: &'a [SocketAddr],
    pub(super) dialer: &'a Dialer,
    /// Set by another thread to stop the run early.
    pub(super) stop: &'a AtomicBool,
}

/// A message from a generator thread to the collector.
pub(super) enum ThreadMessage {
    /// The thread's results for a sampling window that has ended.
    Window(Window),
    /// The generator thread has finished, with these final results.
    End(End),
}

/// The final results of a generator thread.
pub(super) struct End {
    pub(super) last: Window,
    pub(super) failures: Failures,
    /// Number of scheduled operations that could not be sent because all connections were busy.
    pub(super) not_sent: u64,
    /// Number of connections that were lost or could not be established.
    pub(super) connections_lost: u64,
}

/// A worker and its connection.
struct Slot {
    worker: Worker,
    link: Link,
    /// The index of the worker's node in `GeneratorConfig::nodes`.
    node: usize,
    input: Vec<u8>,
    /// Number of bytes of an incomplete reply that are buffered at the start of `input`.
    filled: usize,
    /// Number of consecutive failed connection attempts.
    failed: usize,
}

enum Link {
    Open(Stream<TcpStream>),
    /// A connection attempt is in progress. It started at the given time.
    Opening(Stream<TcpStream>, Duration),
    /// Disconnected; reconnects at the given time.
    Gone(Duration),
}

impl Slot {
    /// Marks the connection as established and logs in.
    fn opened(&mut self, dialer: &Dialer) -> std::io::Result<()> {
        if let Link::Opening(mut stream, _) =
            std::mem::replace(&mut self.link, Link::Gone(Duration::ZERO))
        {
            // Disable Nagle's algorithm. Errors are ignored, because a failure only adds latency.
            let _ = stream.socket.set_nodelay(true);
            stream.log_in(dialer.login.as_deref())?;
            self.link = Link::Open(stream);
        }
        self.failed = 0;
        Ok(())
    }
}

/// The state of one generator thread.
pub(super) struct Generator<'a> {
    config: GeneratorConfig<'a>,
    /// The start of the run, from which all times are measured.
    start: Instant,
    poll: Poll,
    ticker: Option<Ticker>,
    /// The time for which the timer is currently armed, measured from the start of the run.
    wakes: Duration,
    slots: Vec<Slot>,
    tally: Tally,
    /// Index of the connection that sends the next scheduled operation. Connections are used
    /// round-robin.
    next_slot: usize,
    last_timeout_check: Duration,
    lost: u64,
}

impl<'a> Generator<'a> {
    /// Creates a load generator. Each entry of `workers` is a worker, its connection, and the index
    /// of the node that it is connected to.
    ///
    /// # Errors
    /// Fails if the poller or the timer cannot be set up.
    pub(super) fn new(
        config: GeneratorConfig<'a>,
        tally: Tally,
        workers: Vec<(Worker, Stream<std::net::TcpStream>, usize)>,
    ) -> std::io::Result<Self> {
        let poll = Poll::new()?;
        let mut slots = Vec::with_capacity(workers.len());
        for (worker, stream, node) in workers {
            stream.socket.set_nonblocking(true)?;
            let mut stream = stream.map(TcpStream::from_std);
            poll.registry().register(
                &mut stream.socket,
                Token(slots.len()),
                Interest::READABLE | Interest::WRITABLE,
            )?;
            slots.push(Slot {
                worker,
                link: Link::Open(stream),
                node,
                input: vec![0; INPUT_BYTES],
                filled: 0,
                failed: 0,
            });
        }
        let ticker = match &config.schedule {
            Some(_) => Ticker::new(poll.registry(), Token(slots.len()))?,
            None => None,
        };
        Ok(Self {
            config,
            start: Instant::now(),
            poll,
            ticker,
            wakes: Duration::MAX,
            slots,
            tally,
            next_slot: 0,
            last_timeout_check: Duration::ZERO,
            lost: 0,
        })
    }

    /// Generates load for the configured duration, beginning at `start`. It then waits for the
    /// outstanding replies, and counts them in the last sampling window.
    ///
    /// # Errors
    /// Fails if polling fails, in which case the measurements are lost.
    pub(super) fn run(
        mut self,
        start: Instant,
        collector: &Sender<ThreadMessage>,
    ) -> std::io::Result<()> {
        self.start = start;
        let mut events = Events::with_capacity(EVENTS);
        let mut sending = true;
        let mut ended = self.config.duration;
        loop {
            let now = self.now();
            if sending && (now >= self.config.duration || self.config.stop.load(Ordering::Relaxed))
            {
                sending = false;
                ended = now.min(ended);
                // Send the operations that became due since the last iteration.
                self.send_due();
            }
            // Send finished sampling windows to the collector thread. Ignore send errors, which
            // occur only after the run is over.
            while let Some(window) = self.tally.windows.next(now.min(ended)) {
                let _ = collector.send(ThreadMessage::Window(window));
            }
            if !sending && self.slots.iter().all(|slot| slot.worker.in_flight() == 0) {
                break;
            }
            self.run_timers(now, sending);
            self.tick()?;
            match self.poll.poll(&mut events, Some(self.poll_timeout())) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            for event in &events {
                self.serve(event, sending);
            }
        }
        let left = |schedule: &Schedule| schedule.left(ended);
        let not_sent = self.config.schedule.as_ref().map_or(0, left);
        let Tally { windows, failures } = self.tally;
        let end = End {
            last: windows.end(ended),
            failures,
            not_sent,
            connections_lost: self.lost,
        };
        let _ = collector.send(ThreadMessage::End(end));
        Ok(())
    }

    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Arms the timer for the next scheduled operation. An overdue operation needs no timer,
    /// because it is sent as soon as a reply frees a connection.
    fn tick(&mut self) -> std::io::Result<()> {
        let (Some(schedule), Some(ticker)) = (&self.config.schedule, &self.ticker) else {
            return Ok(());
        };
        let (next, now) = (schedule.next(), self.now());
        if next > now && next != self.wakes {
            ticker.wake(next - now)?;
            self.wakes = next;
        }
        Ok(())
    }

    /// Returns the timeout for the next poll.
    fn poll_timeout(&self) -> Duration {
        let now = self.now();
        let mut until = now + POLL_TIMEOUT_MAX;
        if let (Some(schedule), true) = (&self.config.schedule, self.ticker.is_none()) {
            until = until.min(schedule.next());
        }
        let ends = self.tally.windows.ends().unwrap_or(self.config.duration);
        until = until.min(ends.max(now + Duration::from_millis(1)));
        until.saturating_sub(now)
    }

    /// Does the time-driven work: timeouts, reconnects and sending.
    fn run_timers(&mut self, now: Duration, sending: bool) {
        if now.saturating_sub(self.last_timeout_check) >= TIMEOUT_CHECK_INTERVAL {
            self.last_timeout_check = now;
            self.fail_timed_out(now);
        }
        if !sending {
            return;
        }
        for number in 0..self.slots.len() {
            let due = |slot: &Slot| matches!(slot.link, Link::Gone(at) if at <= now);
            if self.slots.get(number).is_some_and(due) {
                self.connect(number, now);
            }
        }
        match self.config.schedule {
            Some(_) => self.send_due(),
            None => (0..self.slots.len()).for_each(|number| self.refill(number)),
        }
    }

    /// Fails timed-out requests and closes their connections, since a late reply would be matched
    /// to the wrong request.
    fn fail_timed_out(&mut self, now: Duration) {
        for number in 0..self.slots.len() {
            let slow = |slot: &Slot| {
                slot.worker
                    .waits_since()
                    .is_some_and(|since| now.saturating_sub(since) > self.config.timeout)
            };
            if self.slots.get(number).is_some_and(slow) {
                let detail = format!(
                    "no answer within {}",
                    humantime::format_duration(self.config.timeout)
                );
                self.lose(number, "timeout", &detail);
            }
            let stuck = |slot: &Slot| matches!(slot.link, Link::Opening(_, since) if now.saturating_sub(since) > CONNECT_TIMEOUT);
            if self.slots.get(number).is_some_and(stuck) {
                self.lose(number, "lost", "cannot connect to the node");
            }
        }
    }

    /// Handles a readiness event.
    fn serve(&mut self, event: &Event, sending: bool) {
        let number = event.token().0;
        let Some(slot) = self.slots.get_mut(number) else {
            // The timer fired. The main loop sends the operations that are due.
            self.wakes = Duration::MAX;
            return;
        };
        if let Link::Opening(Stream { socket: stream, .. }, _) = &slot.link {
            let outcome = stream
                .take_error()
                .and_then(|error| error.map_or_else(|| stream.peer_addr(), Err));
            match outcome.and_then(|_| slot.opened(self.config.dialer)) {
                // The connection is not established yet.
                Err(error) if error.kind() == ErrorKind::NotConnected && !event.is_error() => {
                    return;
                }
                Err(error) => return self.lose(number, "lost", &error.to_string()),
                Ok(()) => {}
            }
        }
        if event.is_readable() || event.is_read_closed() {
            self.read(number, event.is_read_closed());
        }
        if sending && self.config.schedule.is_none() {
            self.refill(number);
        }
        self.flush(number);
    }

    /// Reads and verifies the replies that have arrived.
    fn read(&mut self, number: usize, closed: bool) {
        loop {
            let Some(slot) = self.slots.get_mut(number) else {
                return;
            };
            let Link::Open(stream) = &mut slot.link else {
                return;
            };
            if slot.filled == slot.input.len() {
                slot.input.resize(slot.input.len() * 2, 0);
            }
            let room = slot.input.get_mut(slot.filled..).unwrap_or_default();
            let (space, reads_all) = (room.len(), stream.reads_all());
            let read = match stream.read(room) {
                Ok(0) => return self.lose(number, "lost", "the node closed the connection"),
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return self.lose(number, "lost", &error.to_string()),
            };
            slot.filled += read;
            let now = self.start.elapsed();
            let arrived = slot.input.get(..slot.filled).unwrap_or_default();
            match slot
                .worker
                .receive(arrived, now, self.config.shared, &mut self.tally)
            {
                Ok(taken) => {
                    slot.input.copy_within(taken..slot.filled, 0);
                    slot.filled -= taken;
                }
                Err(error) => return self.lose(number, "malformed", &error.to_string()),
            }
            // Stop if the read did not fill the buffer, because the socket then has no more data.
            if read < space && reads_all && !closed {
                return;
            }
        }
    }

    /// In closed-loop mode, sends a full pipeline of new requests on a connection once all its
    /// earlier replies have arrived.
    fn refill(&mut self, number: usize) {
        let now = self.now();
        let Some(slot) = self.slots.get_mut(number) else {
            return;
        };
        if matches!(slot.link, Link::Open(_)) && slot.worker.in_flight() == 0 {
            for _ in 0..self.config.pipeline {
                slot.worker.enqueue(self.config.shared, now, now);
            }
            self.flush(number);
        }
    }

    /// In open-loop mode, sends the operations whose scheduled time has passed, on connections
    /// whose pipeline is not full. Operations that do not fit wait for a later call. Does nothing
    /// in closed-loop mode.
    fn send_due(&mut self) {
        let now = self.now();
        let count = self.slots.len();
        // `passed` counts consecutive connections that cannot take another request. The loop ends
        // when no connection can take one.
        let mut passed = 0;
        while passed < count {
            let number = self.next_slot % count.max(1);
            let Some(slot) = self.slots.get_mut(number) else {
                return;
            };
            let room = matches!(slot.link, Link::Open(_))
                && slot.worker.in_flight() < self.config.pipeline;
            if room {
                let intended = self
                    .config
                    .schedule
                    .as_mut()
                    .and_then(|schedule| schedule.take(now));
                let Some(intended) = intended.filter(|intended| *intended < self.config.duration)
                else {
                    break;
                };
                slot.worker.enqueue(self.config.shared, intended, now);
                self.flush(number);
                passed = 0;
            } else {
                passed += 1;
            }
            self.next_slot = self.next_slot.wrapping_add(1);
        }
    }

    /// Writes as much as the socket accepts, and leaves the rest for the next writable event.
    fn flush(&mut self, number: usize) {
        let Some(slot) = self.slots.get_mut(number) else {
            return;
        };
        let Link::Open(stream) = &mut slot.link else {
            return;
        };
        while !slot.worker.output.is_empty() {
            match stream.write(&slot.worker.output) {
                Ok(written) if written == slot.worker.output.len() => slot.worker.output.clear(),
                Ok(written) => drop(slot.worker.output.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return self.lose(number, "lost", &error.to_string()),
            }
        }
        if let Err(error) = stream.flush() {
            self.lose(number, "lost", &error.to_string());
        }
    }

    /// Drops a connection, fails its requests in flight, and moves the worker to the next node.
    fn lose(&mut self, number: usize, kind: &str, detail: &str) {
        let now = self.now();
        let nodes = self.config.nodes.len().max(1);
        let Some(slot) = self.slots.get_mut(number) else {
            return;
        };
        self.lost += 1;
        let detail = match self.config.nodes.get(slot.node) {
            Some(node) => format!("{node}: {detail}"),
            None => detail.to_owned(),
        };
        slot.worker.lose(kind, &detail, &mut self.tally);
        slot.filled = 0;
        slot.node = (slot.node + 1) % nodes;
        slot.failed += 1;
        // Try the next node immediately. Pause only after connecting has failed for every node.
        let wait = if slot.failed % nodes == 0 {
            RETRY
        } else {
            Duration::ZERO
        };
        slot.link = Link::Gone(now + wait);
    }

    fn connect(&mut self, number: usize, now: Duration) {
        let Some(slot) = self.slots.get_mut(number) else {
            return;
        };
        let Some(node) = self.config.nodes.get(slot.node) else {
            return;
        };
        let made = TcpStream::connect(*node).and_then(|mut stream| {
            let interest = Interest::READABLE | Interest::WRITABLE;
            self.poll
                .registry()
                .register(&mut stream, Token(number), interest)?;
            Stream::new(stream, *node, self.config.dialer.tls.as_ref())
        });
        match made {
            Ok(stream) => slot.link = Link::Opening(stream, now),
            Err(_) => slot.link = Link::Gone(now + RETRY),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::worker::tests::{shared, tally};
    use super::super::workload::Workload;
    use super::*;

    #[test]
    fn late_reply_is_counted_without_extending_the_benchmark_duration() {
        let shared = shared(Workload::named("write").unwrap());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let node = listener.local_addr().unwrap();
        let mut worker = Worker::new(0, &shared);
        worker.enqueue(&shared, Duration::ZERO, Duration::ZERO);
        let config = GeneratorConfig {
            shared: &shared,
            pipeline: 1,
            schedule: None,
            // The run ends immediately, with one request in flight.
            duration: Duration::ZERO,
            timeout: Duration::from_secs(60),
            nodes: &[node],
            dialer: &Dialer::default(),
            stop: &AtomicBool::new(false),
        };
        let stream = config.dialer.connect(node, config.timeout).unwrap();
        let generator = Generator::new(config, tally(&shared), vec![(worker, stream, 0)]).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut client, _) = listener.accept().unwrap();
                client.read_exact(&mut [0; 100]).unwrap();
                client.write_all(b"+OK\r\n").unwrap();
                // Wait for the client to disconnect.
                client.read_to_end(&mut Vec::new()).unwrap();
            });
            generator.run(Instant::now(), &sender).unwrap();
        });
        let Ok(ThreadMessage::End(End { last, .. })) = receiver.recv() else {
            panic!("expected the End message");
        };
        assert_eq!(
            (last.until(), last.length()),
            (Duration::ZERO, Duration::ZERO)
        );
        assert_eq!(last.whole().unwrap().successful, 1);
    }
}
