//! Counts the outcomes of a guest version's commands.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use vnode_replica::tasks::Kind;

/// Upper bounds of the buckets of command durations, microseconds; the last bucket has none.
pub use vnode_ring::rollout::gate::DURATION_BUCKETS_US;

/// One executor's counters for one command, including runs that it offloaded to the blocking pool.
/// Read by the metrics.
#[derive(Debug, Default)]
pub struct CommandStats {
    /// Successful replies.
    pub ok: AtomicU64,
    /// Refusals by the guest, and failures that no other counter covers.
    pub error: AtomicU64,
    /// Traps and broken contracts.
    pub trap: AtomicU64,
    /// Commands that timed out.
    pub timeout: AtomicU64,
    /// Commands rejected by a full mailbox, or that timed out in the queue.
    pub busy: AtomicU64,
    /// A histogram of the time from arrival to reply, with `DURATION_BUCKETS_US` and an overflow
    /// bucket.
    pub durations: [AtomicU64; DURATION_BUCKETS_US.len() + 1],
    /// Sum of the durations, microseconds.
    pub duration_us: AtomicU64,
}

/// A command's outcome, as it is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The guest replied.
    Ok,
    /// The command was refused or failed.
    Error,
    /// The guest trapped.
    Trap,
    /// The guest exceeded its time budget.
    Timeout,
    /// The command was rejected before it ran.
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

/// The outcome of an attempt to run a timer, message or HTTP request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskOutcome {
    /// The attempt succeeded, or the task had changed.
    Done,
    /// The attempt failed because of the task itself.
    Rejected,
    /// The cluster could not run the task, or the result is unknown.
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
