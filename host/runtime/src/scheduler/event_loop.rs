//! An executor's own task: what it waits for, and when it makes passes.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};
use vnode_cluster::Greeter;

use crate::client;
use crate::client::connection::HOLD;
use crate::peer::{inbound, outbound};
use crate::scheduler::executor::{Arrival, Executor};
use crate::scheduler::inbox::Inbox;

/// Before a thread sleeps it lets others run so many times: a client on the same core often sends just then, and nobody
/// has to wake anybody. (Seen: a tenth more commands per second with 50 clients that wait for each reply.)
const YIELDS: u32 = 3;
/// The same, about 50 us, while few clients have something to say: then the time of a command is mostly that of waking up whoever it
/// is for. With many it would make batches smaller. Simulated threads wake up at once.
const YIELDS_FOR_FEW: u32 = 50;
/// How often an executor looks for commands that have waited for another node for too long, while any waits.
const OVERDUE_EVERY: Duration = Duration::from_millis(100);
/// How often it wakes up with nothing to do: to see whom it waits for in vain, and whether it has stood still.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A thread that was not awake for so long has stood still.
const STILL: Duration = Duration::from_millis(500);
/// So long after that it may read what had come before.
const CATCHES_UP_FOR: Duration = Duration::from_secs(1);
/// So long after that its links may still fail although their nodes are up.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(3);

/// When a thread has last stood still: it was stopped, or the whole machine was.
#[derive(Clone, Copy)]
pub(crate) struct Pauses {
    awake: Instant,
    last: Option<(Instant, Instant)>,
}

impl Pauses {
    pub(crate) fn new(now: Instant) -> Pauses {
        Pauses {
            awake: now,
            last: None,
        }
    }

    /// It is awake now.
    pub(crate) fn note(&mut self, now: Instant) {
        if now.saturating_duration_since(self.awake) > STILL {
            self.last = Some((self.awake, now));
        }
        self.awake = now;
    }

    /// Whether it has just stood still.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        let last = self.last;
        last.is_some_and(|(_, until)| now < until + RECONNECTS_WITHIN)
    }

    /// Since when something may have been there that is read now, on a connection that was last read at `read`. Whoever sent it
    /// counts from then.
    pub(crate) fn came(&mut self, now: Instant, read: Instant) -> Instant {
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

/// Gives this core to whoever else is ready, then looks at the sockets again.
async fn let_others_run() {
    std::thread::yield_now();
    tokio::task::yield_now().await;
}

/// The executor's own task: waits for something to do, then makes passes until nothing is due.
pub(crate) async fn drive(
    executor: Rc<RefCell<Executor>>,
    inbox: Arc<Inbox>,
    greeter: Arc<Greeter>,
) {
    let mut look = tokio::time::interval(LOOK_EVERY);
    let mut looked = Instant::now();
    let mut overdue = tokio::time::interval(OVERDUE_EVERY);
    // It is looked at only while something waits: what was missed before is not made up for.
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
            yields = match executor.borrow().has_little_to_do() {
                true if !vnode_cluster::simulation::is_active() => YIELDS_FOR_FEW,
                _ => YIELDS,
            };
        } else if yields > 0 && !waits_for_disk {
            // To ask for all that follows would take longer than this look.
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
                // The coordinator lives as long as its executors.
                _ = views.changed() => {}
                _ = overdue.tick(), if waits_for_others => executor.borrow_mut().refuse_overdue(),
                _ = held.tick(), if holds => {}
                _ = look.tick() => {}
            }
        }
        loop {
            let now = Instant::now();
            executor.borrow_mut().pauses.note(now);
            // Here, since passes may follow each other for long.
            if now.saturating_duration_since(looked) > LOOK_EVERY {
                looked = now;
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
            if executor.borrow().is_through() {
                break;
            }
            tokio::task::yield_now().await;
        }
        let mut now = executor.borrow_mut();
        if now.draining.is_some()
            && now.idle()
            && let Some(done) = now.draining.take()
        {
            // Whoever asked may have stopped waiting.
            let _ = done.send(());
        }
        if now.ended && now.connections.heard_out == 0 {
            now.terminate();
            now.connections.close_all();
            now.inbound.close_all();
            now.outbound.close_all();
            inbox.connections.store(0, Ordering::Relaxed);
            return;
        }
    }
}
