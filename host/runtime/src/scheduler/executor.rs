//! An executor: one data thread with many client connections and peer links.
//!
//! Each connection parses what it has read and stages the commands for their vnodes. Then one
//! *pass* runs the vnodes that have commands and writes to each connection once. Any executor may
//! run any vnode, one at a time: a command goes to another thread only while its vnode is busy
//! there.

#[cfg(test)]
pub(crate) mod fixture;
mod quorum_port;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use vnode::call::BatchMember;
use vnode::failure::Failure;
use vnode::order::Postponed;
use vnode::request::{Replies, ReplyTo, Request};
use vnode::service::Ended;
use vnode::{Call, refuse_late};
use vnode_cluster::stream::PeerStream;
use vnode_cluster::{DataLinkDialer, FeatureLevel};
use vnode_ring::View;
use vnode_store::{Acknowledge, Commit, Verdict};

use crate::client::connection::Connections;
use crate::client::info::NodeInfo;
use crate::peer::frame::ServiceNames;
use crate::peer::inbound::{Arriving, InboundLinks};
use crate::peer::net::Detached;
use crate::peer::outbound::OutboundLinks;
use crate::registry::command_table::CommandTable;
use crate::replication::quorum::Replicator;
use crate::router::forward::{self, HeldCommand, Routes};
use crate::scheduler::blocking_pool::{BlockingPool, PageRequest};
use crate::scheduler::cell::NO_CELL;
use crate::scheduler::delivery::Delivery;
use crate::scheduler::event_loop::{StallDetector, drive};
use crate::scheduler::inbox::{Inbox, Message, ReplyBatch, Waiter};
use crate::scheduler::load::{self, Meter, Rebalance};
use crate::scheduler::staged::StagedForAll;
use crate::strong::routing::Waiting;
use crate::{Runtime, client};

/// How long a guest call may block an executor. A command that needs more is rerun on the blocking
/// pool.
pub(crate) const INLINE_BUDGET: Duration = Duration::from_millis(20);

/// Time for all guests of an executor to terminate gracefully.
const TERMINATE_WITHIN: Duration = Duration::from_secs(2);
/// Maximum rounds of running vnodes in one pass. A round can create more work for local vnodes,
/// such as a replica's merge or a command whose read quorum is now met.
const ROUNDS: usize = 4;
/// The maximum number of vnodes, clients or commands that counts as light load.
const LIGHT_LOAD_MAX: usize = 4;
/// How many command ids an executor reserves at once, to avoid contention on the shared counter.
const IDS: u64 = 1024;

/// A reply that waits for its commit to be durable.
struct Parked {
    after: Commit,
    /// Wait for the disk, regardless of the `sync` setting.
    on_disk: bool,
    /// Whether the command is a read that saw this commit's writes. If so, its reply is sent
    /// unchanged even if the commit fails.
    is_seen: bool,
    to: ReplyTo,
    reply: Vec<u8>,
}

/// One executor. Lives on its thread.
pub struct Executor {
    pub(crate) index: usize,
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) info: Arc<dyn NodeInfo>,
    /// Command ids that are reserved but not used yet.
    ids: Range<u64>,
    pub(crate) staged: StagedForAll,
    pub(super) due: VecDeque<usize>,
    pub(super) call: Call,
    /// The vnodes that have commands in the current guest call.
    pub(super) members: Vec<BatchMember>,
    reply_batches: Vec<ReplyBatch>,
    pub(crate) replies: Replies,
    parked: VecDeque<Parked>,
    postponed: Postponed,
    pub(super) acknowledge: Acknowledge,
    pub(super) slow: BlockingPool,
    /// A per-thread copy of the command table, so that threads do not share its reference count.
    pub(crate) command_table: Rc<CommandTable>,
    pub(crate) command_table_source: Arc<CommandTable>,
    pub(crate) connections: Connections,
    /// The read buffer that all of this executor's clients share.
    pub(crate) read_buffer: Vec<u8>,
    pub(crate) views: watch::Receiver<Arc<View>>,
    pub(crate) view: Arc<View>,
    pub(crate) routes: Routes,
    pub(crate) inbound: InboundLinks,
    pub(crate) outbound: OutboundLinks,
    pub(crate) held: VecDeque<HeldCommand>,
    pub(crate) replicator: Replicator,
    /// Whether all members accept a key digest along with a forwarded command (`router::witness`).
    pub(crate) sends_witnesses: bool,
    pub(crate) strong: Waiting,
    /// The recent peak of commands in flight between this node and a peer.
    pub(crate) peer_backlog: usize,
    pub(crate) service_names: Vec<ServiceNames>,
    meter: Meter,
    pub(crate) stalls: StallDetector,
    pub(super) draining: Option<oneshot::Sender<()>>,
    pub(super) ended: bool,
}

