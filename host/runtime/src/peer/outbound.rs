//! Commands for vnodes of other nodes: one link from this executor to each node, made when it is needed.
//!
//! Everything that one pass sends to a node goes out in one write. A command waits here for its reply, with its words, so
//! that it can be sent elsewhere when the node answers that it is the wrong one.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use slab::Slab;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::{LinkEnd, Request};
use vnode_cluster::Greeter;
use vnode_cluster::stream::PeerStream;
use vnode_ring::{NodeName, View};

use crate::client::outbox::{EAGER_BYTES, Outbox};
use crate::peer::frame::{self, Answer};
use crate::peer::net::{self, OwnedReadHalf, OwnedWriteHalf};
use crate::replication::lineage;
use crate::replication::quorum::SendOptions;
use crate::scheduler::executor::Executor;
use crate::scheduler::inbox::Inbox;
use crate::scheduler::signal::Signal;
use crate::{PATIENCE, Runtime};

/// Commands that wait for one node; beyond: `BUSY`.
const COMMANDS_MAX: usize = frame::PLACES;
/// Bytes that wait to be written to one node; beyond: `BUSY`.
const OUT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Room for one read.
const READ_BYTES: usize = 64 * 1024;
/// After a link broke, commands for its node are refused for so long before it is tried again.
const PAUSE: Duration = Duration::from_millis(100);

/// A command that was sent on.
struct Pending {
    /// Tells the users of one place apart.
    nth: u32,
    request: Box<Request>,
}

/// A link to another node.
pub(crate) struct Outbound {
    node: NodeName,
    /// What this end of the present connection is called.
    end: Cell<LinkEnd>,
    out: RefCell<Outbox>,
    pending: RefCell<Slab<Pending>>,
    sent: Cell<u32>,
    writer: RefCell<Option<Rc<PeerStream<OwnedWriteHalf>>>>,
    /// Its task is there.
    running: Cell<bool>,
    /// When it last broke or could not be made; none once it is there again.
    broken_at: Cell<Option<Instant>>,
    /// Until when commands that need the node wait, because it is stopping in good order.
    stopping_until: Cell<Option<Instant>>,
    blocked: Cell<bool>,
    dirty: Cell<bool>,
    /// Nobody needs it any more.
    over: Cell<bool>,
    /// When the node last said anything.
    heard: Cell<Instant>,
    /// The node owes answers and says nothing, so the connection is given up.
    silent: Cell<bool>,
    progress: Signal,
}

impl Outbound {
    fn new(node: NodeName) -> Rc<Outbound> {
        Rc::new(Outbound {
            node,
            end: Cell::default(),
            out: RefCell::default(),
            pending: RefCell::default(),
            sent: Cell::new(0),
            writer: RefCell::default(),
            running: Cell::new(false),
            broken_at: Cell::new(None),
            stopping_until: Cell::new(None),
            blocked: Cell::new(false),
            dirty: Cell::new(false),
            over: Cell::new(false),
            heard: Cell::new(Instant::now()),
            silent: Cell::new(false),
            progress: Signal::default(),
        })
    }

    /// Whether it lately broke and is not to be tried again yet.
    fn pauses(&self) -> bool {
        self.broken_at.get().is_some_and(|at| at.elapsed() < PAUSE)
    }

    /// Stages a command for the next write, which may be now. Returns how many wait for their replies.
    fn push(&self, request: Box<Request>, epoch: u64, options: &SendOptions) -> usize {
        let nth = self.sent.get().wrapping_add(1);
        self.sent.set(nth);
        let mut pending = self.pending.borrow_mut();
        let waiting = pending.len() + 1;
        let entry = pending.vacant_entry();
        let id = frame::id(entry.key(), nth, waiting, options.patient);
        let mut out = self.out.borrow_mut();
        frame::put_command(
            out.tail(),
            id,
            epoch,
            &request,
            (options.witness, &options.delegated),
        );
        entry.insert(Pending { nth, request });
        let staged = out.len();
        drop(out);
        if staged >= EAGER_BYTES && !self.blocked.get() {
            self.flush();
        }
        waiting
    }

