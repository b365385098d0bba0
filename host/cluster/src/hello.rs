//! The handshake between nodes: the dialler sends a *hello* with its identity and purpose, and the
//! listener accepts or refuses it.
//!
//! Neither side trusts an address, so the answer names the listener. The handshake fails, with a
//! readable reason on both sides, if the peer is the wrong node, the node itself, in another
//! cluster or of an incompatible version. It also fails if only one side uses TLS, or one side does
//! not trust the other. With TLS, the hello is encrypted, and each side's certificate must name
//! that node.

mod negotiation;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use vnode_ring::{ClusterId, NodeName};

use super::wire::{self, Answer, HELLO_BYTES_MAX, Hello, PROTOCOL, Purpose, WireError};
use crate::features::{FeatureLevel, FeatureStore, Levels};
use crate::net::TcpStream;
use crate::stream::{self, HEAD_BYTES, HandshakeError, PeerStream, Session};
use crate::tls::{self, Tls};

/// Timeout for each step of dialling: connecting, the hello, and protocol negotiation. A step takes
/// at most two round trips.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limit for an accepted connection to send its hello.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// Time allowed for the peer to read the reason before a refused connection is closed.
const LINGER: Duration = Duration::from_millis(100);

/// This node's identity, as presented to peers.
#[derive(Debug)]
pub struct Me {
    name: NodeName,
    cluster: Mutex<Option<ClusterId>>,
    /// The id of another cluster that recently connected to this node and treated it as a member.
    missed_by: Mutex<Option<ClusterId>>,
    /// Whether the node is starting up and has not yet joined or created a cluster.
    starting: bool,
    tls: Option<Arc<Tls>>,
    /// The persisted feature levels. If this is `None`, the node stays at feature level 1.
    features: Option<Arc<FeatureStore>>,
}

impl Me {
    /// Creates the identity of a node in `cluster`, or in no cluster yet. With `tls`, the node
    /// connects only to peers that also use TLS.
    #[must_use]
    pub fn new(name: NodeName, cluster: Option<ClusterId>, tls: Option<Arc<Tls>>) -> Me {
        Me {
            name,
            cluster: Mutex::new(cluster),
            missed_by: Mutex::default(),
            starting: false,
            tls,
            features: None,
        }
    }

    pub(crate) fn with_features(mut self, features: Arc<FeatureStore>) -> Me {
        self.features = Some(features);
        self
    }

    fn levels(&self) -> Levels {
        match &self.features {
            Some(features) => features.levels(self.cluster()),
            None if self.starting => Levels::initial(FeatureLevel::LATEST),
            None => Levels::initial(FeatureLevel::V1),
        }
    }

    /// Creates the identity of a starting node that has no cluster yet. Such a node accepts probes,
    /// but no links from members.
    pub(crate) fn starting(name: NodeName, tls: Option<Arc<Tls>>) -> Me {
        Me {
            starting: true,
            ..Me::new(name, None, tls)
        }
    }

    /// The node's name.
    #[must_use]
    pub fn name(&self) -> &NodeName {
        &self.name
    }

    /// The node's cluster.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.lock()
    }

    /// The node's certificates, if any.
    #[must_use]
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_deref()
    }

    /// Records that the node has joined or left a cluster. Open connections are not closed.
    pub fn set_cluster(&self, cluster: Option<ClusterId>) {
        *self.cluster.lock() = cluster;
    }

    /// The id of the foreign cluster that most recently treated this node as a member. The caller
    /// clears the value once it has acted on it.
    pub(crate) fn missed_by(&self) -> MutexGuard<'_, Option<ClusterId>> {
        self.missed_by.lock()
    }

    /// Builds the hello for the node `to`. If `to` is `None`, any node may answer.
    #[must_use]
    pub fn hello(&self, purpose: Purpose, to: Option<NodeName>) -> Hello {
        Hello {
            protocol: self.levels().active.protocol(),
            cluster: self.cluster(),
            node: self.name.clone(),
            purpose,
            to,
        }
    }
}

