//! Carries out the router's [decisions](crate::router::decision): sends a request to a local vnode
//! or another node, and reroutes one that went to the wrong node.

use std::collections::BTreeSet;
use std::rc::Rc;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::{LinkEnd, ReplyTo, Request, Work};
use vnode_cluster::stream::PeerStream;
use vnode_ring::{Holder, NodeName, Role};

use super::Dispatcher;
use crate::executor::Executor;
use crate::observe::overloads::Cause;
use crate::peer::net::OwnedWriteHalf;
use crate::peer::outbound::{Happened, Outbound, Resumed, SendOptions};
use crate::replication::quorum::{Replicator, wait_for_parts};
use crate::router::decision::{self, Decision, Local, Peer, Recovery, Source, TRIES_MAX, Until};
use crate::router::renumber::{self, Renumbered};
use crate::scheduler::inbox::Message;

impl Dispatcher {
    /// Routes a request from a local client, or from this node itself, to its vnode.
    pub(crate) fn submit(&mut self, request: Box<Request>) {
        // A request from an async task may safely run before earlier requests, because the task
        // waits for each reply before it sends another command on the same key.
        let may_overtake = matches!(request.reply_to, ReplyTo::Task(_));
        self.submit_with(request, may_overtake);
    }

    /// Like [`Dispatcher::submit`]. `may_overtake` means that the command may safely run before
    /// earlier reads of its key. Only such a command is forwarded together with this node's digest
    /// of the key.
    pub(crate) fn submit_with(&mut self, mut request: Box<Request>, may_overtake: bool) {
        request.end_detours();
        self.delivery.replicator.on_resubmitted(&request.reply_to);
        if !self.is_numbered(&request) {
            return self.renumber(request);
        }
        self.route(request, Source::Here, (may_overtake, None));
    }

    /// Routes a request that has been routed before.
    pub(crate) fn route_again(&mut self, mut request: Box<Request>) {
        self.note_reroute(&mut request);
        self.submit(request);
    }

    /// If the request is a write, records that it may not run where it was first sent.
    pub(super) fn note_reroute(&self, request: &mut Request) {
        let spec = self.routes.spec_of(request);
        if request.work.is_named() && spec.is_some_and(|spec| spec.writes()) {
            self.delivery.record_reroute(request);
        }
    }

    /// Serves a command that another node has forwarded. `epoch` is the epoch of the sender's
    /// cluster map.
    pub(crate) fn serve(&mut self, request: Box<Request>, epoch: u64, witness: Option<u64>) {
        if self.runtime.replica_state.is_quarantined() {
            return self.refuse_quarantined(request);
        }
        if epoch > self.routes.epoch() {
            self.adopt_newest();
        }
        // Ignore the sender's digest if the epochs differ, since the sender may not be a replica at
        // this node's epoch.
        let witness = witness.filter(|_| epoch == self.routes.epoch());
        self.route(request, Source::Peer(epoch), (false, witness));
    }

    /// Chooses a request's destination, and sends the request there. `witness` is the digest that
    /// was forwarded with the request.
    #[inline(always)]
    fn route(
        &mut self,
        mut request: Box<Request>,
        source: Source,
        (may_overtake, witness): (bool, Option<u64>),
    ) {
        let decision = decision::route(
            &self
                .routes
                .situation(&self.delivery.outbound, &self.leaderless, &request),
            source,
            &request,
        );
        match decision {
            Decision::Local(Local::Addressed) => Replicator::on_witnessed(self, request, witness),
            Decision::Local(Local::Node) => self.confirm_terms(request),
            Decision::Local(Local::Replica(holder)) => {
                self.address_to_replica(&mut request, holder);
                self.send_here(request);
            }
            Decision::Peer(Peer::Replica(holder)) => {
                self.address_to_replica(&mut request, holder);
                let witness = || self.witnesses.of(&self.routes, &request, &holder);
                let options = SendOptions {
                    witness: may_overtake.then(witness).flatten(),
                    ..SendOptions::default()
                };
                self.send_to_peer(holder.node, request, &options);
            }
            Decision::Local(Local::Primary) => self.stage(addressed_to_primary(request)),
            Decision::Peer(Peer::Primary(node)) => {
                let request = addressed_to_primary(request);
                if let Err(unsent) = self.transmit(node, request, &SendOptions::default()) {
                    self.fail(unsent.0.reply_to, &unsent.1);
                }
            }
            Decision::Wait(Until::Primary) => self.await_primary(addressed_to_primary(request)),
            Decision::Wait(Until::Epoch(epoch)) => self.defer(request, epoch),
            Decision::Stale => self.reject(request),
            Decision::StaleElsewhere => self.return_to_origin(request),
            Decision::Refuse(refusal) => {
                let failure = refusal.failure(&request);
                self.fail(request.reply_to, &failure);
            }
        }
    }

