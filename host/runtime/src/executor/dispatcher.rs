//! Delivers an executor's requests to their vnodes, and the vnodes' output to its recipients.
//!
//! The steps call each other: a replicated write is a request for another vnode, and a new view
//! reroutes requests. One type therefore owns all the state that the steps use. This file has the
//! local steps, `forward` carries out the router's decisions, `large_tags` runs tag syncs, and
//! `quorum_port` implements the replicator's `Port`.

mod forward;
mod large_tags;
mod quorum_port;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::order::Postponed;
use vnode::refuse_late;
use vnode::request::{Replies, ReplyTo, Request, Work};
use vnode::service::Ended;
use vnode_store::Acknowledge;

use super::delivery::Delivery;
use super::parked::Parked;
use super::run_queue::RunQueue;
use crate::Runtime;
use crate::observe::overloads::Cause;
use crate::peer::outbound::OutboundLinks;
use crate::replication::quorum::Replicator;
use crate::replication::tag_sync::TagSyncs;
use crate::router::deferred::Deferred;
use crate::router::reply::encode;
use crate::router::routes::Routes;
use crate::router::witness::Witnesses;
use crate::scheduler::cell::{NO_CELL, Rejected};
use crate::scheduler::inbox::Inbox;
use crate::strong::confirmation;
use crate::strong::followers::{Followers, Locate};
use crate::strong::laggards::Laggards;
use crate::strong::leaderless::Leaderless;

/// The threshold for a lightly loaded executor. It applies separately to the scheduled vnodes, the
/// clients with unflushed replies and the commands in flight with a peer.
const LIGHT_LOAD_MAX: usize = 4;

/// Holds an executor's requests before a vnode runs them, and their replies until they are sent.
pub(crate) struct Dispatcher {
    runtime: Arc<Runtime>,
    routes: Routes,
    witnesses: Witnesses,
    laggards: Laggards,
    tag_syncs: TagSyncs,
    // The next four fields hold waiting requests. In field order, they wait for a view, for a
    // primary, for an earlier command, and for their vnode to be scheduled.
    deferred: Deferred,
    leaderless: Leaderless,
    postponed: Postponed,
    pub(super) queue: RunQueue,
    // The next three fields hold replies: new replies, replies that wait for a disk sync, and
    // replies that are being delivered.
    pub(super) replies: Replies,
    parked: Parked,
    pub(super) delivery: Delivery,
}

impl Dispatcher {
    pub(super) fn new(
        runtime: &Arc<Runtime>,
        (index, inbox): (usize, Arc<Inbox>),
        acknowledge: Acknowledge,
    ) -> Dispatcher {
        Dispatcher {
            runtime: Arc::clone(runtime),
            routes: Routes::new(runtime, index),
            witnesses: Witnesses::default(),
            laggards: Laggards::default(),
            tag_syncs: TagSyncs::default(),
            deferred: Deferred::default(),
            leaderless: Leaderless::default(),
            postponed: Postponed::default(),
            queue: RunQueue::default(),
            replies: Replies::default(),
            parked: Parked::new(acknowledge),
            delivery: Delivery::new(runtime, index, inbox),
        }
    }

    pub(super) fn routes(&self) -> &Routes {
        &self.routes
    }

    #[cfg(test)]
    pub(super) fn parked(&mut self) -> &mut Parked {
        &mut self.parked
    }

    /// Records how many commands a peer has in flight to this node.
    pub(super) fn note_peer_backlog(&mut self, commands: usize) {
        self.witnesses.note_backlog(commands);
    }

    /// Queues a command for a local vnode. The command runs in the next iteration of the executor's
    /// loop.
    pub(super) fn stage(&mut self, request: Box<Request>) {
        if self.runtime.replica_state.is_quarantined() && request.work.brings() {
            return self.refuse_quarantined(request);
        }
        let number = self
            .runtime
            .scheduler
            .cell(request.service.into(), request.partition);
        if number == NO_CELL && !self.is_numbered(&request) {
            return self.renumber(request);
        }
        let (cells, max) = (
            self.runtime.scheduler.cells(),
            self.runtime.limits.mailbox_commands_max,
        );
        match self.queue.stage((cells, number), request) {
            // The mailbox decides whom to refuse, so it gets a long queue before the next pass.
            Ok(staged) if staged.len() > max => {
                let cell = cells.lock(number);
                let rejected = cell.map(|mut cell| cell.enqueue_commands(staged, max));
                self.on_rejected(rejected.unwrap_or_default());
            }
            Ok(_) => {}
            Err(request) => self.refuse_no_vnode(request),
        }
    }

    /// Refuses or reroutes the commands that a mailbox did not take.
    #[inline]
    pub(super) fn on_rejected(&mut self, rejected: Rejected) {
        for request in rejected.too_many {
            if !rejected.is_paused {
                self.note_overload(&request);
            }
            self.refuse_busy(request);
        }
        for request in rejected.elsewhere {
            self.reroute(request);
        }
    }

