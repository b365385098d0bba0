//! Commands that other nodes send on, and the replies to them.
//!
//! A link is one connection of one executor of another node. Its commands are staged for their vnodes like those of clients;
//! replies go back as they come, each with the name of its command.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use slab::Slab;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep_until};
use vnode::failure::Failure;
use vnode::request::{Entruster, LinkEnd, ReplyTo, Request, Work};
use vnode_cluster::stream::PeerStream;
use vnode_ring::View;

use crate::Runtime;
use crate::client::connection::HOLD;
use crate::client::outbox::{EAGER_BYTES, Outbox};
use crate::peer::frame::{self, Asked, Command, ServiceNames};
use crate::peer::names::PeerNames;
use crate::peer::net::{self, Detached, OwnedReadHalf, OwnedWriteHalf};
use crate::scheduler::executor::Executor;
use crate::scheduler::inbox::{Inbox, Message};
use crate::scheduler::signal::Signal;

/// Commands of one link under way; beyond, no more is read from it.
const COMMANDS_MAX: usize = 64 * 1024;
/// Bytes of replies that wait for a link; beyond, no more is read from it.
const OUT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Room for one read.
const READ_BYTES: usize = 64 * 1024;

/// Commands of one link that wait for their service to be installed; beyond: `TRYAGAIN`.
const EARLY_MAX: usize = 1024;
/// How often those are tried again.
const EARLY_RETRY: Duration = Duration::from_millis(10);

/// So long a link may be left unread because it is to move. It brings the commands of many clients.
const MOVES_WITHIN: Duration = Duration::from_millis(10);

/// A link from another node on its way to an executor.
pub struct Arriving {
    /// Who is at the other end.
    node: String,
    /// The connection; the node has been greeted.
    stream: PeerStream<Detached>,
    /// What the node has said of its services, and of its end.
    names: Vec<ServiceNames>,
    end: LinkEnd,
    /// What was read of its next frame.
    unread: BytesMut,
    /// When something was read last.
    read: Instant,
}

impl Arriving {
    /// One over which nothing was said yet.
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
    /// Position of the node in the present view, if it is a member as far as this one knows.
    member: Cell<Option<usize>>,
    /// What it calls its end.
    end: Cell<LinkEnd>,
    writer: PeerStream<OwnedWriteHalf>,
    out: RefCell<Outbox>,
    under_way: Cell<usize>,
    /// Its task reads no more until some of that is done.
    waits: Cell<bool>,
    blocked: Cell<bool>,
    dead: Cell<bool>,
    dirty: Cell<bool>,
    /// Since when there is something to write, all of which may take its time.
    held_since: Cell<Option<Instant>>,
    /// Of what there is to write something is wanted now.
    hurries: Cell<bool>,
    /// The executor that it is to go to, until when.
    moves_to: Cell<Option<(usize, Instant)>>,
    progress: Signal,
}

impl Inbound {
    fn flush(&self) {
        let mut out = self.out.borrow_mut();
        match out.write(|bytes| self.writer.try_write(bytes, OwnedWriteHalf::try_write)) {
            Ok(_) => self.blocked.set(!out.is_empty()),
            Err(_) => self.dead.set(true),
        }
    }

    /// Whether the node had better get its answers a little later, with others.
    fn holds(&self, now: Instant) -> bool {
        let since = self.held_since.get().unwrap_or(now);
        let holds = !self.hurries.get() && now.saturating_duration_since(since) < HOLD;
        self.held_since.set(holds.then_some(since));
        self.hurries.set(self.hurries.get() && holds);
        holds
    }

    fn meet(&self, view: &View) {
        let mut members = view.nodes().iter();
        self.member
            .set(members.position(|node| node.as_str() == self.node));
    }

    /// Whether nothing of it is under way, neither here nor to its node.
    fn is_quiet(&self) -> bool {
        self.under_way.get() == 0 && self.out.borrow().is_empty() && !self.dirty.get()
    }

    fn is_full(&self) -> bool {
        self.under_way.get() >= COMMANDS_MAX || self.out.borrow().len() > OUT_BYTES_MAX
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
        // A place is used again; the number of the opening tells its users apart.
        let id = (u64::from(self.opened) << 32) | entry.key() as u64;
        let link = Rc::new(Inbound {
            id,
            node,
            member: Cell::new(None),
            end: Cell::default(),
            writer,
            out: RefCell::default(),
            under_way: Cell::new(0),
            waits: Cell::new(false),
            blocked: Cell::new(false),
            dead: Cell::new(false),
            dirty: Cell::new(false),
            held_since: Cell::new(None),
            hurries: Cell::new(false),
            moves_to: Cell::new(None),
            progress: Signal::default(),
        });
        entry.insert(Rc::clone(&link));
        link
    }

