//! Sends a command to a local vnode or another node, and reroutes one that went to the wrong node.
//!
//! Each command carries the epoch at which its node was chosen. A node that is behind waits until
//! it knows that epoch. A node that is ahead and no longer owns the partition answers `stale`, and
//! the sender retries once it has caught up (invariant 12: one owner for each partition at each
//! epoch).

use std::rc::Rc;
use std::sync::Arc;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::{ReplyTo, Request, Work};
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_ring::{Holder, NodeName, PartitionId, Role};

use crate::Runtime;
use crate::peer::frame::ServiceNames;
use crate::peer::outbound::Happened;
use crate::registry::command_table::CommandTable;
use crate::replication::quorum::{Replicator, SendOptions};
use crate::scheduler::executor::Executor;

/// Maximum number of times that a command is rerouted after reaching the wrong node.
const TRIES_MAX: u8 = 3;
/// Maximum commands that wait for a newer view.
const HELD_MAX: usize = 64 * 1024;

/// A command that waits for a newer view, or for a change of coordinating replica.
pub(crate) struct HeldCommand {
    /// The epoch that the command waits for.
    epoch: u64,
    request: Box<Request>,
}

/// Counts the events that may change which node a key's commands are routed to.
pub(crate) struct Routes {
    pub(crate) version: u64,
    pub(crate) changed_at: Instant,
}

impl Routes {
    pub(crate) fn new() -> Routes {
        Routes {
            version: 0,
            changed_at: Instant::now(),
        }
    }

    /// Records a new view, or a link that has reconnected.
    pub(crate) fn change(&mut self) {
        self.version += 1;
        self.changed_at = Instant::now();
    }
}

impl Executor {
    /// Routes a request from a local client, or from this node itself, to its vnode.
    pub fn submit(&mut self, request: Box<Request>) {
        // A request from a task cannot reorder commands, because a task waits for each command
        // before it sends another on the same key.
        let may_overtake = matches!(request.reply_to, ReplyTo::Task(_));
        self.submit_with(request, may_overtake);
    }

    /// Like [`Executor::submit`]. `may_overtake` says that the command may safely run before
    /// earlier reads of its key. Only then is it forwarded with this node's digest of the key.
    pub(crate) fn submit_with(&mut self, mut request: Box<Request>, may_overtake: bool) {
        request.end_detours();
        self.replicator.on_resubmitted(&request.reply_to);
        if !self.is_numbered(&request) {
            return self.renumber(request);
        }
        if self.needs_primary(&request) {
            return self.send_to_primary(request);
        }
        match self.holder_of(&request) {
            Some(holder) => {
                self.replicator
                    .on_routed(&request.reply_to, holder, &self.view);
                (request.partition, request.role) = (holder.partition, holder.role);
                if request.partition != request.range && request.work.is_named() {
                    self.begin_detours(&mut request);
                }
                let options = SendOptions {
                    witness: may_overtake
                        .then(|| self.witness_for(&request, &holder))
                        .flatten(),
                    ..SendOptions::default()
                };
                self.send_with(&holder, request, &options);
            }
            None => {
                let partition = request.range;
                let failure = Failure::NobodyUp { partition };
                self.replies.fail(request.reply_to, &failure);
            }
        }
    }

    /// Records which owners the command skipped in its preference list. A graceful restart of such
    /// an owner waits for the commands that skipped it.
    fn begin_detours(&mut self, request: &mut Request) {
        let (ring, range, chosen) = (self.view.ring(), request.range, request.partition);
        let replicas = (0..request.consistency.n).map(|nth| ring.size().after(range, nth.into()));
        for skipped in replicas.take_while(|partition| *partition != chosen) {
            self.replicator.begin_detour(ring.owner(skipped), request);
        }
    }

    /// The vnode that runs the commands of a range: the first replica whose node is up and
    /// reachable.
    pub(crate) fn runner_of(&self, range: PartitionId, n: u16) -> Option<Holder> {
        let reached = |holder: &&Holder| {
            self.view.is_here(holder) || !self.outbound.is_broken(holder.node.into())
        };
        let holders = self.view.holders(range, n).iter();
        let mut primaries = holders.filter(|holder| holder.is_primary());
        let first = primaries.find(reached).copied();
        first.or_else(|| self.view.coordinator(range, n))
    }

