//! What relayed streams cost: the delay of a chunk, and the memory of many streams or a long one.

use std::io::{Read, copy, repeat, sink};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use tests::peer::{LAST_CHUNK, Peer};
use tests::site::Site;

use crate::Bench;
use crate::nodes::{Build, Nodes};
use crate::row::{Figures, percentile};
use crate::system::{MIB, of_process, time};

pub(super) fn run(bench: &Bench) {
    for (name, route) in [("piped", "piped"), ("through the guest", "upper")] {
        let delay = |build| Relay::start(build).delay(route, bench.size(2000, 20));
        bench.row(&format!("chunk, {name}"), delay).run_cold();
        let (count, seconds) = (bench.size(2000, 20), bench.size(30, 1));
        let many = |build| Relay::start(build).many(route, count, seconds);
        bench
            .row(&format!("{count} streams, {name}"), many)
            .run_once();
    }
    let long = |build| Relay::start(build).long(bench.size(1 << 30, 1 << 20));
    bench.row("long body, piped", long).run_cold();
}

/// A node with the test guest `relay`, and the endpoint that it calls.
struct Relay {
    nodes: Nodes,
    web: SocketAddr,
    endpoint: TcpListener,
    url: String,
}

impl Relay {
    fn start(build: Build<'_>) -> Relay {
        // The other ports must leave the web listener enough descriptors.
        let nodes = build.start(1, &["relay"], "--connections-max 2500");
        let endpoint = TcpListener::bind("127.0.0.1:0").expect("a port");
        endpoint.set_nonblocking(true).expect("an option");
        let url = format!("http://{}", endpoint.local_addr().expect("an address"));
        nodes.cli(&["service", "set", "relay", "--allow-http", &url]);
        Relay {
            web: Site::of(&nodes[0]).address(),
            nodes,
            endpoint,
            url,
        }
    }

    /// The client and the source of a stream whose head has arrived.
    fn open(&self, route: &str) -> (Peer, Peer) {
        let mut client = Peer::new(TcpStream::connect(self.web).expect("a connection"));
        let headers = format!("connection: close\r\nto: {}", self.url);
        client.send(&format!("GET /{route} HTTP/1.1\r\n{headers}\r\n\r\n"));
        let mut source = Peer::new(self.accept());
        source.until("\r\n\r\n");
        source.send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n");
        client.until("\r\n\r\n");
        (client, source)
    }

    fn accept(&self) -> TcpStream {
        let begun = Instant::now();
        loop {
            if let Ok((stream, _)) = self.endpoint.accept() {
                stream.set_nodelay(true).expect("an option");
                return stream;
            }
            assert!(begun.elapsed() < tests::PATIENCE, "the node has not called");
            sleep(Duration::from_micros(200));
        }
    }

    fn delay(&self, route: &str, chunks: usize) -> Figures {
        let mut stream = self.open(route);
        let delays = (0..chunks).map(|_| {
            sleep(Duration::from_millis(1));
            time(|| pass_chunk(&mut stream))
        });
        vec![("p99 delay, ms", percentile(delays.collect(), 99))]
    }

    /// Each stream gets a chunk every second.
    fn many(&self, route: &str, count: usize, seconds: usize) -> Figures {
        let before = self.nodes.memory("VmRSS");
        let mut streams = Vec::from_iter((0..count).map(|_| self.open(route)));
        for _ in 0..seconds {
            let begun = Instant::now();
            streams.iter_mut().for_each(pass_chunk);
            sleep(Duration::from_secs(1).saturating_sub(begun.elapsed()));
        }
        vec![
            ("growth, MiB", self.nodes.memory("VmHWM") - before),
            (
                "threads",
                of_process(self.nodes[0].pid(), "status", "Threads"),
            ),
        ]
    }

    fn long(&self, bytes: u64) -> Figures {
        let before = self.nodes.memory("VmRSS");
        let (mut client, mut source) = self.open("piped");
        let reading = spawn(move || copy(client.socket(), &mut sink()).expect("a response"));
        let ms = time(|| {
            source.send(&format!("{bytes:x}\r\n"));
            copy(&mut repeat(b'x').take(bytes), source.socket()).expect("a reader");
            source.send(&format!("\r\n{LAST_CHUNK}"));
            assert!(reading.join().expect("a response") > bytes);
        });
        vec![
            ("growth, MiB", self.nodes.memory("VmHWM") - before),
            ("MiB/s", bytes as f64 / MIB / ms * 1e3),
        ]
    }
}

fn pass_chunk((client, source): &mut (Peer, Peer)) {
    source.chunk(&("x".repeat(99) + "."));
    client.until(".\r\n");
}