impl Executor {
    /// Runs executor `index` of a node until it is stopped.
    pub async fn run(
        index: usize,
        node: Arc<impl AsRef<Arc<Runtime>>>,
        info: Arc<impl NodeInfo + 'static>,
        acknowledge: Acknowledge,
        slow: BlockingPool,
        greeter: Arc<DataLinkDialer>,
    ) {
        let runtime = Arc::clone((*node).as_ref());
        let Some(inbox) = runtime.scheduler.inboxes().get(index).cloned() else {
            return;
        };
        let executors = runtime.scheduler.inboxes().len();
        let mut views = runtime.router.views();
        views.mark_changed();
        let command_table_source = runtime.registry.command_table();
        let mut replicator = Replicator::new(index, &runtime.view());
        replicator.set_duty(runtime.handover.first_duty());
        if let Some(counters) = runtime.observations.replica_requests.get(index) {
            replicator.count_in(Arc::clone(counters));
        }
        let executor = Executor {
            index,
            view: runtime.view(),
            views,
            routes: Routes::new(),
            inbound: InboundLinks::default(),
            outbound: OutboundLinks::default(),
            held: VecDeque::new(),
            replicator,
            sends_witnesses: false,
            strong: Waiting::default(),
            peer_backlog: 0,
            service_names: forward::service_names(&runtime),
            command_table: Rc::new(CommandTable::clone(&command_table_source)),
            command_table_source,
            connections: Connections::new(Arc::clone(&runtime), Arc::clone(&inbox), index),
            read_buffer: vec![0; client::READ_BYTES],
            runtime,
            info,
            ids: 0..0,
            staged: StagedForAll::default(),
            due: VecDeque::new(),
            call: Call::default(),
            members: Vec::new(),
            reply_batches: std::iter::repeat_with(ReplyBatch::default)
                .take(executors)
                .collect(),
            replies: Replies::default(),
            parked: VecDeque::new(),
            postponed: Postponed::default(),
            acknowledge,
            slow,
            meter: Meter::start(),
            stalls: StallDetector::new(Instant::now()),
            draining: None,
            ended: false,
        };
        drive(Rc::new(RefCell::new(executor)), inbox, greeter).await;
    }

    /// A new command id.
    pub(crate) fn next_id(&mut self) -> u64 {
        if self.ids.is_empty() {
            self.ids = self.runtime.router.next_ids(IDS);
        }
        self.ids.next().unwrap_or_default()
    }

    /// Stages a command for a local vnode. It runs in the next pass.
    pub(crate) fn stage(&mut self, request: Box<Request>) {
        if self.runtime.replica_state.is_quarantined() && request.work.brings() {
            return self.refuse_quarantined(request);
        }
        let number = self
            .runtime
            .scheduler
            .cell(usize::from(request.service), request.partition);
        if number == NO_CELL && !self.is_numbered(&request) {
            return self.renumber(request);
        }
        let mailbox_max = self.runtime.limits.mailbox_commands_max;
        match self.staged.of(number, self.runtime.scheduler.cells()) {
            Some(staged) if staged.commands.len() < mailbox_max || request.work.is_protocol() => {
                staged.commands.push_back(request);
                self.schedule(number);
            }
            Some(_) => self.refuse(request, mailbox_max),
            None => {
                let failure = Failure::Usage(format!("no vnode {} here", request.partition));
                self.replies.fail(request.reply_to, &failure);
            }
        }
    }

    pub(crate) fn schedule(&mut self, number: usize) {
        if let Some(staged) = self.staged.of(number, self.runtime.scheduler.cells())
            && !staged.scheduled
        {
            staged.scheduled = true;
            self.due.push_back(number);
        }
    }