    /// Whether a range is being handed off or resized. During that time, forwarding may reorder
    /// commands.
    pub(crate) fn is_moving(&self, range: PartitionId, n: u16) -> bool {
        let map = self.view.map();
        let moves = |holder: &Holder| map.transfers().contains_key(&holder.partition);
        map.resize().is_some()
            || !map.transfers().is_empty() && self.view.holders(range, n).iter().any(moves)
    }

    /// The vnode that a request should go to.
    fn holder_of(&self, request: &Request) -> Option<Holder> {
        let n = request.consistency.n.into();
        match request.work {
            Work::Command | Work::Look | Work::Tasks | Work::Backup => {
                self.runner_of(request.range, n)
            }
            _ => {
                let mut holders = self.view.holders(request.range, n).iter();
                let own = holders.find(|holder| holder.partition == request.partition);
                own.copied()
            }
        }
    }

    /// Sends a request to the vnode of its partition on `node`, even if `node` does not own that
    /// partition.
    pub(crate) fn send_to_node(&mut self, node: &NodeName, request: Box<Request>) {
        let (partition, role) = (request.partition, request.role);
        let position = self.view.nodes().binary_search(node).ok();
        match position.and_then(|position| u16::try_from(position).ok()) {
            Some(node) => self.send_to(
                &Holder {
                    partition,
                    node,
                    role,
                },
                request,
            ),
            None => {
                let node = node.to_string();
                let failure = Failure::Unreachable { node };
                self.replies.fail(request.reply_to, &failure);
            }
        }
    }

    /// Sends a request to a vnode, which may be one of this node's.
    fn send_to(&mut self, holder: &Holder, request: Box<Request>) {
        self.send_with(holder, request, &SendOptions::default());
    }

    /// Like `send_to`, with options that apply if the vnode is on another node.
    pub(crate) fn send_with(
        &mut self,
        holder: &Holder,
        request: Box<Request>,
        options: &SendOptions,
    ) {
        if self.runtime.replica_state.is_quarantined() {
            return self.refuse_quarantined(request);
        }
        if self.view.is_here(holder) {
            return Replicator::on_command(self, request);
        }
        let is_command = matches!(request.work, Work::Command | Work::Look);
        if is_command && self.outbound.is_stopping(holder.node.into()) {
            return self.hold_until_retried(request);
        }
        let epoch = self.view.map().epoch();
        let sent = self
            .outbound
            .send(holder.node.into(), request, epoch, options);
        match sent {
            Ok(waiting) => self.peer_backlog = self.peer_backlog.max(waiting),
            Err(unsent) => {
                let (request, failure) = *unsent;
                if is_command && self.views.has_changed().unwrap_or(false) {
                    // A client's task can run before its executor has adopted the newest view.
                    return self.reroute(request);
                }
                self.keep_hint(&request);
                self.replies.fail(request.reply_to, &failure);
            }
        }
    }

    /// Refuses a request while this node's store may contain deleted keys. Local requests are
    /// refused too, since they could copy a deleted key to a local replica that was already
    /// cleaned.
    pub(crate) fn refuse_quarantined(&mut self, request: Box<Request>) {
        let node = self.view.me().to_string();
        self.replies
            .fail(request.reply_to, &Failure::Unreachable { node });
    }

    /// If a merge request cannot be delivered to a remote replica, stores it locally as a hint. The
    /// hint does not count towards the quorum, since this node may already hold another replica.
    fn keep_hint(&mut self, request: &Request) {
        let known = self.view.ring().size().contains(request.partition);
        let foreign = !self.view.owns(request.partition);
        if request.work == Work::Merge && known && foreign {
            self.stage(Box::new(Request {
                role: Role::Fallback,
                arrived: Instant::now(),
                ..request.copy()
            }));
        }
    }

