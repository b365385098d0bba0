//! Connects an executor's [`Replicator`] to its vnodes, clients and peer links.

use std::collections::BTreeMap;
use std::sync::Arc;

use vnode::failure::Failure;
use vnode::request::{LinkEnd, ReplyTo, Request};
use vnode_protocol::descriptor::CommandSpec;
use vnode_replica::Alias;
use vnode_ring::{Holder, PartitionId, View};
use vnode_store::{Commit, Verdict};

use super::Dispatcher;
use crate::executor::parked::Condition;
use crate::peer::outbound::SendOptions;
use crate::replication::quorum::{Port, Progress, Replicator, Sender, sender_of};
use crate::router::{renumber, witness};
use crate::scheduler::inbox::Message;

impl Dispatcher {
    fn is_causal(&self, service: usize) -> bool {
        let service = self.runtime.service_at(service);
        service.is_some_and(|service| !service.is_strong())
    }
}

impl Port for Dispatcher {
    fn replicator(&self) -> &Replicator {
        &self.delivery.replicator
    }

    fn replicator_mut(&mut self) -> &mut Replicator {
        &mut self.delivery.replicator
    }

    fn view(&self) -> &Arc<View> {
        self.routes.view()
    }

    fn command_spec(&self, request: &Request) -> Option<&CommandSpec> {
        self.routes.spec_of(request)
    }

    fn replica_count(&self, service: u16) -> u16 {
        let service = self.runtime.service_at(usize::from(service));
        service.map_or(1, |service| service.n())
    }

    fn has_gap(&self, service: u16, partition: PartitionId, range: PartitionId) -> bool {
        let service = self.runtime.service_at(usize::from(service));
        service.is_some_and(|service| service.gaps.contains(partition, range))
    }

    fn alias(&self, service: u16, partition: PartitionId, range: PartitionId) -> Option<Alias> {
        let service = self.runtime.service_at(usize::from(service))?;
        service.gaps.alias(partition, range)
    }

    fn idle_aliases_of_first(&self, service: u16, range: PartitionId) -> u8 {
        let service = self.runtime.service_at(usize::from(service));
        service.map_or(0, |service| service.gaps.idle_aliases_of_first(range))
    }

    fn local_digest(&self, request: &Request) -> Option<u64> {
        witness::peek_digest(&self.routes, request, request.partition)
    }

    fn is_link_broken(&self, holder: &Holder) -> bool {
        self.delivery.outbound.is_broken(holder.node.into())
    }

    fn is_stopping(&self, holder: &Holder) -> bool {
        self.delivery.outbound.is_stopping(holder.node.into())
    }

    fn link_end(&self, holder: &Holder, link: u64) -> Option<LinkEnd> {
        self.delivery.inbound.end_at(holder.node.into(), link)
    }

    fn unanswered(&self, sender: Sender) -> Option<usize> {
        let is_causal = |service| self.is_causal(service);
        match sender {
            Sender::Connection(id) => self.delivery.connections.unanswered(id, is_causal),
            Sender::Link(id) => self.delivery.inbound.counted_commands(id),
        }
    }

    fn forwarded(&self) -> BTreeMap<Sender, usize> {
        let mut counts = BTreeMap::new();
        self.delivery.outbound.for_each_pending(|_, request| {
            if let Some((executor, sender)) = sender_of(request)
                && executor == self.routes.executor()
                && self.is_causal(request.service.into())
            {
                *counts.entry(sender).or_default() += 1;
            }
        });
        counts
    }

    fn now_ms(&self) -> u64 {
        self.runtime.clock.now_ms()
    }

    fn count_command(&self, reply_to: &mut ReplyTo) {
        if let ReplyTo::Peer { executor, link, .. } = reply_to
            && usize::from(*executor) == self.routes.executor()
        {
            self.delivery.inbound.count_command(link);
        }
    }

    fn send_to_barrier(&self, executor: usize, request: Box<Request>, progress: Progress) {
        if let Some(inbox) = self.runtime.scheduler.inboxes().get(executor) {
            inbox.send(Message::Inspect(Box::new(move |executor| {
                let dispatcher = executor.dispatcher();
                Replicator::wait_at_barrier(dispatcher, request, progress);
            })));
        }
    }

    fn is_store_read_only(&self) -> bool {
        self.runtime.peer_health.hands_over()
    }

    fn durability(&self, commit: Commit, on_disk: bool) -> Verdict {
        self.parked.acknowledge().verdict_for(commit, on_disk)
    }

    fn replicas_after_resize(&self, request: &Request) -> Vec<(Holder, PartitionId)> {
        renumber::resize_targets(&self.routes, request)
    }

    fn fits_ring(&mut self, request: &Request) -> bool {
        self.is_numbered(request)
    }

    fn run_locally(&mut self, request: Box<Request>) {
        self.stage(request);
    }

    fn send(&mut self, holder: &Holder, request: Box<Request>, options: &SendOptions) {
        self.send_to(holder.node, request, options);
    }

    fn forward(&mut self, holder: &Holder, mut request: Box<Request>) {
        self.note_reroute(&mut request);
        self.send(holder, request, &SendOptions::default());
    }

    fn send_after_resize(&mut self, request: Box<Request>) {
        self.renumber(request);
    }

    fn retry(&mut self, request: Box<Request>) {
        self.reroute(request);
    }

    fn hold(&mut self, request: Box<Request>) {
        self.defer(request, 0);
    }

    fn reply(&mut self, to: ReplyTo, reply: &[u8]) {
        self.delivery.deliver(to, reply);
    }

    fn reply_when_durable(&mut self, commit: Commit, on_disk: bool, to: ReplyTo, reply: &[u8]) {
        let condition = Condition {
            after: commit,
            on_disk,
            is_seen: false,
        };
        self.parked.push(condition, to, reply);
    }

    fn queue_failure(&mut self, to: ReplyTo, failure: &Failure) {
        self.fail(to, failure);
    }

    fn time_out(&mut self, request: Box<Request>) {
        self.refuse_late(request);
    }

    fn skip_reply(&mut self, link: u64) {
        self.delivery.inbound.skip_reply(link);
    }

    fn count_repaired(&mut self, rows: usize) {
        self.runtime.repairs.read_repaired(rows);
    }
}