    pub(super) fn refuse_late(&mut self, request: Box<Request>) {
        if self.needs_primary(&request) {
            let partition = request.range;
            return self
                .replies
                .fail(request.reply_to, &Failure::NoPrimary { partition });
        }
        let Some(guest_version) = self
            .command_table
            .guest_version(usize::from(request.service))
        else {
            let failure = Failure::Usage(format!("no vnode {} here", request.partition));
            return self.replies.fail(request.reply_to, &failure);
        };
        let stats = guest_version.stats(self.index);
        refuse_late(guest_version, request, &mut self.replies, &stats);
    }

    pub(super) fn refuse(&mut self, request: Box<Request>, queued: usize) {
        self.runtime.observations.refusals.count_full_mailbox();
        let failure = Failure::Busy {
            partition: request.partition,
            queued,
        };
        let guest_version = self
            .command_table
            .guest_version(usize::from(request.service));
        let stats = guest_version.map(|guest_version| guest_version.stats(self.index));
        if request.work.is_named()
            && let Some(stats) = stats
                .as_ref()
                .and_then(|all| all.get(usize::from(request.command)))
        {
            stats.count(Ended::Busy, request.arrived.elapsed());
        }
        self.replies.fail(request.reply_to, &failure);
    }

    /// The clients of this executor.
    pub fn connections(&mut self) -> &mut Connections {
        &mut self.connections
    }

    /// Handles the messages from other threads.
    pub(super) fn receive(&mut self, inbox: &Inbox, connect: &mut Vec<Arrival>) {
        self.adopt_newest();
        for message in inbox.take() {
            match message {
                Message::Connect(socket) => {
                    connect.push(Arrival::Client(PeerStream::plain(socket)))
                }
                Message::ConnectStream(stream) => connect.push(Arrival::Client(stream)),
                Message::Move(moving) => connect.push(Arrival::Moved(moving)),
                Message::Peer(arriving) => connect.push(Arrival::Peer(arriving)),
                Message::Look(number) => self.schedule(number),
                Message::Request(request) => self.submit(request),
                Message::Send(node, request) => self.send_to_node(&node, request),
                Message::Here(request) => self.stage(request),
                Message::Replies(reply_batch) => {
                    let mut start = 0;
                    for (waiter, end) in reply_batch.entries {
                        let reply = reply_batch.bytes.get(start..end).unwrap_or_default();
                        match waiter {
                            Waiter::Client(connection, seq) => {
                                self.connections.deliver(connection, seq, reply);
                            }
                            Waiter::Peer(link, id) => self.inbound.deliver(link, id, reply),
                            Waiter::SentOn(link, id) => {
                                if let Some(request) = self.outbound.answered(link, id) {
                                    self.deliver(request.reply_to, reply);
                                }
                            }
                            Waiter::Flight(id, replica) => {
                                self.replicator.on_answer(id, replica, reply);
                            }
                        }
                        start = end;
                    }
                }
                Message::Returned(number, mut replies) => {
                    self.settle(&mut replies);
                    self.schedule(number);
                }
                Message::Page(number, page) => self.enqueue_page(number, page),
                Message::Inspect(inspect) => inspect(self),
                Message::Drain(done) => {
                    self.connections.stop_reading();
                    self.draining = Some(done);
                }
                Message::End => self.ended = true,
            }
        }
    }

    fn enqueue_page(&mut self, number: usize, page: Box<PageRequest>) {
        let runtime = Arc::clone(&self.runtime);
        match runtime.scheduler.cells().lock(number) {
            Some(mut cell) => {
                if let Err(page) = cell.add_page(page) {
                    drop(page.reply.send(Err(Failure::Moving {
                        partition: page.command.scope.range,
                    })));
                    return;
                }
            }
            None => {
                let failure = Failure::Usage("no such vnode here".into());
                return drop(page.reply.send(Err(failure)));
            }
        }
        self.schedule(number);
    }

