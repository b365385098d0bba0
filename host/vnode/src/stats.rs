//! Counts the outcomes of a guest version's commands.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use vnode_replica::tasks::Kind;

/// The upper bounds of the command latency histogram's buckets, in microseconds. The last bucket is
/// unbounded.
pub use vnode_ring::rollout::gate::DURATION_BUCKETS_US;

/// One executor's counters for one command, including runs that it offloaded to the blocking pool.
/// Read by the metrics.
#[derive(Debug, Default)]
pub struct CommandStats {
    /// Number of successful replies.
    pub ok: AtomicU64,
    /// The number of commands that the guest rejected, plus the failures that no other counter
    /// covers.
    pub error: AtomicU64,
    /// Number of guest traps and contract violations.
    pub trap: AtomicU64,
    /// Number of commands that timed out.
    pub timeout: AtomicU64,
    /// Number of commands that were rejected by a full mailbox or timed out in the queue.
    pub busy: AtomicU64,
    /// A histogram of the time from arrival to reply, with `DURATION_BUCKETS_US` and an overflow
    /// bucket.
    pub durations: [AtomicU64; DURATION_BUCKETS_US.len() + 1],
    /// The sum of the durations, in microseconds.
    pub duration_us: AtomicU64,
}

/// The outcome categories under which the metrics count a command.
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
    /// The attempt succeeded, or was skipped because the task had changed meanwhile.
    Done,
    /// The attempt failed because of a fault in the task, not in the cluster.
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

/// Counters of attempts to run tasks, by task kind and outcome.
#[derive(Default)]
pub struct TaskCounters([[AtomicU64; 3]; 3]);

impl TaskCounters {
    /// Counts one attempt to run a task, by kind and outcome.
    pub fn count(&self, kind: Kind, outcome: TaskOutcome) {
        if let Some(counter) = self.of(kind, outcome) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The number of attempts so far with this task kind and outcome.
    pub fn get(&self, kind: Kind, outcome: TaskOutcome) -> u64 {
        let counter = self.of(kind, outcome);
        counter.map_or(0, |counter| counter.load(Ordering::Relaxed))
    }

    fn of(&self, kind: Kind, outcome: TaskOutcome) -> Option<&AtomicU64> {
        self.0.get(kind as usize)?.get(outcome as usize)
    }
}
