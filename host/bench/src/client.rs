//! Blocking requests that prepare a benchmark run: identifying the nodes and preloading the keys.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustls::ClientConfig;

use super::BenchError;
use super::reply::{self, Reply};
use super::stream::Stream;
use super::worker::Shared;

/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of keys in one pipeline of preload writes. `BATCH_BYTES` limits the total size of
/// their values.
const BATCH: usize = 500;
const BATCH_BYTES: usize = 1 << 20;
/// Number of attempts to preload a key before the benchmark fails. `PAUSE` is the wait between
/// attempts.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_millis(200);

/// A node's identity, read from INFO before the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeFacts {
    /// The node's RESP address.
    pub(crate) address: SocketAddr,
    /// The node's name, or `None` for other servers, such as Redis.
    pub(crate) name: Option<String>,
    /// The version of `host`, or the Redis version if the server does not report a `host` version.
    pub(crate) version: Option<String>,
    /// The node's process id, if it reports one and has a loopback address.
    pub(crate) process_id: Option<u32>,
}

/// The TLS and login settings for connections to nodes.
#[derive(Clone, Default)]
pub struct Dialer {
    /// The TLS configuration; `None` disables TLS.
    pub tls: Option<Arc<ClientConfig>>,
    /// An encoded `AUTH` command, which every connection sends first.
    pub login: Option<Vec<u8>>,
}

/// Formats the settings without the login command, which contains the password.
impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dialer").finish_non_exhaustive()
    }
}

impl Dialer {
    /// Opens a connection with `TCP_NODELAY` and the given read and write timeout.
    ///
    /// # Errors
    /// Fails if the connection is refused or times out, or the handshake fails.
    pub(super) fn connect(
        &self,
        node: SocketAddr,
        timeout: Duration,
    ) -> Result<Stream<TcpStream>, BenchError> {
        let stream = TcpStream::connect_timeout(&node, CONNECT_TIMEOUT).and_then(|socket| {
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(timeout))?;
            socket.set_write_timeout(Some(timeout))?;
            Stream::new(socket, node, self.tls.as_ref())
        });
        let mut stream = stream.map_err(|source| not_connected(node, source))?;
        stream
            .handshake()
            .map_err(|source| BenchError::Tls { node, source })?;
        stream
            .log_in(self.login.as_deref())
            .map_err(|source| not_connected(node, source))?;
        Ok(stream)
    }
}

fn not_connected(node: SocketAddr, source: std::io::Error) -> BenchError {
    match source.raw_os_error() {
        Some(libc::EMFILE) => BenchError::Files(source),
        _ => BenchError::Connect { node, source },
    }
}

/// Reads a node's identity with INFO.
///
/// # Errors
/// Fails if the node does not reply, or replies with an error.
pub(super) fn facts(
    dialer: &Dialer,
    node: SocketAddr,
    timeout: Duration,
) -> Result<NodeFacts, BenchError> {
    let mut line = BlockingConnection::new(dialer, node, timeout)?;
    line.send(b"*2\r\n$4\r\nINFO\r\n$6\r\nserver\r\n")?;
    let text = line.receive(|reply| match reply {
        Reply::Bulk(text) => Ok(String::from_utf8_lossy(text).into_owned()),
        Reply::Error(words) => Err(String::from_utf8_lossy(words).into_owned()),
        _ => Err("the reply to INFO is not text".into()),
    })?;
    Ok(read_facts(node, &text))
}

fn read_facts(node: SocketAddr, info: &str) -> NodeFacts {
    let field = |name: &str| {
        let value = info
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.map(|value| value.trim().to_owned())
    };
    let local = node.ip().is_loopback();
    NodeFacts {
        address: node,
        name: field("node"),
        version: field("vnode_host_version")
            .or_else(|| Some(format!("redis {}", field("redis_version")?))),
        process_id: field("process_id")
            .filter(|_| local)
            .and_then(|id| id.parse().ok()),
    }
}

/// Preloads `keys` through one node. Returns the keys that needed a retry.
///
/// # Errors
/// Fails if a key is still refused after the last attempt, or if `stop` is set.
pub(super) fn fill(
    dialer: &Dialer,
    node: SocketAddr,
    shared: &Shared,
    mut keys: impl Iterator<Item = u64>,
    timeout: Duration,
    stop: &AtomicBool,
) -> Result<Vec<u64>, BenchError> {
    let mut line = BlockingConnection::new(dialer, node, timeout)?;
    let batch = batch(shared.values.size());
    let mut refilled = Vec::new();
    loop {
        let mut left: Vec<u64> = keys.by_ref().take(batch).collect();
        if left.is_empty() {
            return Ok(refilled);
        }
        for attempt in 1.. {
            if stop.load(Ordering::Relaxed) {
                return Err(BenchError::Stopped);
            }
            let (refused, words) = line.put(shared, &left)?;
            if refused.is_empty() {
                break;
            }
            if attempt == ATTEMPTS {
                return Err(BenchError::Refused { node, words });
            }
            refilled.extend(&refused);
            left = refused;
            std::thread::sleep(PAUSE);
        }
    }
}

/// Returns how many keys to write per preload pipeline, given the value size.
fn batch(value_bytes: usize) -> usize {
    (BATCH_BYTES / value_bytes.max(1)).clamp(1, BATCH)
}

/// A blocking RESP connection.
struct BlockingConnection {
    node: SocketAddr,
    stream: Stream<TcpStream>,
    input: Vec<u8>,
    /// Bytes of `input` that have been parsed.
    taken: usize,
}

impl BlockingConnection {
    fn new(dialer: &Dialer, node: SocketAddr, timeout: Duration) -> Result<Self, BenchError> {
        let stream = dialer.connect(node, timeout)?;
        Ok(Self {
            node,
            stream,
            input: Vec::new(),
            taken: 0,
        })
    }

