//! Estimates how long commands take, so that a guest call gets no more than it can run in a short
//! time. A call that overruns its budget is interrupted, and all its work is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::request::Request;

/// A call takes no further command once its commands are expected to run this long.
const CALL_FOR: Duration = Duration::from_millis(2);
/// Quicker commands are not tracked, because even a full call of them is short.
const SLOW_MIN: Duration = Duration::from_micros(50);

/// One thread's estimates, and their sum for its pending call.
#[derive(Default)]
pub(super) struct Costs {
    /// The last measured time of each slow command, by service and command number.
    slow: BTreeMap<(u16, u16), Duration>,
    pending: Duration,
}

impl Costs {
    /// Begins a call without commands.
    #[inline]
    pub(super) fn clear(&mut self) {
        self.pending = Duration::ZERO;
    }

    #[inline]
    pub(super) fn add(&mut self, request: &Request) {
        if let Some(cost) = self.slow.get(&(request.service, request.command)) {
            self.pending += *cost;
        }
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.pending >= CALL_FOR
    }

    /// Whether the call has a slow command. Such a call is always measured, so that one wrong
    /// estimate limits only one call.
    #[inline]
    pub(super) fn has_slow(&self) -> bool {
        !self.pending.is_zero()
    }

    /// Records a call. Each of its commands gets an equal share of the time.
    pub(super) fn record<'a>(
        &mut self,
        requests: impl ExactSizeIterator<Item = &'a Request>,
        took: Duration,
    ) {
        let each = took / u32::try_from(requests.len().max(1)).unwrap_or(u32::MAX);
        for request in requests {
            let command = (request.service, request.command);
            match each >= SLOW_MIN {
                true => self.slow.insert(command, each),
                false => self.slow.remove(&command),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Work;

    #[test]
    fn a_call_takes_few_slow_commands_until_one_is_measured_as_quick() {
        let (mut costs, request) = (Costs::default(), Request::sample(Work::Command, &["WORK"]));
        let mut taken_after = |took_us| {
            costs.record([&*request; 4].into_iter(), Duration::from_micros(took_us));
            costs.clear();
            let mut taken = 0;
            while taken < 128 && !costs.is_full() {
                costs.add(&request);
                taken += 1;
            }
            taken
        };
        assert_eq!([2000, 40_000, 100].map(&mut taken_after), [4, 1, 128]);
    }
}
