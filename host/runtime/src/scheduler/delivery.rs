//! Delivers a reply to a client connection, a peer link or a quorum request, on any executor.

use vnode::replica::is_done;
use vnode::request::{Entrusted, Entruster, ReplyTo};
use vnode::trace::is_error;

use crate::client::connection::Connections;
use crate::peer::inbound::InboundLinks;
use crate::peer::outbound::OutboundLinks;
use crate::pubsub::PubSub;
use crate::replication::quorum::Replicator;
use crate::scheduler::inbox::{ReplyBatch, Waiter};
use crate::strong::routing::Waiting;

/// The parts of an executor that replies can be delivered to.
pub(super) struct Delivery<'a> {
    pub(super) index: usize,
    pub(super) pubsub: &'a PubSub,
    pub(super) connections: &'a mut Connections,
    pub(super) inbound: &'a mut InboundLinks,
    pub(super) outbound: &'a OutboundLinks,
    pub(super) replicator: &'a mut Replicator,
    pub(super) strong: &'a mut Waiting,
    pub(super) reply_batches: &'a mut [ReplyBatch],
}

impl Delivery<'_> {
    pub(super) fn deliver(&mut self, to: ReplyTo, reply: &[u8]) {
        match to {
            // A task that was cancelled no longer needs its reply.
            ReplyTo::Task(task) => drop(task.send(reply.to_vec())),
            ReplyTo::Connection {
                executor,
                connection,
                seq,
            } => match usize::from(executor) {
                here if here == self.index => self.connections.deliver(connection, seq, reply),
                there => self.send(there, Waiter::Client(connection, seq), reply),
            },
            ReplyTo::Peer { executor, link, id } => match usize::from(executor) {
                here if here == self.index => self.inbound.deliver(link, id, reply),
                there => self.send(there, Waiter::Peer(link, id), reply),
            },
            ReplyTo::Entruster(entruster) => {
                let Entruster { to, entrusted } = *entruster;
                if is_done(reply).is_some() {
                    entrusted
                        .into_iter()
                        .for_each(|one| self.deliver_delegated(one));
                }
                self.deliver(to, reply);
            }
            ReplyTo::Flight {
                executor,
                flight,
                holder,
            } => match usize::from(executor) {
                here if here == self.index => self.replicator.on_answer(flight, holder, reply),
                there => self.send(there, Waiter::Flight(flight, holder), reply),
            },
            ReplyTo::Primary(exchange) => self.strong.on_answer(&exchange, reply),
            ReplyTo::Detour(detour) => self.deliver(detour.to, reply),
            ReplyTo::Subscribers(published) if !is_error(reply) => self.pubsub.publish(published),
            ReplyTo::Subscribers(_) | ReplyTo::Nobody => {}
        }
    }

    /// Delivers the reply to a forwarded command to its client. The reply arrived piggybacked on
    /// replicated rows. Does nothing if the command has already been answered.
    fn deliver_delegated(&mut self, entrusted: Entrusted) {
        let Entrusted { end, id, reply } = entrusted;
        match usize::from(end.executor) {
            here if here == self.index => {
                if let Some(request) = self.outbound.answered(end.link, id) {
                    self.deliver(request.reply_to, &reply);
                }
            }
            there => self.send(there, Waiter::SentOn(end.link, id), &reply),
        }
    }

    fn send(&mut self, executor: usize, waiter: Waiter, reply: &[u8]) {
        if let Some(reply_batch) = self.reply_batches.get_mut(executor) {
            reply_batch.push(waiter, reply);
        }
    }
}
