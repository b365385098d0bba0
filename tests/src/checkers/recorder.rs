//! Records client operations from any number of threads or tasks.
//!
//! The caller passes in the time, so simulated and real clocks both work.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::history::{Action, History, Operation, Outcome};

/// Collects a history. Share it by reference; each call locks only briefly.
#[derive(Debug, Default)]
pub struct Recorder {
    operations: Mutex<Vec<Operation>>,
}

/// A handle to an invoked operation. If it is dropped, the outcome stays unknown, as if the client
/// had crashed.
#[must_use = "an operation whose end is not recorded is unknown"]
#[derive(Debug)]
pub struct Ticket(usize);

impl Recorder {
    /// Creates an empty recorder.
    pub fn new() -> Recorder {
        Recorder::default()
    }

    /// Records the start of an operation. `now` must be a time before the request is sent.
    pub fn invoke(&self, now: u64, client: u32, key: &str, action: Action) -> Ticket {
        let mut operations = self.operations();
        operations.push(Operation {
            client,
            key: key.to_owned(),
            action,
            invoked: now,
            completed: None,
            outcome: Outcome::Unknown("no answer was recorded".into()),
        });
        Ticket(operations.len() - 1)
    }

    /// Records an operation's outcome. `now` must be a time after the reply arrived.
    ///
    /// # Panics
    /// If `now` precedes the invocation, which means that the clients' clocks differ.
    pub fn complete(&self, now: u64, ticket: Ticket, outcome: Outcome) {
        let mut operations = self.operations();
        let operation = operations.get_mut(ticket.0);
        let operation = operation.expect("the ticket belongs to this recorder");
        assert!(
            operation.invoked <= now,
            "completed at {now}, before its invocation: {operation}"
        );
        operation.completed = Some(now);
        operation.outcome = outcome;
    }

    /// The history so far. Operations that have not completed have an unknown outcome.
    pub fn history(&self, note: impl Into<String>) -> History {
        let mut operations = self.operations().clone();
        // Sort by invocation time, because threads may acquire the lock in a different order than
        // they read the clock.
        operations.sort_by_key(|operation| operation.invoked);
        History {
            note: note.into(),
            operations,
        }
    }

    fn operations(&self) -> MutexGuard<'_, Vec<Operation>> {
        // Ignore lock poisoning: the recorded operations stay valid even if a client's thread
        // panicked.
        let operations = self.operations.lock();
        operations.unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::checkers::Answer;

    #[test]
    fn recorder_sorts_operations_from_many_threads_by_invocation_time() {
        let (recorder, clock) = (Recorder::new(), AtomicU64::new(0));
        let tick = || clock.fetch_add(1, Ordering::SeqCst);
        std::thread::scope(|scope| {
            for client in 0..4 {
                let (recorder, tick) = (&recorder, &tick);
                scope.spawn(move || {
                    for _ in 0..100 {
                        let ticket = recorder.invoke(tick(), client, "k", Action::Read);
                        let outcome = Outcome::Ok(Answer::Values(vec![]));
                        recorder.complete(tick(), ticket, outcome);
                    }
                });
            }
        });
        let history = recorder.history("threads");
        assert_eq!(history.operations.len(), 400);
        let in_order = |pair: &[Operation]| pair[0].invoked < pair[1].invoked;
        assert!(history.operations.windows(2).all(in_order));
        let whole = |each: &Operation| each.is_ok() && each.completed > Some(each.invoked);
        assert!(history.operations.iter().all(whole));
    }

    #[test]
    fn operation_that_never_completes_is_recorded_with_an_unknown_outcome() {
        let recorder = Recorder::new();
        drop(recorder.invoke(3, 1, "k", Action::Read));
        let history = recorder.history("");
        assert!(history.operations[0].is_unknown());
        assert_eq!(history.operations[0].completed, None);
    }
}
