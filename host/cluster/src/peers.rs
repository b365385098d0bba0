//! Control links to all other nodes, looked up by node name, and the listener for inbound
//! connections.
//!
//! A link is dialled on first use and redialled when it breaks: at once the first time, then with
//! backoff. Calls fail immediately while it is known to be broken, so that a dead node slows no
//! other node. A node sends requests only on links that it dialled and serves only those that it
//! accepted, so two nodes that call each other have two connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use vnode_ring::NodeName;

use super::hello::{self, Me};
use super::link::{self, CallError, Ended, MessageHandler, RequestHandler};
#[doc(hidden)]
pub use super::reconnect::Disconnections;
use super::reconnect::{self, Peer};
use super::wire::{Hello, Purpose};
use crate::net::{TcpListener, TcpStream};
use crate::stream::PeerStream;
use crate::task::essential;

/// Maximum concurrent accepted connections, including handshakes. Further connections are closed.
pub const ACCEPTED_MAX: usize = 1024;

/// Maximum queued reports of peers that closed their link. Further reports are dropped.
const GONE_MAX: usize = 256;

/// Why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The request was not sent, because the node's address is unknown.
    #[error("the address of node {node} is unknown; check that it is a member of the cluster")]
    Unknown {
        /// The target node.
        node: NodeName,
    },
    /// The request was not sent, because the node cannot be reached now. The node is redialled in
    /// the background.
    #[error("node {node} is unreachable: {why}; use another replica or try again later")]
    Unreachable {
        /// The target node.
        node: NodeName,
        /// Why the link is down.
        why: String,
    },
    /// The request was not executed, because a queue on one of the two nodes is full.
    #[error("link to node {node} is busy; reduce concurrency or retry")]
    Busy {
        /// The target node.
        node: NodeName,
    },
    /// The request was not sent, because it is too long.
    #[error(
        "the request to node {node} has {bytes} bytes, but at most {} are allowed; send it in \
         parts",
        super::wire::BODY_BYTES_MAX
    )]
    TooLong {
        /// The target node.
        node: NodeName,
        /// The size of the request.
        bytes: usize,
    },
    /// No reply arrived before the deadline. The request may have been executed.
    #[error("node {node} did not reply in time; the request may have been executed")]
    Timeout {
        /// The target node.
        node: NodeName,
    },
    /// The link broke before a reply arrived. The request may have been executed.
    #[error(
        "link to node {node} was lost before its reply: {why}; the request may have been executed"
    )]
    Lost {
        /// The target node.
        node: NodeName,
        /// How the link broke.
        why: Ended,
    },
}

/// Takes over a connection for commands or transfers after its handshake. Must not block.
pub type ConnectionHandler = Arc<dyn Fn(Hello, PeerStream) + Send + Sync>;

/// The handlers for the connections that [`Peers::serve`] accepts.
#[derive(Clone)]
pub struct Handlers {
    /// Handles requests on control connections.
    pub request: RequestHandler,
    /// Handles one-way messages on control connections.
    pub message: MessageHandler,
    /// Handles every connection that is not a control connection.
    pub connection: ConnectionHandler,
}

/// The name that [`Handlers`] had in earlier releases, kept for compatibility.
#[deprecated(since = "0.1.2", note = "renamed to `Handlers`")]
pub type Doors = Handlers;

/// Links to other nodes. Dropping it closes them all.
pub struct Peers {
    me: Arc<Me>,
    known: Mutex<BTreeMap<NodeName, Known>>,
    /// Also has the nodes that were removed, so that a count never falls.
    disconnections: Mutex<BTreeMap<NodeName, Disconnections>>,
    rng: Mutex<SmallRng>,
    gone: mpsc::Sender<NodeName>,
    opened: Arc<Notify>,
}

struct Known {
    peer: Arc<Peer>,
    task: AbortHandle,
}

