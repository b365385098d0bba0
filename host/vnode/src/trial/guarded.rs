//! The policy of a guarded rollout. The old version serves the commands. The new version (the
//! *candidate*) must give the same result before any write is committed or any reply is sent.

use std::time::Duration;

use vnode_replica::entities::shared::{self, FILL};
use vnode_replica::tables::latest;
use vnode_ring::rollout::guard::Distance;
use vnode_store::RowKey;
use vnode_wasm::usage::{self, Usage};
use vnode_wasm::{
    Budget, CommandRef, CoveragePage, Done, GuestError, Instance, Prepared, VnodeState,
};

use super::compare::{Attempt, Verdict, attempt, compare};
use super::diagnosis::{judge, record};
use super::{refill, settled};
use crate::guard::{Guard, Role, undo};
use crate::job::Job;
use crate::outcome::{Outcome, Sample};
use crate::runner::{GuestRunner, Stopped};

/// The new version's time limit is the request timeout divided by this number. The new version may
/// run twice, and the old version must still reply before the timeout.
pub(super) const TIMEOUT_SHARE: u32 = 4;

/// Runs a job, and commits the result of the guest version that serves it.
pub(super) fn execute(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    let roles = job.roles(guard, runner.version());
    let role = roles.iter().copied().fold(Role::Compared, Role::max);
    if !runner.has_candidate() {
        // The two versions are not compared at this stage, but a rollback is still possible. If the
        // command's writes were never compared, record them so that they can be undone.
        let is_strong = runner.service().is_strong();
        let instance = runner.instance()?;
        let prepared = job.prepare(instance, budget)?;
        return Ok(match role {
            Role::Compared => job.commit(instance, prepared),
            _ => commit_uncompared((guard, is_strong), job, instance, prepared),
        });
    }
    // The node that fills the indexes may learn before this one that the rollout is done, so a fill
    // request implies that.
    if job.command.name == FILL && job.origin.is_none() {
        guard.note_done();
    }
    // Run the new version alone if the old version fails to start, since there is no result to
    // compare with.
    let alone = runner.instance().is_err() || role == Role::New;
    // A transaction may mix commands whose results are allowed to differ between the two versions
    // with commands whose results must match. Run such a transaction on the old version, so that no
    // unverified result of the new version is committed, unless that would drop added fields.
    let is_settled = guard.is_settled();
    let is_mixed = role == Role::Declared
        && roles.contains(&Role::Compared)
        && !(guard.serves_additions() || is_settled);
    if !alone && (guard.has_overrun() || is_mixed) {
        return serve_old(runner, guard, job, budget);
    }
    if !alone && role == Role::Compared {
        return match is_settled {
            true => settled::execute(runner, guard, job, budget),
            false => compare_job(runner, guard, job, budget),
        };
    }
    serve_new(runner, guard, job, alone, budget)
}

/// Commits writes that the old version has not confirmed, and records them for a restore.
pub(super) fn commit_uncompared(
    (guard, is_strong): (&Guard, bool),
    job: &Job<'_>,
    instance: &mut Instance,
    prepared: Prepared<CoveragePage>,
) -> Done<CoveragePage> {
    // The host fills the indexes again after a rollback, so their upkeep needs no undo record.
    if shared::is_command(job.command.name) && !undo::follows_restorable(guard, instance.peek()) {
        return job.commit(instance, prepared);
    }
    if job.take_changes.is_none() {
        return undo::commit((guard, is_strong), instance, prepared);
    }
    undo::list_as_final(guard, instance.peek());
    job.commit(instance, prepared)
}

/// Runs a job on the new version, and commits its writes without a comparison. If it fails, the old
/// version runs the job, unless the new one is `alone` in being able to.
pub(super) fn serve_new(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    alone: bool,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    let is_strong = runner.service().is_strong();
    let served = try_candidate(
        (runner, guard),
        budget,
        VnodeState::trade_replicas,
        |instance| {
            let prepared = job.prepare(instance, budget)?;
            Ok(commit_uncompared(
                (guard, is_strong),
                job,
                instance,
                prepared,
            ))
        },
    );
    match served {
        Ok(done) => Ok(done),
        Err(error) if runner.needs_more_time(&error, budget) => Err(error.into()),
        Err(error) => {
            guard.failed(job.number, &error);
            if !alone {
                // Report the failure here only if the old version will run the command instead.
                // Otherwise the error is returned, and the caller reports it.
                job.report_failure(runner, &error);
            }
            let done = match alone {
                true => Err(error.into()),
                false => serve_old(runner, guard, job, budget),
            };
            runner.stop();
            done
        }
    }
}