    /// The command of that name, which is answered now.
    fn answered(&self, id: u64) -> Option<Box<Request>> {
        let mut pending = self.pending.borrow_mut();
        let (place, nth) = frame::place(id);
        pending.get(place).filter(|pending| pending.nth == nth)?;
        Some(pending.remove(place).request)
    }

    /// Whether nobody waits any more for something that was sent or is to be.
    fn has_late(&self) -> bool {
        let now = Instant::now();
        let pending = self.pending.borrow();
        pending.iter().any(|(_, one)| one.request.is_late(now))
    }

    /// Takes out the commands that wait for a reply, in the order in which they were sent: not that of their places.
    fn take_all(&self) -> Vec<Box<Request>> {
        let mut pending: Vec<Pending> = self.pending.borrow_mut().drain().collect();
        let behind = |one: &Pending| self.sent.get().wrapping_sub(one.nth);
        pending.sort_unstable_by_key(|one| Reverse(behind(one)));
        pending.into_iter().map(|one| one.request).collect()
    }

    fn flush(&self) {
        let writer = self.writer.borrow();
        let Some(writer) = writer.as_ref() else {
            return;
        };
        let mut out = self.out.borrow_mut();
        match out.write(|bytes| writer.try_write(bytes, OwnedWriteHalf::try_write)) {
            Ok(_) => self.blocked.set(!out.is_empty()),
            // The task reads the end of the connection and mends what is to be mended.
            Err(_) => self.blocked.set(false),
        }
        if self.blocked.get() {
            self.progress.give();
        }
    }
}

/// The links of one executor to other nodes.
#[derive(Default)]
pub(crate) struct OutboundLinks {
    links: BTreeMap<NodeName, Rc<Outbound>>,
    /// Those that are connected, by the names of their ends.
    open: BTreeMap<u64, Rc<Outbound>>,
    /// By the position of the node in the present view.
    by_node: Vec<Option<Rc<Outbound>>>,
    dirty: Vec<Rc<Outbound>>,
    /// Links whose task is to be started.
    wanted: Vec<Rc<Outbound>>,
}

impl OutboundLinks {
    /// Keeps a link for each other member. Returns the commands of nodes that are gone or not up any more.
    pub(crate) fn adopt(&mut self, view: &View) -> Vec<(NodeName, Box<Request>)> {
        let mut lost = Vec::new();
        self.links.retain(|node, link| {
            let stays = view.map().members().contains_key(node);
            if !stays || !view.is_up(node) {
                let requests = link.take_all().into_iter();
                lost.extend(requests.map(|request| (node.clone(), request)));
                link.over.set(true);
                link.progress.give();
                return false;
            }
            true
        });
        let me = view.me();
        self.by_node = view
            .nodes()
            .iter()
            .map(|node| {
                (node != me && view.is_up(node)).then(|| {
                    let link = self.links.entry(node.clone());
                    Rc::clone(link.or_insert_with(|| Outbound::new(node.clone())))
                })
            })
            .collect();
        lost
    }

    /// Whether there is no link to the node at that position of the view since it broke. Whoever can do without that node does.
    pub(crate) fn is_broken(&self, node: usize) -> bool {
        let link = self.by_node.get(node).and_then(Option::as_ref);
        link.is_some_and(|link| link.broken_at.get().is_some())
    }

    /// Whether the node at that position of the view is stopping, and takes no more commands.
    pub(crate) fn is_stopping(&self, node: usize) -> bool {
        let link = self.by_node.get(node).and_then(Option::as_ref);
        link.is_some_and(|link| link.stopping_until.get().is_some())
    }

    /// Sends commands again to the nodes that have not stopped in time.
    pub(crate) fn expire_stopping(&self, now: Instant) {
        for link in self.links.values() {
            link.stopping_until
                .update(|until| until.filter(|until| now < *until));
        }
    }

