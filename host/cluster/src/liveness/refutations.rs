//! Decides when a node refutes the SWIM claim that it is down, and with which incarnation number.
//! Refutations are rate-limited. The module reads no clock; callers pass in the time.
//!
//! Usually it is enough to increase the incarnation by one. But peers may remember a much higher
//! incarnation, for example if the node lost its disk and its clock is behind. Peers do not report
//! the incarnation that they remember, so the node uses growing increments (*leaps*) until it
//! exceeds that value.

use std::time::Duration;

use tokio::time::Instant;

use super::SUSPECT_FOR;

/// The minimum interval between refutations.
pub(super) const REFUTE_INTERVAL: Duration = Duration::from_millis(100);

/// The time window for detecting that a refutation was ignored. A new suspicion cannot time out
/// this quickly. So if this node is declared down again within the window, its peers remember a
/// higher incarnation than the one it announced.
const REMEMBERED_WITHIN: Duration = SUSPECT_FOR;

/// Each time in a row that this node refutes being down, it raises its SWIM incarnation by this
/// many times the previous increment. Incarnations come from the wall clock; with this factor, a
/// node whose clock is a day behind reaches a high enough one within two seconds.
const LEAPS_GROW: u64 = 16;

/// The largest step by which one refutation raises the SWIM incarnation. Incarnations are derived
/// from the wall clock, and this step corresponds to a day and a half. It is large enough for a
/// node whose clock is years behind to catch up within minutes. It is small enough that exhausting
/// all incarnations would take hours of continuous refutations.
const LEAP_MAX: u64 = 1 << 47;

/// Tracks this node's last and pending refutations of a claim that it is down.
#[derive(Debug, Default)]
pub(super) struct Refutations {
    /// When this node last refuted a claim that it was down, and by how much it raised its
    /// incarnation number.
    last: Option<(Instant, u64)>,
    /// The incarnation increment of the pending refutation, if any.
    next: Option<u64>,
}

impl Refutations {
    /// Records that a peer has declared this node down. Returns the delay before this node refutes
    /// the claim, or `None` if a refutation is already pending.
    pub(super) fn called_down(&mut self, now: Instant) -> Option<Duration> {
        if self.is_waiting() {
            return None;
        }
        let (ago, before) = self.last.map_or((Duration::MAX, 0), |(at, leap)| {
            (now.saturating_duration_since(at), leap)
        });
        self.next = Some(match ago < REMEMBERED_WITHIN {
            true => before.saturating_mul(LEAPS_GROW).min(LEAP_MAX),
            false => 1,
        });
        Some(REFUTE_INTERVAL.saturating_sub(ago))
    }

    /// Whether a refutation is pending.
    pub(super) fn is_waiting(&self) -> bool {
        self.next.is_some()
    }

    /// Takes the pending refutation of a report that this node is down. Returns the amount to add
    /// to the node's incarnation number.
    pub(super) fn refute(&mut self, now: Instant) -> Option<u64> {
        let leap = self.next.take()?;
        self.last = Some((now, leap));
        Some(leap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates `count` claims that this node is down, and refutes each one. Returns how much each
    /// refutation raised the SWIM incarnation. `after` is the time from each refutation to the next
    /// claim.
    fn leaps(after: Duration, count: usize) -> Vec<u64> {
        let (mut refutations, mut now) = (Refutations::default(), Instant::now());
        let leaps = (0..count).map(|_| {
            let wait = refutations.called_down(now).unwrap();
            assert_eq!(refutations.called_down(now), None, "already pending");
            let leap = refutations.refute(now + wait).unwrap();
            assert_eq!(refutations.refute(now + wait), None, "already refuted");
            now += wait + after;
            leap
        });
        leaps.collect()
    }

    #[test]
    fn swim_incarnation_step_grows_only_while_peers_keep_reporting_the_node_as_down() {
        assert_eq!(leaps(REMEMBERED_WITHIN, 5), [1; 5]);
        assert_eq!(leaps(REMEMBERED_WITHIN / 2, 5), [1, 16, 256, 4096, 65536]);
        assert_eq!(leaps(Duration::ZERO, 100).last(), Some(&LEAP_MAX));
    }

    #[test]
    fn first_swim_refutation_is_immediate_and_later_refutations_are_rate_limited() {
        let (mut refutations, start) = (Refutations::default(), Instant::now());
        let mut waits = Vec::new();
        for at in [0, 30, 130, 500] {
            let now = start + Duration::from_millis(at);
            let wait = refutations.called_down(now).unwrap();
            refutations.refute(now + wait).unwrap();
            waits.push(wait.as_millis());
        }
        assert_eq!(waits, [0, 70, 70, 0]);
    }
}
