//! Decides whether an idle executor yields its core before it sleeps.
//!
//! A yield saves a wake-up if a request arrives meanwhile. It is harmful beside a busy process,
//! such as a compiler: the kernel preempts that process for a thread that wakes up, but not for one
//! that has yielded. Every request would then wait several milliseconds for a time slice to end.

use std::time::Duration;

use tokio::time::Instant;

/// How many times an executor thread yields before it sleeps. A client on the same core often sends
/// a request during a yield, which saves a wake-up. Measured: 10% more commands per second with 50
/// unpipelined clients.
const YIELDS: u32 = 3;
/// How many times an executor thread yields before it sleeps while few clients are active, instead
/// of [`YIELDS`]. Wake-ups then dominate latency, and these yields take about 50 us in total. With
/// many clients, so many yields would shrink batches.
const YIELDS_FOR_FEW: u32 = 50;
/// If yields take longer than this on average, the executor shares its core with a busy thread.
const SLOW: Duration = Duration::from_micros(500);
/// Roughly how many of the latest yields make up that average.
const AVERAGED: u32 = 16;
/// How long the executor then sleeps without yielding, before it tries again.
const PAUSE: Duration = Duration::from_millis(250);

/// The yields that remain before an executor sleeps, and how long the latest ones took.
#[derive(Default)]
pub(super) struct Yields {
    left: u32,
    average: Duration,
    paused_until: Option<Instant>,
}

impl Yields {
    /// Begins a new series of yields, because the executor has had work.
    pub(super) fn renew(&mut self, has_few_clients: bool, now: Instant) {
        self.paused_until = self.paused_until.filter(|until| now < *until);
        self.left = match (self.paused_until, has_few_clients) {
            (Some(_), _) => 0,
            (None, true) => YIELDS_FOR_FEW,
            (None, false) => YIELDS,
        };
    }

    pub(super) fn remain(&self) -> bool {
        self.left > 0
    }

    /// Counts a yield that lasted from `began` to `ended`.
    pub(super) fn count(&mut self, began: Instant, ended: Instant) {
        let took = ended - began;
        self.average = (self.average * (AVERAGED - 1) + took) / AVERAGED;
        self.left = self.left.saturating_sub(1);
        // The average is still high after a pause, so only a slow yield may begin the next one.
        if took > SLOW && self.average > SLOW {
            (self.left, self.paused_until) = (0, Some(ended + PAUSE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_micros(1);
    const TIME_SLICE: Duration = Duration::from_millis(4);

    /// Yields as often as one idle period allows, and returns how often that was.
    fn idle(yields: &mut Yields, now: &mut Instant, each_takes: Duration) -> u32 {
        yields.renew(true, *now);
        let mut count = 0;
        while yields.remain() {
            yields.count(*now, *now + each_takes);
            (*now, count) = (*now + each_takes, count + 1);
        }
        count
    }

    #[test]
    fn an_executor_beside_a_busy_thread_yields_once_per_pause() {
        let (yields, now) = (&mut Yields::default(), &mut Instant::now());
        assert_eq!(idle(yields, now, TIME_SLICE), 3);
        for _ in 0..3 {
            assert_eq!(idle(yields, now, TIME_SLICE), 0);
            *now += PAUSE;
            assert_eq!(idle(yields, now, TIME_SLICE), 1);
        }
    }

    #[test]
    fn an_executor_yields_again_once_its_core_is_free() {
        let (yields, now) = (&mut Yields::default(), &mut Instant::now());
        assert_eq!(idle(yields, now, Duration::from_secs(3600)), 1);
        *now += PAUSE;
        assert_eq!(idle(yields, now, QUICK), YIELDS_FOR_FEW);
    }

    #[test]
    fn rare_slow_yields_cause_no_pause() {
        let (yields, now) = (&mut Yields::default(), &mut Instant::now());
        for _ in 0..10 {
            yields.count(*now, *now + TIME_SLICE);
            assert_eq!(idle(yields, now, QUICK), YIELDS_FOR_FEW);
        }
    }
}
