//! The host's limits on one run of a workflow.

use super::{Action, Logged, Workflow};
use crate::memory::at_most;
use crate::{Error, Result};

const STEPS_MAX: usize = 2000;
const NAME_BYTES_MAX: usize = 128;
const FULL: &str = "the workflow's log is full";

/// How much of its limits a run has used.
pub(super) struct Usage {
    bytes: usize,
    cancelled_steps: usize,
    /// Whether the code has been told to stop, so that any further step may be compensation.
    is_unwinding: bool,
}

impl Usage {
    pub(super) fn of(workflow: &Workflow) -> Usage {
        let mut results = workflow.results.iter().map(|(_, result, _)| result);
        let cancelled_steps = workflow.steps.iter().filter(|one| one.is_cancelled).count();
        let full = format!("-TOOBIG {FULL}");
        Usage {
            bytes: results.clone().map(Vec::len).sum(),
            cancelled_steps,
            is_unwinding: cancelled_steps > 0
                || results.any(|one| one.starts_with(full.as_bytes())),
        }
    }

    /// Fails if a new step, as one of `steps` in all, leaves its workflow stuck.
    pub(super) fn admit(&self, logged: &Logged, steps: usize) -> Result<()> {
        check_name(logged.step.name.as_bytes())?;
        let max = match logged.step.action {
            _ if logged.continuation().is_some() => usize::MAX,
            _ if logged.step.shielded => 2 * STEPS_MAX + 500,
            _ if self.is_unwinding => 2 * STEPS_MAX + 200,
            Action::Call(_) | Action::Http(_) => STEPS_MAX,
            _ => STEPS_MAX + 100,
        };
        match steps - self.cancelled_steps <= max {
            true => Ok(()),
            false => {
                Err(format!("it has more than {STEPS_MAX} steps; let it continue as new").into())
            }
        }
    }

    /// Fails a new step if the results fill the log.
    pub(super) fn check_room(&self, logged: &Logged) -> Result<()> {
        let max = match logged.step.action {
            _ if logged.step.shielded || self.is_unwinding => usize::MAX,
            Action::Event(_) => 12 << 20,
            Action::Call(_) | Action::Http(_) if logged.continuation().is_none() => 8 << 20,
            _ => usize::MAX,
        };
        match self.bytes < max {
            true => Ok(()),
            false => Err(Error::new(
                "TOOBIG",
                format!("{FULL}; let it continue as new"),
            )),
        }
    }

    /// What the log stores for the result of an attempt.
    pub(super) fn stored(&self, result: Vec<u8>) -> Vec<u8> {
        match result.len() <= 1024 || self.bytes + result.len() <= 16 << 20 {
            true => result,
            false => format!("-TOOBIG {FULL}, but the step has taken effect\r\n").into(),
        }
    }
}

pub(super) fn check_name(name: &[u8]) -> Result<()> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    let why = format!("the names of steps and events must have 1 to {NAME_BYTES_MAX} bytes");
    Err(Error::invalid(why))
}

/// Fails unless a step waits for the event, or there is room to keep it.
pub(super) fn check_event(workflow: &Workflow, name: &[u8], payload: &[u8]) -> Result<()> {
    let mut awaited = workflow.steps.iter().filter(|one| one.is_awaited);
    if awaited.any(|one| matches!(&one.step.action, Action::Event(of) if of.as_bytes() == name)) {
        return Ok(());
    }
    let unread: usize = workflow.events.iter().map(|one| one.1.len()).sum();
    at_most(
        "the number of unread events",
        workflow.events.len() + 1,
        256,
    )?;
    at_most("the size of unread events", unread + payload.len(), 2 << 20)
}
