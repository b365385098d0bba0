//! An executor: one data thread with many client connections and peer links.
//!
//! Each connection parses what it has read and stages the commands for their vnodes. Then one
//! *pass* runs the vnodes that have commands and writes to each connection once. Any executor may
//! run any vnode, one at a time: a command goes to another thread only while its vnode is busy
//! there.
//!
//! The `dispatcher` takes requests to their vnodes and replies to their clients, and the `runner`
//! runs the vnodes. The [event loop](crate::event_loop) calls the executor.

mod delivery;
mod dispatcher;
#[cfg(test)]
pub(crate) mod fixture;
pub mod handover;
pub(crate) mod incoming_link;
pub(crate) mod outgoing_link;
mod parked;
pub(crate) mod pool;
mod run_queue;
mod runner;
mod stalls;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::{Consistency, Request};
use vnode_protocol::descriptor::CommandSpec;
use vnode_ring::{Holder, PartitionId};
use vnode_store::Acknowledge;

use self::delivery::Delivery;
use self::dispatcher::Dispatcher;
use self::pool::BlockingPool;
use self::runner::Runner;
use self::stalls::StallDetector;
use crate::connection::Connections;
use crate::node_info::NodeInfo;
use crate::router::decision;
use crate::router::routes::Routes;
use crate::scheduler::blocking_pool::PageRequest;
use crate::scheduler::inbox::{Inbox, Message};
use crate::scheduler::load::{self, Meter, Rebalance};
use crate::{Runtime, join_all};

/// Time for all guests of an executor to terminate gracefully.
const TERMINATE_WITHIN: Duration = Duration::from_secs(2);
/// How many times an executor may run its vnodes before it writes the replies. Running them once
/// can create more local work, such as a replica's merge or a command whose read quorum has just
/// been met.
const ROUNDS: usize = 4;
/// How many command ids an executor reserves at once, to avoid contention on the shared counter.
const IDS: u64 = 1024;
/// How often an executor checks timeouts and detects its own stalls, even if it is idle.
pub(crate) const TICK_EVERY: Duration = Duration::from_millis(250);

/// The state of one executor, owned by the executor's thread.
pub struct Executor {
    runtime: Arc<Runtime>,
    info: Arc<dyn NodeInfo>,
    dispatcher: Dispatcher,
    runner: Runner,
    /// Command ids that are reserved but not used yet.
    ids: Range<u64>,
    meter: Meter,
    stalls: StallDetector,
    last_tick: Instant,
    draining: Option<oneshot::Sender<()>>,
    is_ending: bool,
}

impl Executor {
    pub(crate) fn new(
        runtime: Arc<Runtime>,
        (index, inbox): (usize, Arc<Inbox>),
        info: Arc<dyn NodeInfo>,
        acknowledge: Acknowledge,
        pool: BlockingPool,
    ) -> Executor {
        Executor {
            dispatcher: Dispatcher::new(&runtime, (index, inbox), acknowledge),
            runner: Runner::new(Arc::clone(&runtime), index, pool),
            runtime,
            info,
            ids: 0..0,
            meter: Meter::start(),
            stalls: StallDetector::new(Instant::now()),
            last_tick: Instant::now(),
            draining: None,
            is_ending: false,
        }
    }

    /// The clients of this executor.
    pub fn connections(&mut self) -> &mut Connections {
        &mut self.dispatcher.delivery.connections
    }

    /// Routes a request from a local client, or from this node itself, to its vnode.
    pub fn submit(&mut self, request: Box<Request>) {
        self.dispatcher.submit(request);
    }

    pub(crate) fn dispatcher(&mut self) -> &mut Dispatcher {
        &mut self.dispatcher
    }

    pub(crate) fn routes(&self) -> &Routes {
        self.dispatcher.routes()
    }

    pub(crate) fn index(&self) -> usize {
        self.routes().executor()
    }

    pub(crate) fn runtime(&self) -> &Arc<Runtime> {
        &self.runtime
    }

