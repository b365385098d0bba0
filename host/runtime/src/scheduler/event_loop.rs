//! An executor's main loop: waits for events and runs passes.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};
use vnode_cluster::DataLinkDialer;

use crate::client;
use crate::client::connection::HOLD;
use crate::peer::{inbound, outbound};
use crate::scheduler::executor::{Arrival, Executor};
use crate::scheduler::inbox::Inbox;

/// How many times an executor thread yields before it sleeps. A client on the same core often sends
/// a request during a yield, which saves a wake-up. Measured: 10% more commands per second with 50
/// unpipelined clients.
const YIELDS: u32 = 3;
/// Replaces [`YIELDS`] while few clients are active, because wake-ups then dominate latency. These
/// yields take about 50 us in total. With many clients, this many yields would shrink batches. The
/// simulator wakes up instantly and does not use this.
const YIELDS_FOR_FEW: u32 = 50;
/// How often an executor checks for timed-out commands, while some command waits for another node.
const OVERDUE_EVERY: Duration = Duration::from_millis(100);
/// How often an idle executor wakes up, to check timeouts and to detect its own stalls.
const TICK_EVERY: Duration = Duration::from_millis(250);
/// A thread that has not run for this long has stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(500);
/// For this long after a stall, input that the thread reads may have arrived during the stall.
const CATCHES_UP_FOR: Duration = Duration::from_secs(1);
/// For this long after a stall, the thread's links may fail even though the peers are up.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(3);

/// Detects stalls of a thread, as when the process or the whole machine was suspended.
#[derive(Clone, Copy)]
pub(crate) struct StallDetector {
    awake: Instant,
    last: Option<(Instant, Instant)>,
}

impl StallDetector {
    pub(crate) fn new(now: Instant) -> StallDetector {
        StallDetector {
            awake: now,
            last: None,
        }
    }

    /// Records that the thread is running at `now`.
    pub(crate) fn note(&mut self, now: Instant) {
        if now.saturating_duration_since(self.awake) > STALL_THRESHOLD {
            self.last = Some((self.awake, now));
        }
        self.awake = now;
    }

    /// Whether the thread has stalled recently.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        let last = self.last;
        last.is_some_and(|(_, until)| now < until + RECONNECTS_WITHIN)
    }

    /// Returns the earliest time at which the input read at `now` may have arrived. `read` is the
    /// time of the connection's previous read. The sender's timeout may have been running since the
    /// returned time.
    pub(crate) fn earliest_arrival(&mut self, now: Instant, read: Instant) -> Instant {
        self.note(now);
        match self.last {
            Some((from, until))
                if until > read && now.saturating_duration_since(until) < CATCHES_UP_FOR =>
            {
                from.max(read)
            }
            _ => now,
        }
    }
}

/// Yields the core to other threads, and then lets tokio poll the sockets.
async fn let_others_run() {
    std::thread::yield_now();
    tokio::task::yield_now().await;
}

/// The executor's main task: waits for work, then runs passes until none is left.
pub(crate) async fn drive(
    executor: Rc<RefCell<Executor>>,
    inbox: Arc<Inbox>,
    greeter: Arc<DataLinkDialer>,
) {
    let mut ticker = tokio::time::interval(TICK_EVERY);
    let mut last_tick = Instant::now();
    let mut overdue = tokio::time::interval(OVERDUE_EVERY);
    // This timer is polled only while requests wait, so missed ticks must not fire in a burst.
    overdue.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut held = tokio::time::interval(HOLD);
    held.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut acknowledge = executor.borrow().acknowledge.clone();
    let mut disk = acknowledge.clone();
    let mut views = executor.borrow().views.clone();
    let mut connect = Vec::new();
    let mut yields = 0;
    loop {
        let waits_for_disk = executor.borrow().waits_for_disk();
        if inbox.was_called() {
            yields = match executor.borrow().is_lightly_loaded() {
                true if !vnode_cluster::simulation::is_active() => YIELDS_FOR_FEW,
                _ => YIELDS,
            };
        } else if yields > 0 && !waits_for_disk {
            // Yielding directly is cheaper than setting up the `select!` below.
            yields -= 1;
            let_others_run().await;
            continue;
        } else {
            let waits_for_others = executor.borrow().waits_for_others();
            let holds = executor.borrow().holds();
            tokio::select! {
                biased;
                () = inbox.called() => continue,
                () = let_others_run(), if yields > 0 => {
                    yields -= 1;
                    continue;
                }
                () = acknowledge.changed() => {}
                () = disk.disk_changed(), if waits_for_disk => {}
                // This cannot fail, since the sender of the view channel outlives the executors.
                _ = views.changed() => {}
                _ = overdue.tick(), if waits_for_others => executor.borrow_mut().refuse_overdue(),
                _ = held.tick(), if holds => {}
                _ = ticker.tick() => {}
            }
        }
        loop {
            let now = Instant::now();
            executor.borrow_mut().stalls.note(now);
            // Tick here too, since this loop may run passes for a long time.
            if now.saturating_duration_since(last_tick) > TICK_EVERY {
                last_tick = now;
                executor.borrow_mut().tick(now);
            }
            executor.borrow_mut().receive(&inbox, &mut connect);
            for arrival in connect.drain(..) {
                match arrival {
                    Arrival::Client(stream) => client::accept(&executor, &inbox, stream),
                    Arrival::Moved(moving) => client::start(&executor, &inbox, *moving),
                    Arrival::Peer(arriving) => inbound::accept(&executor, &inbox, *arriving),
                }
            }
            executor.borrow_mut().pass();
            let wanted = executor.borrow_mut().outbound.wanted();
            for link in wanted {
                outbound::start(&executor, &inbox, &greeter, link);
            }
            if executor.borrow().is_pass_done() {
                break;
            }
            tokio::task::yield_now().await;
        }
        let mut now = executor.borrow_mut();
        if now.draining.is_some()
            && now.idle()
            && let Some(done) = now.draining.take()
        {
            // The caller may have stopped waiting.
            let _ = done.send(());
        }
        if now.ended && now.connections.lingering == 0 {
            now.terminate();
            now.connections.close_all();
            now.inbound.close_all();
            now.outbound.close_all();
            inbox.connections.store(0, Ordering::Relaxed);
            return;
        }
    }
}
