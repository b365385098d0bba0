//! One control connection: the dialling side ([`Link`]) and the serving side ([`serve`]).
//!
//! Requests have ids, so many can be in flight and replies may arrive in any order. Queued frames
//! are written with one system call. Every queue is bounded, and a caller gets `Busy` at once when
//! one is full. Heartbeats detect a connection that is open but dead, which TCP alone does not.
//! Neither side leaves a task behind when it is dropped.

mod round_trip;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet, yield_now};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::round_trip::RoundTrip;
use super::wire::{self, BODY_BYTES_MAX, CONTROL_BYTES_MAX, Hello, Message, WireError};
use crate::net::{OwnedReadHalf, OwnedWriteHalf, TcpStream};
use crate::stream::PeerStream;

/// Interval between the dialling side's heartbeats, which are sent even on a busy link.
pub const HEARTBEAT: Duration = Duration::from_millis(500);

/// A connection that delivers no complete frame for this long is dead.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Maximum requests awaiting a reply on one connection. Further requests get `Busy`.
pub const IN_FLIGHT_MAX: usize = 1024;

/// Maximum requests being served on one connection. Further requests get `Busy`.
pub const SERVED_MAX: usize = 1024;

/// Maximum bytes queued for writing. Further frames get `Busy`.
pub const QUEUE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A buffer that has grown beyond this size in a burst is shrunk afterwards.
const BUFFER_BYTES_KEPT: usize = 256 * 1024;

/// The size of the read buffer.
const READ_BYTES: usize = 64 * 1024;

/// A boxed future, for handlers.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Serves a request. The future is cancelled when the connection ends, so the handler must spawn
/// any work that has to finish.
pub type RequestHandler = Arc<dyn Fn(Arc<Hello>, Vec<u8>) -> BoxFuture<Vec<u8>> + Send + Sync>;

/// Handles a one-way message. Must not block.
pub type MessageHandler = Arc<dyn Fn(Arc<Hello>, Vec<u8>) + Send + Sync>;

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ended {
    /// The peer closed the connection, or its process exited.
    #[error("the peer closed the connection")]
    Closed,
    /// No frame arrived within [`SILENCE_MAX`].
    #[error("nothing was received for {SILENCE_MAX:?}; the peer is stopped or unreachable")]
    Silent,
    /// The connection broke, or delivered an invalid frame.
    #[error(transparent)]
    Wire(#[from] WireError),
}

/// Why a call over a link has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was not sent, because the link was already closed.
    #[error("not sent: {0}")]
    NotSent(Ended),
    /// The request was not executed, because a queue on one of the two sides is full.
    #[error("peer link is overloaded; retry with backoff")]
    Busy,
    /// The request was not sent, because it is longer than [`BODY_BYTES_MAX`].
    #[error(
        "the request has {0} bytes, but at most {BODY_BYTES_MAX} are allowed; send it in parts"
    )]
    TooLong(usize),
    /// The deadline passed after the request was sent, so it may have been executed. A late reply
    /// is dropped.
    #[error("no reply within the deadline")]
    Timeout,
    /// The link closed after the request was sent, so it may have been executed.
    #[error("link lost: {0}")]
    Lost(Ended),
}

/// A control connection that this node dialled.
#[derive(Debug)]
pub struct Link {
    shared: Arc<Shared>,
    task: AbortHandle,
}

#[derive(Debug)]
struct Shared {
    outbox: Outbox,
    waiting: Mutex<Waiting>,
    round_trip: Mutex<RoundTrip>,
    ended: watch::Sender<Option<Ended>>,
}

type Reply = Result<Vec<u8>, CallError>;

#[derive(Debug, Default)]
struct Waiting {
    id_last: u64,
    /// Why the link closed. It is set once, so that no caller waits for a reply on a closed link.
    ended: Option<Ended>,
    replies: BTreeMap<u64, oneshot::Sender<Reply>>,
}

impl Link {
    /// Starts a link on a connection that has completed the handshake. Needs a tokio runtime.
    #[must_use]
    pub fn open(stream: PeerStream) -> Link {
        let shared = Arc::new(Shared {
            outbox: Outbox::default(),
            waiting: Mutex::default(),
            round_trip: Mutex::default(),
            ended: watch::Sender::new(None),
        });
        let task = tokio::spawn(run(stream, Arc::clone(&shared))).abort_handle();
        Link { shared, task }
    }

    /// Sends a request and waits for its reply until `deadline`.
    ///
    /// # Errors
    /// See [`CallError`]. If the error is `Timeout` or `Lost`, the request may have been executed.
    /// With any other error, it was not executed.
    pub async fn call(&self, body: &[u8], deadline: Instant) -> Result<Vec<u8>, CallError> {
        let (id, reply) = self.shared.expect_reply()?;
        // Deregisters the pending reply however this call ends, including cancellation.
        let _guard = PendingReplyGuard {
            shared: &self.shared,
            id,
        };
        self.shared
            .outbox
            .put(&Message::Request { id, body })
            .map_err(|refused| match refused {
                EnqueueError::Busy => CallError::Busy,
                EnqueueError::TooLong => CallError::TooLong(body.len()),
            })?;
        match timeout_at(deadline, reply).await {
            Err(_) => Err(CallError::Timeout),
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(CallError::Lost(self.shared.why_ended())),
        }
    }