    /// Notes that a node takes no more commands for now. Returns whether it has answered all.
    pub(crate) fn mark_stopping(&self, node: &NodeName, until: Instant) -> bool {
        self.links.get(node).is_none_or(|link| {
            link.stopping_until.set(Some(until));
            let pending = link.pending.borrow();
            !pending.iter().any(|(_, one)| one.request.work.is_named())
        })
    }

    /// Treats the link to a node as broken, ahead of that node closing it.
    pub(crate) fn mark_stopped(&self, node: &NodeName, until: Instant) {
        if let Some(link) = self.links.get(node) {
            link.stopping_until.set(Some(until));
            link.broken_at.set(Some(Instant::now()));
        }
    }

    /// Opens the link to a node. Returns whether it is open, so that commands reach the node.
    pub(crate) fn connect(&mut self, node: &NodeName) -> bool {
        let Some(link) = self.links.get(node) else {
            return false;
        };
        if !link.pauses() && !link.running.replace(true) {
            self.wanted.push(Rc::clone(link));
        }
        link.writer.borrow().is_some() && link.broken_at.get().is_none()
    }

    /// Has links made again that broke, though nobody waits for their nodes: they are not asked until then.
    pub(crate) fn mend(&mut self) {
        for link in self.links.values() {
            if link.broken_at.get().is_some() && !link.pauses() && !link.running.replace(true) {
                self.wanted.push(Rc::clone(link));
            }
        }
    }

    /// Sends a command to the node at that position of the view, in the next flush. Returns how many wait for that node.
    ///
    /// # Errors
    /// Gives it back, and says why, when it was not and will not be sent.
    pub(crate) fn send(
        &mut self,
        node: usize,
        request: Box<Request>,
        epoch: u64,
        options: &SendOptions,
    ) -> Result<usize, Box<(Box<Request>, Failure)>> {
        let Some(link) = self.by_node.get(node).and_then(Option::as_ref) else {
            let partition = request.partition;
            return Err(Box::new((request, Failure::NobodyUp { partition })));
        };
        if link.pauses() {
            let node = link.node.to_string();
            return Err(Box::new((request, Failure::Unreachable { node })));
        }
        let waiting = link.pending.borrow().len();
        if waiting >= COMMANDS_MAX || link.out.borrow().len() > OUT_BYTES_MAX {
            let node = link.node.to_string();
            return Err(Box::new((request, Failure::PeerBusy { node, waiting })));
        }
        let waiting = link.push(request, epoch, options);
        if !link.running.replace(true) {
            self.wanted.push(Rc::clone(link));
        }
        if !link.dirty.replace(true) {
            self.dirty.push(Rc::clone(link));
        }
        Ok(waiting)
    }

    /// The command that was sent over the link whose end has that name, if nobody has answered it yet. It is answered now.
    pub(crate) fn answered(&self, link: u64, id: u64) -> Option<Box<Request>> {
        let link = self.open.get(&link)?;
        let request = link.answered(id)?;
        link.heard.set(Instant::now());
        Some(request)
    }

    /// Tells nodes to which there is a link how services and commands are called from now on.
    pub(crate) fn announce(&mut self, names: &[frame::ServiceNames]) {
        for link in self.links.values() {
            if link.writer.borrow().is_none() {
                // They are the first that goes over it.
                continue;
            }
            frame::put_services(link.out.borrow_mut().tail(), link.end.get(), names);
            if !link.dirty.replace(true) {
                self.dirty.push(Rc::clone(link));
            }
        }
    }

    /// Writes to every link that got something.
    pub(crate) fn flush(&mut self) {
        for link in self.dirty.drain(..) {
            link.dirty.set(false);
            link.flush();
        }
    }

    /// Links that need a task; see [`start`].
    pub(crate) fn wanted(&mut self) -> Vec<Rc<Outbound>> {
        std::mem::take(&mut self.wanted)
    }