    /// Writes the initial value of each key. Returns the keys whose write was rejected, and the
    /// last error.
    fn put(&mut self, shared: &Shared, keys: &[u64]) -> Result<(Vec<u64>, String), BenchError> {
        let mut requests = Vec::new();
        keys.iter().for_each(|key| shared.load(*key, &mut requests));
        self.send(&requests)?;
        let (mut refused, mut why) = (Vec::new(), String::new());
        for key in keys {
            let answer = self.receive(|reply| match reply {
                Reply::Simple(b"OK") => Ok(None),
                Reply::Error(words) => Ok(Some(String::from_utf8_lossy(words).into_owned())),
                _ => Err("a preload write got a reply other than OK".into()),
            })?;
            if let Some(words) = answer {
                refused.push(*key);
                why = words;
            }
        }
        Ok((refused, why))
    }

    fn send(&mut self, requests: &[u8]) -> Result<(), BenchError> {
        self.stream
            .write_all(requests)
            .map_err(|error| self.broken(&error))
    }

    fn receive<T>(
        &mut self,
        read: impl Fn(Reply<'_>) -> Result<T, String>,
    ) -> Result<T, BenchError> {
        let mut chunk = [0; 16 << 10];
        loop {
            let waiting = self.input.get(self.taken..).unwrap_or_default();
            if let Some((reply, length)) = reply::parse(waiting).map_err(|why| self.refused(why))? {
                self.taken += length;
                return read(reply).map_err(|words| self.refused(words));
            }
            self.input.drain(..self.taken);
            self.taken = 0;
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(self.broken(&ErrorKind::UnexpectedEof.into())),
                Ok(count) => self
                    .input
                    .extend_from_slice(chunk.get(..count).unwrap_or_default()),
                Err(error) => return Err(self.broken(&error)),
            }
        }
    }

    fn broken(&self, error: &std::io::Error) -> BenchError {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => self.refused("the request timed out"),
            _ => self.refused(error),
        }
    }

    fn refused(&self, why: impl ToString) -> BenchError {
        let (node, words) = (self.node, why.to_string());
        BenchError::Refused { node, words }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::super::random::Keys;
    use super::super::worker::tests::shared;
    use super::super::workload::Workload;
    use super::*;

    /// Starts a fake node that accepts one client. It rejects the nth SET, counting from 0, if
    /// `refused(n)` is true.
    fn node(refused: impl Fn(usize) -> bool + Send + 'static) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let (mut input, mut chunk, mut answered) = (Vec::new(), [0; 4096], 0);
            while let Ok(read @ 1..) = stream.read(&mut chunk) {
                input.extend_from_slice(&chunk[..read]);
                let sets = input.windows(7).filter(|part| part == b"\r\nSET\r\n");
                let asked = sets.count();
                for place in answered..asked {
                    let answer: &[u8] = match refused(place) {
                        true => b"-BUSY try again\r\n",
                        false => b"+OK\r\n",
                    };
                    stream.write_all(answer).unwrap();
                }
                answered = asked;
            }
        });
        address
    }

    fn filled(node: SocketAddr, stop: bool) -> Result<Vec<u64>, BenchError> {
        let shared = Shared {
            keys: Keys::new(10, 4, None).unwrap(),
            ..shared(Workload::named("read").unwrap())
        };
        let (keys, limit) = (shared.keys.all(), Duration::from_secs(60));
        fill(
            &Dialer::default(),
            node,
            &shared,
            keys,
            limit,
            &AtomicBool::new(stop),
        )
    }

    #[test]
    fn rejected_write_during_key_preloading_is_retried_a_limited_number_of_times() {
        assert_eq!(filled(node(|place| place == 2), false).unwrap(), [12]);
        let error = filled(node(|place| place >= 2), false).unwrap_err();
        assert!(error.to_string().contains("BUSY try again"), "{error}");
    }

    #[test]
    fn stop_flag_aborts_preloading_the_benchmark_keys() {
        let ended = filled(node(|_| false), true);
        assert!(matches!(ended, Err(BenchError::Stopped)), "{ended:?}");
    }

    #[test]
    fn preload_sends_large_values_singly_and_small_values_in_batches() {
        assert_eq!([0, 100, 100 << 10, 64 << 20].map(batch), [500, 500, 10, 1]);
    }

    #[test]
    fn open_file_limit_error_suggests_ulimit() {
        let node = "127.0.0.1:1".parse().unwrap();
        let words = |code| not_connected(node, std::io::Error::from_raw_os_error(code)).to_string();
        assert!(words(libc::EMFILE).contains("ulimit -n"));
        assert!(words(libc::ECONNREFUSED).contains("the node is running"));
    }

    #[test]
    fn info_reply_is_parsed_and_the_pid_of_a_remote_node_is_ignored() {
        let text = "# Server\r\nredis_version:7.0.0\r\nvnode_host_version:0.1.0\r\nnode:a@x\r\nprocess_id:42\r\n";
        let facts = read_facts("127.0.0.1:1".parse().unwrap(), text);
        assert_eq!(facts.name.as_deref(), Some("a@x"));
        assert_eq!(facts.version.as_deref(), Some("0.1.0"));
        assert_eq!(facts.process_id, Some(42));
        assert_eq!(
            read_facts("10.0.0.1:1".parse().unwrap(), text).process_id,
            None
        );
        let redis = read_facts(
            "127.0.0.1:1".parse().unwrap(),
            "redis_version:7.0.15\r\nprocess_id:7\r\n",
        );
        assert_eq!(
            (redis.name, redis.version.as_deref()),
            (None, Some("redis 7.0.15"))
        );
    }
}
