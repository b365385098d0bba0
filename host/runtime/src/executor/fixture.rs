//! A data plane for tests: two executors that serve the `counter` guest, without a server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tempfile::TempDir;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::LocalSet;
use vnode::args::CommandArgs;
use vnode::request::{Consistency, Held, Looked, ReplyTo, Request};
use vnode::service::Service;
use vnode_cluster::{Cluster, DataLinkDialer, Founding};
use vnode_config::Config;
use vnode_protocol::resp::facts::Counters;
use vnode_protocol::resp::value::Value;
use vnode_ring::{Addresses, GuestCard, HashId, NodeName, RingSize};
use vnode_store::{DiskSettings, Engine};
use vnode_wasm::component_store::ComponentStore;
use vnode_wasm::{Guest, Placement};

use super::Executor;
use super::pool::BlockingPool;
use crate::clock::now_ms;
use crate::node_info::{Identity, NodeInfo};
use crate::registry::command_table::CommandTable;
use crate::scheduler::cell::tests::request;
use crate::scheduler::inbox::Message;
use crate::scheduler::vnodes;
use crate::{Limits, Runtime, Stamps};

/// The command timeout in tests, far longer than any command takes.
pub(crate) const WITHIN: Duration = Duration::from_secs(20);

const NAME: &str = "node@test";
const EXECUTORS: usize = 2;

/// The only member of a cluster with 8 partitions and one replica of each key.
pub(crate) struct TestNode {
    pub(crate) runtime: Arc<Runtime>,
    executors: Vec<JoinHandle<()>>,
    control: tokio::runtime::Runtime,
    _folder: TempDir,
}

impl TestNode {
    pub(crate) fn in_memory() -> TestNode {
        TestNode::start(|_| Engine::memory())
    }

    pub(crate) fn on_disk() -> TestNode {
        TestNode::start(|path| {
            Engine::disk(path, DiskSettings::default()).expect("the disk store should open")
        })
    }

    fn start(open_store: impl FnOnce(&Path) -> Engine) -> TestNode {
        let folder = tempfile::tempdir().expect("create a temporary directory");
        let config = Config::default();
        let control = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("build the control runtime");
        let service = Arc::new(counter_service(&config));
        let cluster = control.block_on(found_cluster(folder.path().join("cluster"), &service));
        let engine = Arc::new(open_store(&folder.path().join("store")));
        let acknowledge = engine.acknowledge();
        let runtime = Runtime::new(
            vec![service],
            cluster
                .first_view()
                .expect("the cluster should have an initial view"),
            EXECUTORS,
            Limits::from(&config),
            Stamps {
                first_id: 1,
                clock: Box::new(now_ms),
            },
            (cluster, engine, acknowledge),
        );
        with_guest_stack(|| create_vnodes(&runtime));
        TestNode {
            executors: spawn_executors(&runtime),
            runtime,
            control,
            _folder: folder,
        }
    }

    /// Runs `inspect` on an executor's thread, and returns its result.
    pub(crate) fn inspect<T: Send + 'static>(
        &self,
        executor: usize,
        inspect: impl FnOnce(&mut Executor) -> T + Send + 'static,
    ) -> T {
        let (sender, result) = mpsc::channel();
        let inbox = &self.runtime.scheduler.inboxes()[executor];
        inbox.send(Message::Inspect(Box::new(move |executor| {
            drop(sender.send(inspect(executor)));
        })));
        result
            .recv()
            .expect("the executor should send back the result of the inspection closure")
    }

    /// Connects a client to the first executor.
    pub(crate) fn connect(&self) -> TcpStream {
        let (client, accepted) = socket_pair();
        self.runtime.scheduler.inboxes()[0].connect(accepted.into());
        client
    }

    /// Builds an `INCR` of `key`, and the receiver for its reply.
    pub(crate) fn incr(&self, key: &str) -> (Box<Request>, oneshot::Receiver<Vec<u8>>) {
        let service = self.runtime.service_at(0).expect("service 0 should exist");
        let hash = service.placement.hash_of(key.as_bytes());
        let range = self.runtime.ring_size().range_of(hash);
        let (to, answer) = oneshot::channel();
        let request = Box::new(Request {
            command: service
                .command_number("INCR")
                .expect("the test guest should define the INCR command"),
            partition: range,
            range,
            hash,
            words: CommandArgs::copy(["INCR", key].map(str::as_bytes)),
            consistency: Consistency::single(WITHIN),
            reply_to: ReplyTo::Task(to),
            ..*request(1)
        });
        (request, answer)
    }

    /// Waits until the executors are idle, and stops them.
    pub(crate) fn drain(self) {
        let inboxes = self.runtime.scheduler.inboxes();
        for inbox in inboxes {
            let (done, drained) = oneshot::channel();
            inbox.send(Message::Drain(done));
            let drained = async { tokio::time::timeout(WITHIN, drained).await };
            let drained = self.control.block_on(drained);
            assert_eq!(drained, Ok(Ok(())), "the executor did not drain in time");
        }
        inboxes.iter().for_each(|inbox| inbox.send(Message::End));
        for executor in self.executors {
            executor.join().expect("the executor thread panicked");
        }
        self.runtime.engine.close().expect("close the store");
    }
}

/// The two ends of a loopback connection: a blocking one for the test, and one for an executor.
pub(crate) fn socket_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind a loopback port");
    let client = TcpStream::connect(listener.local_addr().expect("get the listener's address"));
    let client = client.expect("connect to the listener");
    client
        .set_read_timeout(Some(WITHIN))
        .expect("setting the socket's read timeout should succeed");
    let (accepted, _) = listener.accept().expect("accept the connection");
    accepted.set_nonblocking(true).expect("set a socket option");
    accepted.set_nodelay(true).expect("set a socket option");
    (client, accepted)
}

