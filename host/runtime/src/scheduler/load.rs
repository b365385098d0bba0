//! Which executor serves which clients, and which links from other nodes.
//!
//! A pass costs the same for one client as for fifty, and a thread that often sleeps has to be woken often. So new clients
//! go to the first executor that has time left, and one that has none gives half of its clients to another, provided that
//! the machine has: a third busy thread on two full cores only takes from the others. (Seen on two cores with 50 clients that
//! wait for each reply: 3-12 % more commands per second than with the clients spread from the start.)
//!
//! Links from other nodes are shared out, too. Each brings the commands of many clients, which make smaller batches on two threads. An
//! executor that serves nothing else keeps them for longer: the node they come from may give clients away at the same moment, and that
//! fills the machine. (Seen on two cores with pipelines of 16: 4 to 8 % more commands through a node that sends them on, and a tenth less
//! processor time for a command with three replicas on three nodes.)
//!
//! Time in which a thread waits for a core is not left either. Threads that are busy in turn may share one core for long while
//! another one has little to do, since Linux does not move those that ran just now; more threads fill both.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use crate::scheduler::inbox::Inbox;

/// How often an executor looks at its own load, while it has something to do. The system counts idle time in hundredths of a second, of
/// which an [`IDLE`] part of this has two: sooner it would be mostly chance whether there is any.
const LOOK_EVERY: Duration = Duration::from_millis(60);
/// A load that was measured longer ago than this says nothing.
const FRESH: Duration = Duration::from_millis(300);
/// From this part of its time on, in thousandths, an executor has no time left.
const SATURATED: u32 = 900;
/// The part of a core, in thousandths, that has to be idle for another busy thread to be worth its cost.
const IDLE: u32 = 330;
/// An executor that has lacked time gives something away at once, and the rest after so many looks in a row.
const LACKED_LONG: u32 = 3;
/// Below this part of its time an executor can take clients of another one.
const HALF: u32 = 500;
/// An executor that has not looked at its messages for so long gets no more clients.
const STUCK: Duration = Duration::from_millis(50);

/// What part of its time an executor's thread was running or waited for a core, as others may see it.
#[derive(Default)]
pub(crate) struct Load {
    thousandths: AtomicU32,
    /// That was all, and a core had nothing to do.
    lacks: AtomicBool,
    /// When it was measured: milliseconds since the first look at a clock in this process.
    at: AtomicU64,
}

impl Load {
    fn set(&self, thousandths: u32, lacks: bool, at: Duration) {
        self.thousandths.store(thousandths, Ordering::Relaxed);
        self.lacks.store(lacks, Ordering::Relaxed);
        self.at.store(millis(at), Ordering::Relaxed);
    }

    fn is_fresh(&self, now: Duration) -> bool {
        millis(now).saturating_sub(self.at.load(Ordering::Relaxed)) < millis(FRESH)
    }

    fn get(&self, now: Duration) -> u32 {
        match self.is_fresh(now) {
            true => self.thousandths.load(Ordering::Relaxed),
            false => 0,
        }
    }

    fn lacks(&self, now: Duration) -> bool {
        self.is_fresh(now) && self.lacks.load(Ordering::Relaxed)
    }
}

/// Measures the load of the thread that it lives on.
pub(crate) struct Meter {
    looked: Instant,
    spent: Duration,
    /// Idle time of all cores together, then.
    idle: Option<Duration>,
    /// At how many looks in a row the thread has had no time left while the machine had.
    lacked: u32,
}

impl Meter {
    /// Starts on the thread to be measured.
    pub(crate) fn start() -> Meter {
        Meter {
            looked: Instant::now(),
            spent: of_thread(),
            idle: idle_cores(),
            lacked: 0,
        }
    }

    /// Measures, when it is time to. Says at how many looks in a row this thread has had no time left while the machine had.
    pub(crate) fn look(&mut self, now: Instant, inbox: &Inbox) -> u32 {
        let passed = now.saturating_duration_since(self.looked);
        if passed < LOOK_EVERY {
            return 0;
        }
        let (spent, idle) = (of_thread(), idle_cores());
        let busy = thousandths(spent.saturating_sub(self.spent), passed);
        // Nobody knows on some systems: the other cores are taken to be free.
        let machine_has_time = self
            .idle
            .zip(idle)
            .is_none_or(|(before, idle)| thousandths(idle.saturating_sub(before), passed) >= IDLE);
        let lacks = busy >= SATURATED && machine_has_time;
        (self.looked, self.spent, self.idle) = (now, spent, idle);
        self.lacked = if lacks { self.lacked + 1 } else { 0 };
        inbox.load.set(busy, lacks, of_machine());
        self.lacked
    }
}

