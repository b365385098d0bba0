//! Rate limiting with the generic cell rate algorithm.
//!
//! Each use costs the time in which the rate allows it. The costs add up to a *debt*, which passing
//! time pays off. A limiter refuses or delays while the debt exceeds its burst.

use std::ops::{Add, Sub};
use std::time::Duration;

/// The state of one rate limit. `T` is an instant of the caller's clock. Debts are ordered by when
/// they are paid off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Debt<T> {
    paid_at: Option<T>,
}

impl<T> Default for Debt<T> {
    fn default() -> Self {
        Debt { paid_at: None }
    }
}

impl<T: Copy + Ord + Add<Duration, Output = T> + Sub<Output = Duration>> Debt<T> {
    /// The time from `now` until all use so far is paid for.
    pub fn at(&self, now: T) -> Duration {
        self.paid_at.map_or(Duration::ZERO, |at| at.max(now) - now)
    }

    /// Adds the cost of a use.
    pub fn charge(&mut self, cost: Duration, now: T) {
        self.paid_at = Some(now + (self.at(now) + cost));
    }

    /// Adds the cost of a use and returns true, unless the debt would then exceed `burst`.
    pub fn try_charge(&mut self, cost: Duration, burst: Duration, now: T) -> bool {
        let is_allowed = self.at(now) + cost <= burst;
        if is_allowed {
            self.charge(cost, now);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_followed_by_the_rate_and_idle_time_is_not_saved_up() {
        let (mut debt, second) = (Debt::default(), Duration::from_secs(1));
        let allowed = [0, 0, 1, 3, 1_000].map(|now| {
            let uses = (0..100).filter(|_| debt.try_charge(second, 5 * second, now * second));
            uses.count()
        });
        assert_eq!(allowed, [5, 0, 1, 2, 5]);
    }
}
