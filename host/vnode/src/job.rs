//! One call through the typed interface: a command, a transaction, or a page of a coverage command.

use std::sync::Arc;
use std::time::Duration;

use vnode_replica::Memo;
use vnode_replica::tasks::Cause;
use vnode_wasm::{CoveragePage, Done, GuestError, Instance, Prepared, TypedCommand};

use crate::Vnode;
use crate::failure::Failure;
use crate::guest_version::GuestVersion;
use crate::origin::Origin;
use crate::transaction::{self, Step};

/// A command, a transaction or one page of a coverage command. An ordinary command's reply is
/// treated as a page with one item.
pub(crate) struct Job<'a> {
    /// The command's number in its service.
    pub(crate) number: u16,
    pub(crate) command: &'a TypedCommand,
    /// The user who sent the command.
    pub(crate) caller: Option<&'a Arc<str>>,
    /// The cursor, if the job is a page of a coverage command.
    pub(crate) page: Option<Option<&'a [u8]>>,
    /// For a command with an idempotency token, the row in which its reply is stored. That row is
    /// committed together with the command's writes.
    pub(crate) memo: Option<Memo>,
    /// For a timer, message or blocking command: its origin, its cause, and the hash of its first
    /// key. `None` for an ordinary command.
    pub(crate) origin: Option<(Origin, Option<Cause>, u64)>,
    /// The commands to run, if the job is a transaction. In that case the `command` field was only
    /// used for routing, and is not run.
    pub(crate) steps: Option<&'a [Step]>,
}

/// Why a job has no result.
pub(crate) enum Stopped {
    /// No instance is available to run the job.
    Down(Failure),
    /// The guest failed, and its instance must be dropped.
    Guest(GuestError),
    /// The job would have waited for the disk on an executor, and had no effect.
    Cold,
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Stopped {
        Stopped::Down(failure)
    }
}

impl From<GuestError> for Stopped {
    fn from(error: GuestError) -> Stopped {
        Stopped::Guest(error)
    }
}

impl<'a> Job<'a> {
    /// Runs the job without committing its writes.
    pub(crate) fn prepare(
        &self,
        instance: &mut Instance,
        budget: Duration,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        instance.with_caller(self.caller, |instance| self.run(instance, budget))
    }

    fn run(
        &self,
        instance: &mut Instance,
        budget: Duration,
    ) -> Result<Prepared<CoveragePage>, GuestError> {
        if let Some(cursor) = self.page {
            return instance.prepare_page(self.command, cursor, budget);
        }
        let mut items = Vec::new();
        let prepared = match self.steps {
            Some(steps) => transaction::prepare(instance, steps, budget, &mut items).map(Ok)?,
            None => instance.prepare(self.command, budget, &mut items)?,
        };
        let is_final = match self.origin.filter(|_| prepared.is_ok()) {
            Some((origin, cause, hash)) => origin
                .conclude(
                    instance.state(),
                    (hash, self.command.scope.now_ms),
                    cause,
                    &mut items,
                )
                .map_err(|error| GuestError::TooBig(format!("cannot store a receipt: {error}")))?,
            None => prepared.is_ok(),
        };
        if let Some(memo) = self.memo.as_ref().filter(|_| is_final) {
            let staged = instance.state().replica_mut().stage_memo(
                memo,
                &items,
                tokio::time::Instant::now().into_std(),
            );
            staged.map_err(|error| {
                GuestError::TooBig(format!(
                    "cannot store the reply for the idempotency token: {error}"
                ))
            })?;
        }
        Ok(prepared.map(|()| CoveragePage {
            items,
            count: 1,
            next: None,
            version: String::new(),
        }))
    }

    /// The numbers of the job's commands.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u16> {
        let steps = self.steps.unwrap_or_default().iter();
        steps.map(|step| step.number).chain([self.number])
    }

    /// The job's first key; empty if it has none.
    pub(crate) fn first_key(&self, version: &GuestVersion) -> &'a [u8] {
        let (spec, args) = (version.command(self.number), &self.command.args);
        let position = spec.and_then(|spec| spec.key_positions(args.len() + 1).next());
        let key = position.and_then(|position| args.get(position - 1));
        key.map_or(&[], Vec::as_slice)
    }
}

impl Vnode {
    /// Runs a job and commits its writes.
    pub(crate) fn execute(
        &mut self,
        job: &Job<'_>,
        budget: Duration,
    ) -> Result<Done<CoveragePage>, Stopped> {
        self.note_use();
        match self.guard.clone() {
            None => self.execute_serving(job, budget),
            Some(guard) => self.execute_guarded(&guard, job, budget),
        }
    }

    /// Like [`execute`](Self::execute), but only on the serving instance.
    pub(crate) fn execute_serving(
        &mut self,
        job: &Job<'_>,
        budget: Duration,
    ) -> Result<Done<CoveragePage>, Stopped> {
        let is_timed = self.sampler.is_due();
        // While a rollout guard or a shadow compares versions, a command is not interrupted for a
        // disk read, because the interruption would be mistaken for a guest failure.
        let is_watched = self.guard.is_some() || self.shadow.is_some();
        let is_inline = budget < self.budget() && job.page.is_none() && !is_watched;
        let instance = self.instance()?;
        let defers = is_inline && instance.state().replica_mut().defer_misses();
        let begun = is_timed.then(tokio::time::Instant::now);
        let prepared = job.prepare(instance, budget);
        // If a read missed the cache, the guest saw an error instead of the row. The command's
        // result is then invalid, regardless of how the guest handled that error.
        if defers && !instance.state().replica_mut().take_misses().is_empty() {
            self.interrupt_for_disk();
            return Err(Stopped::Cold);
        }
        let took = begun.map(|begun| begun.elapsed());
        let done = prepared.map(|prepared| instance.commit(prepared));
        if let Some(took) = took {
            let command = std::iter::once(job.number);
            self.service.guest_stats.record_call(command, took);
        }
        Ok(done?)
    }

    /// Whether a call timed out with less than the command's full time budget. If so, it must run
    /// again on the blocking pool.
    pub(crate) fn needs_more_time(&self, error: &GuestError, budget: Duration) -> bool {
        *error == GuestError::Deadline && budget < self.budget()
    }
}