/// The executor for a new client or link: the first that serves somebody, answers, and has time left. If there is none, one that serves
/// nobody yet, provided that the machine has a core for it, else the one that serves the fewest.
pub fn first_with_time(inboxes: &[Arc<Inbox>]) -> Option<&Arc<Inbox>> {
    let now = of_machine();
    let answers = || inboxes.iter().filter(|inbox| !inbox.is_stuck(STUCK));
    let serves = |inbox: &&Arc<Inbox>| inbox.connected() > 0;
    let helps =
        !answers().any(|inbox| serves(&inbox)) || inboxes.iter().any(|inbox| inbox.load.lacks(now));
    answers()
        .filter(serves)
        .find(|inbox| inbox.load.get(now) < SATURATED)
        .or_else(|| answers().find(|inbox| helps && !serves(inbox)))
        .or_else(|| {
            let fewest = |inbox: &&Arc<Inbox>| (!serves(inbox), inbox.connected());
            inboxes.iter().min_by_key(fewest)
        })
}

/// What an executor gives to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gift {
    pub(crate) clients: bool,
    pub(crate) links: bool,
}

impl Gift {
    /// What one with so many clients and links gives that has lacked time at so many looks in a row. Clients go first if they are all
    /// there is, else links do: then the clients stay together.
    pub(crate) fn of(lacked: u32, clients: usize, links: usize) -> Gift {
        let both = clients > 0 && links > 1;
        let (lacks, long) = (lacked > 0, lacked >= LACKED_LONG);
        Gift {
            clients: long || !both && lacks,
            links: long || both && lacks,
        }
    }
}

/// The executor that may take clients of the one with this index: the least loaded, if it has half of its time left.
pub(crate) fn with_half_its_time(inboxes: &[Arc<Inbox>], but: usize) -> Option<usize> {
    let now = of_machine();
    let others = inboxes
        .iter()
        .enumerate()
        .filter(|(index, inbox)| *index != but && !inbox.is_stuck(STUCK));
    let (load, index) = others
        .map(|(index, inbox)| (inbox.load.get(now), index))
        .min()?;
    (load < HALF).then_some(index)
}

/// A part of a whole.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it is between 0 and about 1000"
)]
fn thousandths(part: Duration, whole: Duration) -> u32 {
    (part.as_secs_f64() / whole.as_secs_f64() * 1000.0) as u32
}

/// How long this thread has run or was ready to. Where the system does not count the latter: how long it has run.
fn of_thread() -> Duration {
    let counted = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let busy = counted.as_deref().and_then(busy_nanos);
    busy.map_or_else(|| clock(ClockId::ThreadCPUTime), Duration::from_nanos)
}

/// The first two numbers: time on a core, and time in the queue for one.
fn busy_nanos(schedstat: &str) -> Option<u64> {
    let mut numbers = schedstat.split_whitespace().map(str::parse::<u64>);
    let (ran, waited) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    Some(ran + waited)
}

/// A clock that all threads share.
fn of_machine() -> Duration {
    clock(ClockId::Monotonic)
}

fn clock(id: ClockId) -> Duration {
    let time = clock_gettime(id);
    let part = |of: i64| u64::try_from(of).unwrap_or_default();
    Duration::from_secs(part(time.tv_sec)) + Duration::from_nanos(part(time.tv_nsec))
}

fn millis(of: Duration) -> u64 {
    u64::try_from(of.as_millis()).unwrap_or(u64::MAX)
}

/// How long the cores have had nothing to do, all together: the second number (proc(5)).
fn idle_cores() -> Option<Duration> {
    idle_of(&std::fs::read_to_string("/proc/uptime").ok()?)
}