    /// Serves a command that another node sent here when its map was at `epoch`.
    pub(crate) fn serve(&mut self, request: Box<Request>, epoch: u64, witness: Option<u64>) {
        if self.runtime.replica_state.is_quarantined() {
            return self.refuse_quarantined(request);
        }
        if epoch > self.view.map().epoch() {
            self.adopt_newest();
        }
        if epoch > self.view.map().epoch() {
            return self.hold_until(request, epoch);
        }
        let size = self.view.ring().size();
        if !size.contains(request.partition) || !size.contains(request.range) {
            if epoch < self.view.map().epoch() {
                // The ring was resized since the command was sent.
                return self.reject(request);
            }
            let failure = Failure::Usage(format!("there is no partition {}", request.partition));
            return self.replies.fail(request.reply_to, &failure);
        }
        if self.needs_primary(&request) {
            return self.send_to_primary(request);
        }
        if request.role == Role::Primary && !self.view.owns(request.partition) {
            return self.reject(request);
        }
        // Ignore the sender's digest if the epochs differ, since the sender may not be a replica at
        // this node's epoch.
        let witness = witness.filter(|_| epoch == self.view.map().epoch());
        Replicator::on_witnessed(self, request, witness);
    }

    /// Rejects a command that this node must not run: answers `stale` if it came over a link of
    /// this executor, and reroutes it otherwise.
    fn reject(&mut self, request: Box<Request>) {
        if let Some(request) = self.answer_stale(request) {
            self.submit(request);
        }
    }

    /// If a peer sent the command over one of this executor's links, replies `stale` to that peer.
    /// Otherwise gives the command back to the caller.
    pub(crate) fn answer_stale(&mut self, request: Box<Request>) -> Option<Box<Request>> {
        match *request.reply_to.sender() {
            ReplyTo::Peer { executor, link, id } if usize::from(executor) == self.index => {
                let epoch = self.view.map().epoch();
                self.inbound.deliver_stale(link, id, epoch);
                None
            }
            _ => Some(request),
        }
    }

    /// Reroutes a command that its local vnode did not accept.
    pub(crate) fn reroute(&mut self, request: Box<Request>) {
        self.adopt_newest();
        if let Some(request) = self.count_try(request) {
            self.reject(request);
        }
    }

    /// Handles a node's answer that it does not own the partition at its `epoch`.
    pub(crate) fn stale(&mut self, request: Box<Request>, epoch: u64) {
        self.adopt_newest();
        if self.needs_primary(&request) {
            // A strong range's failover may span several epochs, so its commands are retried until
            // they time out, with no limit on the number of tries.
            return self.take_back(request, epoch);
        }
        match self.count_try(request) {
            None => {}
            Some(request) if epoch > self.view.map().epoch() => self.hold_until(request, epoch),
            Some(request) => self.submit(request),
        }
    }

    /// Counts one more try, and fails the command after too many.
    fn count_try(&mut self, mut request: Box<Request>) -> Option<Box<Request>> {
        request.tries = request.tries.saturating_add(1);
        if request.tries <= TRIES_MAX {
            return Some(request);
        }
        self.give_up(request);
        None
    }

    fn give_up(&mut self, request: Box<Request>) {
        let partition = request.partition;
        let failure = Failure::Moving { partition };
        self.replies.fail(request.reply_to, &failure);
    }

    /// Retries or fails a command whose node no longer answers.
    pub(crate) fn lost(&mut self, node: &NodeName, mut request: Box<Request>, happened: Happened) {
        let reads = self.spec_of(&request).is_some_and(|spec| !spec.writes());
        let again = reads || request.work.may_repeat();
        if self.needs_primary(&request) && (happened == Happened::No || again) {
            return self.await_primary(request);
        }
        request.tries = request.tries.saturating_add(1);
        if request.work == Work::Merge {
            // Restart the timeout, so that the retry on the next node gets the full time.
            request.arrived = Instant::now();
        }
        let now_at = self.holder_of(&request).map(|holder| holder.node);
        let node_at = now_at.and_then(|at| self.view.nodes().get(usize::from(at)));
        let elsewhere = node_at != Some(node);
        // If the command cannot have run, or is safe to repeat, route it again using the current
        // view.
        if (happened == Happened::No || again) && elsewhere && request.tries <= TRIES_MAX {
            return self.submit(request);
        }
        let node = node.to_string();
        let failure = match happened {
            Happened::No => Failure::Unreachable { node },
            Happened::Perhaps => Failure::PeerGone { node },
        };
        self.keep_hint(&request);
        self.replies.fail(request.reply_to, &failure);
    }

    /// Defers a command until the next call of [`Executor::retry_held`].
    pub(crate) fn hold_until_retried(&mut self, request: Box<Request>) {
        self.hold_until(request, 0);
    }

