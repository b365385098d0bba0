//! Runs one typed command, or one page of a coverage command, on both versions of a guarded
//! rollout.

use std::time::Duration;

use tokio::time::Instant;
use vnode_protocol::resp::write;
use vnode_ring::rollout::guard::Distance;
use vnode_store::RowKey;
use vnode_wasm::{CoveragePage, Done, GuestError, Instance, Prepared, VnodeState};

use super::candidate::Mismatch;
use super::{Guard, Role, undo};
use crate::job::{Job, Stopped};
use crate::outcome::Outcome;
use crate::{Guest, Vnode};

/// The new version's time limit is the request timeout divided by this number. The new version may
/// run twice, and the old version must still reply before the timeout.
const TIMEOUT_SHARE: u32 = 4;

/// One version's result for a job.
struct Attempt {
    /// The job's reply and effects; `None` if its writes cannot be read.
    outcome: Option<Outcome>,
    /// The cursor of the next page.
    next: Option<Vec<u8>>,
    took: Duration,
}

impl Vnode {
    /// Runs a job during a guarded rollout, and commits the result of the guest version that serves
    /// the job.
    pub(crate) fn execute_guarded(
        &mut self,
        guard: &Guard,
        job: &Job<'_>,
        budget: Duration,
    ) -> Result<Done<CoveragePage>, Stopped> {
        let roles = || job.numbers().map(|number| guard.role(number));
        let role = roles().fold(Role::Compared, Role::max);
        let is_strong = self.service.is_strong();
        if self.candidate.is_none() {
            // The versions are no longer compared, but a rollback is still possible, so writes that
            // were never compared are recorded for undo.
            let instance = self.instance()?;
            let prepared = job.prepare(instance, budget)?;
            return Ok(match role {
                Role::Compared => instance.commit(prepared),
                _ => undo::commit((guard, is_strong), instance, prepared),
            });
        }
        // If the old version does not start, there is nothing to compare with.
        let alone = self.instance().is_err() || role == Role::New;
        // A transaction may mix commands that are declared to differ with commands that must be
        // compared. The old version serves it, so that no unverified result of a compared command
        // is committed.
        let is_mixed = role == Role::Declared && roles().any(|role| role == Role::Compared);
        if !alone && (guard.has_overrun() || is_mixed) {
            return self.execute_serving(job, budget);
        }
        if !alone && role == Role::Compared {
            return self.compare_job(guard, job, budget);
        }
        let served = self.try_candidate(budget, VnodeState::trade_replicas, |instance| {
            let prepared = job.prepare(instance, budget)?;
            Ok(undo::commit((guard, is_strong), instance, prepared))
        });
        match served {
            Ok(done) => Ok(done),
            Err(error) if self.needs_more_time(&error, budget) => Err(error.into()),
            Err(error) => {
                guard.failed(job.number, &error);
                if !alone {
                    // The failure is reported here only if the old version takes over. Otherwise
                    // the error is returned, and the caller reports it.
                    self.report_failure(&self.guest_version, &error);
                }
                let done = match alone {
                    true => Err(error.into()),
                    false => self.execute_serving(job, budget),
                };
                self.stop_instance();
                done
            }
        }
    }

    /// Dry-runs a job on the new version, runs it on the old version, compares the results, and
    /// commits the old version's writes.
    fn compare_job(
        &mut self,
        guard: &Guard,
        job: &Job<'_>,
        budget: Duration,
    ) -> Result<Done<CoveragePage>, Stopped> {
        if job.page.is_some() && guard.known(job.number).0 == Distance::Different {
            // The two versions split results into pages differently, so the new version may not
            // understand the old version's cursor. Only the old version runs.
            return self.execute_serving(job, budget);
        }
        let key = job.first_key(&self.guest_version);
        if let Some(state) = self.state() {
            // Preloads the row, so that the disk read does not add to the run time of the version
            // that runs first.
            let hash = state.placement().hash_of(key);
            drop(state.replica_mut().get(RowKey { hash, key }));
        }
        let patience = self.service.request_timeout() / TIMEOUT_SHARE;
        let limit = if job.page.is_some() {
            budget
        } else {
            budget.min(patience)
        };
        let new = self.try_candidate(budget, VnodeState::trade_rows, |instance| {
            attempt(instance, job, limit).map(|(_, attempt)| attempt)
        });
        if new
            .as_ref()
            .is_err_and(|error| self.needs_more_time(error, budget))
        {
            return Err(GuestError::Deadline.into());
        }
        let (prepared, old) = attempt(self.instance()?, job, budget)?;
        let failed = new.is_err();
        match new {
            // This timeout is not counted as a failure: the new version had a shortened time limit,
            // which the old version would probably have exceeded too.
            Err(GuestError::Deadline) if limit < budget && old.took > limit / 2 => {}
            Err(error) => {
                guard.failed(job.number, &error);
                self.report_failure(&self.guest_version, &error);
            }
            Ok(new) => self.compare_attempts(guard, (job, key), (old, new), (limit, budget))?,
        }
        let done = self.instance()?.commit(prepared);
        if failed {
            self.stop_instance();
        }
        Ok(done)
    }

