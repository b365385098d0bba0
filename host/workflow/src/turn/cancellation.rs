//! Tells a workflow's code of its cancellation.

use super::Turn;
use crate::log::Cancellation;
use crate::{Action, Code, Entry, Fault, Kind, Phase, Step};

/// How long a cancellation waits for a request in flight. An exchange times out sooner, so a
/// request that is still in flight then has been kept from starting, for example by a pause.
const GRACE_MS: u64 = 15_000;

impl<C: Code> Turn<'_, C> {
    /// Fails the awaited steps, once the code has the result of each attempt that has begun. It
    /// then knows exactly what there is to compensate.
    pub(super) fn raise_cancellation(&mut self) -> Result<(), Fault> {
        if self.replay.log.head.course.cancellation != Cancellation::Requested {
            return Ok(());
        }
        self.withdraw_attempts();
        let is_busy = |(_, step, entry): (u32, &Step, &Entry)| {
            is_cancellable(step) && !matches!(entry.phase, Phase::Waiting { .. })
        };
        let awaited = self.replay.cursor.awaited.iter();
        let affected = awaited.filter(|(_, one)| is_cancellable(&one.step));
        let numbers = Vec::from_iter(affected.map(|(number, _)| *number));
        if numbers.is_empty() || self.steps().any(is_busy) {
            return Ok(());
        }
        // Held steps enter the log too, so that a replay fails them again.
        for number in &numbers {
            self.replay.entry(*number, self.now_ms)?;
        }
        let awaited = &self.replay.cursor.awaited;
        let positions = numbers.iter().filter_map(|number| awaited.get(number)?.at);
        self.replay.log.raise_cancellation(positions);
        Ok(())
    }

    /// Gives up the attempts that a cancellation need not wait for: a continuation, which has no
    /// effect yet, and requests whose grace period is over.
    fn withdraw_attempts(&mut self) {
        let (now_ms, mut withdrawn) = (self.now_ms, Vec::new());
        self.for_each_step(|step, at, entry| {
            let is_in_flight = entry.phase == Phase::InFlight;
            if is_in_flight && entry.kind == Kind::Http && is_cancellable(step) {
                entry.begin_grace(now_ms);
            }
            let is_overdue = grace_end_ms(entry).is_some_and(|end_ms| end_ms <= now_ms);
            if is_overdue || step.action.continuation().is_some() {
                withdrawn.extend(is_in_flight.then_some(at));
                entry.end_grace();
                entry.phase = Phase::Waiting { until_ms: now_ms };
            }
        });
        self.withdrawn.extend(withdrawn);
    }

    /// Whether a step is about to be cancelled, and so must not begin an attempt.
    pub(super) fn is_held_back(&self, step: &Step) -> bool {
        self.replay.log.head.course.cancellation == Cancellation::Requested && is_cancellable(step)
    }
}

/// When a cancellation stops waiting for this request.
pub(super) fn grace_end_ms(entry: &Entry) -> Option<u64> {
    entry
        .is_in_grace()
        .then(|| entry.begun_ms.saturating_add(GRACE_MS))
}

fn is_cancellable(step: &Step) -> bool {
    !step.is_shielded && step.action != Action::Patch || step.action.continuation().is_some()
}
