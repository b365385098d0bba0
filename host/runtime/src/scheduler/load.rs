//! Balances clients and incoming data links across the executors.
//!
//! A pass has the same overhead for one client as for fifty, and a lightly loaded thread must be
//! woken often. New clients therefore go to the first executor that is not saturated. A saturated
//! executor moves half of its clients to another executor, but only if the machine has an idle
//! core: a third busy thread on two saturated cores only slows the others. Measured on two cores
//! with 50 unpipelined clients: 3-12 % more commands per second than with the clients spread from
//! the start.
//!
//! Links from other nodes are balanced too. Each link carries the commands of many clients, so
//! spreading the links over two threads makes the batches smaller. An executor that serves only
//! links waits longer before it moves them. The sending node may be rebalancing its clients at the
//! same moment, which can use up the machine's idle cores. Measured on two cores with pipelines of
//! 16: 4 to 8 % more commands through a forwarding node, and a tenth less CPU time per command with
//! three replicas on three nodes.
//!
//! Time spent waiting for a core counts as busy. Linux does not migrate threads that have just run,
//! so threads that run alternately may share one core for a long time while another core is nearly
//! idle. Using more threads then puts both cores to work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use crate::scheduler::inbox::Inbox;

/// How often a busy executor samples its load. A shorter interval would measure mostly noise: the
/// kernel counts idle time in 10 ms ticks, and the [`IDLE`] threshold is only two ticks per
/// interval.
const SAMPLE_EVERY: Duration = Duration::from_millis(60);
/// Load samples older than this are ignored.
const FRESH: Duration = Duration::from_millis(300);
/// The load, in thousandths, at which an executor counts as saturated.
const SATURATED: u32 = 900;
/// Load is spread to another executor only if at least this much CPU capacity is idle, in
/// thousandths of a core.
const IDLE: u32 = 330;
/// How many consecutive load samples must show an executor as saturated before it moves both
/// clients and peer links to another executor. Until then it moves either clients or links, but not
/// both.
const SATURATED_SAMPLES_LONG: u32 = 3;
/// An executor can take over clients from another executor only while its load is below this value,
/// in thousandths.
const HALF: u32 = 500;
/// An executor that has not read its message queue for this long is considered stuck, and is
/// avoided when clients are assigned.
const STUCK: Duration = Duration::from_millis(50);

/// The fraction of time in which an executor's thread ran or waited for a core. Other threads read
/// it to balance the load.
#[derive(Default)]
pub(crate) struct Load {
    thousandths: AtomicU32,
    /// Whether the thread was fully busy while the machine had an idle core.
    needs_help: AtomicBool,
    /// When the load was measured, in milliseconds of the monotonic clock.
    at: AtomicU64,
}

impl Load {
    fn set(&self, thousandths: u32, needs_help: bool, at: Duration) {
        self.thousandths.store(thousandths, Ordering::Relaxed);
        self.needs_help.store(needs_help, Ordering::Relaxed);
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

    fn needs_help(&self, now: Duration) -> bool {
        self.is_fresh(now) && self.needs_help.load(Ordering::Relaxed)
    }
}

/// Measures the load of the thread that owns it.
pub(crate) struct Meter {
    sampled_at: Instant,
    spent: Duration,
    /// The total idle time of all cores at the last sample.
    idle: Option<Duration>,
    /// The number of consecutive samples in which the thread was saturated while a core was idle.
    saturated_samples: u32,
}

impl Meter {
    /// Starts measuring. Call this on the thread to be measured.
    pub(crate) fn start() -> Meter {
        Meter {
            sampled_at: Instant::now(),
            spent: thread_busy_time(),
            idle: idle_cores(),
            saturated_samples: 0,
        }
    }

