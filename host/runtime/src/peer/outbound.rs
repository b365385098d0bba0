//! Outgoing data links: one from this executor to each other node, opened on demand.
//!
//! All output for a node from one executor pass is sent in one write. A command is kept here with
//! its arguments until its reply arrives, so that it can be rerouted if it went to the wrong node.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use slab::Slab;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::{Entrusted, LinkEnd, Request};
use vnode_cluster::stream::PeerStream;
use vnode_ring::{NodeName, View};

use crate::REPLY_GRACE;
use crate::outbox::{EAGER_BYTES, Outbox};
use crate::peer::admission::Admission;
use crate::peer::frame::{self, ServiceNames};
use crate::peer::net::{OwnedReadHalf, OwnedWriteHalf};
use crate::signal::Signal;

/// Buffer space reserved for one read.
pub(crate) const READ_BYTES: usize = 64 * 1024;
/// How long a failed link refuses commands before it tries to connect again.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// How a request is sent to another node. Ignored for a local vnode.
#[derive(Default)]
pub(crate) struct SendOptions {
    /// Whether the remote node may delay its response for batching, because no client waits for it.
    pub(crate) patient: bool,
    /// This node's digest of the command's key. If it matches the remote node's digest, the remote
    /// node may be able to skip its quorum read.
    pub(crate) witness: Option<u64>,
    /// Client replies that are delegated to the remote node. It sends them to its own clients once
    /// it has applied the request.
    pub(crate) delegated: Vec<Entrusted>,
}

/// Whether a command may have run on a node that no longer answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Happened {
    /// The command was never sent.
    No,
    /// The command may have run.
    Perhaps,
}

/// A forwarded command that waits for its reply.
struct Pending {
    /// A sequence number that distinguishes this command from earlier commands in the same slot.
    nth: u32,
    request: Box<Request>,
}

/// The state of a link before it reconnected, which determines whether routes must be updated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resumed {
    /// The link was not broken.
    Unchanged,
    /// The link was broken, so commands were sent to other nodes instead.
    AfterFailure,
    /// The peer restarted gracefully. Some commands for it were sent to other nodes, and others
    /// were delayed while it was stopping.
    AfterRestart,
}

