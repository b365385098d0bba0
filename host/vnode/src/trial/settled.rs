//! The policy of a guarded rollout that has settled. The new version serves the commands. The old
//! version runs first, so that differences can be reported, and serves only if the new one fails.

use std::time::Duration;

use vnode_ring::rollout::guard::Distance;
use vnode_wasm::{CoveragePage, Done, GuestError, Instance, VnodeState};

use super::compare::{Attempt, attempt};
use super::guarded::{
    TIMEOUT_SHARE, commit_uncompared, compare_attempts, serve_new, serve_old, try_candidate,
};
use crate::guard::Guard;
use crate::job::Job;
use crate::runner::{GuestRunner, Stopped};

/// What to do with the new version's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// Commit it; the old version agrees.
    Commit,
    /// Commit it, and keep the earlier values so that a rollback can restore them.
    CommitUnconfirmed,
    /// Discard it: this command has not differed before, and the diagnosis needs the rows as they
    /// were.
    Diagnose,
    /// Discard it: it only says that an index is not filled yet, and the old version can answer.
    AskOld,
}

impl Next {
    /// `known` is what [`Guard::known`] returns for the command.
    fn of(old: &Attempt, new: &Attempt, known: (Distance, bool)) -> Next {
        let (noise, has_differed) = known;
        let Some((old, new)) = old.outcome.as_ref().zip(new.outcome.as_ref()) else {
            return Next::CommitUnconfirmed;
        };
        match old.distance(new) {
            Distance::Same => Next::Commit,
            _ if new.lacks_index() && old.effects.is_empty() => Next::AskOld,
            distance if has_differed || distance <= noise => Next::CommitUnconfirmed,
            _ => Next::Diagnose,
        }
    }
}

/// Runs a job in both versions, and commits the new version's result.
pub(super) fn execute(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    let known = guard.known(job.number);
    if job.page.is_some() && known.0 == Distance::Different {
        // The versions split results into pages differently, so the old one cannot use the cursor.
        return serve_new(runner, guard, job, false, budget);
    }
    let limit = budget.min(runner.service().request_timeout() / TIMEOUT_SHARE);
    let instance = runner.instance()?;
    instance.state().set_quiet(true);
    let old = attempt(instance, &job.for_old(guard), limit);
    instance.state().set_quiet(false);
    instance.state().roll_back();
    let old = match old {
        Ok((_, old)) => old,
        Err(error) if runner.needs_more_time(&error, budget) => return Err(error.into()),
        Err(_) => return serve_where_old_fails(runner, guard, job, budget),
    };
    let is_strong = runner.service().is_strong();
    let run = |instance: &mut Instance| -> Result<_, GuestError> {
        let (prepared, mut new) = attempt(instance, job, budget)?;
        new.prune(old.outcome.as_ref(), guard, job);
        let done = match Next::of(&old, &new, known) {
            Next::Commit => Ok(job.commit(instance, prepared)),
            Next::CommitUnconfirmed => Ok(commit_uncompared(
                (guard, is_strong),
                job,
                instance,
                prepared,
            )),
            next => {
                instance.state().roll_back();
                Err(next)
            }
        };
        Ok((new, done))
    };
    match try_candidate((runner, guard), budget, VnodeState::trade_replicas, run) {
        Ok((_, Err(Next::AskOld))) => serve_old(runner, guard, job, budget),
        Ok((new, done)) => {
            let key = job.first_key(runner.version());
            let compared = compare_attempts(runner, guard, (job, key), (old, new), (limit, budget));
            if let Ok(done) = done {
                return Ok(done);
            }
            compared?;
            let is_old_down = !restart(runner);
            serve_new(runner, guard, job, is_old_down, budget)
        }
        Err(error) if runner.needs_more_time(&error, budget) => Err(error.into()),
        Err(error) => {
            guard.failed(job.number, &error);
            job.report_failure(runner, &error);
            restart(runner);
            let done = serve_old(runner, guard, job, budget);
            runner.stop();
            done
        }
    }
}

/// Serves a job on which the old version has failed. The new version may well be the fix, and its
/// own failure is no reason to go back.
fn serve_where_old_fails(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    restart(runner);
    let is_strong = runner.service().is_strong();
    let run = |instance: &mut Instance| -> Result<_, GuestError> {
        let prepared = job.prepare(instance, budget)?;
        Ok(commit_uncompared(
            (guard, is_strong),
            job,
            instance,
            prepared,
        ))
    };
    Ok(try_candidate(
        (runner, guard),
        budget,
        VnodeState::trade_replicas,
        run,
    )?)
}

/// Replaces both instances, which may have cached writes that were discarded. Returns whether the
/// old version has started.
fn restart(runner: &mut GuestRunner) -> bool {
    runner.rest();
    if let Some(state) = runner.state() {
        state.roll_back();
    }
    runner.instance().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;

    fn next(new: Result<&str, &str>, known: (Distance, bool)) -> Next {
        let [old, new] = [Ok(":12\r\n"), new].map(|reply| {
            let reply = reply
                .map(Into::into)
                .map_err(|code| (code.into(), String::new()));
            Attempt {
                outcome: Some(Outcome::of_reply(reply)),
                next: None,
                took: Duration::ZERO,
                writes_more: false,
            }
        });
        Next::of(&old, &new, known)
    }

    #[test]
    fn only_the_first_unexplained_difference_of_a_command_is_diagnosed() {
        let (fresh, reorders) = ((Distance::Same, false), (Distance::Reordered, false));
        assert_eq!(next(Ok(":12\r\n"), fresh), Next::Commit);
        assert_eq!(next(Ok(":21\r\n"), fresh), Next::Diagnose);
        assert_eq!(next(Ok(":21\r\n"), reorders), Next::CommitUnconfirmed);
        assert_eq!(next(Ok(":13\r\n"), reorders), Next::Diagnose);
        assert_eq!(
            next(Ok(":13\r\n"), (Distance::Same, true)),
            Next::CommitUnconfirmed
        );
    }

    #[test]
    fn the_old_version_answers_a_read_whose_index_is_not_filled_yet() {
        assert_eq!(next(Err("INDEXING"), (Distance::Same, true)), Next::AskOld);
    }
}
