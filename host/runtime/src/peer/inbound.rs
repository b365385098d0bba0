//! Incoming data links: commands forwarded by other nodes, and the replies to them.
//!
//! A link is one connection from one executor of another node. Its commands are queued for their
//! vnodes in the same way as client commands. Replies are sent in any order, each with the id of
//! its command.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use slab::Slab;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep_until};
use vnode::request::{LinkEnd, ReplyTo};
use vnode_cluster::stream::PeerStream;
use vnode_ring::View;

use crate::outbox::{EAGER_BYTES, HOLD, Outbox};
use crate::peer::frame::{self, BadFrame, Frames, ServiceNames};
use crate::peer::net::{self, Detached, OwnedReadHalf, OwnedWriteHalf};
use crate::signal::Signal;

/// Maximum commands in flight on one link. At the limit, reading from it pauses.
const COMMANDS_MAX: usize = 64 * 1024;
/// Maximum bytes of unsent replies on one link. At the limit, reading from it pauses.
const OUT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Buffer space reserved for one read.
const READ_BYTES: usize = 64 * 1024;

/// How long reading from a link may pause while the link moves to another executor. It is short,
/// since one link carries the commands of many clients.
const MOVES_WITHIN: Duration = Duration::from_millis(10);

/// A flag bit in the link id of a command's reply address. It is set if
/// `InboundLinks::count_command` has counted the command. The lower bits are the link's key in the
/// slab.
const COUNTED: u64 = 1 << 31;

/// An incoming data link that is being handed to an executor.
pub struct Arriving {
    /// The peer's name.
    node: String,
    /// The connection, after the handshake.
    stream: PeerStream<Detached>,
    /// The services that the peer has announced.
    names: Vec<ServiceNames>,
    end: LinkEnd,
    /// The part of the next frame that has been read from the socket but not decoded.
    unread: BytesMut,
    /// The time of the last read.
    read: Instant,
}

impl Arriving {
    /// A new link on which no frame has been exchanged yet.
    pub fn new(node: String, stream: PeerStream<Detached>) -> Arriving {
        Arriving {
            node,
            stream,
            names: Vec::new(),
            end: LinkEnd::default(),
            unread: BytesMut::with_capacity(READ_BYTES),
            read: Instant::now(),
        }
    }
}

/// A link from another node.
pub(crate) struct Inbound {
    id: u64,
    node: String,
    /// The peer's position in the current view, if that view lists it as a member.
    member: Cell<Option<usize>>,
    /// The peer's id for its end of the link.
    end: Cell<LinkEnd>,
    writer: PeerStream<OwnedWriteHalf>,
    out: RefCell<Outbox>,
    in_flight: Cell<usize>,
    /// How many of the requests in flight were [counted](InboundLinks::count_command) as unanswered
    /// commands of this link.
    counted: Cell<usize>,
    /// Whether the link's task has paused reading until the backlog shrinks.
    waits: Cell<bool>,
    blocked: Cell<bool>,
    dead: Cell<bool>,
    dirty: Cell<bool>,
    /// When the link began to hold back the buffered replies, in order to send them in one batch.
    held_since: Cell<Option<Instant>>,
    /// Whether some buffered reply must be sent without delay.
    is_urgent: Cell<bool>,
    /// The executor that the link should move to, and the deadline for the move.
    moves_to: Cell<Option<(usize, Instant)>>,
    progress: Signal,
}

impl Inbound {
    pub(crate) fn node(&self) -> &str {
        &self.node
    }

    /// Whether the view lists the peer as a member.
    pub(crate) fn is_member(&self) -> bool {
        self.member.get().is_some()
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.dead.get()
    }

    /// Records the peer's id for its end of the link.
    pub(crate) fn set_end(&self, end: LinkEnd) {
        self.end.set(end);
    }

    /// Counts the peer's command `id` as in flight. Returns the address for its reply.
    pub(crate) fn expect_reply(&self, executor: usize, id: u64) -> ReplyTo {
        self.in_flight.set(self.in_flight.get() + 1);
        ReplyTo::Peer {
            executor: u16::try_from(executor).unwrap_or(u16::MAX),
            link: self.id,
            id,
        }
    }

    /// Records that a request is no longer in flight. `address` is the link id in its reply
    /// address.
    fn complete(&self, address: u64) {
        self.in_flight.set(self.in_flight.get().saturating_sub(1));
        if address & COUNTED != 0 {
            self.counted.set(self.counted.get().saturating_sub(1));
        }
    }

    fn flush(&self) {
        let mut out = self.out.borrow_mut();
        match out.write(|bytes| self.writer.try_write(bytes, OwnedWriteHalf::try_write)) {
            Ok(_) => self.blocked.set(!out.is_empty()),
            Err(_) => self.dead.set(true),
        }
    }

