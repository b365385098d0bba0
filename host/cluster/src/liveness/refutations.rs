//! Refutation of down verdicts: each uses a higher incarnation, at a limited rate. Pure: callers
//! pass in the time.
//!
//! Usually the next incarnation is enough. But peers may remember a much higher one, for example if
//! the node lost its disk and its clock is behind, and they report only that the node is down. The
//! increments (*leaps*) therefore grow until they pass the remembered incarnation.

use std::time::Duration;

use tokio::time::Instant;

use super::SUSPECT_FOR;

/// The minimum interval between refutations.
pub(super) const REFUTE_INTERVAL: Duration = Duration::from_millis(100);

/// A down verdict within this time of a refutation is too early to concern the new incarnation, so
/// peers must remember a higher one.
const REMEMBERED_WITHIN: Duration = SUSPECT_FOR;

/// The growth factor of successive leaps. It makes up for a clock that is a day behind within two
/// seconds.
const LEAPS_GROW: u64 = 16;

/// The largest leap: a day and a half of the clock from which incarnations are derived. A clock
/// that is years behind is made up for within minutes, while exhausting all incarnations would take
/// hours of down verdicts.
const LEAP_MAX: u64 = 1 << 47;

/// The refutation state of one run.
#[derive(Debug, Default)]
pub(super) struct Refutations {
    /// The time and the leap of the last refutation.
    last: Option<(Instant, u64)>,
    /// The leap of the pending refutation, if any.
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

    /// The leaps of a node that is declared down `after` each refutation.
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
    fn leaps_grow_only_while_peers_remember_a_higher_incarnation() {
        assert_eq!(leaps(REMEMBERED_WITHIN, 5), [1; 5]);
        assert_eq!(leaps(REMEMBERED_WITHIN / 2, 5), [1, 16, 256, 4096, 65536]);
        assert_eq!(leaps(Duration::ZERO, 100).last(), Some(&LEAP_MAX));
    }

    #[test]
    fn first_refutation_is_immediate_and_later_ones_are_rate_limited() {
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
