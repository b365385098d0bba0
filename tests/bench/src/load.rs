//! The load generator: one thread, whose connections each send a pipeline and await its replies.
//!
//! It shares the CPU cores with the servers, so it only finds the end of each reply and checks for
//! errors. In contrast, `host bench` also verifies the replies' contents and sends requests on a
//! schedule; see `probe`.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use tests::PATIENCE;
use tests::dice::Dice;

use crate::Bench;
use crate::row::{Figures, percentile};
use crate::wire::{Protocol, Request, Slot, write_digits};

/// Random letters. Benchmark values are random slices of this buffer, so that the store's tables
/// cannot compress them.
static LETTERS: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut dice = Dice::new(1);
    (0..1 << 20)
        .map(|_| b'@' + (dice.number() % 62) as u8)
        .collect()
});

/// A request template and the servers to send it to.
pub(crate) struct Target {
    protocol: Protocol,
    /// A request's key number selects its template.
    templates: Vec<String>,
    /// Each server with the key numbers to send to it. An empty list stands for all keys.
    servers: Vec<(SocketAddr, Vec<u64>)>,
    login: Option<&'static str>,
}

impl Target {
    /// Creates a load target that sends requests built from `template` to `server`.
    /// [`Protocol::encode`] describes the template's syntax.
    pub(crate) fn new(protocol: Protocol, server: SocketAddr, template: &str) -> Target {
        Target::any_of(protocol, server, vec![template.into()])
    }

    /// Like [`Target::new`], with one template for each key number.
    pub(crate) fn any_of(protocol: Protocol, server: SocketAddr, templates: Vec<String>) -> Target {
        Target {
            protocol,
            templates,
            servers: vec![(server, Vec::new())],
            login: None,
        }
    }

    /// Spreads the connections over these servers. Each server is sent only the keys that are
    /// listed with it.
    pub(crate) fn routed(self, servers: Vec<(SocketAddr, Vec<u64>)>) -> Target {
        Target { servers, ..self }
    }

    /// Makes each connection send the RESP command `command` before any other request.
    pub(crate) fn login(self, command: &'static str) -> Target {
        Target {
            login: Some(command),
            ..self
        }
    }
}

/// The parameters of a benchmark workload.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) connections: usize,
    pub(crate) pipeline: u64,
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
    pub(crate) duration: Duration,
}

impl Bench {
    /// The usual load: 50 connections and values of 100 bytes.
    pub(crate) fn load(&self, pipeline: u64, keys: u64) -> Load {
        Load {
            connections: 50,
            pipeline,
            keys,
            value_bytes: 100,
            duration: self.seconds,
        }
    }
}

impl Load {
    pub(crate) fn connections(self, connections: usize) -> Load {
        Load {
            connections,
            ..self
        }
    }

    /// Sends requests for random keys for the load's duration.
    pub(crate) fn measure(self, target: Target) -> Figures {
        let mut session = self.connect(target);
        let rate = session.run(u64::MAX, self.duration);
        vec![
            ("per second", rate),
            ("p99, ms", percentile(session.latencies, 99)),
        ]
    }

    /// Sends one request for each key, and returns the requests per second.
    pub(crate) fn fill(self, target: Target) -> f64 {
        self.connect(target).send_in_order(self.keys)
    }

    pub(crate) fn connect(self, target: Target) -> Session {
        let poll = Poll::new().expect("a poller");
        let connect = |index: usize| {
            let server = index % target.servers.len();
            let mut stream = open(target.servers[server].0, &target);
            let interest = Interest::READABLE | Interest::WRITABLE;
            poll.registry()
                .register(&mut stream, Token(index), interest)
                .expect("a free token");
            let (input, output) = Default::default();
            Connection {
                stream,
                server,
                input,
                output,
                awaited: 0,
                sent_at: Instant::now(),
            }
        };
        LazyLock::force(&LETTERS);
        let encode = |template: &String| target.protocol.encode(template, self.value_bytes);
        Session {
            connections: (0..self.connections).map(connect).collect(),
            requests: target.templates.iter().map(encode).collect(),
            load: self,
            target,
            poll,
            next_key: None,
            random: 1,
            latencies: Vec::new(),
        }
    }
}

fn open(address: SocketAddr, target: &Target) -> TcpStream {
    let mut stream = std::net::TcpStream::connect(address).expect("connect to the server");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream
        .read_exact(&mut vec![0; target.protocol.greeting_bytes()])
        .expect("a greeting");
    if let Some(command) = target.login {
        let mut client = tests::resp::Client::new(stream.try_clone().expect("a socket"));
        assert_eq!(client.run(command), tests::resp::Reply::ok());
    }
    stream
        .set_nodelay(true)
        .and_then(|()| stream.set_nonblocking(true))
        .expect("socket options");
    TcpStream::from_std(stream)
}