    /// Knows the members by this view from now on.
    pub(crate) fn adopt(&self, view: &View) {
        for (_, link) in &self.live {
            link.meet(view);
        }
    }

    fn get(&self, id: u64) -> Option<&Rc<Inbound>> {
        let place = usize::try_from(id & 0xffff_ffff).ok()?;
        self.live.get(place).filter(|link| link.id == id)
    }

    fn forget(&mut self, link: &Inbound) {
        if self.get(link.id).is_some() {
            self.live.remove((link.id & 0xffff_ffff) as usize);
        }
    }

    /// Where a node waits for the reply to a command, if it sent that over one of these links. Nodes are known by their position in the view.
    pub(crate) fn end_at(&self, node: usize, link: u64) -> Option<LinkEnd> {
        let link = self.get(link)?;
        (link.member.get() == Some(node)).then(|| link.end.get())
    }

    /// Sends the reply to a command, if its link is still there.
    pub(crate) fn deliver(&mut self, link: u64, id: u64, reply: &[u8]) {
        let write = |out: &mut Vec<u8>| frame::put_reply(out, id, reply);
        // Who hears of an error has others to ask.
        let patient = frame::is_patient(id) && !reply.starts_with(b"-");
        self.answer(link, patient, write);
    }

    /// The node at the other end needs no reply to one of its commands any more.
    pub(crate) fn forgo(&self, link: u64) {
        if let Some(link) = self.get(link) {
            link.under_way.set(link.under_way.get().saturating_sub(1));
            if link.waits.get() {
                link.progress.give();
            }
        }
    }

    /// Says that a command went to the wrong node.
    pub(crate) fn deliver_stale(&mut self, link: u64, id: u64, epoch: u64) {
        self.answer(link, false, |out| frame::put_stale(out, id, epoch));
    }

    fn answer(&mut self, link: u64, patient: bool, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(link) = self.get(link).cloned() else {
            return;
        };
        let mut out = link.out.borrow_mut();
        write(out.tail());
        let staged = out.len();
        drop(out);
        link.hurries.set(link.hurries.get() || !patient);
        link.under_way.set(link.under_way.get().saturating_sub(1));
        if staged >= EAGER_BYTES && !link.blocked.get() {
            link.flush();
        }
        if !link.dirty.replace(true) {
            self.dirty.push(link);
        }
    }

    /// Writes to every link that got something, unless all of it may wait for more.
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

    /// Whether something waits to be written.
    pub(crate) fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Whether every command is answered and every reply is written.
    pub(crate) fn idle(&self) -> bool {
        let mut live = self.live.iter();
        live.all(|(_, link)| link.is_quiet() || link.dead.get())
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.live.len()
    }

    /// Has the links that `which` picks by their turn move to another executor, each when nothing of it is under way. One that does not
    /// come to that soon stays.
    pub(crate) fn move_to(&mut self, executor: usize, which: impl Fn(usize) -> bool) {
        let live = self.live.iter().enumerate();
        for (_, (_, link)) in live.filter(|(nth, _)| which(*nth)) {
            link.moves_to
                .set(Some((executor, Instant::now() + MOVES_WITHIN)));
            link.progress.give();
        }
    }

    /// Ends every link.
    pub(crate) fn close_all(&mut self) {
        for (_, link) in &self.live {
            link.dead.set(true);
            link.progress.give();
        }
    }
}

/// Takes a link in and serves it.
pub(crate) fn accept(executor: &Rc<RefCell<Executor>>, inbox: &Arc<Inbox>, arriving: Arriving) {
    let Arriving {
        node,
        stream,
        names,
        end,
        unread,
        read,
    } = arriving;
    let stream = match stream.map(net::attach) {
        Ok(stream) => stream,
        Err(error) => {
            tracing::warn!(%error, %node, "a link from a node could not be taken");
            return;
        }
    };
    let (reader, writer) = stream.split(net::split);
    let (link, runtime) = {
        let mut now = executor.borrow_mut();
        let link = now.inbound.open(node, writer);
        link.meet(&now.view);
        link.end.set(end);
        (link, Arc::clone(&now.runtime))
    };
    let task = Task {
        executor: Rc::clone(executor),
        inbox: Arc::clone(inbox),
        runtime,
        link,
        names: RefCell::new(PeerNames::new(names)),
        early: RefCell::default(),
        retry_at: Cell::new(read),
        read: Cell::new(read),
    };
    tokio::task::spawn_local(task.run(reader, unread));
}

