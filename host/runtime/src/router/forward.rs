//! Where a command goes: to a vnode here or to another node, and what becomes of one that went to the wrong place.
//!
//! Each command carries the epoch at which its node was chosen. A node that is behind waits until it knows that epoch; a node
//! that is ahead, and does not own the partition any more, answers `stale`, and the command is sent again once its sender
//! knows as much (invariant 12: one owner for each partition at each epoch).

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

/// How often a command may go to a node that is not the right one any more.
const TRIES_MAX: u8 = 3;
/// Commands that wait for a newer view.
const HELD_MAX: usize = 64 * 1024;

/// A command that waits for a newer view, or for a change of coordinator.
pub(crate) struct Held {
    /// The epoch it waits for.
    epoch: u64,
    request: Box<Request>,
}

/// Tracks the changes after which a key's commands may go to another node than before.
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

    /// Notes a new view, or a link that works again.
    pub(crate) fn change(&mut self) {
        self.version += 1;
        self.changed_at = Instant::now();
    }
}

impl Executor {
    /// Takes a request of a client of this node, or of this node itself, and sends it where it belongs.
    pub fn submit(&mut self, request: Box<Request>) {
        // A task waits for each command before it sends another on the same key.
        let may_overtake = matches!(request.reply_to, ReplyTo::Task(_));
        self.submit_with(request, may_overtake);
    }

    /// The same. Only a command that `may_overtake` earlier reads of its key gets a witness.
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

    /// Notes the owners of the replicas before the one that a command goes to.
    fn begin_detours(&mut self, request: &mut Request) {
        let (ring, range, chosen) = (self.view.ring(), request.range, request.partition);
        let replicas = (0..request.consistency.n).map(|nth| ring.size().after(range, nth.into()));
        for skipped in replicas.take_while(|partition| *partition != chosen) {
            self.replicator.begin_detour(ring.owner(skipped), request);
        }
    }

    /// The vnode that runs the commands of a range: the first whose node is up and can be reached.
    pub(crate) fn runner_of(&self, range: PartitionId, n: u16) -> Option<Holder> {
        let reached = |holder: &&Holder| {
            self.view.is_here(holder) || !self.outbound.is_broken(holder.node.into())
        };
        let holders = self.view.holders(range, n).iter();
        let mut primaries = holders.filter(|holder| holder.is_primary());
        let first = primaries.find(reached).copied();
        first.or_else(|| self.view.coordinator(range, n))
    }

    /// Whether a range's partitions change their owners or their numbers, so that a command may be sent on after a later one has run.
    pub(crate) fn is_moving(&self, range: PartitionId, n: u16) -> bool {
        let map = self.view.map();
        let moves = |holder: &Holder| map.transfers().contains_key(&holder.partition);
        map.resize().is_some()
            || !map.transfers().is_empty() && self.view.holders(range, n).iter().any(moves)
    }

    /// The vnode that is to have a request.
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

    /// Sends a request to the vnode that a node has for its partition, whoever owns that.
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

    /// The same, with options that apply if the vnode is on another node.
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
            Ok(waiting) => self.crowd = self.crowd.max(waiting),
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

    /// Refuses a request while this store may hold deleted keys. Local ones too: a key could spread
    /// to a replica on this node that has been purged already.
    pub(crate) fn refuse_quarantined(&mut self, request: Box<Request>) {
        let node = self.view.me().to_string();
        self.replies
            .fail(request.reply_to, &Failure::Unreachable { node });
    }

    /// Keeps here what a replica on another node should have taken in and cannot be given. It is a hint, and no replica that
    /// counts: this node may have another one already.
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