/// Runs a job on the old version alone, and commits its writes.
pub(super) fn serve_old(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    // Keep this result out of the cache, because the new version may answer the next call.
    usage::note(Usage::VOLATILE);
    let job = job.for_old(guard);
    let prepared = runner.call(job.number, true, |instance| job.prepare(instance, budget))?;
    if prepared.is_ok() && runner.service().is_strong() {
        refill::request(guard, runner.instance()?.state());
    }
    Ok(job.commit(runner.instance()?, prepared))
}

/// Runs a job again on the new version, and commits its writes if they differ from the `old`
/// version's only in the additions and in the indexes that they maintain.
fn serve_extended(
    runner: &mut GuestRunner,
    guard: &Guard,
    (job, old): (&Job<'_>, &Outcome),
    times: Option<[Duration; 2]>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    runner.instance()?.state().roll_back();
    let run = |instance: &mut Instance| -> Result<_, GuestError> {
        let (prepared, mut new) = attempt(instance, job, budget)?;
        new.prune(Some(old), guard, job);
        let agrees = new
            .outcome
            .is_some_and(|new| old.distance(&new) == Distance::Same);
        Ok(agrees.then(|| job.commit(instance, prepared)))
    };
    match try_candidate((runner, guard), budget, VnodeState::trade_replicas, run) {
        Ok(Some(done)) => {
            guard.agreed([job.number], times);
            Ok(done)
        }
        Ok(None) if guard.has_additions() => serve_new(runner, guard, job, false, budget),
        Ok(None) => serve_old(runner, guard, job, budget),
        Err(error) if runner.needs_more_time(&error, budget) => Err(error.into()),
        Err(error) => {
            guard.failed(job.number, &error);
            job.report_failure(runner, &error);
            let done = serve_old(runner, guard, job, budget);
            runner.stop();
            done
        }
    }
}

/// Dry-runs a job on the new version, runs it on the old version, compares the results, and commits
/// the old version's writes. If they agree, the new version's additions are committed too, and once
/// the rollout is done so are its indexes.
fn compare_job(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    if job.page.is_some() && guard.known(job.number).0 == Distance::Different {
        // The two versions split results into pages differently, so the new version may not
        // understand the old version's cursor. Only one version runs.
        return match guard.serves_additions() && job.command.scope.writes {
            true => serve_new(runner, guard, job, false, budget),
            false => serve_old(runner, guard, job, budget),
        };
    }
    let key = job.first_key(runner.version());
    if let Some(state) = runner.state() {
        // Preloads the row, so that the disk read does not add to the run time of the version
        // that runs first.
        let hash = state.placement().hash_of(key);
        drop(state.replica_mut().get(RowKey { hash, key }));
    }
    let patience = runner.service().request_timeout() / TIMEOUT_SHARE;
    let limit = if job.page.is_some() {
        budget
    } else {
        budget.min(patience)
    };
    let mut new = try_candidate(
        (runner, guard),
        budget,
        VnodeState::trade_rows,
        |instance| attempt(instance, job, limit).map(|(_, attempt)| attempt),
    );
    if new
        .as_ref()
        .is_err_and(|error| runner.needs_more_time(error, budget))
    {
        return Err(GuestError::Deadline.into());
    }
    let (prepared, old) = attempt(runner.instance()?, &job.for_old(guard), budget)?;
    let failed = new.is_err();
    let is_extended = (new.as_mut()).is_ok_and(|new| new.prune(old.outcome.as_ref(), guard, job));
    let keeps_additions = guard.serves_additions()
        || is_extended && touches_additions(runner.instance()?.state(), guard, job);
    let is_extended = is_extended && keeps_additions;
    let both = (old.outcome.as_ref()).zip(new.as_ref().ok().and_then(|new| new.outcome.as_ref()));
    let skips_indexes = guard.is_done() && both.is_none_or(|(old, new)| old.differs_in_tables(new));
    let agreed = both.filter(|(old, new)| old.distance(new) == Distance::Same);
    if let (Some((outcome, _)), Ok(new)) = (agreed, &new)
        && (is_extended && old.next == new.next || skips_indexes && job.page.is_none())
    {
        return serve_extended(runner, guard, (job, outcome), times(job, &old, new), budget);
    }
    // A write by the old version would drop added fields, which is only acceptable if the rollout
    // is going to be rolled back.
    let mut needs_new = keeps_additions
        && (agreed.is_none() || is_extended)
        && (job.command.scope.writes || job.steps.is_some());
    match new {
        // Do not count this timeout as a failure. The new version had a shortened time limit, which
        // the old version would probably have exceeded too.
        Err(GuestError::Deadline) if limit < budget && old.took > limit / 2 => {}
        Err(error) => {
            needs_new = false;
            guard.failed(job.number, &error);
            job.report_failure(runner, &error);
        }
        Ok(new) => compare_attempts(runner, guard, (job, key), (old, new), (limit, budget))?,
    }
    if needs_new && !guard.known(job.number).1 {
        runner.instance()?.state().roll_back();
        if failed {
            runner.stop();
            runner.instance()?;
        }
        return serve_new(runner, guard, job, false, budget);
    }
    if skips_indexes && prepared.is_ok() && runner.service().is_strong() {
        refill::request(guard, runner.instance()?.state());
    }
    let done = job.commit(runner.instance()?, prepared);
    if failed {
        runner.stop();
    }
    Ok(done)
}

/// Whether the job passes an added field, or is about to overwrite one. A command that only the new
/// version has can store such a field before the rollout has reached all partitions.
fn touches_additions(state: &mut VnodeState, guard: &Guard, job: &Job<'_>) -> bool {
    let (additions, CommandRef { name, args, .. }) = (guard.additions(), job.command);
    args.iter().any(|arg| additions.are_passed_to(name, arg))
        || state.pending_keys().iter().any(|key| {
            let hash = state.placement().hash_of(key);
            let object = state.replica_mut().get(RowKey { hash, key }).ok().flatten();
            object
                .and_then(latest)
                .is_some_and(|(value, _)| additions.occur_in(value))
        })
}

/// The run times of the new and the old version, if they have done the same work.
fn times(job: &Job<'_>, old: &Attempt, new: &Attempt) -> Option<[Duration; 2]> {
    let both = old.outcome.as_ref().zip(new.outcome.as_ref());
    let is_same_work =
        !new.writes_more && !both.is_some_and(|(old, new)| old.differs_in_tables(new));
    (job.page.is_none() && is_same_work).then_some([new.took, old.took])
}

/// Compares the two versions' results of a job, and records the verdict. Diagnosing a new
/// difference runs the job again, so its writes must not have been committed.
pub(super) fn compare_attempts(
    runner: &mut GuestRunner,
    guard: &Guard,
    (job, key): (&Job<'_>, &[u8]),
    (old, new): (Attempt, Attempt),
    (limit, budget): (Duration, Duration),
) -> Result<(), GuestError> {
    let times = times(job, &old, &new);
    let succeeded = |one: &Attempt| one.outcome.as_ref().is_some_and(|one| one.reply.is_ok());
    if old.next != new.next && succeeded(&old) && succeeded(&new) {
        // The two versions may split their results into pages differently, which does not count as
        // a difference.
        guard.tolerate(job.number, Distance::Different);
        return Ok(());
    }
    match compare(old.outcome, new.outcome) {
        Verdict::Unknown => {}
        Verdict::Same => guard.agreed([job.number], times),
        Verdict::Differs(mismatch) => {
            let version = runner.version();
            let steps = job.steps.unwrap_or_default().iter();
            let mut specs = steps.filter_map(|step| version.command(step.number));
            let sample = Sample {
                name: job.command.name,
                key,
                args: job.command.args.to_vec(),
                is_sensitive: guard.sensitive().has(job.command.name)
                    || specs.any(|spec| guard.sensitive().has(&spec.name)),
            };
            let command = (job.number, &sample);
            let repeat = |instance: &mut Instance, is_new: bool, budget| {
                let job = if is_new { job } else { &job.for_old(guard) };
                let (_, mut again) = attempt(instance, job, budget).ok()?;
                again.prune(is_new.then_some(&mismatch.old), guard, job);
                again.outcome
            };
            if !judge(
                runner,
                guard,
                (command, &mismatch),
                &Budget::new(limit),
                repeat,
            ) {
                if runner.needs_more_time(&GuestError::Deadline, budget) {
                    return Err(GuestError::Deadline);
                }
                record(runner, guard, command, &mismatch);
            }
        }
    }
    Ok(())
}

/// Calls `run` on the new version's instance. `trade` swaps the serving instance's state into that
/// instance for the duration of the call. If the call times out despite a full time budget, it is
/// retried once, because a brief stall of the machine must not cause a rollback.
pub(super) fn try_candidate<T>(
    (runner, guard): (&mut GuestRunner, &Guard),
    budget: Duration,
    trade: fn(&mut VnodeState, &mut VnodeState),
    run: impl Fn(&mut Instance) -> Result<T, GuestError>,
) -> Result<T, GuestError> {
    let once = |runner: &mut GuestRunner| {
        let (_, instance, rows) = runner.both()?;
        trade(instance.state(), rows);
        let result = run(instance);
        trade(instance.state(), rows);
        result
    };
    let first = once(runner);
    if !matches!(first, Err(GuestError::Deadline))
        || guard.has_overrun()
        || budget < runner.budget()
    {
        return first;
    }
    runner.stop();
    drop(runner.instance());
    once(runner)
}
