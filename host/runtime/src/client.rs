//! A client's task: reads requests, sends each to its vnode, and waits only where the client's order asks for it.
//!
//! Requests of one connection run in parallel when they have different keys, as in any sharded store; those for one key
//! stay in order. A command that needs several vnodes waits for all before it, and all after it wait for it.

mod cluster_client;
pub mod connection;
mod dispatch;
pub mod info;
mod info_details;
mod key_order;
pub mod login;
mod node_commands;
pub(crate) mod outbox;
pub mod permissions;
pub(crate) mod slots;
mod subscriptions;
mod transaction;
mod wait;

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::Result;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Instant;
use vnode::request::Consistency;
use vnode_cluster::stream::PeerStream;
use vnode_protocol::resp::codec::{self, Args, Progress, ProtocolError};
use vnode_protocol::resp::session::Session;
use vnode_ring::PartitionId;

use crate::Runtime;
use crate::client::connection::Connection;
use crate::client::info::NodeInfo;
use crate::client::login::Login;
use crate::peer::net::{self, Detached, OwnedReadHalf, OwnedWriteHalf};
use crate::pubsub::Subscription;
use crate::replication::wait::WriteSet;
use crate::scheduler::executor::Executor;
use crate::scheduler::inbox::Inbox;

/// Most that is read at once.
pub(crate) const READ_BYTES: usize = 64 * 1024;
/// So many requests and words a quiet client keeps memory for.
const KEPT_WORDS_MAX: usize = 1024;
/// How long a client is heard out whose connection is over.
const LINGER: Duration = Duration::from_secs(1);

type Reader = PeerStream<OwnedReadHalf>;

/// A client on its way from one executor to another.
pub struct Moving {
    stream: PeerStream<Detached>,
    session: Session,
    login: Login,
    writes: WriteSet,
    /// What was read of its next request.
    unread: BytesMut,
}

/// Takes a new client in and starts its task.
pub(crate) fn accept(
    executor: &Rc<RefCell<Executor>>,
    inbox: &Arc<Inbox>,
    stream: PeerStream<Detached>,
) {
    let socket = stream.socket();
    let addresses = socket.peer_addr().ok().zip(socket.local_addr().ok());
    let text = |address: std::net::SocketAddr| address.to_string();
    let (peer, own) =
        addresses.map_or_else(Default::default, |(peer, own)| (text(peer), text(own)));
    let now = executor.borrow();
    let (id, now_ms) = (now.info.next_client(), now.runtime.clock.now_ms());
    drop(now);
    let moving = Moving {
        stream,
        session: Session::new(id, peer, own, now_ms),
        login: Login::default(),
        writes: WriteSet::default(),
        unread: BytesMut::new(),
    };
    start(executor, inbox, moving);
}

/// Starts the task of a client that comes from elsewhere.
pub(crate) fn start(executor: &Rc<RefCell<Executor>>, inbox: &Arc<Inbox>, moving: Moving) {
    let stream = match moving.stream.map(net::attach) {
        Ok(stream) => stream,
        Err(error) => {
            inbox.gone();
            tracing::warn!(%error, "a client's connection could not be taken");
            return;
        }
    };
    let (reader, writer) = stream.split(net::split);
    let mut now = executor.borrow_mut();
    let task = Task {
        executor: Rc::clone(executor),
        inbox: Arc::clone(inbox),
        runtime: Arc::clone(&now.runtime),
        info: Arc::clone(&now.info),
        connection: now.connections.open(writer, moving.session),
        subscription: RefCell::default(),
        transaction: RefCell::default(),
    };
    drop(now);
    task.connection.state.borrow_mut().writes = moving.writes;
    task.connection.state.borrow_mut().login = moving.login;
    task.connection
        .state
        .borrow_mut()
        .follow_users(&task.runtime.access);
    if !moving.unread.is_empty() {
        task.connection.state.borrow_mut().partial_since = Some(Instant::now());
    }
    tokio::task::spawn_local(task.run(reader, moving.unread));
}