struct Task {
    executor: Rc<RefCell<Executor>>,
    inbox: Arc<Inbox>,
    runtime: Arc<Runtime>,
    link: Rc<Inbound>,
    names: RefCell<PeerNames>,
    /// Commands for services that this node is about to run, with the epochs of their senders.
    early: RefCell<VecDeque<(Box<Request>, u64)>>,
    /// When those are tried again.
    retry_at: Cell<Instant>,
    /// When something was read last.
    read: Cell<Instant>,
}

impl Task {
    async fn run(self, mut reader: PeerStream<OwnedReadHalf>, mut unread: BytesMut) {
        let moves_to = self.serve(&mut reader, &mut unread).await;
        self.executor.borrow_mut().inbound.forget(&self.link);
        if let Some(inbox) = moves_to.and_then(|index| self.runtime.scheduler.inboxes().get(index))
            && let Some(link) = Rc::into_inner(self.link)
            && let Ok(stream) = reader.unite(link.writer, net::unite)
            && let Ok(stream) = stream.map(net::detach)
        {
            inbox.send(Message::Peer(Box::new(Arriving {
                node: link.node,
                stream,
                names: self.names.into_inner().into_announced(),
                end: link.end.get(),
                unread,
                read: self.read.get(),
            })));
        }
    }

    /// Serves the node until the link ends, or is to move on to the executor with this index.
    async fn serve(
        &self,
        reader: &mut PeerStream<OwnedReadHalf>,
        buffer: &mut BytesMut,
    ) -> Option<usize> {
        let link = &self.link;
        while !link.dead.get() {
            let waiting = self.retry_early();
            let moves = link.moves_to.get();
            let (to, until) = moves.unzip();
            if to.is_some() && link.is_quiet() {
                return to;
            }
            let full = link.is_full() || moves.is_some();
            link.waits.set(full);
            let blocked = link.blocked.get();
            buffer.reserve(READ_BYTES.max(frame::lacks(buffer).min(buffer.len())));
            tokio::select! {
                biased;
                read = reader.read_buf(buffer), if !full => match read {
                    Ok(0) | Err(_) => return None,
                    Ok(_) => {
                        let now = Instant::now();
                        let read = self.read.replace(now);
                        let came = self.executor.borrow_mut().pauses.came(now, read);
                        if came < now && has_ended(reader, buffer).await {
                            return None;
                        }
                        if let Err(error) = self.take(buffer, (came, now)) {
                            let node = &link.node;
                            tracing::warn!(%error, %node, "a link from a node is closed");
                            return None;
                        }
                        self.inbox.wake();
                    }
                },
                _ = link.writer.socket().writable(), if blocked => link.flush(),
                () = link.progress.given() => {}
                () = sleep_until(self.retry_at.get()), if waiting => {}
                () = sleep_until(until.unwrap_or_else(|| self.read.get())), if moves.is_some() => {
                    link.moves_to.set(None);
                }
            }
        }
        None
    }

    /// Takes whole frames out of the buffer, which may have come as early as that and were read now.
    fn take(
        &self,
        buffer: &mut BytesMut,
        (came, now): (Instant, Instant),
    ) -> Result<(), frame::BadFrame> {
        for asked in frame::take(buffer)?.asked(now) {
            match asked? {
                Asked::Services(end, names) => {
                    self.link.end.set(end);
                    *self.names.borrow_mut() = PeerNames::new(names);
                }
                Asked::Command(mut command) => {
                    // Rows are welcome however late. A command whose sender has given it up must not undo what came after.
                    if command.request.work.is_named() {
                        command.request.arrived = came;
                    }
                    self.command(command);
                }
            }
        }
        Ok(())
    }

    fn command(&self, command: Command) {
        let link = &self.link;
        let Command {
            id,
            epoch,
            mut request,
            witness,
            entrusted,
        } = command;
        link.under_way.set(link.under_way.get() + 1);
        let mut executor = self.executor.borrow_mut();
        executor.crowd = executor.crowd.max(frame::waiting(id));
        let to = ReplyTo::Peer {
            executor: u16::try_from(executor.index).unwrap_or(u16::MAX),
            link: link.id,
            id,
        };
        let reply_to = match entrusted.is_empty() {
            true => to,
            false => ReplyTo::Entruster(Box::new(Entruster { to, entrusted })),
        };
        if request.work == Work::Merge
            && link.member.get().is_none()
            && epoch <= executor.view.map().epoch()
        {
            // It was removed and does not know so yet. What it holds may be of keys that were deleted since.
            let failure = Failure::Usage(format!("{} is no member of this cluster", link.node));
            return executor.replies.fail(reply_to, &failure);
        }
        request.reply_to = reply_to;
        let mut early = self.early.borrow_mut();
        // It must not overtake one that waits.
        let waits = match early
            .iter()
            .any(|(other, _)| other.service == request.service)
        {
            true => Some(request),
            false => self.serve_command(&mut executor, request, (epoch, witness)),
        };
        match waits {
            Some(request) if early.len() < EARLY_MAX => early.push_back((request, epoch)),
            Some(request) => refuse_early(&mut executor, request),
            None => {}
        }
    }

