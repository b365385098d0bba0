//! The task of a client connection: it reads requests, sends each to its vnode, and waits only
//! where request order requires it.
//!
//! Requests of one connection run in parallel if their keys differ, as in any sharded store;
//! requests for one key stay in order. A command that needs several vnodes is a barrier: it waits
//! for all earlier commands, and all later ones wait for it.

mod cluster_client;
pub mod connection {
    //! The output side of client connections.
    pub use crate::connection::Connections;
}
mod dispatch;
pub mod info {
    //! What the server tells clients about the node.
    pub use crate::node_info::*;
}
mod info_details;
pub mod login;
mod node_commands;
pub mod permissions;
mod requests;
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
use vnode_cluster::stream::PeerStream;
use vnode_protocol::resp::catalog::Target;
use vnode_protocol::resp::codec::{self, Args, Progress, ProtocolError};
use vnode_protocol::resp::session::Session;

use crate::Runtime;
use crate::connection::Connection;
use crate::connection::login::Login;
use crate::executor::Executor;
use crate::node_info::NodeInfo;
use crate::peer::net::{self, Detached, OwnedReadHalf, OwnedWriteHalf};
use crate::pubsub::Subscription;
use crate::registry::command_table::CommandTable;
use crate::replication::wait::WriteSet;
use crate::scheduler::inbox::Inbox;

/// The parse buffers of an idle connection shrink to this capacity, in requests or arguments.
const RETAINED_CAPACITY_MAX: usize = 1024;
/// How long input is still read and discarded after the node has stopped serving a connection.
const LINGER: Duration = Duration::from_secs(1);

type Reader = PeerStream<OwnedReadHalf>;

/// A client connection that is moving from one executor to another.
pub struct Moving {
    stream: PeerStream<Detached>,
    session: Session,
    login: Login,
    writes: WriteSet,
    /// The part of the client's next request that has been read from the socket but not parsed.
    unread: BytesMut,
}

/// Sets up the session of a new client and starts its task.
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
    let (id, now_ms) = (now.info().next_client(), now.runtime().clock.now_ms());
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