struct Task {
    executor: Rc<RefCell<Executor>>,
    inbox: Arc<Inbox>,
    runtime: Arc<Runtime>,
    info: Arc<dyn NodeInfo>,
    connection: Rc<Connection>,
    subscription: RefCell<Option<Rc<Subscription>>>,
    transaction: RefCell<transaction::Queue>,
}

/// When commands arrived.
#[derive(Clone, Copy)]
struct Time {
    arrived: Instant,
    /// Wall clock, milliseconds.
    now_ms: u64,
}

impl Time {
    fn now(runtime: &Runtime) -> Time {
        let arrived = Instant::now();
        Time {
            arrived,
            now_ms: runtime.clock.time_at(arrived),
        }
    }
}

/// Whether the command is one that shows all clients.
fn shows_clients(words: codec::Words<'_>) -> bool {
    let is = |position: usize, text: &[u8]| {
        words
            .get(position)
            .is_some_and(|word| word.eq_ignore_ascii_case(text))
    };
    is(0, b"client") && (is(1, b"list") || is(1, b"kill"))
}

/// Where a command runs.
struct Place {
    partition: PartitionId,
    /// Hash prefix of its first key.
    hash: u64,
    consistency: Consistency,
}

/// What became of a buffer.
enum Parse {
    /// It needs so many bytes before another look is worth it.
    Wait(usize),
    /// The request at its front is too big and has been refused; this passes over it.
    Skip(codec::Skip),
    /// The client broke the protocol or said goodbye.
    End,
}

/// The requests of a buffer. Its memory is used again.
#[derive(Default)]
struct Found {
    requests: Vec<Parsed>,
    /// The words of all of them.
    ranges: Vec<Range<usize>>,
}

impl Found {
    fn clear(&mut self) {
        self.requests.clear();
        self.requests.shrink_to(KEPT_WORDS_MAX);
        self.ranges.clear();
        self.ranges.shrink_to(KEPT_WORDS_MAX);
    }
}

/// One request found in the buffer.
enum Parsed {
    /// Its words are these of the collected ranges.
    Multibulk(Range<usize>),
    /// It came inline, where quoting may make words differ from what was sent: a buffer of its own.
    Inline(Bytes, Vec<Range<usize>>),
}

/// Appends what has come. It is read into memory that all clients share, so that one that says nothing needs none.
async fn read(
    executor: &RefCell<Executor>,
    reader: &mut Reader,
    buffer: &mut BytesMut,
) -> Result<usize> {
    poll_fn(|context| {
        let mut executor = executor.borrow_mut();
        let mut room = ReadBuf::new(&mut executor.room);
        ready!(Pin::new(&mut *reader).poll_read(context, &mut room))?;
        buffer.extend_from_slice(room.filled());
        Poll::Ready(Ok(room.filled().len()))
    })
    .await
}

/// Hears out a client that is still sending when its connection is over, for a moment: closing on unread bytes would take the
/// last replies away from it.
async fn hear_out(executor: &RefCell<Executor>, mut reader: Reader, mut unread: BytesMut) {
    let mut sends = false;
    let hear = async {
        loop {
            unread.clear();
            if !matches!(read(executor, &mut reader, &mut unread).await, Ok(1..)) {
                break;
            }
            if !std::mem::replace(&mut sends, true) {
                executor.borrow_mut().connections.heard_out += 1;
            }
        }
    };
    // Out of patience or out of words: either way it ends here.
    let _ = tokio::time::timeout(LINGER, hear).await;
    if sends {
        executor.borrow_mut().connections.heard_out -= 1;
    }
}

