//! Runs a second guest version beside the serving one, and compares their results.
//!
//! A guard and a shadow share the dry runs and the comparer in `compare`. They differ in policy:
//!
//! | | Who serves | What is compared | A mismatch |
//! |---|---|---|---|
//! | `guarded` | the old version, unless the command cannot be compared | every command | is diagnosed, and rolls the rollout back |
//! | `settled` | the new version, unless it fails | every command | is diagnosed, and reported |
//! | `shadow` | the assigned version | a rate-limited sample | is counted |

mod batched;
mod compare;
mod diagnosis;
mod guarded;
mod refill;
mod settled;
mod shadow;

use std::sync::Arc;
use std::time::Duration;

use vnode_wasm::{Answer, CoveragePage, Done, GuestError};

use self::shadow::Shadow;
use crate::comparison::Comparison;
use crate::frames::GuestCall;
use crate::guard::{Guard, GuardState, Role};
use crate::job::Job;
use crate::runner::{GuestRunner, Stopped};

/// The comparisons between two guest versions (a guarded rollout or a shadow run) that are active
/// on one vnode.
#[derive(Default)]
pub(crate) struct Trial {
    /// The guard of the rollout that deployed the assigned version. It is kept until the rollout
    /// finishes, even after the two versions are no longer compared.
    guard: Option<Arc<Guard>>,
    shadow: Option<Box<Shadow>>,
}

impl Trial {
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.guard.is_some() || self.shadow.is_some()
    }

    /// Whether the assigned version answers, unless it fails, and no shadow needs to see the calls.
    /// That then holds until the next assignment.
    pub(crate) fn is_settled(&self, runner: &GuestRunner) -> bool {
        let is_settled = self.guard.as_ref().is_some_and(|guard| guard.is_settled());
        (is_settled || !runner.has_candidate()) && self.shadow.is_none()
    }

    pub(crate) fn has_shadow(&self) -> bool {
        self.shadow.is_some()
    }

    pub(crate) fn set_guard(&mut self, guard: Option<Arc<Guard>>) {
        self.guard = guard;
    }

    pub(crate) fn guard_state(&self, runner: &GuestRunner) -> GuardState {
        Some((self.guard.as_ref()?.rollout(), runner.has_candidate()))
    }

    /// Starts the shadow of `comparison`, or restarts it after a failure.
    pub(crate) fn start_shadow(&mut self, runner: &mut GuestRunner, comparison: &Arc<Comparison>) {
        let kept = self.shadow.take().filter(|shadow| shadow.is_of(comparison));
        let new = || {
            Box::new(Shadow::new(
                runner.version(),
                comparison,
                runner.partition(),
            ))
        };
        let (mut shadow, budget) = (kept.unwrap_or_else(new), runner.budget() / 2);
        if let Some(rows) = runner.state() {
            shadow.start(rows, budget);
        }
        self.shadow = Some(shadow);
    }

    pub(crate) fn end_shadow(&mut self) {
        self.shadow = None;
    }

    /// Whether the rollout guard requires a command to run through the typed interface instead of
    /// the batch interface.
    #[inline]
    pub(crate) fn needs_typed(&self, runner: &GuestRunner, command: u16) -> bool {
        self.guard.as_ref().is_some_and(|guard| {
            runner.has_candidate()
                && (!runner.runs_both() || guard.has_additions() || guard.is_settled())
                || guard.role(command) != Role::Compared
                || runner.serving().is_typed(command)
        })
    }

    /// Runs a job, and commits the writes of the guest version that served the job.
    pub(crate) fn execute(
        &mut self,
        runner: &mut GuestRunner,
        job: &Job<'_>,
        budget: Duration,
    ) -> Result<Done<CoveragePage>, Stopped> {
        runner.note_use();
        // Let the command block on disk reads while two guest versions are being compared.
        // Otherwise it would be interrupted for the read, and the comparison would count that as a
        // guest failure.
        let may_block = budget >= runner.budget() || job.page.is_some() || self.is_active();
        let execute = |runner: &mut GuestRunner| match &self.guard {
            Some(guard) => guarded::execute(runner, guard, job, budget),
            None => serve(runner, job, may_block, budget),
        };
        match &mut self.shadow {
            Some(shadow) => shadow.precede(runner, job, budget / 2, execute),
            None => execute(runner),
        }
    }

    /// Repeats a batch call in the guest version that a guarded rollout or a shadow run compares
    /// against. Call it before the serving version's `answers` are applied. `took` is the serving
    /// version's run time.
    ///
    /// # Errors
    /// Fails if the commands must be rerun one by one.
    pub(crate) fn follow(
        &mut self,
        runner: &mut GuestRunner,
        mut call: GuestCall<'_>,
        (answers, took): (&[Answer<'_>], Duration),
        budget: Duration,
    ) -> Result<(), GuestError> {
        if let Some(guard) = &self.guard {
            batched::follow(runner, guard, &mut call, (answers, took), budget)?;
        }
        if let Some(shadow) = &mut self.shadow {
            shadow.follow(runner, call.requests, (answers, took), budget / 2);
        }
        Ok(())
    }
}

/// Runs a job only on the guest instance that serves clients, and commits the job's writes.
fn serve(
    runner: &mut GuestRunner,
    job: &Job<'_>,
    may_block: bool,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    let prepared = runner.call(job.number, may_block, |instance| {
        job.prepare(instance, budget)
    })?;
    Ok(job.commit(runner.instance()?, prepared))
}