/// Why dialling a node failed. No request was sent, so it is safe to retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The TCP connection failed.
    #[error(
        "{address} does not accept connections ({kind}); is the node running, and is this its \
         address?"
    )]
    Connect {
        /// The dialled address.
        address: String,
        /// The kind of I/O error.
        kind: io::ErrorKind,
    },
    /// The peer did not answer in time.
    #[error(
        "{address} did not answer the handshake within {DIAL_TIMEOUT:?}; the node may be stopped \
         or unreachable"
    )]
    Timeout {
        /// The dialled address.
        address: String,
    },
    /// The peer closed the connection, or does not speak the protocol.
    #[error("{address} gave no valid answer to the handshake: {why}")]
    Garbled {
        /// The dialled address.
        address: String,
        /// What was wrong with the response.
        why: WireError,
    },
    /// The address belongs to a server of another protocol.
    #[error("{address} {what}; use the peer or http address that a member prints at startup")]
    Stranger {
        /// The dialled address.
        address: String,
        /// Describes the kind of server that answered at `address`.
        what: &'static str,
    },
    /// The peer refused the hello.
    #[error("{address} refused this node: {reason}")]
    Refused {
        /// The dialled address.
        address: String,
        /// The peer's reason.
        reason: String,
    },
    /// This node uses TLS and the peer does not.
    #[error(
        "{address} does not speak TLS, but this node does; use --tls-dir on all nodes of the \
         cluster or on none"
    )]
    NoTls {
        /// The dialled address.
        address: String,
    },
    /// One of the two nodes does not trust the other's certificate.
    #[error("the TLS handshake with {address} failed: {why}")]
    Untrusted {
        /// The dialled address.
        address: String,
        /// What is wrong, and what to do.
        why: String,
    },
    /// The peer's certificate names another node.
    #[error(
        "{address} claims to be {node} but presents a certificate for {names}; give that \
         node a certificate for {node}"
    )]
    OtherCertificate {
        /// The dialled address.
        address: String,
        /// The name that the peer gave.
        node: NodeName,
        /// The names in the peer's certificate.
        names: String,
    },
    /// A different node listens at the address.
    #[error(
        "{address} is the address of {found}, not of {wanted}; correct the address of {wanted}"
    )]
    OtherNode {
        /// The dialled address.
        address: String,
        /// The node that answered.
        found: NodeName,
        /// The node that was expected.
        wanted: NodeName,
    },
}

impl DialError {
    /// Whether a later attempt may succeed without any change of settings.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(
            self,
            DialError::Connect { .. }
                | DialError::Timeout { .. }
                | DialError::Garbled { .. }
                | DialError::Stranger {
                    what: SPEAKS_HTTP,
                    ..
                }
        )
    }
}

/// A connection that has completed the handshake.
#[derive(Debug)]
pub struct Dialled {
    /// The connection, ready for the purpose given in the hello.
    pub stream: PeerStream,
    /// The peer's name.
    pub node: NodeName,
    /// The peer's cluster; `None` if it has none yet.
    pub cluster: Option<ClusterId>,
}

/// Connects to `host:port` and performs the handshake, over TLS if this node has certificates. Each
/// step takes at most [`DIAL_TIMEOUT`].
///
/// # Errors
/// The error names the address and suggests a fix. No request was sent to the peer.
pub async fn dial(address: &str, hello: &Hello, tls: Option<&Tls>) -> Result<Dialled, DialError> {
    let (stream, answer) = handshake(address, hello, tls).await?;
    let address = || address.to_owned();
    let (node, cluster) = match answer {
        Answer::Welcome { node, cluster } => (node, cluster),
        Answer::Refused { reason } => {
            let address = address();
            return Err(DialError::Refused { address, reason });
        }
    };
    if let Some(wanted) = hello.to.as_ref().filter(|wanted| **wanted != node) {
        return Err(DialError::OtherNode {
            address: address(),
            found: node,
            wanted: wanted.clone(),
        });
    }
    if let Some(certificate) = stream.certificate()
        && let Err(names) = tls::is_for(&certificate, &node)
    {
        let address = address();
        return Err(DialError::OtherCertificate {
            address,
            node,
            names,
        });
    }
    Ok(Dialled {
        stream,
        node,
        cluster,
    })
}

async fn handshake(
    address: &str,
    hello: &Hello,
    tls: Option<&Tls>,
) -> Result<(PeerStream, Answer), DialError> {
    let no_answer = || DialError::Timeout {
        address: address.to_owned(),
    };
    let connected = timeout(DIAL_TIMEOUT, TcpStream::connect(address)).await;
    let socket = connected.map_err(|_| no_answer())?;
    let socket = socket.map_err(|error| not_connected(address, &error))?;
    let exchanged = timeout(DIAL_TIMEOUT, exchange(address, socket, hello, tls)).await;
    let (mut stream, mut answer) = exchanged.map_err(|_| no_answer())??;
    if matches!(answer, Answer::Refused { .. })
        && let Ok(Some(offer)) =
            timeout(DIAL_TIMEOUT, negotiation::read_offer(&mut stream, hello)).await
    {
        let accepted = timeout(DIAL_TIMEOUT, negotiation::accept_offer(&mut stream, offer)).await;
        answer = accepted.ok().flatten().ok_or_else(no_answer)?;
    }
    Ok((stream, answer))
}

