//! How fast rows go, and how fast they may: an average that forgets, a bucket that fills, and turns with clients.

use std::time::Duration;

/// What happened so long ago counts e times less, milliseconds.
const MEMORY: f64 = 3_000.0;
/// A sender that has paused may make up for so much of a second at once.
const BURST_MS: u64 = 100;

/// Bytes a second of late: an exponentially weighted average.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rate {
    /// Bytes, each weighted by its age when the last ones came.
    weight: f64,
    first_ms: Option<u64>,
    last_ms: u64,
}

impl Rate {
    /// So many bytes have gone.
    #[allow(clippy::cast_precision_loss, reason = "an average")]
    pub fn add(&mut self, bytes: u64, now: u64) {
        self.weight = self.weight * decay(now.saturating_sub(self.last_ms)) + bytes as f64;
        self.first_ms.get_or_insert(now);
        self.last_ms = now;
    }

    /// Bytes a second as it looks now.
    pub fn at(&self, now: u64) -> f64 {
        let Some(first) = self.first_ms else {
            return 0.0;
        };
        // What has only begun has no past that could weigh; less than a tenth of a second says nothing.
        let age = now.saturating_sub(first).max(100);
        let weight = self.weight * decay(now.saturating_sub(self.last_ms));
        weight / (MEMORY / 1_000.0 * (1.0 - decay(age)))
    }
}

#[allow(clippy::cast_precision_loss, reason = "an average")]
fn decay(ms: u64) -> f64 {
    (-(ms as f64) / MEMORY).exp()
}

/// Holds what is sent to a number of bytes a second: a token bucket that may go into debt for one page.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle {
    /// When everything that was taken has been paid for, milliseconds.
    paid_ms: u64,
    /// The limit at which that was worked out.
    per_second: u64,
}

impl Throttle {
    /// So many bytes have gone; `per_second` 0 is without a limit.
    pub fn take(&mut self, bytes: u64, per_second: u64, now: u64) {
        if per_second != self.per_second {
            // A debt made under a lower limit would be waited for under the new one.
            *self = Throttle {
                paid_ms: 0,
                per_second,
            };
        }
        if let Some(cost) = bytes.saturating_mul(1_000).checked_div(per_second) {
            let paid = self.paid_ms.max(now.saturating_sub(BURST_MS));
            self.paid_ms = paid.saturating_add(cost);
        }
    }

    /// How long to wait before more go, milliseconds: not at all once the limit has changed.
    pub fn owes(&self, per_second: u64, now: u64) -> u64 {
        match per_second == self.per_second {
            true => self.paid_ms.saturating_sub(now),
            false => 0,
        }
    }
}

/// A shorter pause is put off until more is owed: timers are late by up to a millisecond.
const PAUSE_MIN: Duration = Duration::from_millis(4);
/// However long a step took, clients do not have the nodes to themselves for longer.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Takes turns with clients: they have the nodes to themselves for as long as was worked on something else. The busier the nodes
/// are, the longer a step takes, and the longer clients go first.
#[derive(Debug, Default)]
pub struct Turns {
    owed: Duration,
}

impl Turns {
    /// A step took so long: waits before the next one, if it is time to.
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
    fn a_steady_flow_has_its_rate_and_one_that_ends_fades() {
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
    fn what_is_taken_has_to_be_waited_for() {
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
        // A debt of one page is paid before the next.
        let mut throttle = Throttle::default();
        throttle.take(100_000, 20_000, 1_000);
        assert_eq!(throttle.owes(20_000, 1_000), 5_000 - BURST_MS);
        // A new limit begins without it.
        assert_eq!(throttle.owes(200_000, 1_000), 0);
        throttle.take(100_000, 200_000, 1_000);
        assert_eq!(throttle.owes(200_000, 1_000), 500 - BURST_MS);
    }

    #[test]
    fn clients_have_as_much_time_as_was_worked_in_few_pauses() {
        let mut turns = Turns::default();
        let steps = [Duration::from_millis(1); 100];
        let pauses: Vec<_> = steps.iter().filter_map(|step| turns.due(*step)).collect();
        assert_eq!(pauses, [PAUSE_MIN; 25]);
        // However long a step hung.
        assert_eq!(turns.due(Duration::from_secs(9)), Some(PAUSE_MAX));
    }
}
