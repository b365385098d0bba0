//! Decides when and with which incarnation a node refutes the claim that it is down. Refutations
//! are rate-limited. The module reads no clock; callers pass in the time.
//!
//! Usually the next incarnation is enough. But peers may remember a much higher one, for example if
//! the node lost its disk and its clock is behind, and they report only that the node is down. The
//! increments (*leaps*) therefore grow until they pass the remembered incarnation.

use std::time::Duration;

use tokio::time::Instant;

use super::SUSPECT_FOR;

/// The minimum interval between refutations.
pub(super) const REFUTE_INTERVAL: Duration = Duration::from_millis(100);

/// The time after a refutation within which a new suspicion cannot have timed out. If this node is
/// declared down again within this time, its peers must remember a higher incarnation.
const REMEMBERED_WITHIN: Duration = SUSPECT_FOR;

/// The factor by which the incarnation increment grows with each consecutive refutation. A node
/// whose clock is a day behind catches up within two seconds.
const LEAPS_GROW: u64 = 16;

/// The largest incarnation increment. Incarnations are derived from the wall clock, and this value
/// corresponds to a day and a half. A node whose clock is years behind catches up within minutes,
/// yet exhausting all incarnations would take hours of continuous refutations.
const LEAP_MAX: u64 = 1 << 47;

/// Tracks this node's last and pending refutations of a claim that it is down.
#[derive(Debug, Default)]
pub(super) struct Refutations {
    /// The time and the incarnation increment of the last refutation.
    last: Option<(Instant, u64)>,
    /// The incarnation increment of the pending refutation, if any.
    next: Option<u64>,
}

impl Refutations {
    /// Records a down verdict about this node. Returns the delay before refuting it, or `None` if a
    /// refutation is already pending.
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

    /// Takes the pending refutation, and returns the amount to add to the incarnation.
    pub(super) fn refute(&mut self, now: Instant) -> Option<u64> {
        let leap = self.next.take()?;
        self.last = Some((now, leap));
        Some(leap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Refutes `count` down verdicts, and returns how much each refutation raised the incarnation.
    /// `after` is the time from each refutation to the next verdict.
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