    /// Samples the load if a sample is due. Returns the number of consecutive samples in which this
    /// thread was saturated while a core was idle, or 0 if no sample was due.
    pub(crate) fn sample(&mut self, now: Instant, inbox: &Inbox) -> u32 {
        let passed = now.saturating_duration_since(self.sampled_at);
        if passed < SAMPLE_EVERY {
            return 0;
        }
        let (spent, idle) = (thread_busy_time(), idle_cores());
        let busy = thousandths(spent.saturating_sub(self.spent), passed);
        // If the system does not report idle time, assume that other cores are free.
        let machine_has_time = self
            .idle
            .zip(idle)
            .is_none_or(|(before, idle)| thousandths(idle.saturating_sub(before), passed) >= IDLE);
        let needs_help = busy >= SATURATED && machine_has_time;
        (self.sampled_at, self.spent, self.idle) = (now, spent, idle);
        self.saturated_samples = if needs_help {
            self.saturated_samples + 1
        } else {
            0
        };
        inbox.load.set(busy, needs_help, monotonic_now());
        self.saturated_samples
    }
}

/// Picks the executor for a new client or link. In order of preference:
///
/// 1. the first responsive executor that has clients and is not saturated;
/// 2. an unused executor, if the machine has an idle core;
/// 3. the executor with the fewest clients.
pub fn first_with_time(inboxes: &[Arc<Inbox>]) -> Option<&Arc<Inbox>> {
    let now = monotonic_now();
    let answers = || inboxes.iter().filter(|inbox| !inbox.is_stuck(STUCK));
    let serves = |inbox: &&Arc<Inbox>| inbox.connected() > 0;
    let helps = !answers().any(|inbox| serves(&inbox))
        || inboxes.iter().any(|inbox| inbox.load.needs_help(now));
    answers()
        .filter(serves)
        .find(|inbox| inbox.load.get(now) < SATURATED)
        .or_else(|| answers().find(|inbox| helps && !serves(inbox)))
        .or_else(|| {
            let fewest = |inbox: &&Arc<Inbox>| (!serves(inbox), inbox.connected());
            inboxes.iter().min_by_key(fewest)
        })
}

/// Which kinds of connections an executor moves to another executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rebalance {
    pub(crate) clients: bool,
    pub(crate) links: bool,
}

impl Rebalance {
    /// Decides whether an executor moves clients, links or both to another executor.
    /// `saturated_samples` is the number of consecutive load samples in which it was saturated. An
    /// executor with clients and several links moves links first, so that its clients stay
    /// together.
    pub(crate) fn of(saturated_samples: u32, clients: usize, links: usize) -> Rebalance {
        let both = clients > 0 && links > 1;
        let (needs_help, long) = (
            saturated_samples > 0,
            saturated_samples >= SATURATED_SAMPLES_LONG,
        );
        Rebalance {
            clients: long || !both && needs_help,
            links: long || both && needs_help,
        }
    }
}

/// The least loaded executor other than the one at index `but`, if its load is below 50 %.
pub(crate) fn underloaded_executor(inboxes: &[Arc<Inbox>], but: usize) -> Option<usize> {
    let now = monotonic_now();
    let others = inboxes
        .iter()
        .enumerate()
        .filter(|(index, inbox)| *index != but && !inbox.is_stuck(STUCK));
    let (load, index) = others
        .map(|(index, inbox)| (inbox.load.get(now), index))
        .min()?;
    (load < HALF).then_some(index)
}

/// `part / whole` in thousandths.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the ratio in thousandths is between 0 and about 1000, so it fits in a u32"
)]
fn thousandths(part: Duration, whole: Duration) -> u32 {
    (part.as_secs_f64() / whole.as_secs_f64() * 1000.0) as u32
}

/// How long this thread has run or been runnable. Falls back to CPU time if the system does not
/// report run-queue time.
fn thread_busy_time() -> Duration {
    let counted = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let busy = counted.as_deref().and_then(busy_nanos);
    busy.map_or_else(|| clock(ClockId::ThreadCPUTime), Duration::from_nanos)
}

/// The sum of the first two fields of `schedstat`: time on a core, and time waiting for one.
fn busy_nanos(schedstat: &str) -> Option<u64> {
    let mut numbers = schedstat.split_whitespace().map(str::parse::<u64>);
    let (ran, waited) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    Some(ran + waited)
}

