//! Measures a service's use of one node against its [`Quota`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vnode_replica::StorageGate;
use vnode_ring::map::quotas::Quota;
use vnode_ring::rate::Debt;
use vnode_wasm::thread_cpu_time;

/// How far a service may be ahead of its quota for CPU time, and of that for commands.
const CPU_BURST: Duration = Duration::from_millis(100);
const COMMAND_BURST: Duration = Duration::from_secs(1);
/// The most that a service can owe, so that a raised quota takes effect soon.
const DEBT_MAX: Duration = Duration::from_secs(10);

/// A limit on the use of something per second.
#[derive(Default)]
struct Rate {
    /// The allowed units per second; 0 if there is no limit.
    per_second: AtomicU64,
    debt: Mutex<Debt<Instant>>,
}

impl Rate {
    #[inline]
    fn limit(&self) -> Option<u64> {
        Some(self.per_second.load(Ordering::Relaxed)).filter(|limit| *limit > 0)
    }

    fn set_limit(&self, per_second: u64) {
        if self.per_second.swap(per_second, Ordering::Relaxed) != per_second {
            *self.debt.lock() = Debt::default();
        }
    }

    /// How long it takes until the use so far is paid for.
    fn debt(&self, now: Instant) -> Duration {
        self.debt.lock().at(now)
    }

    /// Records the use of some units, and returns the new debt.
    fn add(&self, units: u64, now: Instant) -> Duration {
        let nanos = units.saturating_mul(1_000_000_000);
        let cost = Duration::from_nanos(self.limit().map_or(0, |limit| nanos / limit));
        let mut debt = self.debt.lock();
        let room = DEBT_MAX.saturating_sub(debt.at(now));
        debt.charge(cost.min(room), now);
        debt.at(now)
    }
}

/// The CPU clock of the current thread at the start of a vnode's run.
#[derive(Clone, Copy)]
pub struct CpuTimer(Duration);

/// A service's quota on this node, and how much of it is used.
pub struct QuotaMeter {
    executors: u64,
    cpu_micros: Rate,
    commands: Rate,
    storage_gate: Arc<StorageGate>,
}

impl QuotaMeter {
    pub(super) fn new(executors: usize) -> QuotaMeter {
        QuotaMeter {
            executors: executors as u64,
            cpu_micros: Rate::default(),
            commands: Rate::default(),
            storage_gate: Arc::default(),
        }
    }

    /// Applies the limits on CPU time and commands.
    pub fn set(&self, quota: Quota) {
        let percent = u64::from(quota.cpu_percent.unwrap_or(0));
        self.cpu_micros.set_limit(percent * self.executors * 10_000);
        (self.commands).set_limit(quota.commands_per_second.unwrap_or(0));
    }

    /// Tells the service's replicas whether they may store more data.
    pub fn storage_gate(&self) -> &Arc<StorageGate> {
        &self.storage_gate
    }

    /// Counts `count` commands of a client.
    ///
    /// # Errors
    /// Returns the limit, and counts nothing, if the service has reached it.
    #[inline]
    pub fn admit(&self, count: usize) -> Result<(), u64> {
        let Some(limit) = self.commands.limit() else {
            return Ok(());
        };
        let now = Instant::now();
        if self.commands.debt(now) >= COMMAND_BURST {
            return Err(limit);
        }
        self.commands.add(count as u64, now);
        Ok(())
    }

    /// Whether the service has a CPU quota.
    #[inline]
    pub fn limits_cpu(&self) -> bool {
        self.cpu_micros.limit().is_some()
    }

    /// Starts to measure a run of a vnode on this thread, if CPU time is limited and the run calls
    /// the guest. Replication and backups are not counted, because the quota cannot delay them.
    #[inline]
    pub fn start_timer(&self, calls_guest: impl FnOnce() -> bool) -> Option<CpuTimer> {
        (self.limits_cpu() && calls_guest()).then(|| CpuTimer(thread_cpu_time()))
    }

    /// Counts a run, and returns when its vnode may run again. Each vnode waits for the debt at the
    /// end of its own run, so the vnodes of a throttled service take turns.
    pub fn charge(&self, CpuTimer(begun): CpuTimer, now: Instant) -> Option<Instant> {
        let micros = thread_cpu_time().saturating_sub(begun).as_micros();
        let debt = (self.cpu_micros).add(micros.try_into().unwrap_or(u64::MAX), now);
        debt.checked_sub(CPU_BURST).map(|wait| now + wait)
    }

    /// Whether the service's vnodes must wait for CPU time.
    pub fn is_out_of_cpu(&self) -> bool {
        self.cpu_micros.debt(Instant::now()) > CPU_BURST
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commands_are_admitted_in_a_burst_of_one_second_and_then_at_the_rate() {
        let meter = QuotaMeter::new(1);
        let admitted = || (0..1000).filter(|_| meter.admit(1).is_ok()).count();
        assert_eq!(admitted(), 1000);
        meter.set(Quota {
            commands_per_second: Some(100),
            ..Quota::default()
        });
        assert_eq!(admitted(), 100);
        advance(Duration::from_millis(250)).await;
        assert_eq!(admitted(), 25);
        advance(Duration::from_secs(60)).await;
        assert_eq!(admitted(), 100);
        meter.set(Quota::default());
        assert_eq!(admitted(), 1000);
    }

    #[tokio::test(start_paused = true)]
    async fn cpu_time_is_paid_for_at_the_share_of_all_executors() {
        let meter = QuotaMeter::new(4);
        meter.set(Quota {
            cpu_percent: Some(5),
            ..Quota::default()
        });
        let debt = meter.cpu_micros.add(60_000, Instant::now());
        assert_eq!(debt, Duration::from_millis(300));
        assert!(meter.is_out_of_cpu());
        advance(debt - CPU_BURST).await;
        assert!(!meter.is_out_of_cpu());
    }
}