    /// Visits each unanswered request, with the position of its node in the view.
    pub(crate) fn for_each_pending(&self, mut visit: impl FnMut(usize, &Request)) {
        for (node, link) in self.by_node.iter().enumerate() {
            if let Some(link) = link {
                let pending = link.pending.borrow();
                pending
                    .iter()
                    .for_each(|(_, one)| visit(node, &one.request));
            }
        }
    }

    /// Whether no command waits for another node.
    pub(crate) fn idle(&self) -> bool {
        self.links
            .values()
            .all(|link| link.pending.borrow().is_empty())
    }

    /// Takes out the commands for which the time is over.
    pub(crate) fn late(&mut self, now: Instant) -> Vec<Box<Request>> {
        let mut late = Vec::new();
        for link in self.links.values() {
            let mut pending = link.pending.borrow_mut();
            // The node that has it gives up first, and knows more of why.
            let before = now.checked_sub(PATIENCE).unwrap_or(now);
            let places: Vec<usize> = pending
                .iter()
                .filter(|(_, pending)| pending.request.is_late(before))
                .map(|(place, _)| place)
                .collect();
            // It has not, and says nothing else either: the network may be cut. What is on its way must not arrive when that is mended.
            if !places.is_empty() && link.heard.get().elapsed() >= PATIENCE {
                link.silent.set(true);
                link.progress.give();
            }
            late.extend(
                places
                    .into_iter()
                    .map(|place| pending.remove(place).request),
            );
        }
        late
    }

    /// Ends every link.
    pub(crate) fn close_all(&mut self) {
        for link in self.links.values() {
            link.over.set(true);
            link.progress.give();
        }
    }
}

/// Starts the task of a link.
pub(crate) fn start(
    executor: &Rc<RefCell<Executor>>,
    inbox: &Arc<Inbox>,
    greeter: &Arc<Greeter>,
    link: Rc<Outbound>,
) {
    let executor = Rc::clone(executor);
    let (inbox, greeter) = (Arc::clone(inbox), Arc::clone(greeter));
    tokio::task::spawn_local(async move {
        let runtime = Arc::clone(&executor.borrow().runtime);
        let happened = match connect(&runtime, &greeter, &link.node).await {
            // Some of what was asked meanwhile has been given up, and would be sent with the rest.
            Ok(_) if link.over.get() || link.silent.get() || link.has_late() => Happened::No,
            Ok(stream) => {
                serve(&executor, &inbox, &link, stream).await;
                Happened::Perhaps
            }
            Err(error) => {
                tracing::debug!(node = %link.node, %error, "no link for commands");
                Happened::No
            }
        };
        *link.writer.borrow_mut() = None;
        link.running.set(false);
        if !link.silent.replace(false) {
            link.broken_at.set(Some(Instant::now()));
        }
        *link.out.borrow_mut() = Outbox::default();
        let mut now = executor.borrow_mut();
        now.outbound.open.remove(&link.end.take().link);
        for request in link.take_all() {
            now.lost(&link.node, request, happened);
        }
        if link.stopping_until.get().is_some() {
            now.retry_held();
        }
        inbox.wake();
    });
}

/// Opens a link, unless one of the two nodes turns out to run on an outdated copy of its store.
async fn connect(
    runtime: &Runtime,
    greeter: &Greeter,
    node: &NodeName,
) -> Result<PeerStream, String> {
    let stream = greeter
        .open_requests(node)
        .await
        .map_err(|error| error.to_string())?;
    lineage::clear_link(runtime, node).await?;
    Ok(stream)
}

/// What is known of a command whose node does not answer any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Happened {
    /// It was never sent.
    No,
    /// It may have happened.
    Perhaps,
}

