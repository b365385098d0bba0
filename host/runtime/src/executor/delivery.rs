//! Delivers a reply to a client connection, a peer link or a quorum request, on any executor.

use std::sync::Arc;

use tokio::time::Instant;
use vnode::replica::is_done;
use vnode::request::{Entrusted, Entruster, ReplyTo, Request};
use vnode::trace::is_error;

use crate::Runtime;
use crate::connection::Connections;
use crate::peer::frame;
use crate::peer::inbound::InboundLinks;
use crate::peer::outbound::OutboundLinks;
use crate::replication::quorum::Replicator;
use crate::scheduler::inbox::{Inbox, Message, ReplyBatch, Waiter};
use crate::strong::followers::Followers;

/// The components of an executor that wait for replies, such as its client connections and data
/// links.
pub(super) struct Delivery {
    pub(super) connections: Connections,
    pub(super) inbound: InboundLinks,
    pub(super) outbound: OutboundLinks,
    pub(super) replicator: Replicator,
    pub(super) followers: Followers,
    runtime: Arc<Runtime>,
    index: usize,
    /// The replies to pass to other executors, in one batch per executor.
    reply_batches: Vec<ReplyBatch>,
}

impl Delivery {
    pub(super) fn new(runtime: &Arc<Runtime>, index: usize, inbox: Arc<Inbox>) -> Delivery {
        let mut replicator = Replicator::new(index, &runtime.view());
        replicator.set_duty(runtime.handover.first_duty());
        if let Some(counters) = runtime.observations.replica_requests.get(index) {
            replicator.count_in(Arc::clone(counters));
        }
        let inboxes = runtime.scheduler.inboxes().iter();
        Delivery {
            connections: Connections::new(Arc::clone(runtime), inbox, index),
            inbound: InboundLinks::default(),
            outbound: OutboundLinks::default(),
            replicator,
            followers: Followers::default(),
            runtime: Arc::clone(runtime),
            index,
            reply_batches: inboxes.map(|_| ReplyBatch::default()).collect(),
        }
    }

    /// Delivers the replies that another executor has produced.
    pub(super) fn receive(&mut self, reply_batch: &ReplyBatch) {
        for (waiter, reply) in reply_batch.replies() {
            self.deliver_here(waiter, reply);
        }
    }

    /// Sends the output of a pass: to the other executors, then to peers, then to clients.
    pub(super) fn flush(&mut self, now: Instant) {
        let inboxes = self.runtime.scheduler.inboxes();
        for (reply_batch, inbox) in self.reply_batches.iter_mut().zip(inboxes) {
            if let Some(replies) = reply_batch.take() {
                inbox.send(Message::Replies(replies));
            }
        }
        self.outbound.flush();
        self.inbound.flush(now);
        self.connections.flush(now);
    }

    /// Closes all connections and links.
    pub(super) fn close_all(&mut self) {
        self.connections.close_all();
        self.inbound.close_all();
        self.outbound.close_all();
    }

    pub(super) fn deliver(&mut self, to: ReplyTo, reply: &[u8]) {
        match to {
            // Ignore a send error: it means that the task was cancelled and does not need the
            // reply.
            ReplyTo::Task(task) => drop(task.send(reply.to_vec())),
            ReplyTo::Connection {
                executor,
                connection,
                seq,
            } => self.deliver_on(executor, Waiter::Client(connection, seq), reply),
            ReplyTo::Peer { executor, link, id } => {
                self.deliver_on(executor, Waiter::Peer(link, id), reply)
            }
            ReplyTo::Entruster(entruster) => {
                let Entruster { to, entrusted } = *entruster;
                if is_done(reply).is_some() {
                    // The replicated rows came with the replies to commands that this node had
                    // forwarded. The rows are stored, so deliver those replies.
                    for Entrusted { end, id, reply } in entrusted {
                        self.deliver_on(end.executor, Waiter::SentOn(end.link, id), &reply);
                    }
                }
                self.deliver(to, reply);
            }
            ReplyTo::Flight {
                executor,
                flight,
                holder,
            } => self.deliver_on(executor, Waiter::Flight(flight, holder), reply),
            ReplyTo::Primary(exchange) => self.followers.on_answer(&exchange, reply),
            ReplyTo::Detour(detour) => self.deliver(detour.to, reply),
            ReplyTo::Subscribers(published) if !is_error(reply) => {
                self.runtime.pubsub.publish(published)
            }
            ReplyTo::Subscribers(published) => self.runtime.pubsub.abandon(&published),
            ReplyTo::Nobody => {}
        }
    }

    /// Delivers a peer's reply to a request that this node has sent. `id` is the reply's id.
    #[inline]
    pub(super) fn deliver_from_peer(&mut self, mut request: Box<Request>, id: u64, reply: &[u8]) {
        if frame::is_rerouted(id) {
            self.record_reroute(&mut request);
        }
        self.deliver(request.reply_to, reply);
    }

    /// Records for `WAIT` that a write is rerouted. If a peer has sent the write, the reply will
    /// tell that peer.
    #[cold]
    pub(super) fn record_reroute(&self, write: &mut Request) {
        self.runtime.router.reroutes.record(write);
        let mut to = &mut write.reply_to;
        while let ReplyTo::Detour(detour) = to {
            to = &mut detour.to;
        }
        if let ReplyTo::Peer { id, .. } = to {
            *id = frame::rerouted(*id);
        }
    }

    /// Delivers a reply at once if it is for this executor, and otherwise at the end of the pass.
    #[inline(always)]
    fn deliver_on(&mut self, executor: u16, waiter: Waiter, reply: &[u8]) {
        let executor = usize::from(executor);
        if executor == self.index {
            self.deliver_here(waiter, reply);
        } else if let Some(reply_batch) = self.reply_batches.get_mut(executor) {
            reply_batch.push(waiter, reply);
        }
    }

    #[inline(always)]
    fn deliver_here(&mut self, waiter: Waiter, reply: &[u8]) {
        match waiter {
            Waiter::Client(connection, seq) => self.connections.deliver(connection, seq, reply),
            Waiter::Peer(link, id) => self.inbound.deliver(link, id, reply),
            Waiter::SentOn(link, id) => {
                // Drop the reply if the forwarded command has already been answered.
                if let Some(request) = self.outbound.answered(link, id) {
                    self.deliver_from_peer(request, id, reply);
                }
            }
            Waiter::Flight(id, replica) => self.replicator.on_answer(id, replica, reply),
        }
    }
}