    /// Sends a one-way message. Returns false if it was dropped for lack of queue space.
    pub fn tell(&self, body: &[u8]) -> bool {
        self.shared.outbox.put(&Message::Tell { body }).is_ok()
    }

    /// The measured round-trip time; zero until a heartbeat has been answered.
    pub(crate) fn round_trip(&self) -> Duration {
        self.shared.round_trip().estimate()
    }

    /// Waits until the link has ended.
    pub async fn ended(&self) -> Ended {
        let mut ended = self.shared.ended.subscribe();
        match ended.wait_for(Option::is_some).await {
            Ok(ended) => ended.clone().unwrap_or(Ended::Closed),
            Err(_) => Ended::Closed,
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct PendingReplyGuard<'a> {
    shared: &'a Shared,
    id: u64,
}

impl Drop for PendingReplyGuard<'_> {
    fn drop(&mut self) {
        self.shared.waiting.lock().replies.remove(&self.id);
    }
}

impl Shared {
    fn round_trip(&self) -> MutexGuard<'_, RoundTrip> {
        self.round_trip.lock()
    }

    fn expect_reply(&self) -> Result<(u64, oneshot::Receiver<Reply>), CallError> {
        let mut waiting = self.waiting.lock();
        if let Some(ended) = &waiting.ended {
            return Err(CallError::NotSent(ended.clone()));
        }
        if waiting.replies.len() >= IN_FLIGHT_MAX {
            return Err(CallError::Busy);
        }
        waiting.id_last += 1;
        let id = waiting.id_last;
        let (sender, receiver) = oneshot::channel();
        waiting.replies.insert(id, sender);
        Ok((id, receiver))
    }

    fn answer(&self, id: u64, answer: Reply) {
        // If the caller has already timed out, its entry has been removed and the reply is dropped.
        let waiting = self.waiting.lock().replies.remove(&id);
        if let Some(caller) = waiting {
            let _ = caller.send(answer);
        }
    }

    fn end(&self, ended: &Ended) {
        let mut waiting = self.waiting.lock();
        waiting.ended = Some(ended.clone());
        let callers = std::mem::take(&mut waiting.replies);
        drop(waiting);
        for caller in callers.into_values() {
            let _ = caller.send(Err(CallError::Lost(ended.clone())));
        }
        self.ended.send_replace(Some(ended.clone()));
    }

    fn why_ended(&self) -> Ended {
        self.waiting.lock().ended.clone().unwrap_or(Ended::Closed)
    }
}

async fn run(stream: PeerStream, shared: Arc<Shared>) {
    let (from, to) = stream.split(TcpStream::into_split);
    // Poll in a fixed order, so that simulations are deterministic.
    let ended = tokio::select! { biased;
        ended = read_replies(from, &shared) => ended,
        ended = shared.outbox.write_to(to) => ended,
        ended = send_heartbeats(&shared) => ended,
    };
    shared.end(&ended);
}

async fn read_replies(from: PeerStream<OwnedReadHalf>, shared: &Shared) -> Ended {
    let mut frames = Frames::new(from);
    loop {
        match frames.next().await {
            Err(ended) => return ended,
            Ok(Message::Reply { id, body }) => shared.answer(id, Ok(body.to_vec())),
            Ok(Message::Busy { id }) => shared.answer(id, Err(CallError::Busy)),
            Ok(Message::Pong) => shared.round_trip().pong(Instant::now()),
            Ok(Message::Request { .. } | Message::Tell { .. } | Message::Ping) => {
                return Ended::Wire(wrong_direction("message from the listening node"));
            }
        }
    }
}

async fn send_heartbeats(shared: &Shared) -> Ended {
    loop {
        sleep(HEARTBEAT).await;
        // Skip the heartbeat if the send queue is full. The queued frames show the peer that the
        // link is alive as soon as it reads them.
        if shared.outbox.put(&Message::Ping).is_ok() {
            shared.round_trip().ping(Instant::now());
        }
    }
}

/// Serves the requests of an accepted connection until it ends. Dropping the future closes it.
pub async fn serve(
    stream: PeerStream,
    hello: Arc<Hello>,
    request: &RequestHandler,
    message: &MessageHandler,
) -> Ended {
    let (from, to) = stream.split(TcpStream::into_split);
    let outbox = Arc::new(Outbox::default());
    tokio::select! { biased;
        ended = read_requests(from, &outbox, &hello, request, message) => ended,
        ended = outbox.write_to(to) => ended,
    }
}

