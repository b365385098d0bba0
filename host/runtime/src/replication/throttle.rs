//! Rate control for transfers: a moving average, a token bucket, and pauses that yield to clients.

use std::time::Duration;

use vnode_ring::rate::Debt;

/// The time constant of the moving average, in milliseconds.
const TIME_CONSTANT_MS: f64 = 3_000.0;
/// The token bucket's capacity: an idle sender may send this many milliseconds' worth of bytes at
/// once.
const BURST_MS: u64 = 100;

/// A transfer rate in bytes per second, as an exponentially weighted moving average.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rate {
    /// The sum of the bytes sent, with each send weighted down exponentially by its age at
    /// `last_ms`.
    weight: f64,
    first_ms: Option<u64>,
    last_ms: u64,
}

impl Rate {
    /// Records `bytes` sent at the time `now`, in milliseconds.
    #[allow(
        clippy::cast_precision_loss,
        reason = "the precision lost in the cast to f64 is negligible for a moving average"
    )]
    pub fn add(&mut self, bytes: u64, now: u64) {
        self.weight = self.weight * decay(now.saturating_sub(self.last_ms)) + bytes as f64;
        self.first_ms.get_or_insert(now);
        self.last_ms = now;
    }

    /// The rate in bytes per second at the time `now`.
    pub fn at(&self, now: u64) -> f64 {
        let Some(first) = self.first_ms else {
            return 0.0;
        };
        // Scale the average up for a new transfer, whose short history would understate the rate.
        // The transfer's age counts as at least 100 ms.
        let age = now.saturating_sub(first).max(100);
        let weight = self.weight * decay(now.saturating_sub(self.last_ms));
        weight / (TIME_CONSTANT_MS / 1_000.0 * (1.0 - decay(age)))
    }
}

#[allow(
    clippy::cast_precision_loss,
    reason = "the precision lost in the cast to f64 is negligible for a moving average"
)]
fn decay(ms: u64) -> f64 {
    (-(ms as f64) / TIME_CONSTANT_MS).exp()
}

/// A token bucket that limits the bytes sent per second. Sending one page may make its balance
/// negative.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle {
    debt: Debt<Duration>,
    /// The rate limit for which `debt` was computed.
    per_second: u64,
}

impl Throttle {
    /// Counts `bytes` of sent data against the rate limit. A `per_second` of 0 means no limit.
    pub fn take(&mut self, bytes: u64, per_second: u64, now: u64) {
        if per_second != self.per_second {
            // The rate limit has changed, so reset the token bucket. Any delay that is still owed
            // was computed for the old limit.
            *self = Throttle {
                debt: Debt::default(),
                per_second,
            };
        }
        if let Some(cost) = bytes.saturating_mul(1_000).checked_div(per_second) {
            let since = Duration::from_millis(now.saturating_sub(BURST_MS));
            self.debt.charge(Duration::from_millis(cost), since);
        }
    }

    /// How many milliseconds to wait before sending more data. Returns 0 if `per_second` differs
    /// from the rate limit that was last used.
    pub fn owes(&self, per_second: u64, now: u64) -> u64 {
        let debt = self.debt.at(Duration::from_millis(now));
        match per_second == self.per_second {
            true => debt.as_millis().try_into().unwrap_or(u64::MAX),
            false => 0,
        }
    }
}

/// The minimum sleep. Shorter pauses are added up until they reach it, because timers fire up to a
/// millisecond late.
const PAUSE_MIN: Duration = Duration::from_millis(4);
/// The most that one step of background work can add to a pause.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Makes background work yield to clients, by pausing for as long as each step took. The busier the
/// nodes are, the longer a step takes, and so the longer the pause.
#[derive(Debug, Default)]
pub struct Turns {
    owed: Duration,
}

impl Turns {
    /// Adds the duration of a work step, up to `PAUSE_MAX`, to the accumulated pause time. Sleeps
    /// for that time once it reaches `PAUSE_MIN`.
    pub async fn after(&mut self, step: Duration) {
        if let Some(pause) = self.due(step) {
            tokio::time::sleep(pause).await;
        }
    }

    fn due(&mut self, step: Duration) -> Option<Duration> {
        self.owed += step.min(PAUSE_MAX);
        (self.owed >= PAUSE_MIN).then(|| std::mem::take(&mut self.owed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_rate_estimate_tracks_a_steady_flow_and_decays_after_the_flow_stops() {
        let mut rate = Rate::default();
        assert!(rate.at(0).abs() < f64::EPSILON);
        for tick in 0..100 {
            rate.add(1_000, tick * 100);
        }
        let steady = rate.at(9_900);
        assert!((9_000.0..11_500.0).contains(&steady), "{steady}");
        assert!(rate.at(9_900 + 30_000) < 10.0);
    }

    #[test]
    fn throttle_delays_the_sender_to_the_configured_rate() {
        let mut throttle = Throttle::default();
        throttle.take(1 << 30, 0, 50_000);
        assert_eq!(throttle.owes(0, 50_000), 0);
        let (mut now, mut sent) = (50_000, 0);
        while now < 60_000 {
            throttle.take(1_000, 20_000, now);
            now += throttle.owes(20_000, now).max(1);
            sent += 1_000;
        }
        assert!((200_000..=203_000).contains(&sent), "{sent}");
        // After sending a page larger than the burst size, the sender must wait until its average
        // rate is within the limit again.
        let mut throttle = Throttle::default();
        throttle.take(100_000, 20_000, 1_000);
        assert_eq!(throttle.owes(20_000, 1_000), 5_000 - BURST_MS);
        // Changing the rate limit cancels the wait that the earlier page caused.
        assert_eq!(throttle.owes(200_000, 1_000), 0);
        throttle.take(100_000, 200_000, 1_000);
        assert_eq!(throttle.owes(200_000, 1_000), 500 - BURST_MS);
    }

    #[test]
    fn background_throttle_sleeps_as_long_as_the_work_took_and_combines_short_sleeps() {
        let mut turns = Turns::default();
        let steps = [Duration::from_millis(1); 100];
        let pauses: Vec<_> = steps.iter().filter_map(|step| turns.due(*step)).collect();
        assert_eq!(pauses, [PAUSE_MIN; 25]);
        // The pause is capped, however long the step took.
        assert_eq!(turns.due(Duration::from_secs(9)), Some(PAUSE_MAX));
    }
}