/// The monotonic clock, which all threads share.
fn monotonic_now() -> Duration {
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

/// The total idle time of all cores: the second field of `/proc/uptime` (proc(5)).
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
        // Simulate a machine with an idle core.
        inbox.load.set(load, load >= SATURATED, monotonic_now());
        Arc::new(inbox)
    }

    fn chosen(inboxes: &[Arc<Inbox>]) -> Option<usize> {
        let first = first_with_time(inboxes)?;
        inboxes.iter().position(|inbox| Arc::ptr_eq(inbox, first))
    }

    #[test]
    fn new_clients_go_to_one_executor_until_it_is_saturated() {
        assert_eq!(chosen(&[inbox(0, 0), inbox(0, 0)]), Some(0));
        assert_eq!(chosen(&[inbox(49, 890), inbox(0, 0)]), Some(0));
        assert_eq!(chosen(&[inbox(49, 990), inbox(0, 0)]), Some(1));
        assert_eq!(chosen(&[inbox(30, 990), inbox(20, 950)]), Some(1));
        assert_eq!(chosen(&[inbox(0, 990), inbox(20, 100)]), Some(1));
        assert_eq!(
            chosen(&[inbox(0, 990), inbox(20, 950)]),
            Some(0),
            "an executor without clients is usable despite its old load"
        );
        assert_eq!(chosen(&[]), None);
    }

    #[test]
    fn new_clients_go_to_already_busy_executors_when_no_cpu_core_is_idle() {
        let full = |clients| {
            let inbox = inbox(clients, 0);
            inbox.load.set(990, false, monotonic_now());
            inbox
        };
        assert_eq!(chosen(&[full(49), inbox(0, 0)]), Some(0));
        assert_eq!(chosen(&[full(30), full(20), inbox(0, 0)]), Some(1));
        assert_eq!(chosen(&[full(0), inbox(0, 0)]), Some(0));
    }

    #[test]
    fn overloaded_executor_thread_offloads_peer_connections_before_client_connections() {
        let gives = |saturated_samples, clients, links| {
            let rebalance = Rebalance::of(saturated_samples, clients, links);
            (rebalance.clients, rebalance.links)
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
    fn stuck_executor_gets_no_new_clients() {
        let stuck = inbox(1, 0);
        stuck.send(crate::scheduler::inbox::Message::Look(0));
        let all = [stuck, inbox(3, 100)];
        assert_eq!(
            chosen(&all),
            Some(0),
            "a recent unread message must not count as stuck"
        );
        while !all[0].is_stuck(STUCK) {
            std::thread::yield_now();
        }
        assert_eq!(chosen(&all), Some(1));
        drop(all[0].take());
        assert_eq!(chosen(&all), Some(0));
    }

    #[test]
    fn client_connections_move_only_to_an_executor_whose_load_is_below_50_percent() {
        let all = [inbox(9, 990), inbox(0, 400), inbox(0, 300)];
        assert_eq!(underloaded_executor(&all, 0), Some(2));
        assert_eq!(underloaded_executor(&all[..1], 0), None);
        assert_eq!(
            underloaded_executor(&[inbox(9, 990), inbox(0, 600)], 0),
            None
        );
    }

    #[test]
    fn stale_executor_load_sample_is_ignored() {
        let load = Load::default();
        load.set(990, true, Duration::from_secs(10));
        let (soon, late) = (Duration::from_millis(10_200), Duration::from_millis(10_400));
        assert_eq!((load.get(soon), load.needs_help(soon)), (990, true));
        assert_eq!((load.get(late), load.needs_help(late)), (0, false));
    }

    #[test]
    fn load_meter_reports_the_share_of_time_that_a_thread_was_busy() {
        let inbox = Inbox::default();
        let mut meter = Meter::start();
        let began = meter.sampled_at;
        assert_eq!(meter.sample(began + SAMPLE_EVERY / 2, &inbox), 0);
        assert_eq!(
            inbox.load.at.load(Ordering::Relaxed),
            0,
            "no sample is due yet"
        );
        let until = thread_busy_time() + SAMPLE_EVERY / 2;
        while thread_busy_time() < until {}
        meter.sample(began + SAMPLE_EVERY, &inbox);
        let load = inbox.load.get(monotonic_now());
        assert!(load >= 400, "expected a load of about 500, got {load}");
    }

    #[test]
    fn thread_busy_time_includes_time_spent_waiting_for_a_core() {
        assert_eq!(busy_nanos("700 200 9\n"), Some(900));
        assert_eq!(busy_nanos("700"), None);
        assert_eq!(busy_nanos(""), None);
    }

    #[test]
    fn cpu_idle_time_is_parsed_from_the_second_field_of_proc_uptime() {
        assert_eq!(idle_of("100.50 4.25\n"), Some(Duration::from_millis(4_250)));
        assert_eq!(idle_of("100.50"), None);
        assert_eq!(idle_of("1 -2"), None);
    }
}