    /// Sets the target replica of a causal request, and records the owners that come before that
    /// replica in the preference list. A graceful restart of a skipped owner waits for the commands
    /// that skipped it.
    #[inline]
    fn address_to_replica(&mut self, request: &mut Request, holder: Holder) {
        let (view, replicator) = (self.routes.view(), &mut self.delivery.replicator);
        replicator.on_routed(&request.reply_to, holder, view);
        (request.partition, request.role) = (holder.partition, holder.role);
        if request.partition != request.range && request.work.is_named() {
            let (ring, range) = (view.ring(), request.range);
            let replicas =
                (0..request.consistency.n).map(|nth| ring.size().after(range, nth.into()));
            for skipped in replicas.take_while(|partition| *partition != holder.partition) {
                replicator.begin_detour(ring.owner(skipped), request);
            }
        }
    }

    /// Sends a request to the vnode of its partition on `node`, even if `node` does not own that
    /// partition.
    pub(crate) fn send_to_node(&mut self, node: &NodeName, request: Box<Request>) {
        let position = self.routes.view().nodes().binary_search(node).ok();
        match position.and_then(|position| u16::try_from(position).ok()) {
            Some(node) => self.send_to(node, request, &SendOptions::default()),
            None => {
                let node = node.to_string();
                self.fail(request.reply_to, &Failure::Unreachable { node });
            }
        }
    }

    /// Sends a request whose replica is already chosen to `node`, an index into the view's nodes.
    /// The target may be the local node.
    pub(super) fn send_to(&mut self, node: u16, request: Box<Request>, options: &SendOptions) {
        match self.routes.view().my_position() == Some(node) {
            true => self.send_here(request),
            false => self.send_to_peer(node, request, options),
        }
    }

    fn send_here(&mut self, request: Box<Request>) {
        match self.runtime.replica_state.is_quarantined() {
            true => self.refuse_quarantined(request),
            false => Replicator::on_command(self, request),
        }
    }

    fn send_to_peer(&mut self, node: u16, request: Box<Request>, options: &SendOptions) {
        if self.runtime.replica_state.is_quarantined() {
            return self.refuse_quarantined(request);
        }
        let is_command = matches!(request.work, Work::Command | Work::Look);
        if is_command && self.delivery.outbound.is_stopping(node.into()) {
            return self.defer(request, 0);
        }
        if let Err(unsent) = self.transmit(node, request, options) {
            let (request, failure) = *unsent;
            if is_command && self.routes.is_outdated() {
                // Reroute with the newest view. A client's task can run before its executor has
                // adopted that view.
                return self.reroute(request);
            }
            self.fail_undelivered(request, &failure);
        }
    }

    /// Queues a request on the link to `node`.
    fn transmit(
        &mut self,
        node: u16,
        request: Box<Request>,
        options: &SendOptions,
    ) -> Result<(), Box<(Box<Request>, Failure)>> {
        let links = &mut self.delivery.outbound;
        let sent = links.send(node.into(), request, self.routes.epoch(), options);
        let waiting = sent.inspect_err(|unsent| {
            if let Failure::PeerBusy { node, .. } = &unsent.1 {
                self.runtime.note_overload(Cause::Peer(node.clone()));
            }
        })?;
        self.witnesses.note_backlog(waiting);
        Ok(())
    }

    /// Fails a request that did not reach a remote replica. If it is a merge request, its rows are
    /// stored locally as a hint. The hint does not count towards the quorum, since this node may
    /// already hold another replica.
    fn fail_undelivered(&mut self, request: Box<Request>, failure: &Failure) {
        let view = self.routes.view();
        let is_foreign =
            view.ring().size().contains(request.partition) && !view.owns(request.partition);
        if request.work == Work::Merge && is_foreign {
            self.stage(Box::new(Request {
                role: Role::Fallback,
                arrived: Instant::now(),
                ..request.copy()
            }));
        }
        self.fail(request.reply_to, failure);
    }

    /// Rejects a command that this node must not run. If the command arrived over one of this
    /// executor's links, the sender gets a `stale` reply. Otherwise the command is routed again.
    fn reject(&mut self, request: Box<Request>) {
        match decision::link_of(&request, self.routes.executor()) {
            Some((link, id)) => self
                .delivery
                .inbound
                .deliver_stale(link, id, self.routes.epoch()),
            None => self.route_again(request),
        }
    }

    /// Reroutes a command that its local vnode did not accept.
    pub(crate) fn reroute(&mut self, request: Box<Request>) {
        self.adopt_newest();
        if let Some(request) = self.count_try(request) {
            self.reject(request);
        }
    }

