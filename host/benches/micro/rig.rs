//! Shared benchmark fixtures: keys and values in redis-benchmark's format, storage engines and
//! request batches.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::request::{Consistency, Replies, ReplyTo, Request, Work};
use vnode::service::{CommandStats, Service};
use vnode_config::{Demands, Replication};
use vnode_ring::{HashId, PartitionId, RingSize};
use vnode_server::node::BUILT_IN;
use vnode_store::{DiskSettings, Engine, Store};
use vnode_wasm::{Guest, Placement, Values, VnodeState};

/// Number of keys in the benchmarked vnode. It is large enough that the data does not fit the
/// processor's caches.
pub(crate) const KEYS: usize = 100_000;
/// The time limit for a guest call, set far above what any benchmarked call needs.
pub(crate) const BUDGET: Duration = Duration::from_secs(1);
/// The value that the benchmarks store under every key.
pub(crate) const VALUE: [u8; 100] = [b'x'; 100];

/// The distance between the indexes of consecutively used keys. It spreads the accesses out, and
/// ensures that no key repeats within a batch.
const STRIDE: usize = 7919;
const PARTITION: PartitionId = PartitionId::from_id(0);

/// Returns the 16-byte key with this number, such as `key:000000000042`.
pub(crate) fn key(number: usize) -> Vec<u8> {
    format!("key:{number:012}").into_bytes()
}

/// Where rows are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    /// Rows are stored in memory.
    Memory,
    /// On disk, synced every 100 ms.
    Disk,
}

/// A storage engine, with a temporary directory if it is on disk.
pub(crate) struct Storage {
    pub(crate) engine: Engine,
    pub(crate) folder: Option<TempDir>,
}

impl Storage {
    pub(crate) fn new(backend: Backend) -> Storage {
        let folder = match backend {
            Backend::Memory => None,
            Backend::Disk => Some(tempfile::tempdir().unwrap()),
        };
        let engine = match &folder {
            None => Engine::memory(),
            Some(folder) => Engine::disk(folder.path(), DiskSettings::default()).unwrap(),
        };
        Storage { engine, folder }
    }

    pub(crate) fn open(&self) -> Box<dyn Store> {
        self.engine.open("kv", PARTITION.id()).unwrap()
    }
}

/// Loads the built-in kv guest as a service with one replica.
pub(crate) fn kv() -> Arc<Service> {
    let (_, component) = BUILT_IN.iter().find(|(name, _)| *name == "kv").unwrap();
    let engine = vnode_wasm::Engine::new(
        vnode_wasm::Limits {
            memory_bytes_max: 64 << 20,
            table_elements_max: 10_000,
            stack_bytes_max: 512 << 10,
            command_budget: BUDGET,
            host_calls_max: 100_000,
            reply_bytes_max: 4 << 20,
            component_bytes_max: 16 << 20,
            key_bytes_max: 4 << 10,
            value_bytes_max: 1 << 20,
        },
        1,
    );
    let guest = Guest::load(&engine.unwrap(), None, component).unwrap();
    let placement = Placement {
        service: "kv".into(),
        hash: HashId::V1,
        n: 1,
    };
    Arc::new(Service::new(
        0,
        Arc::new(guest),
        placement,
        Replication {
            n: 1,
            r: 1,
            w: 1,
            demands: Demands::default(),
        },
        Duration::from_secs(1),
        0,
    ))
}

/// Creates the state of an empty vnode, backed by `storage`.
pub(crate) fn state(service: &Service, storage: &Storage) -> VnodeState {
    let (guest, placement) = (
        Arc::clone(&service.first().guest),
        service.placement.clone(),
    );
    let values = Values::new(guest, Arc::default());
    let size = RingSize::new(RingSize::MIN).unwrap();
    let place = (size, PARTITION);
    VnodeState::new(values, placement, place, "bench".into(), storage.open()).unwrap()
}

/// Runs kv commands from a mailbox, as a vnode does.
pub(crate) trait Runner {
    /// Runs every command in the mailbox.
    fn run(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
    );
}

/// Generates batches of GET or SET requests for keys that all belong to one vnode.
pub(crate) struct Load {
    keys: Vec<(u64, Vec<u8>)>,
    stats: Vec<CommandStats>,
    next: usize,
    get: u16,
    set: u16,
}

impl Load {
    pub(crate) fn new(service: &Service) -> Load {
        let here = |number| {
            let key = key(number);
            let hash = service.placement.hash_of(&key);
            let size = RingSize::new(RingSize::MIN).unwrap();
            (size.range_of(hash) == PARTITION).then_some((hash, key))
        };
        let descriptor = service.first().guest.descriptor();
        let position = |name| u16::try_from(descriptor.command(name).unwrap().0).unwrap();
        Load {
            keys: (0..).filter_map(here).take(KEYS).collect(),
            stats: descriptor
                .commands
                .iter()
                .map(|_| CommandStats::default())
                .collect(),
            next: 0,
            get: position("GET"),
            set: position("SET"),
        }
    }

    /// Stores a value under every key.
    pub(crate) fn fill(&mut self, runner: &mut impl Runner) {
        let mut replies = Replies::default();
        for _ in 0..KEYS.div_ceil(100) {
            let mut mailbox = self.batch("SET", 100);
            self.run(runner, &mut mailbox, &mut replies);
        }
    }

    /// Builds the next `size` requests. Their arguments share one buffer, like those of requests
    /// read from one connection.
    pub(crate) fn batch(&mut self, command: &str, size: usize) -> VecDeque<Box<Request>> {
        let mut buffer = Vec::new();
        let mut places = Vec::new();
        for _ in 0..size {
            self.next = (self.next + STRIDE) % KEYS;
            let (hash, key) = &self.keys[self.next];
            let mut word = |bytes: &[u8]| {
                let start = buffer.len();
                buffer.extend_from_slice(bytes);
                start..buffer.len()
            };
            let mut ranges = vec![word(command.as_bytes()), word(key)];
            if command == "SET" {
                ranges.push(word(&VALUE));
            }
            places.push((*hash, ranges));
        }
        let buffer = Bytes::from(buffer);
        let position = if command == "SET" { self.set } else { self.get };
        let request = |(seq, (hash, ranges)): (u32, (u64, Vec<_>))| {
            Box::new(Request {
                service: 0,
                command: position,
                partition: PARTITION,
                range: PARTITION,
                hash,
                words: CommandArgs::new(buffer.clone(), &ranges),
                now_ms: 1_700_000_000_000,
                id: u64::from(seq),
                alone: false,
                role: vnode_ring::Role::Primary,
                work: Work::Command,
                consistency: Consistency::single(Duration::from_secs(1)),
                trace: None,
                tries: 0,
                arrived: Instant::now(),
                reply_to: ReplyTo::Connection {
                    executor: 0,
                    connection: 0,
                    seq,
                },
            })
        };
        (0..).zip(places).map(request).collect()
    }

    /// Runs a batch and discards the replies. Panics on an error reply.
    pub(crate) fn run(
        &self,
        runner: &mut impl Runner,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
    ) {
        runner.run(mailbox, replies, &self.stats);
        replies.drain(|_, bytes| assert_ne!(bytes.first(), Some(&b'-')));
    }
}