impl Drop for Known {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The failure detector's verdict on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The peer responds to this node.
    Up,
    /// The peer does not respond to this node, although it may respond to others.
    Down,
}

impl Peers {
    /// Creates an empty set of links. The returned receiver yields the names of nodes that closed a
    /// stable link, and have probably exited. `rng` provides the jitter for redials.
    #[must_use]
    pub fn new(me: Arc<Me>, rng: SmallRng) -> (Arc<Peers>, mpsc::Receiver<NodeName>) {
        let (gone, gone_read) = mpsc::channel(GONE_MAX);
        let peers = Peers {
            me,
            known: Mutex::default(),
            disconnections: Mutex::default(),
            rng: Mutex::new(rng),
            gone,
            opened: Arc::default(),
        };
        (Arc::new(peers), gone_read)
    }

    /// This node's identity.
    #[must_use]
    pub fn me(&self) -> &Arc<Me> {
        &self.me
    }

    /// Adds a node at `host:port`, or changes its address and redials. Does nothing if the address
    /// is unchanged or the node is this one. Needs a tokio runtime.
    pub fn set_address(&self, node: &NodeName, address: &str) {
        if node == self.me.name() {
            return;
        }
        let mut known = self.known.lock();
        if let Some(old) = known.get(node) {
            old.peer.move_to(address);
            return;
        }
        let peer = Arc::new(Peer::new(node.clone(), address, self.disconnections(node)));
        let rng = SmallRng::seed_from_u64(self.rng.lock().random());
        let reconnect_loop = reconnect::maintain(
            Arc::clone(&self.me),
            Arc::clone(&peer),
            (self.gone.clone(), Arc::clone(&self.opened)),
            rng,
        );
        let task = tokio::spawn(essential("peer link", reconnect_loop)).abort_handle();
        known.insert(node.clone(), Known { peer, task });
    }

    /// Removes a node. Its link closes once the calls in flight have finished.
    pub fn remove(&self, node: &NodeName) {
        let removed = self.known.lock().remove(node);
        if let Some(removed) = removed {
            removed.peer.close("the node is no longer a member");
        }
    }