/// A link to another node.
pub(crate) struct Outbound {
    node: NodeName,
    /// The id of this end of the current connection.
    end: Cell<LinkEnd>,
    out: RefCell<Outbox>,
    pending: RefCell<Slab<Pending>>,
    admission: RefCell<Admission>,
    sent: Cell<u32>,
    writer: RefCell<Option<Rc<PeerStream<OwnedWriteHalf>>>>,
    /// Whether the link's task is running.
    running: Cell<bool>,
    /// When the link last broke or failed to connect; `None` once it is connected again.
    broken_at: Cell<Option<Instant>>,
    /// Set while the peer shuts down gracefully. Commands for the peer are delayed until this time.
    stopping_until: Cell<Option<Instant>>,
    blocked: Cell<bool>,
    dirty: Cell<bool>,
    /// Whether the link is no longer needed.
    over: Cell<bool>,
    /// When data last arrived from the node.
    last_received: Cell<Instant>,
    /// Whether the connection is being dropped because the peer has overdue replies and sends no
    /// data.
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
            admission: RefCell::default(),
            sent: Cell::new(0),
            writer: RefCell::default(),
            running: Cell::new(false),
            broken_at: Cell::new(None),
            stopping_until: Cell::new(None),
            blocked: Cell::new(false),
            dirty: Cell::new(false),
            over: Cell::new(false),
            last_received: Cell::new(Instant::now()),
            silent: Cell::new(false),
            progress: Signal::default(),
        })
    }

    pub(crate) fn node(&self) -> &NodeName {
        &self.node
    }

    /// Whether the connection must be dropped.
    pub(crate) fn must_close(&self) -> bool {
        self.over.get() || self.silent.get()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping_until.get().is_some()
    }

    /// Sends the buffered commands over a new connection, and clears the failure state of the
    /// previous connection.
    pub(crate) fn resume(&self) -> Resumed {
        self.flush();
        self.last_received.set(Instant::now());
        self.silent.set(false);
        match self.broken_at.take() {
            None => Resumed::Unchanged,
            Some(_) if self.stopping_until.take().is_some() => Resumed::AfterRestart,
            Some(_) => Resumed::AfterFailure,
        }
    }

    /// Waits for input, and meanwhile writes any output that the socket did not accept earlier.
    pub(crate) async fn read(
        &self,
        reader: &mut PeerStream<OwnedReadHalf>,
        buffer: &mut BytesMut,
    ) -> std::io::Result<()> {
        buffer.reserve(READ_BYTES.max(frame::missing_bytes(buffer).min(buffer.len())));
        loop {
            let blocked = self.blocked.get();
            tokio::select! {
                biased;
                read = reader.read_buf(buffer) => {
                    self.last_received.set(Instant::now());
                    return match read? {
                        0 => Err(std::io::ErrorKind::UnexpectedEof.into()),
                        _ => Ok(()),
                    };
                }
                ready = self.writable(), if blocked => {
                    ready?;
                    self.flush();
                }
                () = self.progress.given() => {
                    if self.must_close() {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Waits until the socket is writable.
    async fn writable(&self) -> std::io::Result<()> {
        let writer = self.writer.borrow().clone();
        match writer {
            None => Ok(()),
            Some(writer) => writer.socket().writable().await,
        }
    }

    /// Whether the link broke recently and must not reconnect yet.
    fn is_backing_off(&self) -> bool {
        self.broken_at
            .get()
            .is_some_and(|at| at.elapsed() < RECONNECT_BACKOFF)
    }

    /// Buffers a command, and flushes if the buffer is large. Returns the number of pending
    /// commands.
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

    /// Removes and returns the pending command with this id.
    pub(crate) fn answered(&self, id: u64) -> Option<Box<Request>> {
        let mut pending = self.pending.borrow_mut();
        let (place, nth) = frame::place(id);
        pending.get(place).filter(|pending| pending.nth == nth)?;
        Some(pending.remove(place).request)
    }

    /// Whether any pending command has passed its deadline.
    pub(crate) fn has_late(&self) -> bool {
        let now = Instant::now();
        let pending = self.pending.borrow();
        pending.iter().any(|(_, one)| one.request.is_late(now))
    }

    /// Removes all pending commands, and returns them in send order rather than slot order.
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
            // Ignore the write error: the link's task detects the failure on its next read and
            // cleans up.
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
    /// The connected links, by the id of their local end.
    open: BTreeMap<u64, Rc<Outbound>>,
    /// The links, indexed by the node's position in the current view.
    by_node: Vec<Option<Rc<Outbound>>>,
    dirty: Vec<Rc<Outbound>>,
    /// Links whose task still has to be started.
    wanted: Vec<Rc<Outbound>>,
}

impl OutboundLinks {
    /// Updates the links for a new view, keeping one for each other member that is up. Returns the
    /// pending commands of the nodes that were removed or are down.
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

    /// Whether the link to the node at this position of the view broke and has not reconnected.
    /// Callers avoid such a node where they can.
    pub(crate) fn is_broken(&self, node: usize) -> bool {
        let link = self.by_node.get(node).and_then(Option::as_ref);
        link.is_some_and(|link| link.broken_at.get().is_some())
    }

    /// Whether the node with this index in the view is shutting down and accepts no more commands.
    pub(crate) fn is_stopping(&self, node: usize) -> bool {
        let link = self.by_node.get(node).and_then(Option::as_ref);
        link.is_some_and(|link| link.is_stopping())
    }

    /// Clears the "shutting down" mark of each peer that has not stopped by its deadline, so that
    /// the peer gets commands again.
    pub(crate) fn expire_stopping(&self, now: Instant) {
        for link in self.links.values() {
            link.stopping_until
                .update(|until| until.filter(|until| now < *until));
        }
    }

    /// Marks a node as stopping. Returns whether it has answered all commands sent to it.
    pub(crate) fn mark_stopping(&self, node: &NodeName, until: Instant) -> bool {
        self.links.get(node).is_none_or(|link| {
            link.stopping_until.set(Some(until));
            let pending = link.pending.borrow();
            !pending.iter().any(|(_, one)| one.request.work.is_named())
        })
    }

    /// Treats the link to a stopping node as broken, before that node actually closes the link.
    pub(crate) fn mark_stopped(&self, node: &NodeName, until: Instant) {
        if let Some(link) = self.links.get(node) {
            link.stopping_until.set(Some(until));
            link.broken_at.set(Some(Instant::now()));
        }
    }

    /// Starts connecting to a node, if necessary. Returns whether the link is already connected.
    pub(crate) fn connect(&mut self, node: &NodeName) -> bool {
        let Some(link) = self.links.get(node) else {
            return false;
        };
        if !link.is_backing_off() && !link.running.replace(true) {
            self.wanted.push(Rc::clone(link));
        }
        link.writer.borrow().is_some() && link.broken_at.get().is_none()
    }

    /// Reconnects broken links. Commands are routed around a node with a broken link, so no command
    /// would trigger the reconnect.
    pub(crate) fn reconnect(&mut self) {
        for link in self.links.values() {
            if link.broken_at.get().is_some()
                && !link.is_backing_off()
                && !link.running.replace(true)
            {
                self.wanted.push(Rc::clone(link));
            }
        }
    }

    /// Queues a command for the node at this position of the view, to be sent in the next flush.
    /// Returns the number of commands pending for that node.
    ///
    /// # Errors
    /// Returns the command and the reason if it cannot be sent.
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
        if link.is_backing_off() {
            let node = link.node.to_string();
            return Err(Box::new((request, Failure::Unreachable { node })));
        }
        let (waiting, unsent) = (link.pending.borrow().len(), link.out.borrow().len());
        if !link.admission.borrow_mut().admit(&request, waiting, unsent) {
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

    /// Removes and returns pending command `id`, if it exists. `link` is the id of the link's local
    /// end.
    pub(crate) fn answered(&self, link: u64, id: u64) -> Option<Box<Request>> {
        let link = self.open.get(&link)?;
        let request = link.answered(id)?;
        link.last_received.set(Instant::now());
        Some(request)
    }

    /// Attaches a new connection to a link. The service names are sent first, before any commands
    /// that are already buffered.
    pub(crate) fn on_connected(
        &mut self,
        link: &Rc<Outbound>,
        (end, writer): (LinkEnd, PeerStream<OwnedWriteHalf>),
        names: &[ServiceNames],
    ) {
        link.end.set(end);
        self.open.insert(end.link, Rc::clone(link));
        let mut first = Vec::new();
        frame::put_services(&mut first, end, names);
        link.out.borrow_mut().put_first(first);
        *link.writer.borrow_mut() = Some(Rc::new(writer));
    }

    /// Resets a link whose connection has ended or could not be opened. Returns its unanswered
    /// commands.
    pub(crate) fn on_disconnected(&mut self, link: &Outbound) -> Vec<Box<Request>> {
        *link.writer.borrow_mut() = None;
        link.running.set(false);
        if !link.silent.replace(false) {
            link.broken_at.set(Some(Instant::now()));
        }
        *link.out.borrow_mut() = Outbox::default();
        self.open.remove(&link.end.take().link);
        link.take_all()
    }

    /// Sends the current service and command names over every connected link.
    pub(crate) fn announce(&mut self, names: &[ServiceNames]) {
        for link in self.links.values() {
            if link.writer.borrow().is_none() {
                // Skip a disconnected link. It sends the names as soon as it connects.
                continue;
            }
            frame::put_services(link.out.borrow_mut().tail(), link.end.get(), names);
            if !link.dirty.replace(true) {
                self.dirty.push(Rc::clone(link));
            }
        }
    }

    /// Flushes every link with new output.
    pub(crate) fn flush(&mut self) {
        for link in self.dirty.drain(..) {
            link.dirty.set(false);
            link.flush();
        }
    }

    /// Takes the links whose task has not been started yet.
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

    /// Whether all forwarded commands have been answered.
    pub(crate) fn idle(&self) -> bool {
        self.links
            .values()
            .all(|link| link.pending.borrow().is_empty())
    }

    /// Removes and returns the commands that have timed out.
    pub(crate) fn late(&mut self, now: Instant) -> Vec<Box<Request>> {
        let mut late = Vec::new();
        for link in self.links.values() {
            let mut pending = link.pending.borrow_mut();
            // Let the remote node time out first, since its error is more specific.
            let before = now.checked_sub(REPLY_GRACE).unwrap_or(now);
            let places: Vec<usize> = pending
                .iter()
                .filter(|(_, pending)| pending.request.is_late(before))
                .map(|(place, _)| place)
                .collect();
            // A command is overdue and the peer has sent nothing, not even a timeout error, so the
            // network may be partitioned. Drop the connection, so that stale commands are not
            // delivered when the partition heals.
            if !places.is_empty() && link.last_received.get().elapsed() >= REPLY_GRACE {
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

    /// Closes every link.
    pub(crate) fn close_all(&mut self) {
        for link in self.links.values() {
            link.over.set(true);
            link.progress.give();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::cell::tests::request;

    #[test]
    fn outgoing_link_returns_its_unanswered_commands_in_the_order_they_were_sent() {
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