impl Task {
    async fn run(self, mut reader: Reader, mut buffer: BytesMut) {
        let moves_to = self.serve(&mut reader, &mut buffer).await;
        self.subscription.take();
        self.executor
            .borrow_mut()
            .connections
            .forget(&self.connection);
        self.inbox.wake();
        if let Some(inbox) = moves_to.and_then(|index| self.runtime.scheduler.inboxes().get(index))
        {
            if let Some(connection) = Rc::into_inner(self.connection)
                && let Ok(stream) = reader.unite(connection.writer, net::unite)
                && let Ok(stream) = stream.map(net::detach)
            {
                let state = connection.state.into_inner();
                inbox.take_over(Box::new(Moving {
                    stream,
                    session: state.session,
                    login: state.login,
                    writes: state.writes,
                    unread: buffer,
                }));
            }
        } else if !self.connection.state.borrow().dead {
            // The client learns that this is the end, since nobody can write any more.
            self.connection
                .writer
                .close_notify(OwnedWriteHalf::try_write);
            drop(self.connection);
            hear_out(&self.executor, reader, buffer).await;
            self.inbox.wake();
        }
        self.inbox.gone();
    }

    /// Serves the client until it goes, or is to move on to the executor with this index.
    async fn serve(&self, reader: &mut Reader, buffer: &mut BytesMut) -> Option<usize> {
        let connection = &self.connection;
        let mut args = Args::default();
        let mut found = Found::default();
        let mut needed = 0;
        let mut skip = None;
        loop {
            if connection.is_over() {
                return None;
            }
            let is_subscribed = self.subscription.borrow().is_some();
            let moves = connection.moves_to.get();
            let moves =
                moves.filter(|_| skip.is_none() && !is_subscribed && !self.has_transaction());
            if moves.is_some() && connection.is_quiet() {
                return moves;
            }
            let (closing, blocked) = {
                let state = connection.state.borrow();
                (state.closing, state.blocked_since.is_some())
            };
            let waits = closing || moves.is_some() || connection.is_full(&self.runtime);
            connection.set_waits(waits);
            tokio::select! {
                biased;
                read = read(&self.executor, reader, buffer), if !waits => match read {
                    // The client has said all that it will say, and may still want to hear.
                    Ok(0) => connection.state.borrow_mut().closing = true,
                    Err(_) => return None,
                    Ok(count) if count < needed => {
                        connection.received(count);
                        needed -= count;
                    }
                    Ok(count) => {
                        connection.received(count);
                        connection.dispatching.set(true);
                        needed = self.take(buffer, &mut args, &mut found, &mut skip).await;
                        connection.dispatching.set(false);
                        if buffer.is_empty() {
                            // What was read is kept by its requests alone.
                            *buffer = BytesMut::new();
                        }
                    }
                },
                _ = connection.writer.socket().writable(), if blocked => connection.flush(),
                () = connection.progress.given() => {}
                () = self.forward_publications(), if is_subscribed && !closing => {}
            }
        }
    }

    /// Takes out of the buffer what is whole. Returns how many more bytes it takes for another look to be worth it.
    async fn take(
        &self,
        buffer: &mut BytesMut,
        args: &mut Args,
        found: &mut Found,
        skip: &mut Option<codec::Skip>,
    ) -> usize {
        loop {
            if let Some(skipping) = skip {
                match skipping.feed(buffer) {
                    Ok((count, done)) => {
                        buffer.advance(count);
                        if !done {
                            return 0;
                        }
                        *skip = None;
                    }
                    Err(error) => {
                        self.refuse(&error);
                        return 0;
                    }
                }
            }
            match self.parse(buffer, args, found).await {
                Parse::Wait(needed) => return needed.saturating_sub(buffer.len()),
                Parse::End => {
                    self.connection.state.borrow_mut().closing = true;
                    return 0;
                }
                Parse::Skip(over) => *skip = Some(over),
            }
        }
    }