    /// Runs one pass: runs the scheduled vnodes, delivers replies, and flushes each connection at
    /// most once.
    pub(super) fn pass(&mut self) {
        let runtime = Arc::clone(&self.runtime);
        let now = Instant::now();
        self.stage_answers();
        for _ in 0..ROUNDS {
            self.run_due(&runtime, now);
            self.settle_own();
            self.release();
            Replicator::process_answers(self);
            // Deliver replies again, since a request to an unreachable node fails at once and
            // produces a reply.
            self.settle_own();
            self.stage_answers();
            self.stage_postponed();
            if self.is_pass_done() {
                break;
            }
        }
        Replicator::hedge(self, now);
        self.settle_own();
        for (executor, reply_batch) in self.reply_batches.iter_mut().enumerate() {
            if !reply_batch.entries.is_empty()
                && let Some(inbox) = self.runtime.scheduler.inboxes().get(executor)
            {
                let next = reply_batch.alike();
                inbox.send(Message::Replies(std::mem::replace(reply_batch, next)));
            }
        }
        self.outbound.flush();
        self.inbound.flush(now);
        self.connections.flush(now);
        // Let the backlog estimate decay slowly, since one pass sees only a small part of a busy
        // peer's real backlog.
        self.peer_backlog = self.peer_backlog * 7 / 8;
        self.share(now);
    }

    /// Queues the postponed commands for their vnodes, once the earlier commands that they waited
    /// for are done.
    fn stage_postponed(&mut self) {
        if !self.postponed.is_empty() {
            for request in self.postponed.take_due() {
                self.stage(request);
            }
            self.settle_own();
        }
    }

    /// Periodic upkeep: enforces timeouts and checks the store.
    pub(super) fn tick(&mut self, now: Instant) {
        self.refuse_overdue();
        self.connections.check_timeouts();
        self.sends_witnesses = self.runtime.cluster.feature_level() >= FeatureLevel::V2;
        let read_only = self.runtime.peer_health.is_read_only();
        self.replicator.on_tick(now, read_only);
        self.replicator.set_stalled(self.stalls.is_recent(now));
    }