    /// Schedules the vnode with this cell index to run in the executor's next pass.
    pub(super) fn schedule(&mut self, number: usize) {
        self.queue.schedule(self.runtime.scheduler.cells(), number);
    }

    /// Reroutes the strong commands that other nodes have returned.
    pub(super) fn retry_returned(&mut self) {
        if self.leaderless.is_due() {
            self.retry_primaries();
        }
    }

    /// Returns the state used to replicate to followers, together with the outbound links and a
    /// function that finds a member's position in the view.
    fn followers(&mut self) -> (&mut Followers, (&mut OutboundLinks, impl Locate)) {
        let (routes, state) = (&self.routes, &self.runtime.replica_state);
        let locate = move |member| {
            let node = routes.position_of(member);
            (node.filter(|_| !state.is_quarantined()), routes.epoch())
        };
        let links = &mut self.delivery.outbound;
        (&mut self.delivery.followers, (links, locate))
    }

    /// Answers another node's request to confirm the current terms of several strong ranges.
    fn confirm_terms(&mut self, round: Box<Request>) {
        let service = self.runtime.service_at(round.service.into());
        let answer = confirmation::answer(&round.words, |range, term| {
            service.is_some_and(|service| service.confirms(range, term))
        });
        self.delivery.deliver(round.reply_to, &answer);
    }

    /// Processes the replies and requests that vnodes produced in the last round. This may schedule
    /// vnodes again.
    pub(super) fn finish_round(&mut self) {
        self.settle_own();
        self.parked
            .release(|to, reply| self.delivery.deliver(to, reply));
        Replicator::process_answers(self);
        Replicator::open_barriers(self);
        // Deliver replies a second time. The steps above may have sent a request to an unreachable
        // node, which fails at once and produces a reply.
        self.settle_own();
        self.retry_returned();
        if !self.postponed.is_empty() {
            for request in self.postponed.take_due() {
                self.stage(request);
            }
            self.settle_own();
        }
    }

    /// Sends the replies and peer messages that one iteration of the executor's loop produced.
    pub(super) fn finish_pass(&mut self, now: Instant) {
        Replicator::hedge(self, now);
        self.settle_own();
        let (followers, network) = self.followers();
        followers.start_rounds(network);
        self.delivery.flush(now);
        self.witnesses.end_pass();
    }

    /// Periodic upkeep: enforces timeouts and checks the store.
    pub(super) fn tick(&mut self, now: Instant, has_stalled: bool) {
        self.refuse_overdue();
        self.delivery.connections.check_timeouts();
        let level = self.runtime.cluster.feature_level();
        self.witnesses.set_feature_level(level);
        self.delivery.followers.set_feature_level(level);
        let read_only = self.runtime.peer_health.hands_over();
        self.delivery.replicator.on_tick(now, read_only);
        self.delivery.replicator.set_stalled(has_stalled);
        if !has_stalled {
            self.sample_followers(now);
        }
    }

    /// Reports the followers that this executor's replies keep waiting for.
    fn sample_followers(&mut self, now: Instant) {
        let (runtime, view) = (&self.runtime, self.routes.view());
        let mut waits = BTreeMap::<_, Duration>::new();
        self.delivery.outbound.for_each_pending(|at, request| {
            if request.work == Work::Replicate
                && let Some(service) = runtime.service_at(request.service.into())
            {
                for follower in view.map().in_sync(service.name(), request.range).skip(1) {
                    let wait = waits.entry(follower).or_default();
                    if view.nodes().get(at) == Some(follower) {
                        *wait = now.saturating_duration_since(request.arrived).max(*wait);
                    }
                }
            }
        });
        let waits = Vec::from_iter(waits);
        for node in self.laggards.sample(&waits, self.parked.is_empty()) {
            runtime.note_overload(Cause::Follower(node.to_string()));
        }
    }

    /// Processes the vnode output in [`Dispatcher::replies`]: sends the replies, holds back those
    /// that must wait, and replicates the writes.
    pub(super) fn settle_own(&mut self) {
        while !self.replies.is_empty() {
            let mut replies = std::mem::take(&mut self.replies);
            self.settle(&mut replies);
            // Reuse the buffer, unless it has been replaced by one with new replies. That happens
            // if replicating the writes failed.
            if self.replies.is_empty() {
                self.replies = replies;
            }
        }
    }