    /// The other nodes whose address is known.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeName> {
        self.known.lock().keys().cloned().collect()
    }

    /// Whether the link to the node is open.
    #[must_use]
    pub fn is_open(&self, node: &NodeName) -> bool {
        self.peer(node)
            .is_some_and(|peer| peer.open_link().is_some())
    }

    /// Waits until a link has opened since the last call returned. Only one task may call this.
    pub(crate) async fn link_opened(&self) {
        self.opened.notified().await;
    }

    /// Whether the link to the node has been dialled and is now down.
    #[must_use]
    pub fn is_broken(&self, node: &NodeName) -> bool {
        self.peer(node).is_some_and(|peer| peer.is_broken())
    }

    /// Counts the ends of the link to the node, including the node's removal.
    #[doc(hidden)]
    #[must_use]
    pub fn disconnections(&self, node: &NodeName) -> Disconnections {
        let mut counts = self.disconnections.lock();
        counts.entry(node.clone()).or_default().clone()
    }

    /// The [disconnections](Self::disconnections) of every node, including the removed ones.
    #[doc(hidden)]
    #[must_use]
    pub fn all_disconnections(&self) -> BTreeMap<NodeName, Disconnections> {
        self.disconnections.lock().clone()
    }

    /// The longest round-trip time of the open links.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        let known = self.known.lock();
        let links = known.values().filter_map(|known| known.peer.open_link());
        links
            .map(|link| link.round_trip())
            .max()
            .unwrap_or_default()
    }

    /// Records whether the failure detector considers a node up or down. While the node is down,
    /// calls to it fail at once, but one-way messages are still sent.
    pub fn set_down(&self, node: &NodeName, verdict: Verdict) {
        if let Some(peer) = self.peer(node) {
            peer.set_verdict(verdict);
        }
    }

    /// Sends a request to a node and waits for its reply until `deadline`. The call waits for a
    /// connection attempt only on the link's first use, or if a stable link has just broken.
    ///
    /// # Errors
    /// See [`PeerError`]. The request may have been executed only after `Timeout` or `Lost`.
    pub async fn call(
        &self,
        node: &NodeName,
        request: Vec<u8>,
        deadline: Instant,
    ) -> Result<Vec<u8>, PeerError> {
        let peer = self
            .peer(node)
            .ok_or_else(|| PeerError::Unknown { node: node.clone() })?;
        let link = peer
            .link(deadline)
            .await
            .map_err(|why| PeerError::Unreachable {
                node: node.clone(),
                why: why.to_string(),
            })?;
        link.call(&request, deadline)
            .await
            .map_err(|error| call_error(node, error))
    }

    /// Sends a one-way message if the link is open and has room, and otherwise drops it. Dials the
    /// link if this is its first use.
    pub fn tell(&self, node: &NodeName, message: &[u8]) {
        let Some(peer) = self.peer(node) else { return };
        match peer.open_link() {
            Some(link) => drop(link.tell(message)),
            None => peer.want(),
        }
    }

    /// Accepts connections from other nodes until the future is dropped, which closes them. A
    /// connection whose hello is not acceptable is refused with a reason.
    pub async fn serve(self: Arc<Peers>, listener: TcpListener, handlers: Handlers) {
        let permits = Arc::new(Semaphore::new(ACCEPTED_MAX));
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            let accepted = crate::net::next_connection("peer", || listener.accept()).await;
            match Arc::clone(&permits).try_acquire_owned() {
                Ok(permit) => {
                    connections.spawn(handle_connection(
                        Arc::clone(&self),
                        accepted,
                        handlers.clone(),
                        permit,
                    ));
                }
                Err(_) => tracing::warn!(
                    max = ACCEPTED_MAX,
                    "closed an incoming peer connection: the connection limit is reached"
                ),
            }
        }
    }

    fn peer(&self, node: &NodeName) -> Option<Arc<Peer>> {
        self.known
            .lock()
            .get(node)
            .map(|known| Arc::clone(&known.peer))
    }
}

fn call_error(node: &NodeName, error: CallError) -> PeerError {
    let node = node.clone();
    match error {
        CallError::NotSent(ended) => PeerError::Unreachable {
            node,
            why: ended.to_string(),
        },
        CallError::Busy => PeerError::Busy { node },
        CallError::TooLong(bytes) => PeerError::TooLong { node, bytes },
        CallError::Timeout => PeerError::Timeout { node },
        CallError::Lost(why) => PeerError::Lost { node, why },
    }
}

/// Performs the handshake, then serves the connection or passes it to its handler.
async fn handle_connection(
    peers: Arc<Peers>,
    (socket, from): (TcpStream, SocketAddr),
    handlers: Handlers,
    _permit: OwnedSemaphorePermit,
) {
    let (hello, stream) = match hello::greet(socket, &peers.me).await {
        Ok(greeted) => greeted,
        Err(error) if error.is_routine() => {
            tracing::debug!(%from, %error, "rejected a peer connection");
            return;
        }
        Err(error) => {
            tracing::warn!(%from, %error, "rejected a peer connection");
            return;
        }
    };
    if let Some(peer) = peers.peer(&hello.node) {
        // The peer has just connected, so it is up. Dial it without waiting for the backoff.
        peer.dial_now();
    }
    match hello.purpose {
        Purpose::Requests | Purpose::Bulk => (handlers.connection)(hello, stream),
        Purpose::Control => {
            let hello = Arc::new(hello);
            let ended = link::serve(
                stream,
                Arc::clone(&hello),
                &handlers.request,
                &handlers.message,
            )
            .await;
            tracing::debug!(node = %hello.node, %ended, "a node's control connection ended");
        }
    }
}