async fn read_requests(
    from: PeerStream<OwnedReadHalf>,
    outbox: &Arc<Outbox>,
    hello: &Arc<Hello>,
    request: &RequestHandler,
    message: &MessageHandler,
) -> Ended {
    let mut frames = Frames::new(from);
    let mut served = JoinSet::new();
    loop {
        // Backpressure: stop reading from a peer that does not read its replies.
        if timeout(SILENCE_MAX, outbox.room()).await.is_err() {
            return Ended::Silent;
        }
        let next = match frames.next().await {
            Err(ended) => return ended,
            Ok(next) => next,
        };
        match next {
            Message::Tell { body } => message(Arc::clone(hello), body.to_vec()),
            Message::Ping => drop(outbox.put(&Message::Pong)),
            Message::Reply { .. } | Message::Busy { .. } | Message::Pong => {
                return Ended::Wire(wrong_direction(
                    "message from the node that opened the connection",
                ));
            }
            Message::Request { id, body } => {
                while served.try_join_next().is_some() {}
                if served.len() >= SERVED_MAX {
                    let _ = outbox.put(&Message::Busy { id });
                } else {
                    let reply = request(Arc::clone(hello), body.to_vec());
                    served.spawn(send_reply(reply, id, Arc::clone(outbox)));
                }
            }
        }
    }
}

async fn send_reply(reply: BoxFuture<Vec<u8>>, id: u64, outbox: Arc<Outbox>) {
    let body = reply.await;
    loop {
        match outbox.put(&Message::Reply { id, body: &body }) {
            Ok(()) => return,
            Err(EnqueueError::Busy) => outbox.room().await,
            Err(EnqueueError::TooLong) => {
                tracing::error!(
                    bytes = body.len(),
                    max = BODY_BYTES_MAX,
                    "dropped a reply that is too long; the caller will time out"
                );
                return;
            }
        }
    }
}

fn wrong_direction(what: &'static str) -> WireError {
    WireError::Malformed {
        what,
        why: "this message type is not valid in this direction".to_owned(),
    }
}

/// Reads incoming frames, and fails if none arrives within [`SILENCE_MAX`].
struct Frames {
    from: BufReader<PeerStream<OwnedReadHalf>>,
    frame: Vec<u8>,
}

impl Frames {
    fn new(from: PeerStream<OwnedReadHalf>) -> Frames {
        Frames {
            from: BufReader::with_capacity(READ_BYTES, from),
            frame: Vec::new(),
        }
    }

    async fn next(&mut self) -> Result<Message<'_>, Ended> {
        if self.frame.capacity() > BUFFER_BYTES_KEPT {
            self.frame = Vec::new();
        }
        let read = wire::read_frame(&mut self.from, CONTROL_BYTES_MAX, &mut self.frame);
        match timeout(SILENCE_MAX, read).await {
            Err(_) => Err(Ended::Silent),
            Ok(Ok(false)) => Err(Ended::Closed),
            Ok(Ok(true)) => Ok(wire::message(&self.frame)?),
            Ok(Err(error)) => Err(Ended::Wire(error)),
        }
    }
}

/// Why a frame was not queued.
enum EnqueueError {
    Busy,
    TooLong,
}

/// Frames queued for writing.
#[derive(Debug, Default)]
struct Outbox {
    frames: Mutex<Vec<u8>>,
    more: Notify,
    room: Notify,
}

impl Outbox {
    fn put(&self, message: &Message<'_>) -> Result<(), EnqueueError> {
        let mut frames = self.frames.lock();
        if frames.len() >= QUEUE_BYTES_MAX {
            return Err(EnqueueError::Busy);
        }
        wire::put_message(message, &mut frames).map_err(|_| EnqueueError::TooLong)?;
        drop(frames);
        self.more.notify_one();
        Ok(())
    }

    /// Waits until the queue has room for a frame.
    async fn room(&self) {
        loop {
            let room = self.room.notified();
            if self.frames.lock().len() < QUEUE_BYTES_MAX {
                return;
            }
            room.await;
        }
    }

    /// Writes queued frames in batches until the connection breaks.
    async fn write_to(&self, mut to: PeerStream<OwnedWriteHalf>) -> Ended {
        let mut batch = Vec::new();
        loop {
            std::mem::swap(&mut *self.frames.lock(), &mut batch);
            if batch.is_empty() {
                self.more.notified().await;
                // Yield so that other ready callers add their frames to the same write. With 64
                // callers this doubles throughput; a single caller waits a microsecond longer.
                yield_now().await;
                continue;
            }
            self.room.notify_waiters();
            if let Err(error) = to.write_all(&batch).await {
                return Ended::Wire(WireError::Broken(error.kind()));
            }
            batch.clear();
            batch.shrink_to(BUFFER_BYTES_KEPT);
        }
    }
}
