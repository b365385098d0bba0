//! The failures and call times of a service's guest instances on this node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use vnode_store::Histogram;
use vnode_wasm::GuestError;
use vnode_wasm::random::seed;

/// Failure and timing counters of a service's guest. They are kept when vnodes or guest versions
/// are replaced.
#[derive(Default)]
pub struct GuestStats {
    traps: AtomicU64,
    deadlines: AtomicU64,
    oversized: AtomicU64,
    breaches: AtomicU64,
    restarts: AtomicU64,
    call_times: Mutex<BTreeMap<u16, Histogram>>,
}

impl GuestStats {
    #[doc(hidden)]
    pub fn count_failure(&self, error: &GuestError) {
        let counter = match error {
            GuestError::Trap { .. } => &self.traps,
            GuestError::Deadline => &self.deadlines,
            GuestError::TooBig(_) => &self.oversized,
            GuestError::Contract(_) => &self.breaches,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_restart(&self) {
        self.restarts.fetch_add(1, Ordering::Relaxed);
    }

    /// Records one call. Each of its commands gets an equal share of the time.
    pub(crate) fn record_call(&self, commands: impl ExactSizeIterator<Item = u16>, took: Duration) {
        let share = took / u32::try_from(commands.len().max(1)).unwrap_or(u32::MAX);
        let mut times = self.call_times.lock();
        commands.for_each(|command| times.entry(command).or_default().record(share));
    }

    /// The number of failed guest calls for each failure reason.
    pub fn failures(&self) -> [(&'static str, u64); 4] {
        [
            ("trap", &self.traps),
            ("deadline", &self.deadlines),
            ("too_big", &self.oversized),
            ("contract", &self.breaches),
        ]
        .map(|(reason, counter)| (reason, counter.load(Ordering::Relaxed)))
    }

    /// The number of times that a guest instance was restarted after an abnormal stop.
    pub fn restarts(&self) -> u64 {
        self.restarts.load(Ordering::Relaxed)
    }

    /// Histograms of the time spent in the guest, by command number. Only sampled calls are
    /// included.
    pub fn call_times(&self) -> BTreeMap<u16, Histogram> {
        self.call_times.lock().clone()
    }
}

/// Chooses which guest calls of one vnode are timed: the first call, and then a random one in 32.
/// Sampling spares the other calls a clock read and a lock.
#[derive(Default)]
pub(crate) struct CallSampler(u64);

impl CallSampler {
    pub(crate) fn is_due(&mut self) -> bool {
        self.0 += 1;
        self.0 == 1 || seed(self.0).is_multiple_of(32)
    }
}