    /// Whether a reply waits for its commit to become durable.
    pub(super) fn waits_for_disk(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Whether another pass would find nothing to do.
    pub(super) fn is_pass_done(&self) -> bool {
        self.due.is_empty() && !self.replicator.has_answers() && !self.strong.has_answers()
    }

    /// Whether few clients are active, both here and on the peers that this node works with.
    pub(super) fn is_lightly_loaded(&self) -> bool {
        let few = [
            self.due.len(),
            self.connections.count_dirty(),
            self.peer_backlog,
        ];
        few.iter().all(|count| *count <= LIGHT_LOAD_MAX)
    }

    /// Whether the executor must poll again soon. That is the case if output is delayed for
    /// batching, a hedged read is pending, or a command waits for an earlier command that may
    /// finish on another executor.
    pub(super) fn holds(&self) -> bool {
        self.connections.count_dirty() > 0
            || self.inbound.has_dirty()
            || self.replicator.has_hedges()
            || !self.postponed.is_empty()
    }

    pub(super) fn settle_own(&mut self) {
        while !self.replies.is_empty() {
            let mut replies = std::mem::take(&mut self.replies);
            self.settle(&mut replies);
            // Replicating the writes may have failed, which produces further replies.
            if self.replies.is_empty() {
                self.replies = replies;
            }
        }
    }

    /// Delivers replies, or parks those whose commit is not durable yet.
    pub(super) fn settle(&mut self, replies: &mut Replies) {
        let mut delivery = Delivery {
            index: self.index,
            pubsub: &self.runtime.pubsub,
            connections: &mut self.connections,
            inbound: &mut self.inbound,
            outbound: &self.outbound,
            replicator: &mut self.replicator,
            strong: &mut self.strong,
            reply_batches: &mut self.reply_batches,
        };
        let acknowledge = &self.acknowledge;
        let waits = |after, on_disk, is_seen: bool| match acknowledge.verdict_for(after, on_disk) {
            Verdict::Now => false,
            Verdict::Wait => true,
            Verdict::Failed => !is_seen,
        };
        replies.drain(|reply, bytes| match reply.after {
            Some(after) if waits(after, reply.on_disk, reply.is_seen) => {
                self.parked.push_back(Parked {
                    after,
                    on_disk: reply.on_disk,
                    is_seen: reply.is_seen,
                    to: reply.to,
                    reply: bytes.to_vec(),
                })
            }
            _ => delivery.deliver(reply.to, bytes),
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
        for (exchange, message) in replies.to_followers.drain(..) {
            self.send_to_follower(exchange, message);
        }
        for request in replies.redirected.drain(..) {
            self.redirect(request);
        }
        for (request, failure) in std::mem::take(&mut replies.unstored) {
            let mut error = Vec::new();
            failure.write(&mut error);
            Replicator::on_store_refused(self, request, &error);
        }
    }

    /// Sends the parked replies whose commit has become durable.
    fn release(&mut self) {
        if self.parked.is_empty() {
            return;
        }
        let mut delivery = Delivery {
            index: self.index,
            pubsub: &self.runtime.pubsub,
            connections: &mut self.connections,
            inbound: &mut self.inbound,
            outbound: &self.outbound,
            replicator: &mut self.replicator,
            strong: &mut self.strong,
            reply_batches: &mut self.reply_batches,
        };
        // Waiting replies are not always in commit order, so check all of them.
        let (mut rest, mut hurry) = (VecDeque::new(), false);
        for parked in self.parked.drain(..) {
            match self.acknowledge.verdict_for(parked.after, parked.on_disk) {
                Verdict::Now => delivery.deliver(parked.to, &parked.reply),
                Verdict::Failed if parked.is_seen => delivery.deliver(parked.to, &parked.reply),
                Verdict::Wait => {
                    hurry |= parked.on_disk;
                    rest.push_back(parked);
                }
                Verdict::Failed => {
                    let mut error = Vec::new();
                    Failure::NotDurable.write(&mut error);
                    delivery.deliver(parked.to, &error);
                }
            }
        }
        self.parked = rest;
        if hurry {
            self.acknowledge.hurry();
        }
    }

    /// Delivers a reply that came from another node.
    pub(crate) fn deliver(&mut self, to: ReplyTo, reply: &[u8]) {
        let mut delivery = Delivery {
            index: self.index,
            pubsub: &self.runtime.pubsub,
            connections: &mut self.connections,
            inbound: &mut self.inbound,
            outbound: &self.outbound,
            replicator: &mut self.replicator,
            strong: &mut self.strong,
            reply_batches: &mut self.reply_batches,
        };
        delivery.deliver(to, reply);
    }

    pub(super) fn idle(&self) -> bool {
        self.parked.is_empty()
            && self.postponed.is_empty()
            && self.due.is_empty()
            && !self.waits_for_others()
            && self.connections.idle()
            && self.inbound.idle()
    }

    /// Moves half of the clients or links to another executor if this one is saturated.
    fn share(&mut self, now: Instant) {
        let inboxes = self.runtime.scheduler.inboxes();
        let Some(own) = inboxes.get(self.index) else {
            return;
        };
        let saturated_samples = self.meter.sample(now, own);
        let rebalance = Rebalance::of(
            saturated_samples,
            self.connections.count(),
            self.inbound.count(),
        );
        if (rebalance.clients || rebalance.links)
            && let Some(other) = load::underloaded_executor(inboxes, self.index)
        {
            // Move every second connection, since neighbouring connections are often active at the
            // same time.
            let odd = |nth: usize| nth % 2 == 1;
            if rebalance.clients {
                self.connections.move_to(other, odd);
            }
            if rebalance.links {
                self.inbound.move_to(other, odd);
            }
        }
    }

    /// Terminates the guests in the cells that this executor is responsible for, within a time
    /// limit.
    pub(super) fn terminate(&mut self) {
        let cells = self.runtime.scheduler.cells();
        let until = Instant::now() + TERMINATE_WITHIN;
        for number in cells.numbers() {
            if self.runtime.scheduler.executor_of(number) == self.index {
                let left = until.saturating_duration_since(Instant::now());
                cells.terminate(number, "the node drains", left);
            }
        }
    }
}

/// A new connection for this executor to serve.
pub(super) enum Arrival {
    Client(PeerStream<Detached>),
    /// A client that is moving from another executor.
    Moved(Box<client::Moving>),
    /// An incoming data link from another node.
    Peer(Box<Arriving>),
}