    /// Hands a command to the executor, or gives it back if its service is not installed here yet.
    fn serve_command(
        &self,
        executor: &mut Executor,
        mut request: Box<Request>,
        (epoch, witness): (u64, Option<u64>),
    ) -> Option<Box<Request>> {
        let mut names = self.names.borrow_mut();
        if let Some(target) = names.translate(&self.runtime.registry, &request) {
            (request.service, request.command) = target;
            executor.serve(request, epoch, witness);
            return None;
        }
        let (view, service) = (self.runtime.view(), names.service_of(&request));
        let is_installed = self.runtime.registry.stored_as(service).is_some();
        let is_deployed = view.map().services().stored_as(service).is_some();
        if !is_installed && (is_deployed || epoch > view.map().epoch()) {
            return Some(request);
        }
        let what = if is_installed { "that command of " } else { "" };
        let failure = Failure::Usage(format!("{} does not serve {what}{service}", view.me()));
        executor.replies.fail(request.reply_to, &failure);
        None
    }

    /// Serves the commands whose service has been installed. Returns whether others still wait.
    fn retry_early(&self) -> bool {
        let mut early = self.early.borrow_mut();
        if !early.is_empty() && Instant::now() >= self.retry_at.get() {
            let (mut executor, now) = (self.executor.borrow_mut(), Instant::now());
            self.retry_at.set(now + EARLY_RETRY);
            for (request, epoch) in std::mem::take(&mut *early) {
                if request.is_late(now) {
                    refuse_early(&mut executor, request);
                } else if early
                    .iter()
                    .any(|(other, _)| other.service == request.service)
                {
                    early.push_back((request, epoch));
                } else if let Some(request) =
                    self.serve_command(&mut executor, request, (epoch, None))
                {
                    early.push_back((request, epoch));
                }
            }
            self.inbox.wake();
        }
        !early.is_empty()
    }
}

fn refuse_early(executor: &mut Executor, request: Box<Request>) {
    let failure = Failure::Refused {
        code: "TRYAGAIN".into(),
        message: format!(
            "{} is still fetching the service; retry",
            executor.view.me()
        ),
    };
    executor.replies.fail(request.reply_to, &failure);
}

/// Reads all that is there, and says whether the link ends with it: then its node has given up whatever it had asked, and keeps hints
/// of the rows.
async fn has_ended(reader: &mut PeerStream<OwnedReadHalf>, buffer: &mut BytesMut) -> bool {
    loop {
        buffer.reserve(READ_BYTES);
        tokio::select! {
            biased;
            read = reader.read_buf(buffer) => if !read.is_ok_and(|count| count > 0) {
                return true;
            },
            () = std::future::ready(()) => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use vnode_cluster::net::{TcpListener, TcpStream};

    use super::*;

    /// A link to nobody in particular, and the socket at its other end.
    async fn link(links: &mut InboundLinks) -> (Rc<Inbound>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (here, _) = listener.accept().await.unwrap();
        let (_, writer) = PeerStream::plain(here).split(net::split);
        (links.open("node2".into(), writer), there.unwrap())
    }

    #[tokio::test]
    async fn a_link_that_was_full_is_read_again_once_it_is_not() {
        let mut links = InboundLinks::default();
        let (link, _there) = link(&mut links).await;
        link.under_way.set(COMMANDS_MAX);
        link.waits.set(link.is_full());
        links.deliver(link.id, 1, b"+OK\r\n");
        assert!(!link.is_full());
        links.flush(Instant::now());
        link.progress.given().await;
    }

    #[tokio::test]
    async fn a_reply_that_is_not_needed_any_more_makes_room() {
        let mut links = InboundLinks::default();
        let (link, _there) = link(&mut links).await;
        link.under_way.set(COMMANDS_MAX);
        link.waits.set(link.is_full());
        links.forgo(link.id);
        assert!(!link.is_full());
        link.progress.given().await;
    }

    #[tokio::test]
    async fn an_answer_that_may_take_its_time_waits_for_one_that_is_wanted() {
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
    async fn many_replies_are_written_before_the_pass_ends() {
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