    /// Whether to delay the buffered replies briefly, to batch them with later ones.
    fn holds(&self, now: Instant) -> bool {
        let since = self.held_since.get().unwrap_or(now);
        let holds = !self.is_urgent.get() && now.saturating_duration_since(since) < HOLD;
        self.held_since.set(holds.then_some(since));
        self.is_urgent.set(self.is_urgent.get() && holds);
        holds
    }

    fn locate_peer(&self, view: &View) {
        let mut members = view.nodes().iter();
        self.member
            .set(members.position(|node| node.as_str() == self.node));
    }

    /// Whether the link has no commands in flight and no unsent replies.
    fn is_quiet(&self) -> bool {
        self.in_flight.get() == 0 && self.out.borrow().is_empty() && !self.dirty.get()
    }

    fn is_full(&self) -> bool {
        self.in_flight.get() >= COMMANDS_MAX || self.out.borrow().len() > OUT_BYTES_MAX
    }
}

/// The links from other nodes to one executor.
#[derive(Default)]
pub(crate) struct InboundLinks {
    live: Slab<Rc<Inbound>>,
    dirty: Vec<Rc<Inbound>>,
    opened: u32,
}

impl InboundLinks {
    fn open(&mut self, node: String, writer: PeerStream<OwnedWriteHalf>) -> Rc<Inbound> {
        self.opened = self.opened.wrapping_add(1);
        let entry = self.live.vacant_entry();
        // Slab keys are reused, so the id also includes a count of opened links.
        let id = (u64::from(self.opened) << 32) | entry.key() as u64;
        let link = Rc::new(Inbound {
            id,
            node,
            member: Cell::new(None),
            end: Cell::default(),
            writer,
            out: RefCell::default(),
            in_flight: Cell::new(0),
            counted: Cell::new(0),
            waits: Cell::new(false),
            blocked: Cell::new(false),
            dead: Cell::new(false),
            dirty: Cell::new(false),
            held_since: Cell::new(None),
            is_urgent: Cell::new(false),
            moves_to: Cell::new(None),
            progress: Signal::default(),
        });
        entry.insert(Rc::clone(&link));
        link
    }

    /// Updates each peer's index in the node list to match a new view.
    pub(crate) fn adopt(&self, view: &View) {
        for (_, link) in &self.live {
            link.locate_peer(view);
        }
    }

    fn get(&self, id: u64) -> Option<&Rc<Inbound>> {
        let id = id & !COUNTED;
        let place = usize::try_from(id & 0xffff_ffff).ok()?;
        self.live.get(place).filter(|link| link.id == id)
    }

    /// Counts a command until it is answered, separately from the link's other requests. `address`
    /// is the link id in the command's reply address. The `COUNTED` bit is set in it, so that the
    /// command is counted only once.
    pub(crate) fn count_command(&self, address: &mut u64) {
        if let Some(link) = self.get(*address).filter(|_| *address & COUNTED == 0) {
            link.counted.set(link.counted.get() + 1);
            *address |= COUNTED;
        }
    }

    /// The number of a link's unanswered commands that are [counted](Self::count_command); `None`
    /// if the link is closed.
    pub(crate) fn counted_commands(&self, link: u64) -> Option<usize> {
        self.get(link).map(|link| link.counted.get())
    }

    pub(crate) fn forget(&mut self, link: &Inbound) {
        if self.get(link.id).is_some() {
            self.live.remove((link.id & 0xffff_ffff) as usize);
        }
    }

    /// The peer's id for its end of `link`. `None` unless the link is open and the peer has index
    /// `node` in the view.
    pub(crate) fn end_at(&self, node: usize, link: u64) -> Option<LinkEnd> {
        let link = self.get(link)?;
        (link.member.get() == Some(node)).then(|| link.end.get())
    }

    /// Sends the reply to a command, if its link is still open.
    pub(crate) fn deliver(&mut self, link: u64, id: u64, reply: &[u8]) {
        let write = |out: &mut Vec<u8>| frame::put_reply(out, id, reply);
        // Never delay an error reply, so that the sender can try another replica at once.
        let patient = frame::is_patient(id) && !reply.starts_with(b"-");
        self.answer(link, patient, write);
    }

    /// Marks one in-flight command on `link` as done without sending a reply, because the peer no
    /// longer needs it.
    pub(crate) fn skip_reply(&self, address: u64) {
        if let Some(link) = self.get(address) {
            link.complete(address);
            if link.waits.get() {
                link.progress.give();
            }
        }
    }

    /// Tells the peer that it sent command `id` to the wrong node.
    pub(crate) fn deliver_stale(&mut self, link: u64, id: u64, epoch: u64) {
        self.answer(link, false, |out| frame::put_stale(out, id, epoch));
    }

