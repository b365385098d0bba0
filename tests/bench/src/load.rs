//! The runner's traffic for one load generator, whose connections each send a pipeline at a time.
//!
//! It shares the CPU cores with the servers, so it only finds the end of each reply and checks for
//! errors. In contrast, `host bench` also verifies the replies' contents and sends requests on a
//! schedule; see `probe`.

use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tests::PATIENCE;
use tests::dice::Dice;
use vnode_bench::generator::{Generator, GeneratorConfig, Stream, Traffic};
use vnode_bench::reply::Malformed;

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

    /// Connects and logs in, before anything is measured.
    fn open(&self, server: SocketAddr) -> Stream<TcpStream> {
        let mut socket = TcpStream::connect(server).expect("connect to the server");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        socket.set_nodelay(true).expect("a socket option");
        let mut greeting = vec![0; self.protocol.greeting_bytes()];
        socket.read_exact(&mut greeting).expect("a greeting");
        if let Some(command) = self.login {
            let mut client = tests::resp::Client::new(socket.try_clone().expect("a socket"));
            assert_eq!(client.run(command), tests::resp::Reply::ok());
        }
        Stream::new(socket, server, None).expect("a plain stream")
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
            ("p99, ms", percentile(session.0.traffic.latencies, 99)),
        ]
    }

    /// Sends one request for each key, and returns the requests per second.
    pub(crate) fn fill(self, target: Target) -> f64 {
        self.connect(target).send_in_order(self.keys)
    }

    pub(crate) fn connect(self, target: Target) -> Session {
        LazyLock::force(&LETTERS);
        let config = GeneratorConfig {
            pipeline: self.pipeline.try_into().expect("a short pipeline"),
            timeout: PATIENCE,
            ..GeneratorConfig::default()
        };
        let encode = |template: &String| target.protocol.encode(template, self.value_bytes);
        let traffic = Requests {
            encoded: target.templates.iter().map(encode).collect(),
            target,
            keys: self.keys,
            left: 0,
            next_key: None,
            random: 1,
            latencies: Vec::new(),
        };
        let mut generator = Generator::new(config, traffic).expect("a poller");
        for index in 0..self.connections {
            let target = &generator.traffic.target;
            let server = index % target.servers.len();
            let stream = target.open(target.servers[server].0);
            let pipeline = Pipeline {
                server,
                ..Pipeline::default()
            };
            generator.add(pipeline, stream, server).expect("a socket");
        }
        Session(generator)
    }
}

/// The open connections of a running benchmark workload.
pub(crate) struct Session(Generator<Requests>);

impl Session {
    /// Sends `count` requests for consecutive keys, and returns the requests per second.
    pub(crate) fn send_in_order(&mut self, count: u64) -> f64 {
        self.0.traffic.next_key.get_or_insert(0);
        self.run(count, Duration::MAX)
    }

    /// Sends commands until `count` have been sent or `duration` has elapsed. Waits for all
    /// replies, and returns the reply rate.
    fn run(&mut self, count: u64, duration: Duration) -> f64 {
        let start = Instant::now();
        self.0.traffic.left = count;
        self.0.run(start, duration).expect("sockets are polled");
        (count - self.0.traffic.left) as f64 / start.elapsed().as_secs_f64()
    }
}

struct Requests {
    target: Target,
    encoded: Vec<Request>,
    keys: u64,
    /// The number of requests that this run may still send.
    left: u64,
    /// The next key to use when keys are sent in order; `None` while keys are chosen at random.
    next_key: Option<u64>,
    random: u64,
    /// The latency of each pipeline, in milliseconds.
    latencies: Vec<f64>,
}

/// The requests in flight on one connection.
#[derive(Default)]
struct Pipeline {
    /// An index into the target's servers.
    server: usize,
    output: Vec<u8>,
    awaited: usize,
    sent_at: Duration,
}

impl Traffic for Requests {
    type Client = Pipeline;

    fn in_flight(pipeline: &Pipeline) -> usize {
        pipeline.awaited
    }

    fn waits_since(pipeline: &Pipeline) -> Option<Duration> {
        (pipeline.awaited > 0).then_some(pipeline.sent_at)
    }

    fn output(pipeline: &mut Pipeline) -> &mut Vec<u8> {
        &mut pipeline.output
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "each random number is less than a collection's length, so it fits in usize"
    )]
    fn enqueue(&mut self, pipeline: &mut Pipeline, _: Duration, now: Duration) {
        if self.is_over() {
            return;
        }
        self.left -= 1;
        (pipeline.awaited, pipeline.sent_at) = (pipeline.awaited + 1, now);
        let own_keys = &self.target.servers[pipeline.server].1;
        // Use Knuth's linear congruential generator instead of `Dice`, which is compiled without
        // optimisation.
        let mut below = |bound: u64| {
            self.random = self
                .random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            ((self.random >> 32) * bound) >> 32
        };

        let key = match &mut self.next_key {
            Some(next) => std::mem::replace(next, (*next + 1) % self.keys),
            None if own_keys.is_empty() => below(self.keys),
            None => own_keys[below(own_keys.len() as u64) as usize],
        };
        self.encoded[key as usize % self.encoded.len()].append(
            &mut pipeline.output,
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

    fn receive(
        &mut self,
        pipeline: &mut Pipeline,
        input: &[u8],
        now: Duration,
    ) -> Result<usize, Malformed> {
        let mut at = 0;
        while let Some((length, ok)) = self.target.protocol.frame(&input[at..]) {
            let reply = input[at..at + length].escape_ascii();
            assert!(ok, "{} failed: {reply}", self.target.templates[0]);
            pipeline.awaited = pipeline.awaited.checked_sub(1).ok_or(Malformed)?;
            at += length;
        }
        if at > 0 && pipeline.awaited == 0 {
            let latency = now - pipeline.sent_at;
            self.latencies.push(latency.as_secs_f64() * 1e3);
        }
        Ok(at)
    }

    fn lose(&mut self, _: &mut Pipeline, _: &str, detail: &str) {
        panic!("{} failed: {detail}", self.target.templates[0]);
    }

    fn is_over(&self) -> bool {
        self.left == 0
    }
}
