//! Takes a workflow as far as it can go at one time.

use std::collections::BTreeSet;

use vnode_protocol::resp::write;

use crate::log::Cancellation;
use crate::replay::Replay;
use crate::{Action, Code, Entry, Fault, Log, Phase, State, Step, error, error_text};

/// The bounds on the delay before a stuck workflow is tried again, which grows as it stays stuck.
const STUCK_MIN_MS: u64 = 1_000;
const STUCK_MAX_MS: u64 = 600_000;
/// How much longer a finished workflow is kept, each time that an attempt is still in flight.
const REMOVAL_DELAY_MS: u64 = 10_000;

/// The attempts to begin: the position of each step's entry, and its action.
type Attempts = Vec<(usize, Action)>;

/// Advances a workflow, and returns the attempts that it begins. If its code cannot continue it,
/// the workflow becomes stuck, and nothing else in its log changes.
///
/// # Errors
/// Only [`Fault::Interrupted`]. The log must then be discarded.
pub fn advance(log: &mut Log, code: &mut impl Code, now_ms: u64) -> Result<Attempts, Fault> {
    if log.head.is_finished() {
        if log.has_attempt() && log.head.wake_ms <= Some(now_ms) {
            log.head.wake_ms = Some(now_ms + REMOVAL_DELAY_MS);
        }
        return Ok(Vec::new());
    }
    let mut next = log.clone();
    match Replay::of(&mut next, code).and_then(|replay| Turn { replay, now_ms }.run()) {
        Ok(attempts) => {
            *log = next;
            Ok(attempts)
        }
        Err(Fault::Interrupted) => Err(Fault::Interrupted),
        Err(fault) => {
            let since_ms = match log.head.state {
                State::Stuck { since_ms, .. } => since_ms,
                _ => now_ms,
            };
            let delay_ms = now_ms.saturating_sub(since_ms);
            let why = format!("{:.1024}", fault.to_string());
            log.head.state = State::Stuck { why, since_ms };
            log.head.wake_ms = Some(now_ms + delay_ms.clamp(STUCK_MIN_MS, STUCK_MAX_MS));
            Ok(Vec::new())
        }
    }
}

/// A workflow that has been replayed, and now continues.
struct Turn<'a, C> {
    replay: Replay<'a, C>,
    now_ms: u64,
}

