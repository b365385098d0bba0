//! The send schedule for open-loop load, in which send times do not depend on earlier replies.
//!
//! A generator that waits for replies sends the fewest requests when the server is slowest, and so
//! misses the worst latencies (Tene's "coordinated omission"). This schedule fixes the send times
//! in advance, and latency is measured from those times.

use std::time::Duration;

/// One thread's share of a constant-rate send schedule. Operations are assigned round-robin to the
/// threads, and `lanes` is the number of threads.
#[derive(Clone, Debug)]
pub(super) struct Schedule {
    rate: u64,
    lanes: u64,
    next: u64,
}

impl Schedule {
    /// Creates the schedule for thread number `lane` out of `lanes` threads. `rate` is the total
    /// number of operations per second over all threads; 0 is treated as 1.
    pub(super) fn new(rate: u64, lane: u64, lanes: u64) -> Self {
        Self {
            rate: rate.max(1),
            lanes: lanes.max(1),
            next: lane,
        }
    }

    /// When the next operation is due, measured from the start of the run.
    pub(super) fn next(&self) -> Duration {
        let nanos = u128::from(self.next) * 1_000_000_000 / u128::from(self.rate);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Takes the next operation if it is due, and returns its scheduled time.
    pub(super) fn take(&mut self, elapsed: Duration) -> Option<Duration> {
        let intended = self.next();
        if intended > elapsed {
            return None;
        }
        self.next += self.lanes;
        Some(intended)
    }

    /// Returns the number of operations that are scheduled before `end` and have not been sent.
    pub(super) fn left(&self, end: Duration) -> u64 {
        // Operation k is scheduled at k / rate seconds, so it is before `end` if k < rate * end.
        let before = (u128::from(self.rate) * end.as_nanos()).div_ceil(1_000_000_000);
        let before = u64::try_from(before).unwrap_or(u64::MAX);
        before.saturating_sub(self.next).div_ceil(self.lanes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn scheduled_send_times_are_evenly_spaced_and_do_not_drift() {
        let mut schedule = Schedule::new(3, 0, 1);
        let end = Duration::from_secs(1_000_000);
        let times: Vec<u128> = std::iter::from_fn(|| schedule.take(end))
            .take(4)
            .map(|time| time.as_millis())
            .collect();
        assert_eq!(times, [0, 333, 666, 1000]);
    }

    #[test]
    fn operations_are_never_sent_early_and_late_operations_keep_their_scheduled_time() {
        let mut schedule = Schedule::new(1000, 0, 1);
        let ms = Duration::from_millis;
        assert_eq!(schedule.take(ms(0)), Some(ms(0)));
        assert_eq!(schedule.take(Duration::from_micros(999)), None);
        assert_eq!(schedule.next(), ms(1));
        // After a delay of half a second, all missed operations are returned with their original
        // scheduled times.
        let late: Vec<Duration> = std::iter::from_fn(|| schedule.take(ms(500))).collect();
        assert_eq!(late, (1..=500).map(ms).collect::<Vec<_>>());
        assert_eq!(schedule.left(ms(1000)), 499);
    }

    proptest! {
        #[test]
        fn load_generator_threads_divide_the_scheduled_operations_among_themselves(rate in 1..5_000_u64, lanes in 1..5_u64, ms in 0..2_000_u64, taken in 0..100_usize) {
            let end = Duration::from_millis(ms);
            let mut all = Vec::new();
            for lane in 0..lanes {
                let mut schedule = Schedule::new(rate, lane, lanes);
                // At any time, the operations already taken from the schedule plus those remaining
                // equal the total.
                let before = Duration::from_nanos(u64::try_from(end.as_nanos()).unwrap().saturating_sub(1));
                let mut own = Vec::new();
                if ms > 0 {
                    own.extend(std::iter::from_fn(|| schedule.take(before)).take(taken));
                }
                let left = usize::try_from(schedule.left(end)).unwrap();
                if ms > 0 {
                    own.extend(std::iter::from_fn(|| schedule.take(before)));
                    prop_assert!(own.len() <= taken + left);
                    prop_assert!(own.len() < taken || own.len() == own.len().min(taken) + left);
                }
                prop_assert_eq!(schedule.left(end), 0);
                all.extend(own);
            }
            all.sort();
            let expected = (u128::from(rate) * end.as_nanos()).div_ceil(1_000_000_000);
            prop_assert_eq!(all.len() as u128, expected);
        }
    }
}