    /// Takes a command that another node sent here when the map was at `epoch`.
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
                // The ring was resized since it was sent.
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
        // At another epoch, the sender may not be a replica.
        let witness = witness.filter(|_| epoch == self.view.map().epoch());
        Replicator::on_witnessed(self, request, witness);
    }

    /// Answers a command that this node is not to run with `stale` if another node sent it over a link of this executor, and sends
    /// it on otherwise.
    fn reject(&mut self, request: Box<Request>) {
        if let Some(request) = self.answer_stale(request) {
            self.submit(request);
        }
    }

    /// Answers `stale` if the command came over a link of this executor, and returns it otherwise.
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

    /// Sends a command again that its vnode here did not take.
    pub(crate) fn reroute(&mut self, request: Box<Request>) {
        self.adopt_newest();
        if let Some(request) = self.once_more(request) {
            self.reject(request);
        }
    }

    /// A node answered that it does not own the partition at its epoch.
    pub(crate) fn stale(&mut self, request: Box<Request>, epoch: u64) {
        self.adopt_newest();
        if self.needs_primary(&request) {
            // One failover may take several epochs, so only the timeout limits the tries.
            return self.take_back(request, epoch);
        }
        match self.once_more(request) {
            None => {}
            Some(request) if epoch > self.view.map().epoch() => self.hold_until(request, epoch),
            Some(request) => self.submit(request),
        }
    }

    /// Counts one more try, and gives the command up after too many.
    fn once_more(&mut self, mut request: Box<Request>) -> Option<Box<Request>> {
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

    /// The node that had a command does not answer any more.
    pub(crate) fn lost(&mut self, node: &NodeName, mut request: Box<Request>, happened: Happened) {
        let reads = self.spec_of(&request).is_some_and(|spec| !spec.writes());
        let again = reads || request.work.may_repeat();
        if self.needs_primary(&request) && (happened == Happened::No || again) {
            return self.await_primary(request);
        }
        request.tries = request.tries.saturating_add(1);
        if request.work == Work::Merge {
            // The time that it has lost is not taken from whoever takes it in now.
            request.arrived = Instant::now();
        }
        let now_at = self.holder_of(&request).map(|holder| holder.node);
        let node_at = now_at.and_then(|at| self.view.nodes().get(usize::from(at)));
        let elsewhere = node_at != Some(node);
        // What cannot have happened, or may happen twice, is tried again where the view now says.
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

    /// Keeps a command until the next [`Executor::retry_held`].
    pub(crate) fn hold_until_retried(&mut self, request: Box<Request>) {
        self.hold_until(request, 0);
    }

    /// Keeps a command at least until the map is at `epoch`.
    pub(crate) fn hold_until(&mut self, mut request: Box<Request>, epoch: u64) {
        request.end_detours();
        if self.held.len() >= HELD_MAX {
            return self.give_up(request);
        }
        self.held.push_back(Held { epoch, request });
    }

    /// Looks at the cluster as it is now, if that has changed.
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
        // Commands that wait here for a vnode which is not the owner's any more are turned away by its cell.
        for number in self.staged.waiting() {
            self.schedule(number);
        }
    }

    /// Routes the held commands again. Those that must still wait come back.
    pub(crate) fn retry_held(&mut self) {
        for held in std::mem::take(&mut self.held) {
            match held.request.reply_to.sender() {
                ReplyTo::Peer { .. } => self.serve(held.request, held.epoch, None),
                _ if held.epoch > self.view.map().epoch() => self.held.push_back(held),
                _ => self.submit(held.request),
            }
        }
    }

    /// Refuses what has waited for another node for too long.
    pub(crate) fn refuse_overdue(&mut self) {
        let now = Instant::now();
        Replicator::expire_requests(self, now);
        self.outbound.mend();
        Replicator::recheck_replicas(self, now);
        self.retry_primaries();
        let mut late = self.outbound.late(now);
        let (over, held): (Vec<Held>, Vec<Held>) = std::mem::take(&mut self.held)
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

    /// Whether something waits for another node.
    pub(crate) fn waits_for_others(&self) -> bool {
        !self.held.is_empty()
            || !self.outbound.idle()
            || !self.replicator.is_idle()
            || self.strong.has_commands()
    }

    /// Takes over what clients may ask for now, and lets other nodes know the names of what is new.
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

    /// What clients may ask for.
    pub(crate) fn command_table(&self) -> Rc<CommandTable> {
        Rc::clone(&self.command_table)
    }

    /// The command of a request.
    pub(crate) fn spec_of(&self, request: &Request) -> Option<&CommandSpec> {
        self.command_table.spec(GuestCommand {
            service: request.service.into(),
            command: request.command.into(),
        })
    }

    /// The services of this node and their commands, for a node that is to understand their positions.
    pub(crate) fn service_names(&self) -> &[ServiceNames] {
        &self.service_names
    }
}

/// The services of a node with their commands, by position.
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
