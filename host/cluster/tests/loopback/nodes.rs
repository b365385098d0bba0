//! Test helpers: the links of two nodes, a and b, a mock request handler, and polling.

use std::future::Future;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use vnode_cluster::hello::Me;
use vnode_cluster::link::{BoxFuture, IN_FLIGHT_MAX};
use vnode_cluster::net::{TcpListener, TcpStream};
use vnode_cluster::peers::{Handlers, PeerError, Peers};
use vnode_cluster::wire::{self, Answer, HELLO_BYTES_MAX, Hello};
use vnode_ring::{ClusterId, NodeName};

pub(super) const CLUSTER: ClusterId = ClusterId([1; 16]);

pub(super) fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

/// A deadline that only a failing test reaches, however busy the machine is.
pub(super) fn late() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

pub(super) async fn until<F: Future<Output = bool>>(what: &str, mut check: impl FnMut() -> F) {
    let limit = late();
    while !check().await {
        assert!(Instant::now() < limit, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

pub(super) fn peers_in(
    cluster: Option<ClusterId>,
    node: &str,
) -> (Arc<Peers>, mpsc::Receiver<NodeName>) {
    Peers::new(
        Arc::new(Me::new(name(node), cluster, None)),
        SmallRng::seed_from_u64(1),
    )
}

pub(super) fn peers(node: &str) -> Arc<Peers> {
    peers_in(Some(CLUSTER), node).0
}

/// A mock handler that records messages and connections, and echoes requests.
pub(super) struct MockHandler {
    pub(super) told: Mutex<Vec<Vec<u8>>>,
    pub(super) handed_on: Mutex<Vec<Hello>>,
    /// Number of requests whose reply the handler has delayed until `go` is notified.
    pub(super) held: AtomicU32,
    pub(super) go: Notify,
}

impl MockHandler {
    pub(super) fn new() -> Arc<MockHandler> {
        Arc::new(MockHandler {
            told: Mutex::default(),
            handed_on: Mutex::default(),
            held: AtomicU32::new(0),
            go: Notify::new(),
        })
    }

    /// Handlers that echo each request. The reply to a request that begins with `h` is delayed
    /// until `go` is notified.
    pub(super) fn doors(self: &Arc<MockHandler>) -> Handlers {
        let (asked, told, handed_on) = (Arc::clone(self), Arc::clone(self), Arc::clone(self));
        Handlers {
            request: Arc::new(move |_, body| {
                let handler = Arc::clone(&asked);
                Box::pin(async move {
                    if body.first() == Some(&b'h') {
                        handler.held.fetch_add(1, Ordering::SeqCst);
                        handler.go.notified().await;
                    }
                    body
                }) as BoxFuture<Vec<u8>>
            }),
            message: Arc::new(move |_, body| told.told.lock().unwrap().push(body)),
            connection: Arc::new(move |hello, _| handed_on.handed_on.lock().unwrap().push(hello)),
        }
    }
}

/// A listening node. Dropping it closes its listener and its connections.
pub(super) struct Served {
    pub(super) address: String,
    task: AbortHandle,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) async fn serve_at(
    address: &str,
    peers: &Arc<Peers>,
    handler: &Arc<MockHandler>,
) -> Served {
    let listener = TcpListener::bind(address).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let task = tokio::spawn(Arc::clone(peers).serve(listener, handler.doors())).abort_handle();
    Served { address, task }
}

/// Creates nodes a and b, and gives node a the address of node b.
pub(super) async fn pair() -> (Arc<Peers>, Arc<MockHandler>, Served) {
    let (a, b, handler) = (peers("a"), peers("b"), MockHandler::new());
    let served = serve_at("127.0.0.1:0", &b, &handler).await;
    a.set_address(&name("b"), &served.address);
    (a, handler, served)
}

/// Creates node a, and a plain TCP listener at the address where node a expects node b.
pub(super) async fn a_and_listener() -> (Arc<Peers>, TcpListener) {
    let a = peers("a");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    a.set_address(&name("b"), &listener.local_addr().unwrap().to_string());
    (a, listener)
}

/// Sends an RPC from node a to node b, with a generous deadline.
pub(super) async fn call(a: &Peers, body: &[u8]) -> Result<Vec<u8>, PeerError> {
    a.call(&name("b"), body.to_vec(), late()).await
}

/// Starts the maximum number of in-flight calls. The handler delays all their replies.
pub(super) async fn hold_all(
    a: &Arc<Peers>,
    handler: &MockHandler,
) -> JoinSet<Result<Vec<u8>, PeerError>> {
    let mut calls = JoinSet::new();
    for _ in 0..IN_FLIGHT_MAX {
        let a = Arc::clone(a);
        calls.spawn(async move { call(&a, b"held").await });
    }
    until("all requests are held", async || {
        handler.held.load(Ordering::SeqCst) as usize == IN_FLIGHT_MAX
    })
    .await;
    calls
}

/// Reads one frame.
pub(super) async fn frame(stream: &mut TcpStream, bytes_max: usize) -> Vec<u8> {
    let mut frame = Vec::new();
    let whole = wire::read_frame(stream, bytes_max, &mut frame);
    assert!(whole.await.unwrap());
    frame
}

/// Accepts one connection and completes the handshake as node b.
pub(super) async fn welcome(listener: &TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().await.unwrap();
    frame(&mut stream, HELLO_BYTES_MAX).await;
    let welcome = Answer::Welcome {
        node: name("b"),
        cluster: Some(CLUSTER),
    };
    let mut answer = Vec::new();
    wire::put_answer(&welcome, &mut answer).unwrap();
    stream.write_all(&answer).await.unwrap();
    stream
}