impl<C: Code> Turn<'_, C> {
    fn run(mut self) -> Result<Attempts, Fault> {
        // Results are delivered one at a time, so that the loser of a race takes no event.
        while self.replay.result.is_none() {
            self.update_entries()?;
            let Some((number, result)) = self.take_ready() else {
                break;
            };
            self.replay.finish(number, result, self.now_ms)?;
            self.replay.deliver(number, false)?;
        }
        let attempts = self.begin_attempts();
        let due_ms = self.steps().filter_map(|(_, step, entry)| {
            let next_ms = next_attempt_ms(step, entry).filter(|_| !self.is_held_back(step));
            next_ms
                .into_iter()
                .chain(expiry(step, entry).map(|one| one.0))
                .min()
        });
        let (due_ms, Turn { replay, now_ms }) = (due_ms.min(), self);
        let awaited = BTreeSet::from_iter(replay.awaited.values().filter_map(|one| one.at));
        for (at, entry) in replay.log.entries.iter_mut().enumerate() {
            if matches!(entry.phase, Phase::Waiting { .. }) && !awaited.contains(&at) {
                entry.phase = Phase::Abandoned;
            }
        }
        match replay.result {
            None => (replay.log.head.state, replay.log.head.wake_ms) = (State::Running, due_ms),
            Some(result) => replay.log.finish(result, now_ms),
        }
        Ok(attempts)
    }

    /// The number, the step and the entry of each step that is awaited and logged.
    fn steps(&self) -> impl Iterator<Item = (u32, &Step, &Entry)> {
        let (awaited, entries) = (self.replay.awaited.iter(), &self.replay.log.entries);
        awaited.filter_map(|(number, one)| Some((*number, &one.step, entries.get(one.at?)?)))
    }

    /// Logs the new steps, lets failed attempts back off, and raises a cancellation.
    fn update_entries(&mut self) -> Result<(), Fault> {
        let now_ms = self.now_ms;
        let new = self
            .replay
            .awaited
            .iter()
            .filter(|(_, one)| one.at.is_none());
        for number in Vec::from_iter(new.map(|(number, _)| *number)) {
            self.replay.entry(number, now_ms)?;
        }
        self.for_each_step(|step, entry| {
            entry.phase = match (&entry.phase, &step.action) {
                (Phase::Waiting { .. } | Phase::Abandoned, Action::Sleep(ms)) => Phase::Waiting {
                    until_ms: entry.begun_ms.saturating_add(*ms),
                },
                (Phase::Abandoned, _) => Phase::Waiting { until_ms: now_ms },
                (
                    Phase::Attempted {
                        result,
                        retry_after_ms: Some(least_ms),
                    },
                    _,
                ) => {
                    let retry = error_text(result).zip(step.backoff_ms(entry.attempts));
                    let Some((error, delay_ms)) = retry else {
                        return;
                    };
                    let until_ms = now_ms.saturating_add(delay_ms.max(*least_ms));
                    entry.last_error = Some(error);
                    Phase::Waiting { until_ms }
                }
                _ => return,
            };
        });
        self.raise_cancellation();
        Ok(())
    }

    fn for_each_step(&mut self, mut change: impl FnMut(&Step, &mut Entry)) {
        for awaited in self.replay.awaited.values() {
            if let Some(entry) = awaited
                .at
                .and_then(|at| self.replay.log.entries.get_mut(at))
            {
                change(&awaited.step, entry);
            }
        }
    }

    /// Fails the awaited steps, once the code has the result of each attempt that has begun. It
    /// then knows exactly what there is to compensate.
    fn raise_cancellation(&mut self) {
        let affected = self.steps().filter(|(_, step, _)| self.is_held_back(step));
        let are_waiting = affected.map(|(.., entry)| matches!(entry.phase, Phase::Waiting { .. }));
        if are_waiting.reduce(|one, other| one && other) == Some(true) {
            self.replay.log.head.cancellation = Cancellation::Raised;
            self.for_each_step(|step, entry| {
                if is_cancellable(step) {
                    entry.phase = Phase::Attempted {
                        result: error("CANCELLED", "the workflow was cancelled"),
                        retry_after_ms: None,
                    };
                }
            });
        }
    }

    /// Whether a step is about to be cancelled, and so must not begin an attempt.
    fn is_held_back(&self, step: &Step) -> bool {
        self.replay.log.head.cancellation == Cancellation::Requested && is_cancellable(step)
    }

    /// A step that can finish now, and its result. Of those that wait for a time, the earliest
    /// comes first, so that a race has the same winner after an outage.
    fn take_ready(&mut self) -> Option<(u32, Vec<u8>)> {
        let known = self
            .steps()
            .find_map(|(number, step, entry)| match step.action {
                Action::Patch => Some((number, b"#t\r\n".to_vec())),
                _ => Some((number, entry.result()?.to_vec())),
            });
        let invalid = || {
            let mut due = self
                .steps()
                .filter(|(_, step, entry)| self.is_due(step, entry));
            due.find_map(|(number, step, _)| {
                Some((number, self.replay.code.validate(&step.action).err()?))
            })
        };
        known
            .or_else(invalid)
            .or_else(|| self.take_event())
            .or_else(|| {
                let expiring = self.steps().filter_map(|(number, step, entry)| {
                    expiry(step, entry)
                        .map(|(at_ms, is_deadline)| (at_ms, number, is_deadline, entry))
                });
                let due = expiring.filter(|(at_ms, ..)| *at_ms <= self.now_ms);
                let (_, number, is_deadline, entry) = due.min_by_key(|one| (one.0, one.1))?;
                Some((
                    number,
                    if is_deadline {
                        timed_out(entry)
                    } else {
                        b"_\r\n".to_vec()
                    },
                ))
            })
    }

    /// Takes the oldest event that a step waits for.
    fn take_event(&mut self) -> Option<(u32, Vec<u8>)> {
        let mut events = self.replay.log.head.events.iter().enumerate();
        let (at, number) = events.find_map(|(at, event)| {
            let is_for =
                |step: &Step| matches!(&step.action, Action::Event(name) if *name == event.name);
            Some((at, self.steps().find(|(_, step, _)| is_for(step))?.0))
        })?;
        let mut result = Vec::new();
        write::bulk(&mut result, &self.replay.log.head.events.remove(at).payload);
        Some((number, result))
    }

    /// Whether a step's next attempt can begin.
    fn is_due(&self, step: &Step, entry: &Entry) -> bool {
        next_attempt_ms(step, entry).is_some_and(|ms| ms <= self.now_ms) && !self.is_held_back(step)
    }

    fn begin_attempts(&mut self) -> Attempts {
        let is_due = |(_, step, entry): &(u32, &Step, &Entry)| self.is_due(step, entry);
        let attempt = |(number, step, _): (u32, &Step, _)| {
            Some((self.replay.awaited.get(&number)?.at?, step.action.clone()))
        };
        let attempts = Vec::from_iter(self.steps().filter(is_due).filter_map(attempt));
        for (at, _) in &attempts {
            if let Some(entry) = self.replay.log.entries.get_mut(*at) {
                (entry.phase, entry.attempts) = (Phase::InFlight, entry.attempts + 1);
            }
        }
        attempts
    }
}

fn is_cancellable(step: &Step) -> bool {
    !step.is_shielded && step.action != Action::Patch
}

fn next_attempt_ms(step: &Step, entry: &Entry) -> Option<u64> {
    match (&step.action, &entry.phase) {
        (Action::Call(_) | Action::Http(_), Phase::Waiting { until_ms }) => Some(*until_ms),
        _ => None,
    }
}

/// When a step finishes unless something else happens, and whether that is its deadline. An attempt
/// in flight is always awaited, so that a call which fails has not been applied.
fn expiry(step: &Step, entry: &Entry) -> Option<(u64, bool)> {
    let Phase::Waiting { until_ms } = entry.phase else {
        return None;
    };
    let end = matches!(step.action, Action::Sleep(_)).then_some((until_ms, false));
    let deadline = step
        .timeout_ms
        .map(|ms| (entry.begun_ms.saturating_add(ms), true));
    end.into_iter().chain(deadline).min()
}

fn timed_out(entry: &Entry) -> Vec<u8> {
    let cause = entry.last_error.as_ref();
    let cause = cause.map_or_else(String::new, |error| format!("; its last attempt: {error}"));
    error("DEADLINE", &format!("the step has timed out{cause}"))
}