fn not_connected(address: &str, error: &io::Error) -> DialError {
    DialError::Connect {
        address: address.to_owned(),
        kind: error.kind(),
    }
}

async fn exchange(
    address: &str,
    mut socket: TcpStream,
    hello: &Hello,
    tls: Option<&Tls>,
) -> Result<(PeerStream, Answer), DialError> {
    let garbled = |why| DialError::Garbled {
        address: address.to_owned(),
        why,
    };
    socket
        .set_nodelay(true)
        .map_err(|error| not_connected(address, &error))?;
    let session = match tls {
        None => None,
        Some(tls) => Some(secure(address, &mut socket, tls).await?),
    };
    let mut stream = PeerStream::new(socket, session);
    let mut frame = Vec::new();
    wire::put_hello(hello, &mut frame).map_err(garbled)?;
    let sent = stream.write_all(&frame).await;
    let read = match sent {
        Ok(()) => wire::read_frame(&mut stream, HELLO_BYTES_MAX, &mut frame).await,
        Err(error) => Err(WireError::Broken(error.kind())),
    };
    match (read, tls.zip(stream.fault())) {
        // The peer checks this node's certificate after the TLS handshake has completed on this
        // side. A rejection therefore arrives as a TLS alert where the answer to the hello was
        // expected.
        (Err(_), Some((tls, fault))) => Err(untrusted(address, tls, &fault)),
        (Err(why), None) => Err(no_answer(address, why)),
        (Ok(false), _) => Err(garbled(WireError::FrameCut {
            found: 0,
            expected: HEAD_BYTES,
        })),
        (Ok(true), _) => {
            let answer = wire::answer(&frame).map_err(garbled)?;
            Ok((stream, answer))
        }
    }
}

/// Performs the client side of the TLS handshake.
async fn secure(address: &str, socket: &mut TcpStream, tls: &Tls) -> Result<Session, DialError> {
    let error = match tls.connect(socket).await {
        Ok(session) => return Ok(session),
        Err(error) => error,
    };
    Err(match error {
        HandshakeError::Broken(kind) => DialError::Garbled {
            address: address.to_owned(),
            why: WireError::Broken(kind),
        },
        HandshakeError::Tls(error) => {
            linger(socket).await;
            untrusted(address, tls, &error)
        }
        // The peer replied in plaintext. If the first bytes are a small frame length, the peer is a
        // node without TLS. Otherwise it uses another protocol.
        HandshakeError::Plain(head) => match usize::try_from(u32::from_le_bytes(head)) {
            Ok(..=HELLO_BYTES_MAX) => DialError::NoTls {
                address: address.to_owned(),
            },
            found => no_answer(
                address,
                WireError::FrameTooLong {
                    found: found.unwrap_or(usize::MAX),
                    max: HELLO_BYTES_MAX,
                },
            ),
        },
    })
}

fn untrusted(address: &str, tls: &Tls, error: &rustls::Error) -> DialError {
    DialError::Untrusted {
        address: address.to_owned(),
        why: tls.explain(error),
    }
}

/// Gives the peer time to read why the connection is closing. Closing with unread bytes would reset
/// the connection and discard the reason.
async fn linger(socket: &mut TcpStream) {
    let mut unread = [0; 1024];
    let drain = async {
        if socket.shutdown().await.is_ok() {
            while matches!(socket.read(&mut unread).await, Ok(1..)) {}
        }
    };
    // Ignore the result: the socket is closed whether the stream ends or the wait times out.
    let _ = timeout(LINGER, drain).await;
}

/// Converts an invalid handshake response into a [`DialError`]. Responses in other protocols start
/// with ASCII text, which decodes as a frame length too large for a hello.
fn no_answer(address: &str, why: WireError) -> DialError {
    let address = address.to_owned();
    let WireError::FrameTooLong { found, .. } = why else {
        return DialError::Garbled { address, why };
    };
    let what = match &head(found) {
        b"HTTP" => SPEAKS_HTTP,
        [b'+' | b'-', ..] => FOR_CLIENTS,
        _ => "belongs to a program that is not a node",
    };
    DialError::Stranger { address, what }
}