async fn serve(
    executor: &Rc<RefCell<Executor>>,
    inbox: &Arc<Inbox>,
    link: &Rc<Outbound>,
    stream: PeerStream,
) {
    let (mut reader, writer) = stream.split(net::split);
    if let Err(error) = net::forget_with(writer.socket()) {
        tracing::debug!(node = %link.node, %error, "a link for commands ended at once");
        return;
    }
    {
        // What is staged already goes behind the names of the services.
        let mut now = executor.borrow_mut();
        let end = LinkEnd {
            executor: u16::try_from(now.index).unwrap_or(u16::MAX),
            link: now.next_id(),
        };
        link.end.set(end);
        now.outbound.open.insert(end.link, Rc::clone(link));
        let mut first = Vec::new();
        frame::put_services(&mut first, end, now.service_names());
        let mut out = link.out.borrow_mut();
        out.put_first(first);
        *link.writer.borrow_mut() = Some(Rc::new(writer));
    }
    link.flush();
    link.heard.set(Instant::now());
    link.silent.set(false);
    if link.broken_at.take().is_some() {
        executor.borrow_mut().routes.change();
        if link.stopping_until.take().is_some() {
            executor.borrow_mut().retry_held();
            inbox.wake();
        }
    }
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    while !link.over.get() && !link.silent.get() {
        if let Err(error) = read(link, &mut reader, &mut buffer).await {
            tracing::debug!(node = %link.node, %error, "a link for commands ended");
            return;
        }
        let heard = hear(&mut executor.borrow_mut(), link, &mut buffer);
        if let Err(error) = heard {
            tracing::warn!(node = %link.node, %error, "a link for commands is closed");
            return;
        }
        inbox.wake();
    }
}

/// Takes in what the node has answered.
fn hear(now: &mut Executor, link: &Outbound, buffer: &mut BytesMut) -> Result<(), frame::BadFrame> {
    for answer in frame::take(buffer)?.answers() {
        match answer? {
            Answer::Reply(id, reply) => {
                if let Some(request) = link.answered(id) {
                    now.deliver(request.reply_to, reply);
                }
            }
            Answer::Stale(id, epoch) => {
                if let Some(request) = link.answered(id) {
                    now.stale(request, epoch);
                }
            }
        }
    }
    Ok(())
}

/// Reads something, and writes meanwhile what the socket did not take at once.
async fn read(
    link: &Outbound,
    reader: &mut PeerStream<OwnedReadHalf>,
    buffer: &mut BytesMut,
) -> std::io::Result<()> {
    buffer.reserve(READ_BYTES.max(frame::lacks(buffer).min(buffer.len())));
    loop {
        let blocked = link.blocked.get();
        tokio::select! {
            biased;
            read = reader.read_buf(buffer) => {
                link.heard.set(Instant::now());
                return match read? {
                    0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
                    _ => Ok(()),
                };
            }
            ready = writable(link), if blocked => {
                ready?;
                link.flush();
            }
            () = link.progress.given() => {
                if link.over.get() || link.silent.get() {
                    return Ok(());
                }
            }
        }
    }
}

/// Waits until the socket takes more.
async fn writable(link: &Outbound) -> std::io::Result<()> {
    let writer = link.writer.borrow().clone();
    match writer {
        None => Ok(()),
        Some(writer) => writer.socket().writable().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::cell::tests::request;

    #[test]
    fn what_waits_for_a_node_is_taken_back_in_the_order_in_which_it_was_sent() {
        let link = Outbound::new(NodeName::new("node2@test").unwrap());
        link.sent.set(u32::MAX - 2);
        for id in 0..4 {
            link.push(request(id), 1, &SendOptions::default());
        }
        for (place, nth) in [(0, u32::MAX - 1), (2, 0)] {
            assert!(link.answered(frame::id(place, nth, 1, false)).is_some());
        }
        for id in 4..6 {
            link.push(request(id), 1, &SendOptions::default());
        }
        let ids: Vec<u64> = link.take_all().iter().map(|one| one.id).collect();
        assert_eq!(ids, [1, 3, 4, 5]);
    }
}