/// Builds the lookup result for a command whose key is not in the local vnode.
pub(crate) fn not_found(request: Box<Request>) -> Looked {
    let hash = request.hash;
    let held = [Held { hash, digest: 0 }].into();
    Looked { request, held }
}

/// The `counter` guest, compiled once for all tests.
static COUNTER: LazyLock<Arc<Guest>> = LazyLock::new(|| {
    let folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let mut files = folders.map(|folder| folder.join("target/guests/counter.wasm"));
    let file = files.find(|file| file.exists());
    let bytes =
        std::fs::read(file.expect("counter.wasm; run `make guests`")).expect("read counter.wasm");
    let config = Config::default();
    let limits = vnode_wasm::Limits {
        memory_bytes_max: config.memory_per_vnode,
        table_elements_max: config.limits.table_elements_max,
        stack_bytes_max: config.limits.stack_bytes_max,
        command_budget: WITHIN,
        host_calls_max: u32::MAX,
        reply_bytes_max: config.limits.reply_bytes_max,
        component_bytes_max: config.limits.component_bytes_max,
        key_bytes_max: config.limits.key_bytes_max,
        value_bytes_max: config.limits.value_bytes_max,
    };
    let engine =
        vnode_wasm::Engine::new(limits, RingSize::MAX as usize).expect("create the Wasm engine");
    let components = ComponentStore::new(engine, PathBuf::new(), None, BTreeSet::new());
    with_guest_stack(|| {
        components
            .load(&bytes)
            .expect("the counter guest should load")
    })
});

fn counter_service(config: &Config) -> Service {
    let placement = Placement {
        service: COUNTER.descriptor().name.as_str().into(),
        hash: HashId::V1,
        n: 1,
    };
    let mut replication = config.replication;
    (replication.n, replication.r, replication.w) = (1, 1, 1);
    let guest = Arc::clone(&COUNTER);
    Service::new(0, guest, placement, replication, WITHIN, EXECUTORS)
}

async fn found_cluster(directory: PathBuf, service: &Service) -> Arc<Cluster> {
    let guest = GuestCard {
        version: COUNTER.descriptor().version.clone(),
        digest: COUNTER.digest().to_owned(),
    };
    let founding = Founding {
        name: NodeName::new(NAME).expect("valid node name"),
        addresses: Addresses::default(),
        guests: BTreeMap::from([(service.name().to_owned(), guest)]),
        location: None,
        n: 1,
        replicas: BTreeMap::from([(service.name().to_owned(), 1)]),
        ring: (RingSize::new(8).expect("valid ring size"), HashId::V1),
        tls: None,
    };
    let opened = Cluster::open(directory, founding, SmallRng::seed_from_u64(1)).await;
    opened.expect("open the cluster").0
}

fn create_vnodes(runtime: &Runtime) {
    let (service, size) = (
        runtime.service_at(0).expect("service 0 should exist"),
        runtime.ring_size(),
    );
    let names = size.partitions().map(|one| (service.name(), one.id()));
    let stores = runtime.engine.open_all(&names.collect::<Vec<_>>());
    for (partition, store) in size
        .partitions()
        .zip(stores.expect("open the partition stores"))
    {
        let vnode = vnodes::create(runtime, service, (size, partition), store);
        let cell = runtime.scheduler.cell(0, partition);
        let cells = runtime.scheduler.cells();
        cells.place(cell, vnode.expect("create a vnode"));
    }
}

#[allow(clippy::disallowed_methods, reason = "not simulated")]
fn spawn_executors(runtime: &Arc<Runtime>) -> Vec<JoinHandle<()>> {
    let pool = BlockingPool::with_stack(1, stack_bytes()).expect("the blocking pool should start");
    let greeter = Arc::new(DataLinkDialer::new(&runtime.cluster));
    let server = Arc::new(TestServer {
        runtime: Arc::clone(runtime),
        clients: AtomicU64::new(0),
    });
    let spawn = |index| {
        let (server, pool, greeter) = (Arc::clone(&server), pool.clone(), Arc::clone(&greeter));
        let acknowledge = runtime.acknowledge.clone();
        let thread = std::thread::Builder::new().stack_size(stack_bytes());
        let thread = thread.spawn(move || {
            let tasks = Builder::new_current_thread().enable_all().build();
            let info = Arc::clone(&server);
            let executor = Executor::run(index, server, info, acknowledge, pool, greeter);
            LocalSet::new().block_on(&tasks.expect("build the executor's runtime"), executor);
        });
        thread.expect("spawn a thread")
    };
    (0..EXECUTORS).map(spawn).collect()
}

fn stack_bytes() -> usize {
    Config::default().limits.thread_stack_bytes()
}

/// Runs `work` on a stack that is large enough to call a guest.
fn with_guest_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(stack_bytes());
        let thread = thread.spawn_scoped(scope, work).expect("spawn a thread");
        thread.join().expect("the guest-stack thread panicked")
    })
}

/// A stub of the server, with the parts that executors need.
struct TestServer {
    runtime: Arc<Runtime>,
    clients: AtomicU64,
}

impl AsRef<Arc<Runtime>> for TestServer {
    fn as_ref(&self) -> &Arc<Runtime> {
        &self.runtime
    }
}

impl NodeInfo for TestServer {
    fn identity(&self) -> Identity<'_> {
        Identity {
            node: NAME,
            run_id: "test",
            process_id: std::process::id(),
            tcp_port: 0,
        }
    }

    fn next_client(&self) -> u64 {
        self.clients.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn uptime_seconds(&self) -> u64 {
        0
    }

    fn settings(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    fn counters(&self, _: &CommandTable) -> Counters {
        Counters::default()
    }

    fn status(&self) -> Value {
        Value::Nil
    }
}