    /// Defers a command at least until the cluster map has reached `epoch`.
    pub(crate) fn hold_until(&mut self, mut request: Box<Request>, epoch: u64) {
        request.end_detours();
        if self.held.len() >= HELD_MAX {
            return self.give_up(request);
        }
        self.held.push_back(HeldCommand { epoch, request });
    }

    /// Adopts the newest view, if it has changed.
    pub(crate) fn adopt_newest(&mut self) {
        if !self.views.has_changed().unwrap_or(false) {
            return;
        }
        let newest = Arc::clone(&self.views.borrow_and_update());
        self.replicator.on_view_changed(&self.view, &newest);
        self.view = newest;
        self.routes.change();
        self.adopt_command_table();
        self.inbound.adopt(&self.view);
        for (node, request) in self.outbound.adopt(&self.view) {
            self.lost(&node, request, Happened::Perhaps);
        }
        self.retry_held();
        self.retry_primaries();
        // Reschedule the queued commands, so that vnodes whose partition now has another owner
        // reject them.
        for number in self.staged.waiting() {
            self.schedule(number);
        }
    }

    /// Routes the deferred commands again. Commands that must still wait are deferred again.
    pub(crate) fn retry_held(&mut self) {
        for held in std::mem::take(&mut self.held) {
            match held.request.reply_to.sender() {
                ReplyTo::Peer { .. } => self.serve(held.request, held.epoch, None),
                _ if held.epoch > self.view.map().epoch() => self.held.push_back(held),
                _ => self.submit(held.request),
            }
        }
    }

    /// Periodic upkeep: fails requests that have timed out, reconnects links and retries deferred
    /// commands.
    pub(crate) fn refuse_overdue(&mut self) {
        let now = Instant::now();
        Replicator::expire_requests(self, now);
        self.outbound.reconnect();
        Replicator::recheck_replicas(self, now);
        self.retry_primaries();
        let mut late = self.outbound.late(now);
        let (over, held): (Vec<HeldCommand>, Vec<HeldCommand>) = std::mem::take(&mut self.held)
            .into_iter()
            .partition(|held| held.request.is_late(now));
        self.held = held.into();
        self.outbound.expire_stopping(now);
        self.retry_held();
        late.extend(over.into_iter().map(|held| held.request));
        for request in late {
            self.keep_hint(&request);
            let failure = Failure::Timeout {
                within: request.consistency.within(),
                limit: "request_timeout",
            };
            self.replies.fail(request.reply_to, &failure);
        }
    }

    /// Whether any request waits for another node.
    pub(crate) fn waits_for_others(&self) -> bool {
        !self.held.is_empty()
            || !self.outbound.idle()
            || !self.replicator.is_idle()
            || self.strong.has_commands()
    }

    /// Adopts the newest command table, and announces new service and command names to peers.
    fn adopt_command_table(&mut self) {
        let newest = self.runtime.registry.command_table();
        let size = self.view.ring().size();
        if Arc::ptr_eq(&newest, &self.command_table_source)
            && self.command_table.ring_size() == size
        {
            return;
        }
        self.command_table = Rc::new(CommandTable::clone(&newest).at_size(size));
        self.command_table_source = newest;
        let names = service_names(&self.runtime);
        if names != self.service_names {
            self.service_names = names;
            self.outbound.announce(&self.service_names);
        }
    }

    /// The commands that clients may call.
    pub(crate) fn command_table(&self) -> Rc<CommandTable> {
        Rc::clone(&self.command_table)
    }

    /// The specification of a request's command.
    pub(crate) fn spec_of(&self, request: &Request) -> Option<&CommandSpec> {
        self.command_table.spec(GuestCommand {
            service: request.service.into(),
            command: request.command.into(),
        })
    }

    /// This node's service and command names. Peers use them to translate this node's service and
    /// command indexes to their own.
    pub(crate) fn service_names(&self) -> &[ServiceNames] {
        &self.service_names
    }
}

/// Lists this node's service names, each with its command names, in index order.
pub(crate) fn service_names(runtime: &Runtime) -> Vec<ServiceNames> {
    let names = runtime.registry.all().map(|service| {
        let commands = service.commands().into_iter();
        (
            service.storage_name().to_owned(),
            commands.map(|command| command.name).collect(),
        )
    });
    names.collect()
}