    /// Has a strong command [redirected](Self::redirect) by the executor that received it. The
    /// command goes through the inbox even if that is this executor, so that the commands of a
    /// connection keep their order, whichever executors have run their vnode.
    #[cold]
    pub(super) fn return_to_origin(&self, request: Box<Request>) {
        let origin = match *request.reply_to.sender() {
            ReplyTo::Connection { executor, .. }
            | ReplyTo::Peer { executor, .. }
            | ReplyTo::Flight { executor, .. } => executor.into(),
            _ => self.routes.executor(),
        };
        if let Some(inbox) = self.runtime.scheduler.inboxes().get(origin) {
            let redirect = |executor: &mut Executor| executor.dispatcher.redirect(request);
            inbox.send(Message::Inspect(Box::new(redirect)));
        }
    }

    /// Reroutes a strong command that its local vnode has rejected. The vnode may have acted on a
    /// cluster map that is not published yet.
    fn redirect(&mut self, request: Box<Request>) {
        self.adopt_newest();
        // A connection's new commands must not overtake those that the vnode has yet to reject.
        self.routes.note_change();
        let primary = self.routes.primary_of(&request);
        match primary.is_some() && primary == self.routes.view().my_position() {
            true => self.await_primary(request),
            false => self.resubmit(request),
        }
    }

    /// Handles a peer's response that it does not serve the request's range. `epoch` is the epoch
    /// of the peer's cluster map.
    pub(crate) fn stale(&mut self, request: Box<Request>, epoch: u64) {
        self.adopt_newest();
        let is_behind = epoch > self.routes.epoch();
        if self.routes.needs_primary(&request) {
            // A strong range's failover may span several epochs, so its commands are retried until
            // they time out, with no limit on the number of tries.
            if !is_behind {
                self.leaderless.set_due();
            }
            return self.await_primary(request);
        }
        match self.count_try(request) {
            None => {}
            Some(request) if is_behind => self.defer(request, epoch),
            Some(request) => self.route_again(request),
        }
    }

    /// Counts one more routing attempt. Fails the request and returns `None` if it has exceeded
    /// `TRIES_MAX` attempts.
    fn count_try(&mut self, mut request: Box<Request>) -> Option<Box<Request>> {
        request.tries = request.tries.saturating_add(1);
        if request.tries <= TRIES_MAX {
            return Some(request);
        }
        self.refuse_moving(request);
        None
    }

    fn refuse_moving(&mut self, request: Box<Request>) {
        let partition = request.partition;
        self.fail(request.reply_to, &Failure::Moving { partition });
    }

    /// Retries or fails a command whose node no longer answers.
    pub(crate) fn lost(&mut self, node: &NodeName, mut request: Box<Request>, happened: Happened) {
        let reads = self
            .routes
            .spec_of(&request)
            .is_some_and(|spec| !spec.writes());
        let may_repeat = happened == Happened::No || reads || request.work.may_repeat();
        let situation = self
            .routes
            .situation(&self.delivery.outbound, &self.leaderless, &request);
        let recovery = decision::recover(&situation, node, &request, may_repeat);
        drop(situation);
        if recovery == Recovery::AwaitPrimary {
            return self.await_primary(request);
        }
        request.tries = request.tries.saturating_add(1);
        if request.work == Work::Merge {
            // Restart the timeout, so that the retry on the next node gets the full time.
            request.arrived = Instant::now();
        }
        if recovery == Recovery::Resubmit {
            return self.route_again(request);
        }
        let node = node.to_string();
        let failure = match happened {
            Happened::No => Failure::Unreachable { node },
            Happened::Perhaps => Failure::PeerGone { node },
        };
        self.fail_undelivered(request, &failure);
    }

    /// Whether the request's partition numbers belong to this executor's current ring. If the
    /// request's range is not on that ring, the executor first switches to the newest view.
    pub(super) fn is_numbered(&mut self, request: &Request) -> bool {
        if !self.routes.view().ring().size().contains(request.range) {
            self.adopt_newest();
        }
        self.routes.is_on_ring(request)
    }

    /// Reroutes or refuses a request whose partition numbers belong to another ring.
    pub(super) fn renumber(&mut self, request: Box<Request>) {
        match renumber::renumber(&self.routes, request) {
            Renumbered::Whole(request) => self.route_again(request),
            Renumbered::Refused(request) => self.refuse_moving(request),
            Renumbered::Divided(whole, parts) => {
                let deadline = whole.arrived + whole.consistency.within();
                let addresses = wait_for_parts(self, whole.reply_to, parts.len(), deadline);
                for (mut part, reply_to) in parts.into_iter().zip(addresses) {
                    part.reply_to = reply_to;
                    self.submit(part);
                }
            }
        }
    }