/// Converts a decoded frame length back to the four bytes that were received.
fn head(length: usize) -> [u8; HEAD_BYTES] {
    u32::try_from(length).unwrap_or_default().to_le_bytes()
}

const SPEAKS_HTTP: &str = "speaks HTTP, but did not report a node's peer address";
const FOR_CLIENTS: &str = "is for Redis clients";

/// Improves the error for an unanswered hello by checking whether the address is a Redis (RESP)
/// port. Such a port does not answer, because it treats the hello as an incomplete command.
pub(crate) async fn explain(error: DialError) -> DialError {
    let (DialError::Timeout { address } | DialError::Garbled { address, .. }) = &error else {
        return error;
    };
    match timeout(DIAL_TIMEOUT, answers_ping(address)).await {
        Ok(Ok(true)) => DialError::Stranger {
            address: address.clone(),
            what: FOR_CLIENTS,
        },
        _ => error,
    }
}

async fn answers_ping(address: &str) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"PING\r\n").await?;
    let mut sign = [0];
    stream.read_exact(&mut sign).await?;
    Ok(matches!(sign, [b'+' | b'-']))
}

/// Why the handshake of an accepted connection failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GreetError {
    /// The hello did not arrive in time.
    #[error(
        "no handshake message arrived within {HELLO_TIMEOUT:?}; the connecting peer is stalled, \
         is unreachable, or is not a node"
    )]
    Timeout,
    /// The peer sent no valid hello.
    #[error("invalid handshake message: {0}")]
    Garbled(#[from] WireError),
    /// One side does not trust the other's certificate.
    #[error("the TLS handshake failed: {0}")]
    Untrusted(String),
    /// This node refused the hello and sent this reason.
    #[error("refused: {0}")]
    Refused(String),
}

const STARTING: &str = "is starting and has not joined a cluster yet";
const NO_ECHO: &str = "closed the connection instead of accepting the cluster's feature level";
const ONE_CLUSTER: &str = "a node must leave its cluster before it joins another";

impl GreetError {
    /// Whether this error occurs in normal operation, and so should not be logged as a warning.
    pub(crate) fn is_routine(&self) -> bool {
        match self {
            // These refusals are expected while this node is joining, since members may dial it
            // before it learns of its admission. The dialling members log a warning if the refusals
            // continue.
            GreetError::Refused(reason) => [STARTING, ONE_CLUSTER, NO_ECHO]
                .iter()
                .any(|routine| reason.ends_with(routine)),
            // An HTTP request is expected here, because `host cluster join` first tries the given
            // address as an HTTP address.
            GreetError::Garbled(WireError::FrameTooLong { found, .. }) => head(*found) == *b"GET ",
            // These errors are expected: they come from a TCP health check, or from a caller that
            // disconnected while this node was starting.
            GreetError::Garbled(WireError::FrameCut { found: 0, .. } | WireError::Broken(_)) => {
                true
            }
            _ => false,
        }
    }
}

/// Reads and answers the hello of an accepted connection, over TLS if this node has certificates.
///
/// # Errors
/// Why the handshake failed. The connection is then closed.
pub async fn greet(socket: TcpStream, me: &Me) -> Result<(Hello, PeerStream), GreetError> {
    timeout(HELLO_TIMEOUT, greet_without_timeout(socket, me))
        .await
        .unwrap_or(Err(GreetError::Timeout))
}

async fn greet_without_timeout(
    mut socket: TcpStream,
    me: &Me,
) -> Result<(Hello, PeerStream), GreetError> {
    socket.set_nodelay(true).map_err(broken)?;
    let session = match me.tls() {
        None => None,
        Some(tls) => Some(admit(&mut socket, me, tls).await?),
    };
    let mut stream = PeerStream::new(socket, session);
    let mut frame = Vec::new();
    match wire::read_frame(&mut stream, HELLO_BYTES_MAX, &mut frame).await {
        Ok(true) => {}
        Ok(false) => {
            return Err(GreetError::Garbled(WireError::FrameCut {
                found: 0,
                expected: HEAD_BYTES,
            }));
        }
        Err(WireError::FrameTooLong { found, .. }) if stream::is_tls(head(found)) => {
            let reason = format!(
                "{} does not speak TLS, but the connecting node does; use --tls-dir on all nodes \
                 of the cluster or on none",
                me.name
            );
            return Err(refuse(&mut stream.into_socket(), reason).await);
        }
        Err(error) => return Err(error.into()),
    }
    let mut validated = validate_hello(&frame, me, &stream)?;
    if let Ok(hello) = &mut validated {
        let negotiated = negotiation::require_level(&mut stream, me, hello).await;
        // An error means that the dialling node closed the connection: either it runs an old
        // release, or it timed out. This node cannot tell which. A dialling node with an old
        // release logs the refusal itself.
        negotiated.map_err(|_| GreetError::Refused(format!("{} {NO_ECHO}", hello.node)))?;
    }
    frame.clear();
    let answer = match &validated {
        Ok(_) => Answer::Welcome {
            node: me.name.clone(),
            cluster: me.cluster(),
        },
        Err(reason) => Answer::Refused {
            reason: reason.clone(),
        },
    };
    wire::put_answer(&answer, &mut frame)?;
    stream.write_all(&frame).await.map_err(broken)?;
    let hello = validated.map_err(GreetError::Refused)?;
    Ok((hello, stream))
}