fn idle_of(uptime: &str) -> Option<Duration> {
    let seconds = uptime.split_whitespace().nth(1)?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inbox(clients: usize, load: u32) -> Arc<Inbox> {
        let inbox = Inbox::default();
        inbox.connections.store(clients, Ordering::Relaxed);
        // As on a machine with a core to spare.
        inbox.load.set(load, load >= SATURATED, of_machine());
        Arc::new(inbox)
    }

    fn chosen(inboxes: &[Arc<Inbox>]) -> Option<usize> {
        let first = first_with_time(inboxes)?;
        inboxes.iter().position(|inbox| Arc::ptr_eq(inbox, first))
    }

    #[test]
    fn clients_come_together_until_an_executor_is_full() {
        assert_eq!(chosen(&[inbox(0, 0), inbox(0, 0)]), Some(0));
        assert_eq!(chosen(&[inbox(49, 890), inbox(0, 0)]), Some(0));
        assert_eq!(chosen(&[inbox(49, 990), inbox(0, 0)]), Some(1));
        assert_eq!(chosen(&[inbox(30, 990), inbox(20, 950)]), Some(1));
        assert_eq!(chosen(&[inbox(0, 990), inbox(20, 100)]), Some(1));
        assert_eq!(
            chosen(&[inbox(0, 990), inbox(20, 950)]),
            Some(0),
            "its clients have gone"
        );
        assert_eq!(chosen(&[]), None);
    }

    #[test]
    fn a_full_machine_brings_no_further_executor_in() {
        let full = |clients| {
            let inbox = inbox(clients, 0);
            inbox.load.set(990, false, of_machine());
            inbox
        };
        assert_eq!(chosen(&[full(49), inbox(0, 0)]), Some(0));
        assert_eq!(chosen(&[full(30), full(20), inbox(0, 0)]), Some(1));
        assert_eq!(chosen(&[full(0), inbox(0, 0)]), Some(0));
    }

    #[test]
    fn links_are_given_before_clients_and_kept_where_there_are_no_clients() {
        let gives = |lacked, clients, links| {
            let gift = Gift::of(lacked, clients, links);
            (gift.clients, gift.links)
        };
        assert_eq!(gives(0, 50, 2), (false, false));
        assert_eq!(gives(1, 50, 2), (false, true));
        assert_eq!(gives(2, 50, 2), (false, true));
        assert_eq!(gives(3, 50, 2), (true, true));
        assert_eq!(gives(1, 50, 0), (true, false));
        assert_eq!(gives(2, 0, 2), (true, false));
        assert_eq!(gives(3, 0, 2), (true, true));
    }

    #[test]
    fn one_that_does_not_answer_gets_no_more() {
        let stuck = inbox(1, 0);
        stuck.send(crate::scheduler::inbox::Message::Look(0));
        let all = [stuck, inbox(3, 100)];
        assert_eq!(
            chosen(&all),
            Some(0),
            "it may well look at its messages soon"
        );
        while !all[0].is_stuck(STUCK) {
            std::thread::yield_now();
        }
        assert_eq!(chosen(&all), Some(1));
        drop(all[0].take());
        assert_eq!(chosen(&all), Some(0));
    }

    #[test]
    fn clients_move_to_one_with_time_only() {
        let all = [inbox(9, 990), inbox(0, 400), inbox(0, 300)];
        assert_eq!(with_half_its_time(&all, 0), Some(2));
        assert_eq!(with_half_its_time(&all[..1], 0), None);
        assert_eq!(with_half_its_time(&[inbox(9, 990), inbox(0, 600)], 0), None);
    }

    #[test]
    fn a_load_is_soon_forgotten() {
        let load = Load::default();
        load.set(990, true, Duration::from_secs(10));
        let (soon, late) = (Duration::from_millis(10_200), Duration::from_millis(10_400));
        assert_eq!((load.get(soon), load.lacks(soon)), (990, true));
        assert_eq!((load.get(late), load.lacks(late)), (0, false));
    }

    #[test]
    fn a_thread_that_works_is_seen_to() {
        let inbox = Inbox::default();
        let mut meter = Meter::start();
        let began = meter.looked;
        assert_eq!(meter.look(began + LOOK_EVERY / 2, &inbox), 0);
        assert_eq!(inbox.load.at.load(Ordering::Relaxed), 0, "too early to say");
        let until = of_thread() + LOOK_EVERY / 2;
        while of_thread() < until {}
        meter.look(began + LOOK_EVERY, &inbox);
        let load = inbox.load.get(of_machine());
        assert!(load >= 400, "ran half of the time: {load}");
    }

    #[test]
    fn a_thread_that_waits_for_a_core_is_busy() {
        assert_eq!(busy_nanos("700 200 9\n"), Some(900));
        assert_eq!(busy_nanos("700"), None);
        assert_eq!(busy_nanos(""), None);
    }

    #[test]
    fn idle_time_is_the_second_number() {
        assert_eq!(idle_of("100.50 4.25\n"), Some(Duration::from_millis(4_250)));
        assert_eq!(idle_of("100.50"), None);
        assert_eq!(idle_of("1 -2"), None);
    }
}
