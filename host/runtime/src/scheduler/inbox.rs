//! Where messages for an executor arrive: the only way in from other threads.

use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use vnode::request::{Replies, Request};
use vnode_cluster::stream::PeerStream;
use vnode_ring::NodeName;

use crate::client::Moving;
use crate::peer::inbound::Arriving;
use crate::peer::net::Detached;
use crate::scheduler::blocking_pool::PageRequest;
use crate::scheduler::executor::Executor;
use crate::scheduler::load::Load;

/// What executors tell each other, and what the control world asks of them.
pub enum Message {
    /// Serve this client.
    Connect(Detached),
    /// Serve this client of another executor.
    Move(Box<Moving>),
    /// Serve this link from another node, which has been greeted.
    Peer(Box<Arriving>),
    /// Run this command, here or where its partition is.
    Request(Box<Request>),
    /// Have the vnode of that node do this, whoever owns the partition.
    Send(NodeName, Box<Request>),
    /// Have the vnode here do this, whoever owns the partition.
    Here(Box<Request>),
    /// Look at the vnode of a cell, for which there may be something to do again.
    Look(usize),
    /// Replies for connections and links here.
    Replies(ReplyBatch),
    /// The vnode of a cell has run on another thread, with these replies.
    Returned(usize, Replies),
    /// A page of a coverage command for the vnode of a cell.
    Page(usize, Box<PageRequest>),
    /// Look at the executor from its own thread.
    Inspect(Box<dyn FnOnce(&mut Executor) + Send>),
    /// Read no more requests and finish what is under way; then say so.
    Drain(oneshot::Sender<()>),
    /// End the guests and the thread.
    End,
    /// Serve this client, which may use TLS.
    ConnectStream(PeerStream<Detached>),
}

#[derive(Default)]
struct Messages {
    list: Vec<Message>,
    /// When the first of them came.
    since: Option<Instant>,
}

/// The executor is awake and has seen all for which it was called.
const AWAKE: u8 = 0;
/// There is something to do for it.
const CALLED: u8 = 1;
/// It sleeps until it is woken.
const ASLEEP: u8 = 2;

/// Where messages for one executor arrive.
#[derive(Default)]
pub struct Inbox {
    messages: Mutex<Messages>,
    /// One of the three above: whoever calls an executor that is awake need not wake it.
    state: AtomicU8,
    wake: Notify,
    /// How busy the executor is.
    pub(crate) load: Load,
    /// Clients connected to this executor, or on their way to it.
    pub(crate) connections: AtomicUsize,
    traffic: Traffic,
}

/// Bytes that clients of one executor and the node have sent each other.
#[derive(Default)]
struct Traffic {
    input_bytes: AtomicU64,
    output_bytes: AtomicU64,
}

impl Inbox {
    /// Clients of this executor.
    pub fn connected(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Bytes that its clients have sent, and bytes that were sent to them.
    pub fn traffic(&self) -> (u64, u64) {
        let Traffic {
            input_bytes,
            output_bytes,
        } = &self.traffic;
        (
            input_bytes.load(Ordering::Relaxed),
            output_bytes.load(Ordering::Relaxed),
        )
    }

    /// Counts what was read from a client.
    pub(crate) fn count_input(&self, bytes: usize) {
        let input = &self.traffic.input_bytes;
        input.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts what was written to a client.
    pub(crate) fn count_output(&self, bytes: usize) {
        let output = &self.traffic.output_bytes;
        output.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Gives it one more client.
    pub fn connect(&self, stream: Detached) {
        self.connect_stream(PeerStream::plain(stream));
    }

    /// Gives it one more client, which may use TLS.
    pub fn connect_stream(&self, stream: PeerStream<Detached>) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.send(Message::ConnectStream(stream));
    }

    /// Gives it a client of another executor.
    pub(crate) fn take_over(&self, moving: Box<Moving>) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.send(Message::Move(moving));
    }

    /// One client less.
    pub(crate) fn gone(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }

    /// Whether it has left messages of others unread for that long.
    pub(crate) fn is_stuck(&self, patience: Duration) -> bool {
        let since = self.messages().since;
        since.is_some_and(|since| since.elapsed() > patience)
    }

    /// Leaves a message.
    pub fn send(&self, message: Message) {
        let mut messages = self.messages();
        if messages.list.is_empty() {
            messages.since = Some(Instant::now());
        }
        messages.list.push(message);
        drop(messages);
        self.wake();
    }

    /// Has the executor make a pass, which sees what was submitted.
    pub(crate) fn wake(&self) {
        // Whoever reads late that it was called has left his message, if any, before the executor looks.
        if self.state.load(Ordering::Relaxed) != CALLED
            && self.state.swap(CALLED, Ordering::AcqRel) == ASLEEP
        {
            self.wake.notify_one();
        }
    }

    /// Whether there is something to do since this was last asked.
    pub(crate) fn was_called(&self) -> bool {
        self.state.swap(AWAKE, Ordering::AcqRel) == CALLED
    }

    /// Waits until there is something to do.
    pub(crate) async fn called(&self) {
        let sleeps =
            self.state
                .compare_exchange(AWAKE, ASLEEP, Ordering::AcqRel, Ordering::Acquire);
        if sleeps.is_ok() {
            self.wake.notified().await;
        }
    }

    pub(crate) fn take(&self) -> Vec<Message> {
        let mut messages = self.messages();
        messages.since = None;
        std::mem::take(&mut messages.list)
    }

    fn messages(&self) -> MutexGuard<'_, Messages> {
        self.messages.lock()
    }
}

/// Who waits on an executor for a reply.
#[derive(Clone, Copy)]
pub(crate) enum Waiter {
    /// A place in the pipeline of a client's connection.
    Client(u64, u32),
    /// A command of another node, by its link.
    Peer(u64, u64),
    /// A command that was sent on, by the link and its name there.
    SentOn(u64, u64),
    /// A request for several replicas, and the position of the one that answers.
    Flight(u64, u8),
}

/// Replies for another executor's clients and links: RESP3 values in one buffer.
#[derive(Default)]
pub struct ReplyBatch {
    pub(crate) bytes: Vec<u8>,
    pub(crate) entries: Vec<(Waiter, usize)>,
}

impl ReplyBatch {
    /// An empty one with as much room.
    pub(crate) fn alike(&self) -> ReplyBatch {
        ReplyBatch {
            bytes: Vec::with_capacity(self.bytes.len()),
            entries: Vec::with_capacity(self.entries.len()),
        }
    }

    pub(crate) fn push(&mut self, waiter: Waiter, reply: &[u8]) {
        self.bytes.extend_from_slice(reply);
        self.entries.push((waiter, self.bytes.len()));
    }
}