    /// Dispatches the output of vnodes. Each reply is delivered, or held back if its commit is not
    /// durable yet.
    pub(super) fn settle(&mut self, replies: &mut Replies) {
        replies.drain(|reply, bytes| match self.parked.obstacle(&reply) {
            Some(condition) => self.parked.push(condition, reply.to, bytes),
            None => self.delivery.deliver(reply.to, bytes),
        });
        self.postponed.append(&mut replies.postponed);
        // Send fetches before writes, which is the order in which the vnode ran them. A write that
        // reached the replicas first would change the digests that the fetch compares.
        if !replies.looked.is_empty() {
            Replicator::on_keys_looked_up(self, replies.take_looked());
        }
        for written in std::mem::take(&mut replies.written) {
            Replicator::on_write_committed(self, written);
        }
        for (written, hash) in replies.in_large_tags.drain(..) {
            self.replicate_after_tag(written, hash);
        }
        for (exchange, message) in replies.to_followers.drain(..) {
            let (followers, network) = self.followers();
            followers.send(network, exchange, message);
        }
        for (exchange, request) in replies.confirmations.drain(..) {
            let (followers, network) = self.followers();
            followers.confirm(network, exchange, &request);
        }
        for request in replies.redirected.drain(..) {
            self.return_to_origin(request);
        }
        for (request, failure) in std::mem::take(&mut replies.unstored) {
            Replicator::on_store_refused(self, request, &encode(&failure));
        }
        for request in std::mem::take(&mut replies.behind_unstored) {
            Replicator::follow_refused(self, request);
        }
    }

    /// Queues an error reply after the replies that local vnodes have already produced.
    pub(super) fn fail(&mut self, to: ReplyTo, failure: &Failure) {
        self.replies.fail(to, failure);
    }

    /// Fails a command whose deadline passed before it ran.
    pub(super) fn refuse_late(&mut self, request: Box<Request>) {
        if self.routes.needs_primary(&request) {
            let partition = request.range;
            return self.fail(request.reply_to, &Failure::NoPrimary { partition });
        }
        let Some(guest_version) = self
            .routes
            .commands()
            .guest_version(usize::from(request.service))
        else {
            return self.refuse_no_vnode(request);
        };
        let stats = guest_version.stats(self.routes.executor());
        refuse_late(guest_version, request, &mut self.replies, &stats);
    }

    fn note_overload(&self, request: &Request) {
        (self.runtime).note_overload(Cause::Vnode(request.service, request.partition));
    }

    /// Fails a command for which its vnode's mailbox has no room.
    fn refuse_busy(&mut self, request: Box<Request>) {
        self.runtime.observations.refusals.count_full_mailbox();
        let failure = Failure::Busy {
            partition: request.partition,
            queued: self.runtime.limits.mailbox_commands_max,
        };
        let guest_version = self
            .routes
            .commands()
            .guest_version(usize::from(request.service));
        let stats = guest_version.map(|guest_version| guest_version.stats(self.routes.executor()));
        if request.work.is_named()
            && let Some(stats) = stats
                .as_ref()
                .and_then(|all| all.get(usize::from(request.command)))
        {
            stats.count(Ended::Busy, request.arrived.elapsed());
        }
        self.fail(request.reply_to, &failure);
    }

    fn refuse_no_vnode(&mut self, request: Box<Request>) {
        let failure = Failure::Usage(format!("no vnode {} here", request.partition));
        self.fail(request.reply_to, &failure);
    }

    /// Refuses a request while this node is quarantined, because its store may contain keys that
    /// the cluster has deleted. Local requests are refused too, since they could copy such a key to
    /// a local replica that was already cleaned.
    fn refuse_quarantined(&mut self, request: Box<Request>) {
        let node = self.routes.view().me().to_string();
        self.fail(request.reply_to, &Failure::Unreachable { node });
    }

    /// Whether the executor has no queued commands and no replica responses left to process.
    pub(crate) fn is_pass_done(&self) -> bool {
        let Delivery {
            replicator,
            followers,
            ..
        } = &self.delivery;
        self.queue.is_empty() && !replicator.has_answers() && !followers.has_answers()
    }

    /// Whether a reply waits for its commit to become durable.
    pub(crate) fn waits_for_disk(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Whether any request waits for another node.
    pub(crate) fn waits_for_others(&self) -> bool {
        !self.deferred.is_empty()
            || !self.delivery.outbound.idle()
            || !self.delivery.replicator.is_idle()
            || !self.leaderless.is_empty()
            || !self.tag_syncs.is_empty()
    }

    /// Whether few clients are active, both here and on the peers that this node works with.
    pub(crate) fn is_lightly_loaded(&self) -> bool {
        let few = [
            self.queue.len(),
            self.delivery.connections.count_dirty(),
            self.witnesses.peer_backlog(),
        ];
        few.iter().all(|count| *count <= LIGHT_LOAD_MAX)
    }

    /// Whether the executor must poll again soon. That is the case if output is delayed for
    /// batching, a hedged read is pending, a vnode is throttled, or a command waits for an earlier
    /// command that may finish on another executor.
    pub(crate) fn holds(&self) -> bool {
        self.delivery.connections.count_dirty() > 0
            || self.delivery.inbound.has_dirty()
            || self.delivery.replicator.has_hedges()
            || self.delivery.replicator.has_commands_at_barriers()
            || !self.postponed.is_empty()
            || self.queue.has_throttled()
    }

    /// Whether every request is answered and every reply is written.
    pub(super) fn is_idle(&self) -> bool {
        self.parked.is_empty()
            && self.postponed.is_empty()
            && self.queue.is_empty()
            && !self.queue.has_throttled()
            && !self.waits_for_others()
            && self.delivery.connections.idle()
            && self.delivery.inbound.idle()
    }
}