    fn answer(&mut self, address: u64, patient: bool, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(link) = self.get(address).cloned() else {
            return;
        };
        let mut out = link.out.borrow_mut();
        write(out.tail());
        let staged = out.len();
        drop(out);
        link.is_urgent.set(link.is_urgent.get() || !patient);
        link.complete(address);
        if staged >= EAGER_BYTES && !link.blocked.get() {
            link.flush();
        }
        if !link.dirty.replace(true) {
            self.dirty.push(link);
        }
    }

    /// Flushes every link that has new replies, unless all of its replies are delayed for batching.
    pub(crate) fn flush(&mut self, now: Instant) {
        self.dirty.retain(|link| {
            if link.holds(now) {
                return true;
            }
            link.dirty.set(false);
            link.flush();
            if link.waits.get() || link.blocked.get() || link.dead.get() {
                link.progress.give();
            }
            false
        });
    }

    /// Whether any link has unflushed replies.
    pub(crate) fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Whether every command is answered and every reply is written.
    pub(crate) fn idle(&self) -> bool {
        let mut live = self.live.iter();
        live.all(|(_, link)| link.is_quiet() || link.dead.get())
    }

    /// The number of open links.
    pub(crate) fn count(&self) -> usize {
        self.live.len()
    }

    /// Marks links for a move to `executor`. `which` selects them by their index in the list of
    /// links. Each link moves once it is idle, and stays if it is not idle within `MOVES_WITHIN`.
    pub(crate) fn move_to(&mut self, executor: usize, which: impl Fn(usize) -> bool) {
        let live = self.live.iter().enumerate();
        for (_, (_, link)) in live.filter(|(nth, _)| which(*nth)) {
            link.moves_to
                .set(Some((executor, Instant::now() + MOVES_WITHIN)));
            link.progress.give();
        }
    }

    /// Closes every link.
    pub(crate) fn close_all(&mut self) {
        for (_, link) in &self.live {
            link.dead.set(true);
            link.progress.give();
        }
    }
}

/// The event that ended a [`Receiver`]'s wait.
pub(crate) enum Event {
    /// Input was read from the link. `now` is the time of this read, and `previous` is the time of
    /// the read before it.
    Read {
        previous: Instant,
        now: Instant,
    },
    /// The link is idle, and moves to the executor with the given index.
    Move(usize),
    Closed,
    /// The link's task was woken without reading any input.
    Woken,
}

/// The reading half of an incoming link, which the link's task owns.
pub(crate) struct Receiver {
    link: Rc<Inbound>,
    reader: PeerStream<OwnedReadHalf>,
    buffer: BytesMut,
    /// The time of the last read.
    read: Instant,
}

