//! An executor's main loop: waits for events, starts the tasks of new connections, runs the vnodes
//! that have commands, and writes their replies.

mod yields;

use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};
use vnode_cluster::DataLinkDialer;
use vnode_cluster::stream::PeerStream;
use vnode_store::Acknowledge;

use self::yields::Yields;
use crate::executor::pool::BlockingPool;
use crate::executor::{Executor, TICK_EVERY, incoming_link, outgoing_link};
use crate::node_info::NodeInfo;
use crate::outbox::HOLD;
use crate::scheduler::inbox::{Inbox, Message};
use crate::{Runtime, client};

/// How often an executor checks for timed-out commands, while some command waits for another node.
const OVERDUE_EVERY: Duration = Duration::from_millis(100);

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
        let own = (index, Arc::clone(&inbox));
        let executor = Executor::new(runtime, own, info, acknowledge.clone(), slow);
        drive(Rc::new(RefCell::new(executor)), inbox, acknowledge, greeter).await;
    }
}

/// Yields the core to other threads, and then lets tokio poll the sockets.
async fn let_others_run(yields: &mut Yields) {
    let began = Instant::now();
    std::thread::yield_now();
    yields.count(began, Instant::now());
    tokio::task::yield_now().await;
}

/// The executor's main task. It waits for work, then runs vnodes and writes their replies until no
/// work is left.
async fn drive(
    executor: Rc<RefCell<Executor>>,
    inbox: Arc<Inbox>,
    mut acknowledge: Acknowledge,
    greeter: Arc<DataLinkDialer>,
) {
    let mut ticker = tokio::time::interval(TICK_EVERY);
    let mut overdue = tokio::time::interval(OVERDUE_EVERY);
    // This timer is polled only while requests are waiting, so it often misses ticks. Do not fire
    // the missed ticks in a burst.
    overdue.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut held = tokio::time::interval(HOLD);
    held.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut disk = acknowledge.clone();
    let mut views = executor.borrow().routes().views();
    let mut arrivals = Vec::new();
    let mut yields = Yields::default();
    let dispatcher = || RefMut::map(executor.borrow_mut(), Executor::dispatcher);
    loop {
        let waits_for_disk = dispatcher().waits_for_disk();
        if inbox.was_called() {
            // The simulator's wake-ups are instant, so many yields would only slow it down.
            let has_few_clients =
                dispatcher().is_lightly_loaded() && !vnode_cluster::simulation::is_active();
            yields.renew(has_few_clients, Instant::now());
        } else if yields.remain() && !waits_for_disk {
            // Yielding directly is cheaper than setting up the `select!` below.
            let_others_run(&mut yields).await;
            continue;
        } else {
            let waits_for_others = dispatcher().waits_for_others();
            let holds = dispatcher().holds();
            tokio::select! {
                biased;
                () = inbox.called() => continue,
                () = let_others_run(&mut yields), if yields.remain() => continue,
                () = acknowledge.changed() => {}
                () = disk.disk_changed(), if waits_for_disk => {}
                // Ignore the result: `changed` cannot fail, because the view channel's sender
                // outlives the executors.
                _ = views.changed() => {}
                _ = overdue.tick(), if waits_for_others => dispatcher().refuse_overdue(),
                _ = held.tick(), if holds => {}
                _ = ticker.tick() => {}
            }
        }
        loop {
            executor.borrow_mut().receive(&inbox, &mut arrivals);
            for arrival in arrivals.drain(..) {
                start_task(&executor, &inbox, arrival);
            }
            executor.borrow_mut().pass();
            outgoing_link::start_wanted(&executor, &inbox, &greeter);
            if dispatcher().is_pass_done() {
                break;
            }
            tokio::task::yield_now().await;
            if executor.borrow().has_slow_work() {
                // The first yield has only polled the sockets. Let their tasks read them too.
                tokio::task::yield_now().await;
            }
        }
        if executor.borrow_mut().wind_down() {
            inbox.connections.store(0, Ordering::Relaxed);
            return;
        }
    }
}

/// Starts the task that serves the connection carried by `arrival`.
fn start_task(executor: &Rc<RefCell<Executor>>, inbox: &Arc<Inbox>, arrival: Message) {
    match arrival {
        Message::Connect(socket) => client::accept(executor, inbox, PeerStream::plain(socket)),
        Message::ConnectStream(stream) => client::accept(executor, inbox, stream),
        Message::Move(moving) => client::start(executor, inbox, *moving),
        Message::Peer(arriving) => incoming_link::accept(executor, inbox, *arriving),
        _ => {}
    }
}
