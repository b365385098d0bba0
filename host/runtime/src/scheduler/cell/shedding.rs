//! Decides when an overloaded vnode refuses commands before their timeout.
//!
//! A queue that is always full runs each command just before its deadline, when the client may have
//! given up. So once commands have kept timing out, those that have waited for a part of their
//! timeout are refused, and the others are answered early. A single burst is never shed.

use std::time::Duration;

use tokio::time::Instant;
use vnode::request::Request;

/// Shedding starts once commands have kept timing out for this long, and ends after this long
/// without a refusal.
const PERIOD: Duration = Duration::from_secs(1);
/// Shedding then stops until commands time out again. Otherwise clients that keep a long queue
/// without any timeout would be refused for ever.
const LASTS_MAX: Duration = Duration::from_secs(30);
/// How often the mailbox is searched for commands to shed.
const SHED_EVERY: Duration = Duration::from_millis(10);
/// While shedding, a command may wait for its timeout divided by this number.
const TIMEOUT_SHARE: u32 = 4;

/// A vnode's current series of refusals, if any.
#[derive(Default)]
pub(super) struct Shedding(Option<Series>);

struct Series {
    first: Instant,
    last: Instant,
}

impl Shedding {
    /// Records that a command has timed out in the mailbox, or was shed.
    pub(super) fn note_refusal(&mut self, now: Instant) {
        let series = self.0.take().filter(|series| now <= series.last + PERIOD);
        let first = series.map_or(now, |series| series.first);
        self.0 = Some(Series { first, last: now });
    }

    /// Whether to search the mailbox for commands to shed now.
    #[inline]
    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        (self.0).take_if(|series| now > (series.last + PERIOD).min(series.first + LASTS_MAX));
        self.0.as_ref().is_some_and(|series| {
            series.last >= series.first + PERIOD && now >= series.last + SHED_EVERY
        })
    }
}

/// Whether a request is refused while its vnode sheds load.
pub(super) fn is_shed(request: &Request, now: Instant) -> bool {
    let patience = request.consistency.within() / TIMEOUT_SHARE;
    request.work.is_named() && now > request.arrived + patience
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shedding_needs_timeouts_that_continue_and_ends_with_them() {
        let (mut shedding, start) = (Shedding::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        (0..1000).for_each(|_| shedding.note_refusal(at(0)));
        assert!(!shedding.is_due(at(900)));
        for ms in [3000, 3500] {
            shedding.note_refusal(at(ms));
            assert!(!shedding.is_due(at(ms + 100)));
        }
        shedding.note_refusal(at(4000));
        let due = [4001, 4100, 5100].map(|ms| shedding.is_due(at(ms)));
        assert_eq!(due, [false, true, false]);

        for ms in (10_000..=40_000).step_by(500) {
            shedding.note_refusal(at(ms));
            assert_eq!(
                shedding.is_due(at(ms + 100)),
                (11_000..40_000).contains(&ms)
            );
        }
    }
}