fn broken(error: io::Error) -> WireError {
    WireError::Broken(error.kind())
}

/// Performs the server side of the TLS handshake. The peer must present a certificate.
async fn admit(socket: &mut TcpStream, me: &Me, tls: &Tls) -> Result<Session, GreetError> {
    match tls.accept(socket).await {
        Ok(session) => Ok(session),
        Err(HandshakeError::Broken(kind)) => Err(GreetError::Garbled(WireError::Broken(kind))),
        Err(HandshakeError::Tls(error)) => {
            linger(socket).await;
            Err(GreetError::Untrusted(tls.explain(&error)))
        }
        Err(HandshakeError::Plain(head)) if head == *b"GET " => Err(WireError::FrameTooLong {
            found: u32::from_le_bytes(head) as usize,
            max: HELLO_BYTES_MAX,
        }
        .into()),
        Err(HandshakeError::Plain(_)) => {
            let reason = format!(
                "{} accepts peer connections over TLS only; use --tls-dir on all nodes of the \
                 cluster or on none",
                me.name
            );
            Err(refuse(socket, reason).await)
        }
    }
}

/// Sends a plaintext refusal to an unauthenticated peer. The peer is sent no other data.
async fn refuse(socket: &mut TcpStream, reason: String) -> GreetError {
    let mut frame = Vec::new();
    let answer = Answer::Refused {
        reason: reason.clone(),
    };
    if wire::put_answer(&answer, &mut frame).is_ok() && socket.write_all(&frame).await.is_ok() {
        linger(socket).await;
    }
    GreetError::Refused(reason)
}

/// Validates a hello. The inner `Err` holds the reason for refusing it, which is sent to the peer.
fn validate_hello(
    frame: &[u8],
    me: &Me,
    stream: &PeerStream,
) -> Result<Result<Hello, String>, WireError> {
    let name = &me.name;
    let protocol = wire::protocol_of(frame)?;
    let newest = me.levels().supported.protocol();
    if !(PROTOCOL..=newest).contains(&protocol) {
        return Ok(Err(format!(
            "{name} uses protocol {newest}, but the connecting node uses protocol {protocol}; run \
             the same version on both nodes"
        )));
    }
    let hello = wire::hello(frame)?;
    if let Some(certificate) = stream.certificate()
        && let Err(names) = tls::is_for(&certificate, &hello.node)
    {
        let you = &hello.node;
        return Ok(Err(format!(
            "the connecting node is named {you}, but its certificate is for {names}; use a \
             certificate for {you}"
        )));
    }
    if let Some(to) = hello.to.as_ref().filter(|to| *to != name) {
        return Ok(Err(format!(
            "this is the address of {name}, not of {to}; correct the address of {to}"
        )));
    }
    if me.starting && hello.cluster.is_some() {
        *me.missed_by() = hello.cluster;
        return Ok(Err(format!("{name} {STARTING}")));
    }
    if let (Some(theirs), Some(mine)) = (hello.cluster, me.cluster())
        && theirs != mine
    {
        *me.missed_by() = Some(theirs);
        return Ok(Err(format!(
            "{name} belongs to cluster {mine}, but the connecting node belongs to {theirs}; \
             {ONE_CLUSTER}"
        )));
    }
    if hello.node == *name {
        return Ok(Err(namesake(name)));
    }
    Ok(Ok(hello))
}

/// The message for refusing a peer that has this node's name. Not used if the peer belongs to
/// another cluster.
pub(crate) fn namesake(name: &NodeName) -> String {
    format!(
        "you and I are both {name}; either this is your own address, or two nodes have one name: \
         rename one of them"
    )
}
