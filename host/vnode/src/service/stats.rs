//! Counts how the commands of a guest version ended.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use vnode_replica::tasks::Kind;

/// Upper bounds of the buckets of command durations, microseconds; the last bucket has none.
pub use vnode_ring::rollout::gate::DURATION_BUCKETS_US;

/// What one command of one service did on one executor and for the vnodes it lent. Read by the
/// metrics.
#[derive(Debug, Default)]
pub struct CommandStats {
    /// Replies of the guest.
    pub ok: AtomicU64,
    /// Refusals of the guest, and failures that are neither of the following.
    pub error: AtomicU64,
    /// Traps and broken contracts.
    pub trap: AtomicU64,
    /// Deadlines.
    pub timeout: AtomicU64,
    /// Full mailboxes, and commands whose time was over before they had their turn.
    pub busy: AtomicU64,
    /// From arrival to reply, counted into `DURATION_BUCKETS_US` and one more.
    pub durations: [AtomicU64; DURATION_BUCKETS_US.len() + 1],
    /// Sum of the durations, microseconds.
    pub duration_us: AtomicU64,
}

/// How a command ended, for the counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The guest replied.
    Ok,
    /// It was refused.
    Error,
    /// The guest trapped.
    Trap,
    /// The guest used up its time.
    Timeout,
    /// It never had its turn.
    Busy,
}

impl CommandStats {
    /// Counts one command.
    pub fn count(&self, ended: Ended, took: Duration) {
        let counter = match ended {
            Ended::Ok => &self.ok,
            Ended::Error => &self.error,
            Ended::Trap => &self.trap,
            Ended::Timeout => &self.timeout,
            Ended::Busy => &self.busy,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = DURATION_BUCKETS_US.partition_point(|bound| *bound < us);
        if let Some(bucket) = self.durations.get(bucket) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.duration_us.fetch_add(us, Ordering::Relaxed);
    }
}

/// What became of an attempt to run a timer, message or HTTP request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskOutcome {
    /// It succeeded, or the task had changed.
    Done,
    /// The task was at fault.
    Rejected,
    /// The cluster could not run it, or did not say whether it had.
    Deferred,
}

impl TaskOutcome {
    /// All outcomes, with their labels.
    pub const ALL: [(TaskOutcome, &str); 3] = [
        (TaskOutcome::Done, "done"),
        (TaskOutcome::Rejected, "rejected"),
        (TaskOutcome::Deferred, "deferred"),
    ];
}

/// Attempts by kind and outcome.
#[derive(Default)]
pub struct TaskCounters([[AtomicU64; 3]; 3]);

impl TaskCounters {
    /// Counts an attempt.
    pub fn count(&self, kind: Kind, outcome: TaskOutcome) {
        if let Some(counter) = self.of(kind, outcome) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The attempts so far.
    pub fn get(&self, kind: Kind, outcome: TaskOutcome) -> u64 {
        let counter = self.of(kind, outcome);
        counter.map_or(0, |counter| counter.load(Ordering::Relaxed))
    }

    fn of(&self, kind: Kind, outcome: TaskOutcome) -> Option<&AtomicU64> {
        self.0.get(kind as usize)?.get(outcome as usize)
    }
}