    /// Defers a command until the first [retry](Dispatcher::retry_deferred) at which the cluster
    /// map has reached `epoch`.
    pub(super) fn defer(&mut self, mut request: Box<Request>, epoch: u64) {
        request.end_detours();
        if let Err(request) = self.deferred.add(request, epoch) {
            self.refuse_moving(request);
        }
    }

    /// Routes the deferred commands again. Commands that must still wait are deferred again.
    pub(crate) fn retry_deferred(&mut self) {
        for (request, epoch) in self.deferred.take_all() {
            match request.reply_to.sender() {
                ReplyTo::Peer { .. } => self.serve(request, epoch, None),
                _ if epoch > self.routes.epoch() => self.deferred.put_back(request, epoch),
                _ => self.route_again(request),
            }
        }
    }

    fn await_primary(&mut self, request: Box<Request>) {
        let queued = self.runtime.limits.mailbox_commands_max;
        if let Err(request) = self.leaderless.add(request, queued) {
            self.runtime.observations.refusals.count_full_mailbox();
            let partition = request.range;
            self.fail(request.reply_to, &Failure::Busy { partition, queued });
        }
    }

    /// Retries routing for the commands that are waiting for a primary. A range's commands keep
    /// waiting while earlier commands are pending at its former primary, because that node may send
    /// the earlier commands back. A peer's commands have no order relative to those.
    pub(super) fn retry_primaries(&mut self) {
        let waiting = self.leaderless.take_all();
        if waiting.is_empty() {
            return;
        }
        let (routes, mut unsettled) = (&self.routes, BTreeSet::new());
        self.delivery.outbound.for_each_pending(|node, request| {
            let primary = || routes.primary_of(request).map(usize::from);
            if routes.needs_primary(request) && primary() != Some(node) {
                unsettled.insert((request.service, request.range));
            }
        });
        let now = Instant::now();
        for (range, commands) in waiting {
            for request in commands {
                let is_own = !matches!(request.reply_to.sender(), ReplyTo::Peer { .. });
                match is_own && unsettled.contains(&range) && !request.is_late(now) {
                    true => self.await_primary(request),
                    false => self.resubmit(request),
                }
            }
        }
    }

    /// Routes a command with its remaining timeout, or fails it if none is left.
    fn resubmit(&mut self, mut request: Box<Request>) {
        if !request.deduct_wait(Instant::now()) {
            let partition = request.range;
            return self.fail(request.reply_to, &Failure::NoPrimary { partition });
        }
        self.submit(request);
    }

    /// Adopts the newest view, if it has changed, and reroutes the requests that it affects.
    pub(crate) fn adopt_newest(&mut self) {
        if !self.routes.is_outdated() {
            return;
        }
        let previous = self.routes.adopt_view();
        self.delivery
            .replicator
            .on_view_changed(&previous, self.routes.view());
        if self.routes.adopt_command_table() {
            self.delivery.outbound.announce(self.routes.service_names());
        }
        self.delivery.inbound.adopt(self.routes.view());
        for (node, request) in self.delivery.outbound.adopt(self.routes.view()) {
            self.lost(&node, request, Happened::Perhaps);
        }
        self.retry_deferred();
        self.retry_primaries();
        // Vnodes whose partition has another owner in this view must reject their commands.
        self.queue.schedule_staged();
    }

    /// Starts to use a new connection of an outgoing link.
    pub(crate) fn on_connected(
        &mut self,
        link: &Rc<Outbound>,
        connection: (LinkEnd, PeerStream<OwnedWriteHalf>),
    ) -> Resumed {
        let names = self.routes.service_names();
        self.delivery.outbound.on_connected(link, connection, names);
        let resumed = link.resume();
        if resumed != Resumed::Unchanged {
            self.routes.note_change();
        }
        resumed
    }

    /// Periodic upkeep: fails requests that have timed out, reconnects links and retries deferred
    /// commands.
    pub(crate) fn refuse_overdue(&mut self) {
        let now = Instant::now();
        Replicator::expire_requests(self, now);
        self.expire_tag_writes(now);
        self.delivery.outbound.reconnect();
        Replicator::recheck_replicas(self, now);
        self.retry_primaries();
        let mut late = self.delivery.outbound.late(now);
        late.extend(self.deferred.take_late(now));
        self.delivery.outbound.expire_stopping(now);
        self.retry_deferred();
        for request in late {
            let failure = Failure::Timeout {
                within: request.consistency.within(),
                limit: "request_timeout",
            };
            self.fail_undelivered(request, &failure);
        }
    }
}

fn addressed_to_primary(mut request: Box<Request>) -> Box<Request> {
    (request.partition, request.role) = (request.range, Role::Primary);
    request.alone |= request.trace.is_some();
    request
}