    /// Takes every whole request out of the buffer and sends it off.
    async fn parse(&self, buffer: &mut BytesMut, args: &mut Args, found: &mut Found) -> Parse {
        let limits = &self.runtime.limits.requests;
        let mut consumed = 0;
        let mut broken = None;
        let mut needed = 0;
        while let Some(rest) = buffer.get(consumed..).filter(|rest| !rest.is_empty()) {
            match codec::parse(rest, limits, args) {
                Ok(Progress::Complete { consumed: length }) => {
                    if let Some(spans) = args.spans() {
                        let start = found.ranges.len();
                        let moved =
                            |span: &Range<usize>| consumed + span.start..consumed + span.end;
                        found.ranges.extend(spans.iter().map(moved));
                        let words = start..found.ranges.len();
                        found.requests.push(Parsed::Multibulk(words));
                    } else {
                        let (mut buffer, mut ranges) = (Vec::new(), Vec::new());
                        for word in args.of(rest).iter() {
                            let start = buffer.len();
                            buffer.extend_from_slice(word);
                            ranges.push(start..buffer.len());
                        }
                        found.requests.push(Parsed::Inline(buffer.into(), ranges));
                    }
                    consumed += length;
                }
                Ok(Progress::Incomplete { needed: more }) => {
                    needed = more;
                    break;
                }
                Err(error) => {
                    self.runtime.observations.refusals.count_protocol_error();
                    broken = Some(error);
                    break;
                }
            }
        }
        let chunk = buffer.split_to(consumed).freeze();
        {
            let mut state = self.connection.state.borrow_mut();
            state.partial_since = (!buffer.is_empty() && broken.is_none()).then(|| {
                state
                    .partial_since
                    .filter(|_| consumed == 0)
                    .unwrap_or_else(Instant::now)
            });
        }
        let open = self.dispatch_all(&chunk, found).await;
        found.clear();
        match broken {
            Some(error @ ProtocolError::TooBig(_)) if open => match codec::Skip::over(buffer) {
                Some(skip) => {
                    let mut state = self.connection.state.borrow_mut();
                    state.reply(|out| error.reply(out));
                    state.partial_since = Some(Instant::now());
                    drop(state);
                    self.fail_transaction();
                    self.finish_batch();
                    Parse::Skip(skip)
                }
                None => {
                    self.refuse(&error);
                    Parse::End
                }
            },
            Some(error) => {
                self.refuse(&error);
                Parse::End
            }
            None => {
                self.finish_batch();
                if open {
                    Parse::Wait(needed)
                } else {
                    Parse::End
                }
            }
        }
    }

    /// Waits until every command before this one is answered.
    async fn settled(&self) {
        self.wait_until(|connection| {
            let state = connection.state.borrow();
            state.slots.is_empty() || state.dead
        })
        .await;
    }

    /// Lets the executor work until that holds.
    async fn wait_until(&self, holds: impl Fn(&Connection) -> bool) {
        if holds(&self.connection) {
            return;
        }
        self.finish_batch();
        while !holds(&self.connection) {
            self.connection.progressed().await;
        }
    }

    /// Waits for something that takes vnodes a while. The client gets what is there for it meanwhile, and nobody waits for requests.
    async fn meanwhile<T>(&self, call: impl Future<Output = T>) -> T {
        self.finish_batch();
        let mut call = std::pin::pin!(call);
        let answer = loop {
            tokio::select! {
                biased;
                answer = &mut call => break answer,
                () = self.connection.progressed() => {}
            }
        };
        self.connection.set_waits(false);
        answer
    }

    /// Lets the executor make a pass, which also writes what is there for this client.
    fn finish_batch(&self) {
        self.connection.state.borrow_mut().end_batch();
        self.executor
            .borrow_mut()
            .connections
            .touch(&self.connection);
        self.inbox.wake();
    }

    fn refuse(&self, error: &ProtocolError) {
        let mut state = self.connection.state.borrow_mut();
        state.reply(|out| error.reply(out));
        state.closing = true;
        drop(state);
        self.finish_batch();
    }
}