/// The open connections of a running benchmark workload.
pub(crate) struct Session {
    load: Load,
    target: Target,
    requests: Vec<Request>,
    poll: Poll,
    connections: Vec<Connection>,
    /// The next key to use when keys are sent in order; `None` while keys are chosen at random.
    next_key: Option<u64>,
    random: u64,
    /// The latency of each pipeline, in milliseconds.
    latencies: Vec<f64>,
}

impl Session {
    /// Sends `count` requests for consecutive keys, and returns the requests per second.
    pub(crate) fn send_in_order(&mut self, count: u64) -> f64 {
        self.next_key.get_or_insert(0);
        self.run(count, Duration::MAX)
    }

    /// Sends commands until `count` have been sent or `duration` has elapsed. Waits for all
    /// replies, and returns the reply rate.
    fn run(&mut self, count: u64, duration: Duration) -> f64 {
        let (start, mut sent) = (Instant::now(), 0);
        for index in 0..self.connections.len() {
            sent += self.send(index, count - sent);
        }
        let (mut events, mut buffer) = (Events::with_capacity(256), vec![0; 1 << 16]);
        while self
            .connections
            .iter()
            .any(|connection| connection.awaited > 0)
        {
            match self.poll.poll(&mut events, Some(PATIENCE)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                outcome => outcome.expect("sockets are polled"),
            }
            assert!(
                !events.is_empty(),
                "no reply to {}",
                self.target.templates[0]
            );
            for event in &events {
                let connection = &mut self.connections[event.token().0];
                connection.flush();
                if event.is_readable() && connection.receive(&self.target, &mut buffer) {
                    let now = Instant::now();
                    self.latencies
                        .push((now - connection.sent_at).as_secs_f64() * 1e3);
                    if now - start < duration {
                        sent += self.send(event.token().0, count - sent);
                    }
                }
            }
        }
        sent as f64 / start.elapsed().as_secs_f64()
    }

    /// Sends a pipeline of at most `limit` requests, and returns its length.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "each random number is less than a collection's length, so it fits in usize"
    )]
    fn send(&mut self, index: usize, limit: u64) -> u64 {
        let connection = &mut self.connections[index];
        let own_keys = &self.target.servers[connection.server].1;
        // Use Knuth's linear congruential generator instead of `Dice`, which is compiled without
        // optimisation.
        let mut below = |bound: u64| {
            self.random = self
                .random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            ((self.random >> 32) * bound) >> 32
        };
        connection.awaited = self.load.pipeline.min(limit);
        for _ in 0..connection.awaited {
            let key = match &mut self.next_key {
                Some(next) => std::mem::replace(next, (*next + 1) % self.load.keys),
                None if own_keys.is_empty() => below(self.load.keys),
                None => own_keys[below(own_keys.len() as u64) as usize],
            };
            self.requests[key as usize % self.requests.len()].append(
                &mut connection.output,
                |slot, place| match slot {
                    Slot::Key => write_digits(place, key),
                    Slot::Any => write_digits(place, below(1 << 30)),
                    Slot::Value => {
                        let start = below((LETTERS.len() - place.len()) as u64) as usize;
                        place.copy_from_slice(&LETTERS[start..start + place.len()]);
                    }
                },
            );
        }
        connection.sent_at = Instant::now();
        connection.flush();
        connection.awaited
    }
}

struct Connection {
    stream: TcpStream,
    /// An index into the target's servers.
    server: usize,
    input: Vec<u8>,
    output: Vec<u8>,
    awaited: u64,
    sent_at: Instant,
}

impl Connection {
    fn flush(&mut self) {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(written) => drop(self.output.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => panic!("cannot send a request: {error}"),
            }
        }
    }

    /// Reads the available replies, and returns whether the whole pipeline has been answered.
    fn receive(&mut self, target: &Target, buffer: &mut [u8]) -> bool {
        let mut read = buffer.len();
        // Stop after a short read. The socket is then empty, so another read would only return
        // `WouldBlock`.
        while read == buffer.len() {
            read = match self.stream.read(buffer) {
                Ok(read @ 1..) => read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                outcome => panic!(
                    "the connection closed during {}: {outcome:?}",
                    target.templates[0]
                ),
            };
            self.input.extend_from_slice(&buffer[..read]);
        }
        let mut at = 0;
        while let Some((length, ok)) = target.protocol.frame(&self.input[at..]) {
            let reply = self.input[at..at + length].escape_ascii();
            assert!(
                ok && self.awaited > 0,
                "{} failed: {reply}",
                target.templates[0]
            );
            self.awaited -= 1;
            at += length;
        }
        self.input.drain(..at);
        at > 0 && self.awaited == 0
    }
}