    pub(crate) fn info(&self) -> &Arc<dyn NodeInfo> {
        &self.info
    }

    /// A new command id.
    pub(crate) fn next_id(&mut self) -> u64 {
        if self.ids.is_empty() {
            self.ids = self.runtime.router.next_ids(IDS);
        }
        self.ids.next().unwrap_or_default()
    }

    /// The vnode that runs the commands of a causal range with `n` replicas.
    pub(crate) fn coordinator_of(&self, range: PartitionId, n: u16) -> Option<Holder> {
        let links = &self.dispatcher.delivery.outbound;
        decision::coordinator_of(self.routes().view(), (range, n), |node| {
            links.is_broken(node.into())
        })
    }

    /// A value that stays the same only as long as [`Self::coordinator_of`] does. It differs even
    /// if a coordinator has changed and then changed back. Counting the broken links is enough,
    /// because a link that reconnects increments the version of the routes.
    pub(crate) fn routing_stamp(&self) -> (u64, usize) {
        let links = &self.dispatcher.delivery.outbound;
        let nodes = 0..self.routes().view().nodes().len();
        let broken = nodes.filter(|node| links.is_broken(*node));
        (self.routes().version(), broken.count())
    }

    /// Whether commands can be sent to the node at this position of the view.
    pub(crate) fn is_reachable(&self, node: usize) -> bool {
        let links = &self.dispatcher.delivery.outbound;
        !links.is_broken(node) && !links.is_stopping(node)
    }

    /// Whether a command reads from other replicas before it runs.
    pub(crate) fn reads_first(
        &self,
        spec: &CommandSpec,
        range: PartitionId,
        consistency: &Consistency,
    ) -> bool {
        let replicator = &self.dispatcher.delivery.replicator;
        replicator.reads_first(self.routes().view(), spec, range, consistency)
    }

    /// Runs before each iteration of the executor's loop. Does the periodic upkeep if it is due,
    /// and handles the messages from other threads. A message that carries a new connection is
    /// added to `arrivals` instead, because each connection needs its own task.
    #[inline(never)] // `make costs` finds it by name.
    pub(crate) fn receive(&mut self, inbox: &Inbox, arrivals: &mut Vec<Message>) {
        let now = Instant::now();
        self.stalls.note(now);
        if now.saturating_duration_since(self.last_tick) > TICK_EVERY {
            self.last_tick = now;
            self.dispatcher.tick(now, self.stalls.is_recent(now));
        }
        self.dispatcher.adopt_newest();
        for message in inbox.take() {
            match message {
                Message::Connect(_)
                | Message::ConnectStream(_)
                | Message::Move(_)
                | Message::Peer(_) => arrivals.push(message),
                Message::Look(number) => self.dispatcher.schedule(number),
                Message::Request(request) => self.dispatcher.submit(request),
                Message::Send(node, request) => self.dispatcher.send_to_node(&node, request),
                Message::Here(request) => self.dispatcher.stage(request),
                Message::Replies(replies) => self.dispatcher.delivery.receive(&replies),
                Message::Returned(number, mut replies) => {
                    self.dispatcher.settle(&mut replies);
                    self.dispatcher.schedule(number);
                }
                Message::Page(number, page) => self.enqueue_page(number, page),
                Message::Inspect(inspect) => inspect(self),
                Message::Drain(done) => {
                    self.connections().stop_reading();
                    self.draining = Some(done);
                }
                Message::End => self.is_ending = true,
            }
        }
    }

    fn enqueue_page(&mut self, number: usize, page: Box<PageRequest>) {
        let Some(mut cell) = self.runtime.scheduler.cells().lock(number) else {
            let failure = Failure::Usage("the requested vnode does not exist on this node".into());
            return drop(page.reply.send(Err(failure)));
        };
        let added = cell.add_page(page);
        drop(cell);
        match added {
            Ok(()) => self.dispatcher.schedule(number),
            Err(page) => {
                let partition = page.command.scope.range;
                drop(page.reply.send(Err(Failure::Moving { partition })));
            }
        }
    }