impl Receiver {
    /// Attaches a link to this thread and adds it to `links`. Also returns the services that the
    /// peer has announced.
    pub(crate) fn attach(
        arriving: Arriving,
        links: &mut InboundLinks,
        view: &View,
    ) -> Option<(Receiver, Vec<ServiceNames>)> {
        let node = arriving.node;
        let stream = match arriving.stream.map(net::attach) {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, %node, "failed to attach an incoming data link to its executor");
                return None;
            }
        };
        let (reader, writer) = stream.split(net::split);
        let link = links.open(node, writer);
        link.locate_peer(view);
        link.set_end(arriving.end);
        let receiver = Receiver {
            link,
            reader,
            buffer: arriving.unread,
            read: arriving.read,
        };
        Some((receiver, arriving.names))
    }

    /// Detaches a link from this executor so that it can move to another one. The link must already
    /// have been [removed from the table](InboundLinks::forget).
    pub(crate) fn detach(self, names: Vec<ServiceNames>) -> Option<Arriving> {
        let link = Rc::into_inner(self.link)?;
        let stream = self.reader.unite(link.writer, net::unite).ok()?;
        Some(Arriving {
            node: link.node,
            stream: stream.map(net::detach).ok()?,
            names,
            end: link.end.get(),
            unread: self.buffer,
            read: self.read,
        })
    }

    pub(crate) fn link(&self) -> &Inbound {
        &self.link
    }

    /// Removes the complete frames from the input.
    pub(crate) fn take_frames(&mut self) -> Result<Frames, BadFrame> {
        frame::take(&mut self.buffer)
    }

    /// Waits for input, or until `wake_at`. Meanwhile writes the replies that the socket did not
    /// accept earlier. Does not read while the link is full or is waiting to move to another
    /// executor.
    pub(crate) async fn next(&mut self, wake_at: Option<Instant>) -> Event {
        let (link, buffer) = (&self.link, &mut self.buffer);
        let (to, until) = link.moves_to.get().unzip();
        if let Some(to) = to
            && link.is_quiet()
        {
            return Event::Move(to);
        }
        let full = link.is_full() || to.is_some();
        link.waits.set(full);
        let blocked = link.blocked.get();
        buffer.reserve(READ_BYTES.max(frame::missing_bytes(buffer).min(buffer.len())));
        tokio::select! {
            biased;
            read = self.reader.read_buf(buffer), if !full => {
                let Ok(1..) = read else {
                    return Event::Closed;
                };
                let now = Instant::now();
                let previous = std::mem::replace(&mut self.read, now);
                return Event::Read { previous, now };
            }
            _ = link.writer.socket().writable(), if blocked => link.flush(),
            () = link.progress.given() => {}
            () = sleep_until(wake_at.unwrap_or(self.read)), if wake_at.is_some() => {}
            () = sleep_until(until.unwrap_or(self.read)), if until.is_some() => {
                link.moves_to.set(None);
            }
        }
        Event::Woken
    }

    /// Reads all available input, and returns whether the peer has closed the link. If it has, the
    /// input can be discarded: the peer no longer waits for its commands, and will resend its rows
    /// by hinted handoff.
    pub(crate) async fn has_ended(&mut self) -> bool {
        loop {
            self.buffer.reserve(READ_BYTES);
            tokio::select! {
                biased;
                read = self.reader.read_buf(&mut self.buffer) => {
                    if !read.is_ok_and(|count| count > 0) {
                        return true;
                    }
                }
                () = std::future::ready(()) => return false,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use vnode_cluster::net::{TcpListener, TcpStream};

    use super::*;

    /// An incoming link from a dummy peer, and the socket at its other end.
    async fn link(links: &mut InboundLinks) -> (Rc<Inbound>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (here, _) = listener.accept().await.unwrap();
        let (_, writer) = PeerStream::plain(here).split(net::split);
        (links.open("node2".into(), writer), there.unwrap())
    }

    #[tokio::test]
    async fn peer_link_at_its_backlog_limit_resumes_reading_after_a_reply_is_sent() {
        let mut links = InboundLinks::default();
        let (link, _there) = link(&mut links).await;
        link.in_flight.set(COMMANDS_MAX);
        link.waits.set(link.is_full());
        links.deliver(link.id, 1, b"+OK\r\n");
        assert!(!link.is_full());
        links.flush(Instant::now());
        link.progress.given().await;
    }

    #[tokio::test]
    async fn a_command_that_ends_without_a_reply_stops_counting_against_the_peer_link_limit() {
        let mut links = InboundLinks::default();
        let (link, _there) = link(&mut links).await;
        link.in_flight.set(COMMANDS_MAX);
        link.waits.set(link.is_full());
        links.skip_reply(link.id);
        assert!(!link.is_full());
        link.progress.given().await;
    }

    #[tokio::test]
    async fn command_from_a_peer_is_counted_as_pending_exactly_once_until_it_is_answered() {
        let mut links = InboundLinks::default();
        let (link, _there) = link(&mut links).await;
        let (mut first, mut second) = (link.id, link.id);
        links.count_command(&mut first);
        links.count_command(&mut first);
        links.count_command(&mut second);
        links.deliver(link.id, 1, b"+\r\n");
        assert_eq!(links.counted_commands(first), Some(2));
        links.deliver(first, 2, b"+OK\r\n");
        links.skip_reply(second);
        assert_eq!(links.counted_commands(first), Some(0));
    }

    #[tokio::test]
    async fn non_urgent_reply_to_a_peer_is_buffered_until_an_urgent_reply_or_a_timeout() {
        let mut links = InboundLinks::default();
        let (link, _there) = link(&mut links).await;
        link.writer.socket().writable().await.unwrap();
        let (now, patient) = (Instant::now(), frame::patiently(1));
        for wanted_at in [now, now + HOLD] {
            links.deliver(link.id, patient, b"+");
            links.flush(now);
            assert!(links.has_dirty() && !link.out.borrow().is_empty());
            if wanted_at == now {
                links.deliver(link.id, 2, b"+OK\r\n");
            }
            links.flush(wanted_at);
            assert!(!links.has_dirty() && link.out.borrow().is_empty());
        }
    }

    #[tokio::test]
    async fn large_reply_to_a_peer_is_written_without_waiting_for_a_flush() {
        let mut links = InboundLinks::default();
        let (link, mut there) = link(&mut links).await;
        link.writer.socket().writable().await.unwrap();
        links.deliver(link.id, 1, &[b'x'; EAGER_BYTES]);
        assert!(link.out.borrow().is_empty());
        let mut head = [0; 4];
        there.read_exact(&mut head).await.unwrap();
        assert_eq!(u32::from_le_bytes(head) as usize, EAGER_BYTES + 9);
    }
}
