//! Exponential backoff. Every pause that grows between attempts is computed here.

use std::time::Duration;

/// A pause that doubles with each failure, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The longest pause.
    pub max: Duration,
}

impl Backoff {
    /// Takes both pauses in milliseconds.
    #[must_use]
    pub const fn from_millis(first: u64, max: u64) -> Backoff {
        Backoff {
            first: Duration::from_millis(first),
            max: Duration::from_millis(max),
        }
    }

    /// The pause after this many failures in a row.
    #[must_use]
    pub fn after(self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        self.first.saturating_mul(factor).min(self.max)
    }

    /// Like [`after`](Self::after), in milliseconds.
    #[must_use]
    pub fn after_ms(self, failures: u32) -> u64 {
        u64::try_from(self.after(failures).as_millis()).unwrap_or(u64::MAX)
    }

    /// The pauses after the first failure, the second, and so on.
    #[must_use]
    pub fn pauses(self) -> Pauses {
        Pauses {
            backoff: self,
            failures: 0,
        }
    }
}

/// Counts the failures of one operation.
#[derive(Clone, Copy, Debug)]
pub struct Pauses {
    backoff: Backoff,
    failures: u32,
}

impl Pauses {
    /// Counts a failure, and returns the pause after it.
    pub fn after_failure(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.backoff.after(self.failures)
    }

    /// Starts over, because the operation has succeeded.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit_and_never_overflows() {
        let backoff = Backoff::from_millis(100, 500);
        let mut pauses = backoff.pauses();
        let first = [(); 5].map(|()| pauses.after_failure().as_millis());
        assert_eq!(first, [100, 200, 400, 500, 500]);
        pauses.reset();
        assert_eq!(pauses.after_failure(), backoff.first);
        assert_eq!(backoff.after_ms(u32::MAX), 500);
        assert_eq!(
            Backoff::from_millis(u64::MAX, u64::MAX).after_ms(99),
            u64::MAX
        );
    }
}
