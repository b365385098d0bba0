//! Per-service statistics on the replies to this node's clients: outcomes and value sizes.
//!
//! Vnodes keep separate counters per guest version, which decide whether a rollout may advance.
//! Unlike those, the counters in this module include failures that the guest never sees, such as a
//! missed quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use vnode_protocol::fault::Code;

use crate::stats::Ended;

/// The maximum ratio between the size of a stored value and the output buffer space reserved for
/// its reply.
pub const OVERSHOOT_MAX: usize = 4;

/// Counters by command number and executor, so that executors share no counter.
type Shards = BTreeMap<(usize, Option<usize>), Arc<Outcomes>>;

/// Counts the replies that clients got from one service.
pub struct Traffic {
    shards: Mutex<Shards>,
    largest_value: AtomicUsize,
    value_bytes_max: usize,
}

/// Counters of the replies to one command, one for each outcome. Aligned so that they have their
/// own cache line.
#[derive(Default)]
#[repr(align(64))]
pub struct Outcomes {
    ok: AtomicU64,
    error: AtomicU64,
    trap: AtomicU64,
    timeout: AtomicU64,
    busy: AtomicU64,
}

impl Outcomes {
    /// Counts one reply with this outcome.
    pub fn count(&self, ended: Ended) {
        self.of(ended).fetch_add(1, Ordering::Relaxed);
    }

    fn of(&self, ended: Ended) -> &AtomicU64 {
        match ended {
            Ended::Ok => &self.ok,
            Ended::Error => &self.error,
            Ended::Trap => &self.trap,
            Ended::Timeout => &self.timeout,
            Ended::Busy => &self.busy,
        }
    }
}

impl Traffic {
    pub(super) fn new(value_bytes_max: usize) -> Traffic {
        Traffic {
            shards: Mutex::default(),
            largest_value: AtomicUsize::new(value_bytes_max.div_ceil(OVERSHOOT_MAX)),
            value_bytes_max,
        }
    }

    /// The reply counters of a command on one executor. With `executor` set to `None`, returns the
    /// counters that all async tasks share.
    pub fn counters(&self, command: usize, executor: Option<usize>) -> Arc<Outcomes> {
        Arc::clone(self.shards.lock().entry((command, executor)).or_default())
    }

    /// How many replies to a command had this outcome.
    pub fn total(&self, command: usize, ended: Ended) -> u64 {
        self.shards
            .lock()
            .range((command, None)..(command + 1, None))
            .map(|(_, shard)| shard.of(ended).load(Ordering::Relaxed))
            .sum()
    }

    /// Records the size of a request or a reply, to keep
    /// [`reply_reservation`](Self::reply_reservation) up to date.
    pub fn saw_value(&self, bytes: usize) {
        if bytes > self.reply_reservation() {
            let bytes = bytes.min(self.value_bytes_max);
            self.largest_value.fetch_max(bytes, Ordering::Relaxed);
        }
    }

    /// The output buffer space to reserve before running a command that reads a value. It is the
    /// size of the largest value seen so far. Always reserving `value_bytes_max` would needlessly
    /// limit the pipeline depth for small values.
    pub fn reply_reservation(&self) -> usize {
        self.largest_value.load(Ordering::Relaxed).max(1)
    }
}

/// Classifies a RESP reply by its outcome.
pub fn outcome_of(reply: &[u8]) -> Ended {
    match Code::of_reply(reply) {
        None => Ended::Ok,
        Some(Code::GuestTrap) => Ended::Trap,
        Some(Code::Timeout) => Ended::Timeout,
        Some(Code::Busy) => Ended::Busy,
        Some(_) => Ended::Error,
    }
}
