//! A link's round-trip time, measured by its heartbeats.

use std::time::Duration;

use tokio::time::Instant;

/// Estimates the round-trip time as the smaller of the last two samples, to ignore a single stall
/// of either node.
#[derive(Debug, Default)]
pub(super) struct RoundTrip {
    /// When the oldest unanswered ping was sent.
    sent: Option<Instant>,
    last_sample: Option<Duration>,
    estimate: Duration,
}

impl RoundTrip {
    pub(super) fn ping(&mut self, now: Instant) {
        self.sent.get_or_insert(now);
    }

    pub(super) fn pong(&mut self, now: Instant) {
        if let Some(sent) = self.sent.take() {
            let sample = now - sent;
            let previous = self.last_sample.replace(sample);
            self.estimate = sample.min(previous.unwrap_or(sample));
        }
    }

    pub(super) fn estimate(&self) -> Duration {
        self.estimate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_estimate_ignores_one_slow_heartbeat_but_follows_a_lasting_change() {
        let (mut link, now) = (RoundTrip::default(), Instant::now());
        let estimates = [1, 1500, 1, 300, 300, 1].map(|ms| {
            link.ping(now);
            link.pong(now + Duration::from_millis(ms));
            link.estimate().as_millis()
        });
        assert_eq!(estimates, [1, 1, 1, 1, 300, 1]);
    }
}