    fn compare_attempts(
        &mut self,
        guard: &Guard,
        (job, key): (&Job<'_>, &[u8]),
        (old, new): (Attempt, Attempt),
        (limit, budget): (Duration, Duration),
    ) -> Result<(), GuestError> {
        let times = job.page.is_none().then_some([new.took, old.took]);
        let same_page = old.next == new.next;
        let Some((old, new)) = old.outcome.zip(new.outcome) else {
            return Ok(());
        };
        if !same_page && old.reply.is_ok() && new.reply.is_ok() {
            // The two versions may split their results into pages differently, which does not count
            // as a difference.
            guard.tolerate(job.number, Distance::Different);
        } else if old.distance(&new) == Distance::Same {
            guard.agreed([job.number], times);
        } else {
            let mismatch = Mismatch {
                command: job.number,
                name: &job.command.name,
                key,
                old,
                new,
            };
            let repeat =
                |instance: &mut Instance, _, budget| attempt(instance, job, budget).ok()?.1.outcome;
            if !self.judge(guard, &mismatch, Instant::now() + limit, repeat) {
                if self.needs_more_time(&GuestError::Deadline, budget) {
                    return Err(GuestError::Deadline);
                }
                mismatch.record(guard);
            }
        }
        Ok(())
    }

    /// Calls `run` on the new version's instance, after `trade` has swapped in the serving
    /// instance's state. If the call times out despite a full time budget, it is retried once,
    /// because a brief stall of the machine must not cause a rollback.
    fn try_candidate<T>(
        &mut self,
        budget: Duration,
        trade: fn(&mut VnodeState, &mut VnodeState),
        run: impl Fn(&mut Instance) -> Result<T, GuestError>,
    ) -> Result<T, GuestError> {
        let first = self.with_candidate(trade, &run);
        let overran = first
            .as_ref()
            .is_err_and(|error| *error == GuestError::Deadline);
        let known = self.guard.as_ref().is_some_and(|guard| guard.has_overrun());
        if !overran || known || budget < self.budget() {
            return first;
        }
        self.stop_instance();
        drop(self.instance());
        self.with_candidate(trade, &run)
    }

    fn with_candidate<T>(
        &mut self,
        trade: fn(&mut VnodeState, &mut VnodeState),
        run: impl Fn(&mut Instance) -> Result<T, GuestError>,
    ) -> Result<T, GuestError> {
        let instance = self
            .candidate
            .as_mut()
            .and_then(|one| one.instance.as_mut());
        let (Some(instance), Some(rows)) = (instance, Guest::state(&mut self.guest)) else {
            return Err(GuestError::Contract("the vnode is shutting down".into()));
        };
        let instance = instance.as_mut().map_err(|error| error.clone())?;
        trade(instance.state(), rows);
        let result = run(instance);
        trade(instance.state(), rows);
        result
    }
}

/// Runs a job without committing it.
fn attempt(
    instance: &mut Instance,
    job: &Job<'_>,
    budget: Duration,
) -> Result<(Prepared<CoveragePage>, Attempt), GuestError> {
    let begun = Instant::now();
    let prepared = job.prepare(instance, budget)?;
    let took = begun.elapsed().saturating_sub(instance.state().waited());
    let (reply, next) = match &prepared {
        Ok(page) => {
            let mut reply = Vec::new();
            if job.page.is_some() {
                write::array(&mut reply, page.count);
            }
            reply.extend_from_slice(&page.items);
            (Ok(reply), page.next.clone())
        }
        Err(refusal) => (Err(refusal.clone()), None),
    };
    let outcome = Outcome::of_pending(instance.state(), reply);
    Ok((
        prepared,
        Attempt {
            outcome,
            next,
            took,
        },
    ))
}