/// Attaches a new or moved connection to this executor and starts its task.
pub(crate) fn start(executor: &Rc<RefCell<Executor>>, inbox: &Arc<Inbox>, moving: Moving) {
    let stream = match moving.stream.map(net::attach) {
        Ok(stream) => stream,
        Err(error) => {
            inbox.client_left();
            tracing::warn!(%error, "failed to attach a client connection to its executor");
            return;
        }
    };
    let (reader, writer) = stream.split(net::split);
    let mut now = executor.borrow_mut();
    let task = Task {
        executor: Rc::clone(executor),
        inbox: Arc::clone(inbox),
        runtime: Arc::clone(now.runtime()),
        info: Arc::clone(now.info()),
        connection: now.connections().open(writer, moving.session),
        subscription: RefCell::default(),
        transaction: RefCell::default(),
    };
    drop(now);
    let mut state = task.connection.state.borrow_mut();
    (state.writes, state.login) = (moving.writes, moving.login);
    state.follow_users(&task.runtime.access);
    if !moving.unread.is_empty() {
        state.partial_since = Some(Instant::now());
    }
    drop(state);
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

/// The arrival time of a batch of commands.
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

/// Whether the command is `CLIENT LIST` or `CLIENT KILL`, which need the list of all clients.
fn needs_client_list(words: codec::Words<'_>) -> bool {
    let is = |position: usize, text: &[u8]| {
        words
            .get(position)
            .is_some_and(|word| word.eq_ignore_ascii_case(text))
    };
    is(0, b"client") && (is(1, b"list") || is(1, b"kill"))
}

/// The result of parsing the read buffer.
enum Parse {
    /// The buffer must reach this length before it is worth parsing again.
    Wait(usize),
    /// The first request was rejected as too big. The `Skip` discards the request's remaining
    /// bytes.
    Skip(codec::Skip),
    /// The client violated the protocol or closed the session.
    End,
}

/// The requests parsed from a buffer. The allocations are reused.
#[derive(Default)]
struct ParsedRequests {
    requests: Vec<Parsed>,
    /// The byte ranges of the arguments of all requests.
    ranges: Vec<Range<usize>>,
}

impl ParsedRequests {
    fn clear(&mut self) {
        self.requests.clear();
        self.requests.shrink_to(RETAINED_CAPACITY_MAX);
        self.ranges.clear();
        self.ranges.shrink_to(RETAINED_CAPACITY_MAX);
    }
}

/// One request found in the buffer.
enum Parsed {
    /// A multibulk request; the indices of its arguments in `ParsedRequests::ranges`.
    Multibulk(Range<usize>),
    /// An inline request. It has its own buffer, because unquoting may change its arguments.
    Inline(Bytes, Vec<Range<usize>>),
}

/// Appends the available input to `buffer`. The read goes through the executor's shared buffer, so
/// an idle client needs no read buffer of its own.
async fn read(
    executor: &RefCell<Executor>,
    reader: &mut Reader,
    buffer: &mut BytesMut,
) -> Result<usize> {
    poll_fn(|context| {
        let mut executor = executor.borrow_mut();
        let mut room = ReadBuf::new(executor.connections().read_buffer());
        ready!(Pin::new(&mut *reader).poll_read(context, &mut room))?;
        buffer.extend_from_slice(room.filled());
        Poll::Ready(Ok(room.filled().len()))
    })
    .await
}

/// Briefly reads and discards the input of a client that is still sending after its connection has
/// finished. Closing a socket with unread bytes would lose the last replies.
async fn linger(executor: &RefCell<Executor>, mut reader: Reader, mut unread: BytesMut) {
    let mut sends = false;
    let discard = async {
        loop {
            unread.clear();
            if !matches!(read(executor, &mut reader, &mut unread).await, Ok(1..)) {
                break;
            }
            if !std::mem::replace(&mut sends, true) {
                executor.borrow_mut().connections().lingering += 1;
            }
        }
    };
    // The socket closes after the timeout or at the end of input, whichever comes first.
    let _ = tokio::time::timeout(LINGER, discard).await;
    if sends {
        executor.borrow_mut().connections().lingering -= 1;
    }
}

impl Task {
    async fn run(self, mut reader: Reader, mut buffer: BytesMut) {
        let moves_to = self.serve(&mut reader, &mut buffer).await;
        self.subscription.take();
        self.executor
            .borrow_mut()
            .connections()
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
            // No more replies will be written, so signal the end of the stream to the client.
            self.connection
                .writer
                .close_notify(OwnedWriteHalf::try_write);
            drop(self.connection);
            linger(&self.executor, reader, buffer).await;
            self.inbox.wake();
        }
        self.inbox.client_left();
    }

    /// Serves the client until it disconnects or has to move. Returns the executor to move to.
    async fn serve(&self, reader: &mut Reader, buffer: &mut BytesMut) -> Option<usize> {
        let connection = &self.connection;
        let mut args = Args::default();
        let mut found = ParsedRequests::default();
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
                    // The client has closed its write side, but may still read replies.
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
                            // Release the buffer, so that only the pending requests keep its memory
                            // alive.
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

    /// Processes the complete requests in the buffer. Returns how many more bytes are needed before
    /// it is worth parsing again.
    async fn take(
        &self,
        buffer: &mut BytesMut,
        args: &mut Args,
        found: &mut ParsedRequests,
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

    /// Removes every complete request from the buffer and dispatches it.
    async fn parse(
        &self,
        buffer: &mut BytesMut,
        args: &mut Args,
        found: &mut ParsedRequests,
    ) -> Parse {
        let limits = &self.runtime.limits.requests;
        let mut consumed = 0;
        let mut broken = None;
        let mut needed = 0;
        while let Some(rest) = buffer.get(consumed..).filter(|rest| !rest.is_empty()) {
            let parsed = match codec::parse(rest, limits, args) {
                // The limits depend on the command, whose name may not have arrived yet.
                Err(ProtocolError::TooBig(_))
                    if codec::lacks_name(rest) && self.command_table().has_large_limits() =>
                {
                    Ok(Progress::Incomplete {
                        needed: rest.len() + 1,
                    })
                }
                Err(ProtocolError::TooBig(_)) if let Some(large) = self.large_limits(rest) => {
                    codec::parse(rest, &large, args)
                }
                parsed => parsed,
            };
            match parsed {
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

    /// The limits for the request at the start of `buffer`, if it names a command of a guest that
    /// has large ones. Only a client that has logged in may make the node buffer that much.
    #[cold]
    fn large_limits(&self, buffer: &[u8]) -> Option<codec::Limits> {
        let (table, name) = (self.command_table(), codec::command_name(buffer)?);
        let is_authenticated = self.connection.state.borrow().session.authenticated;
        match table.catalog().find(name).filter(|_| is_authenticated)? {
            Target::Guest(target) => Some(self.runtime.request_limits(&table, target)),
            Target::Builtin(_) => None,
        }
    }

    /// This executor's copy of the table of commands that clients may call.
    #[inline]
    fn command_table(&self) -> Rc<CommandTable> {
        self.executor.borrow().routes().command_table()
    }

    /// Waits until all commands in flight on this connection are answered.
    async fn settled(&self) {
        self.wait_until(|connection| {
            let state = connection.state.borrow();
            state.slots.is_empty() || state.dead
        })
        .await;
    }

    /// Yields to the executor until `holds` returns true.
    async fn wait_until(&self, holds: impl Fn(&Connection) -> bool) {
        if holds(&self.connection) {
            return;
        }
        self.finish_batch();
        while !holds(&self.connection) {
            self.connection.progressed().await;
        }
    }

    /// Awaits a slow call. During the wait, replies that are ready are written to the client, but
    /// no requests are read.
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

    /// Ends the current batch of requests, and wakes the executor to run them and to write this
    /// client's replies.
    fn finish_batch(&self) {
        self.connection.state.borrow_mut().end_batch();
        self.executor
            .borrow_mut()
            .connections()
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