    /// Runs one pass: runs the scheduled vnodes, delivers replies, and flushes each connection at
    /// most once.
    #[inline(never)] // `make costs` finds it by name.
    pub(crate) fn pass(&mut self) {
        let (dispatcher, now) = (&mut self.dispatcher, Instant::now());
        dispatcher.retry_returned();
        if dispatcher.queue.has_throttled() {
            (dispatcher.queue).end_throttles(self.runtime.scheduler.cells(), now);
        }
        for _ in 0..ROUNDS {
            self.runner.run_due(dispatcher, now);
            // Process the followers' responses after running the vnodes. Each response triggers the
            // next request to that follower, which can then include the vnodes' new writes.
            self.runner.apply_answers(dispatcher);
            dispatcher.finish_round();
            if dispatcher.is_pass_done() {
                break;
            }
            if self.runner.is_out_of_time(now) {
                // Release the replies that have become durable before more slow commands run.
                self.runner.apply_answers(dispatcher);
                break;
            }
        }
        dispatcher.finish_pass(now);
        self.share(now);
    }

    /// Whether the next pass will probably make a slow guest call.
    pub(crate) fn has_slow_work(&self) -> bool {
        self.runner.has_slow_work()
    }

    /// If this executor is saturated, moves half of its clients or peer links to another executor.
    fn share(&mut self, now: Instant) {
        let index = self.index();
        let Delivery {
            connections,
            inbound,
            ..
        } = &mut self.dispatcher.delivery;
        let inboxes = self.runtime.scheduler.inboxes();
        let Some(own) = inboxes.get(index) else {
            return;
        };
        let saturated_samples = self.meter.sample(now, own);
        let rebalance = Rebalance::of(saturated_samples, connections.count(), inbound.count());
        if (rebalance.clients || rebalance.links)
            && let Some(other) = load::underloaded_executor(inboxes, index)
        {
            // Move every second connection, since neighbouring connections are often active at the
            // same time.
            let odd = |nth: usize| nth % 2 == 1;
            if rebalance.clients {
                connections.move_to(other, odd);
            }
            if rebalance.links {
                inbound.move_to(other, odd);
            }
        }
    }

    /// Notifies the waiting caller if a requested drain has finished. Shuts the executor down if a
    /// shutdown was requested and no connection is lingering. Returns whether it shut down.
    pub(crate) fn wind_down(&mut self) -> bool {
        if let Some(done) = self.draining.take_if(|_| self.dispatcher.is_idle()) {
            // Ignore a send error, because the caller may have stopped waiting.
            let _ = done.send(());
        }
        let ends = self.is_ending && self.connections().lingering == 0;
        if ends {
            self.terminate();
            self.dispatcher.delivery.close_all();
        }
        ends
    }

    /// Terminates the guests of this executor's vnodes, within a time limit.
    fn terminate(&self) {
        let cells = self.runtime.scheduler.cells();
        let until = Instant::now() + TERMINATE_WITHIN;
        for number in cells.numbers() {
            if self.runtime.scheduler.executor_of(number) == self.index() {
                let left = until.saturating_duration_since(Instant::now());
                cells.terminate(number, "the node drains", left);
            }
        }
    }
}

/// Runs `query` on every executor, between two of its passes, and returns the results.
pub(crate) async fn query_executors<T: Send + 'static>(
    runtime: &Runtime,
    query: impl FnOnce(&mut Executor) -> T + Clone + Send + 'static,
) -> Vec<T> {
    let send = |inbox: &Arc<Inbox>| {
        let ((answer, answered), query) = (oneshot::channel(), query.clone());
        inbox.send(Message::Inspect(Box::new(move |executor| {
            drop(answer.send(query(executor)));
        })));
        answered
    };
    let answers = join_all(runtime.scheduler.inboxes().iter().map(send).collect()).await;
    answers.into_iter().flatten().collect()
}
