//! The policy of a guarded rollout. The old version serves the commands. The new version (the
//! *candidate*) must give the same result before any write is committed or any reply is sent.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_replica::entities::shared::FILL;
use vnode_ring::rollout::guard::{Cause, Distance, Probe, diagnose};
use vnode_store::RowKey;
use vnode_wasm::{Answer, Budget, CoveragePage, Done, GuestError, Instance, VnodeState, answers};

use super::compare::{Attempt, Mismatch, Verdict, attempt, compare, compare_answers, repeat_batch};
use super::refill;
use crate::dry_run;
use crate::frames::GuestCall;
use crate::guard::{Guard, Role, undo};
use crate::job::Job;
use crate::outcome::{Outcome, first_key};
use crate::runner::{GuestRunner, Stopped};

/// The new version's time limit is the request timeout divided by this number. The new version may
/// run twice, and the old version must still reply before the timeout.
const TIMEOUT_SHARE: u32 = 4;

/// Runs a job, and commits the result of the guest version that serves it.
pub(super) fn execute(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    let roles = || job.numbers().map(|number| guard.role(number));
    let role = roles().fold(Role::Compared, Role::max);
    let is_strong = runner.service().is_strong();
    let commit_uncompared = |instance: &mut Instance, prepared| match job.take_changes {
        None => undo::commit((guard, is_strong), instance, prepared),
        Some(_) => {
            undo::list_as_final(guard, instance.peek());
            job.commit(instance, prepared)
        }
    };
    if !runner.has_candidate() {
        // The two versions are not compared at this stage, but a rollback is still possible. If the
        // command's writes were never compared, record them so that they can be undone.
        let instance = runner.instance()?;
        let prepared = job.prepare(instance, budget)?;
        return Ok(match role {
            Role::Compared => job.commit(instance, prepared),
            _ => commit_uncompared(instance, prepared),
        });
    }
    // The node that fills the indexes may learn first that the rollout is done.
    if job.command.name == FILL && job.origin.is_none() {
        guard.note_done();
    }
    // Run the new version alone if the old version fails to start, since there is no result to
    // compare with.
    let alone = runner.instance().is_err() || role == Role::New;
    // A transaction may mix commands whose results are allowed to differ between the two versions
    // with commands whose results must match. Run such a transaction on the old version, so that no
    // unverified result of the new version is committed.
    let is_mixed = role == Role::Declared && roles().any(|role| role == Role::Compared);
    if !alone && (guard.has_overrun() || is_mixed) {
        return serve_old(runner, guard, job, budget);
    }
    if !alone && role == Role::Compared {
        return compare_job(runner, guard, job, budget);
    }
    let served = try_candidate(
        (runner, guard),
        budget,
        VnodeState::trade_replicas,
        |instance| {
            let prepared = job.prepare(instance, budget)?;
            Ok(commit_uncompared(instance, prepared))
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
                runner.report_failure(runner.version(), &error);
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
fn serve_old(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    let prepared = runner.call(job.number, true, |instance| job.prepare(instance, budget))?;
    if prepared.is_ok() && runner.service().is_strong() {
        refill::request(guard, runner.instance()?.state());
    }
    Ok(job.commit(runner.instance()?, prepared))
}

/// Runs a job again on the new version, and commits its writes if they differ from the `old`
/// version's only in the indexes that they maintain.
fn serve_with_new_indexes(
    runner: &mut GuestRunner,
    guard: &Guard,
    (job, old): (&Job<'_>, &Outcome),
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    runner.instance()?.state().roll_back();
    let run = |instance: &mut Instance| -> Result<_, GuestError> {
        let (prepared, new) = attempt(instance, job, budget)?;
        let agrees = new
            .outcome
            .is_some_and(|new| old.distance(&new) == Distance::Same);
        Ok(agrees.then(|| job.commit(instance, prepared)))
    };
    match try_candidate((runner, guard), budget, VnodeState::trade_replicas, run) {
        Ok(Some(done)) => {
            // The times are not comparable, because the versions do different work.
            guard.agreed([job.number], None);
            Ok(done)
        }
        Ok(None) => serve_old(runner, guard, job, budget),
        Err(error) if runner.needs_more_time(&error, budget) => Err(error.into()),
        Err(error) => {
            guard.failed(job.number, &error);
            runner.report_failure(runner.version(), &error);
            let done = serve_old(runner, guard, job, budget);
            runner.stop();
            done
        }
    }
}

/// Dry-runs a job on the new version, runs it on the old version, compares the results, and commits
/// the old version's writes. Once the rollout is done, the new version's indexes are maintained.
fn compare_job(
    runner: &mut GuestRunner,
    guard: &Guard,
    job: &Job<'_>,
    budget: Duration,
) -> Result<Done<CoveragePage>, Stopped> {
    if job.page.is_some() && guard.known(job.number).0 == Distance::Different {
        // The two versions split results into pages differently, so the new version may not
        // understand the old version's cursor. Only the old version runs.
        return serve_old(runner, guard, job, budget);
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
    let new = try_candidate(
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
    let (prepared, old) = attempt(runner.instance()?, job, budget)?;
    let failed = new.is_err();
    let both = (old.outcome.as_ref()).zip(new.as_ref().ok().and_then(|new| new.outcome.as_ref()));
    let skips_indexes = guard.is_done() && both.is_none_or(|(old, new)| old.differs_in_tables(new));
    if let Some((old, new)) = both.filter(|_| skips_indexes && job.page.is_none())
        && old.distance(new) == Distance::Same
    {
        return serve_with_new_indexes(runner, guard, (job, old), budget);
    }
    match new {
        // Do not count this timeout as a failure. The new version had a shortened time limit, which
        // the old version would probably have exceeded too.
        Err(GuestError::Deadline) if limit < budget && old.took > limit / 2 => {}
        Err(error) => {
            guard.failed(job.number, &error);
            runner.report_failure(runner.version(), &error);
        }
        Ok(new) => compare_attempts(runner, guard, (job, key), (old, new), (limit, budget))?,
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

fn compare_attempts(
    runner: &mut GuestRunner,
    guard: &Guard,
    (job, key): (&Job<'_>, &[u8]),
    (old, new): (Attempt, Attempt),
    (limit, budget): (Duration, Duration),
) -> Result<(), GuestError> {
    let both = old.outcome.as_ref().zip(new.outcome.as_ref());
    let is_same_work = !both.is_some_and(|(old, new)| old.differs_in_tables(new));
    let times = (job.page.is_none() && is_same_work).then_some([new.took, old.took]);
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
            let command = (job.number, job.command.name, key);
            let repeat =
                |instance: &mut Instance, _, budget| attempt(instance, job, budget).ok()?.1.outcome;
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
                record(guard, command, &mismatch);
            }
        }
    }
    Ok(())
}

/// Calls `run` on the new version's instance. `trade` swaps the serving instance's state into that
/// instance for the duration of the call. If the call times out despite a full time budget, it is
/// retried once, because a brief stall of the machine must not cause a rollback.
fn try_candidate<T>(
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

/// Runs a batch call on the new version, and compares its answers with the `old` version's.
///
/// # Errors
/// If the commands must run again one by one, because a failure of the candidate cannot be
/// attributed to one of them.
pub(super) fn follow(
    runner: &mut GuestRunner,
    guard: &Guard,
    call: &mut GuestCall<'_>,
    (old, took): (&[Answer<'_>], Duration),
    budget: Duration,
) -> Result<(), GuestError> {
    if !runner.has_candidate() || guard.has_overrun() {
        return Ok(());
    }
    let begun = Instant::now();
    let bytes = call_candidate(runner, call, budget)?;
    let count = u32::try_from(old.len()).unwrap_or(u32::MAX).max(1);
    let times = [begun.elapsed() / count, took / count];
    let new = answers(&bytes, old.len())?;
    let schemas = [runner.serving(), runner.version()];
    let [from, to] = schemas.map(|version| version.guest.descriptor().schema_writes);
    let budget = Budget::new(budget);
    let mut agreed = Vec::with_capacity(old.len());
    for (nth, (request, pair)) in call.requests.iter().zip(old.iter().zip(&new)).enumerate() {
        let converts =
            from != to && matches!(pair.1, Answer::Ok { effects, .. } if !effects.is_empty());
        match pair {
            (Answer::Deferred, _) => {}
            (_, Answer::Deferred) => {
                if call.mirror.is_whole() {
                    runner.version().set_typed(request.command);
                }
                return Err(rerun());
            }
            (old, new) if old == new && !converts => agreed.push(request.command),
            _ => examine(runner, guard, (call, nth), pair, &budget).ok_or_else(rerun)?,
        }
    }
    guard.agreed(agreed, Some(times));
    Ok(())
}

fn call_candidate(
    runner: &mut GuestRunner,
    call: &mut GuestCall<'_>,
    budget: Duration,
) -> Result<Vec<u8>, GuestError> {
    let (Ok((site, own, rows)), Some(first)) = (runner.both(), call.requests.first()) else {
        return Err(rerun());
    };
    let frames = call.mirror.frames();
    if frames.1 != call.requests.len() {
        return Err(rerun());
    }
    let repeat =
        |instance: &mut Instance| repeat_batch(instance, first, frames, call.is_shared, budget);
    if own.serves_any()
        && let Some(instance) = call.shared_instances.of(site.version, own, budget)
    {
        instance.state().set_quiet(true);
        let answered = repeat(instance);
        instance.state().set_quiet(false);
        return answered.inspect_err(|_| call.shared_instances.forget(site.version));
    }
    let answered = dry_run::with_rows(own, rows, |own, _| repeat(own));
    answered.inspect_err(|_| runner.stop())
}

/// Compares the old and the new version's answers to the `nth` command of a call. The answers may
/// be equivalent even if their bytes differ. Returns `None` if the comparison cannot be decided
/// within this call.
fn examine(
    runner: &mut GuestRunner,
    guard: &Guard,
    (call, nth): (&GuestCall<'_>, usize),
    (old, new): (&Answer<'_>, &Answer<'_>),
    budget: &Budget,
) -> Option<()> {
    let (first, request) = (call.requests.first()?, call.requests.get(nth)?);
    let version = Arc::clone(runner.version());
    let spec = version.command(request.command)?;
    let (_, candidate, serving) = runner.both().ok()?;
    candidate.state().allow(budget.left().unwrap_or_default());
    let new = Outcome::of_answer(candidate.state(), spec, request, new);
    let old = Outcome::of_answer(serving, spec, request, old);
    // Give the comparison access to the vnode's rows only if the guest call serves this vnode
    // alone. A call that several vnodes share cannot access the rows of each command's vnode.
    let mismatch = match compare_answers(old, new, (!call.is_shared).then_some(serving)) {
        Verdict::Unknown => return None,
        Verdict::Same => {
            guard.agreed([request.command], None);
            return Some(());
        }
        Verdict::Differs(mismatch) => mismatch,
    };
    let repeat = |instance: &mut Instance, new: bool, budget| {
        let frames = if new {
            call.mirror.frames()
        } else {
            (call.frames, call.requests.len())
        };
        let bytes = repeat_batch(instance, first, frames, call.is_shared, budget).ok()?;
        let answers = answers(&bytes, call.requests.len()).ok()?;
        let outcome = Outcome::of_answer(instance.state(), spec, request, answers.get(nth)?)?;
        Some(match call.is_shared {
            true => outcome,
            false => outcome.on_rows_of(instance.state()),
        })
    };
    let command = (request.command, &*spec.name, first_key(spec, request));
    judge(runner, guard, (command, &mismatch), budget, repeat).then_some(())
}

fn rerun() -> GuestError {
    GuestError::Contract("the old and new guest versions cannot be compared in a batch call".into())
}

/// A command's number, name and first key.
type Command<'a> = (u16, &'a str, &'a [u8]);

/// Decides whether a mismatch is a real difference between the versions or the guest's own
/// nondeterminism, and records it.
///
/// `run` repeats the command on a throw-away instance; its `bool` argument is true for the new
/// version. Returns false, and records nothing, if these reruns did not decide the cause within
/// `budget`.
fn judge(
    runner: &mut GuestRunner,
    guard: &Guard,
    (command, mismatch): (Command<'_>, &Mismatch),
    budget: &Budget,
    run: impl Fn(&mut Instance, bool, Duration) -> Option<Outcome>,
) -> bool {
    let (Mismatch { old, new }, number) = (mismatch, command.0);
    let cause = match guard.known(number) {
        (noise, _) if old.distance(new) <= noise => Some(Cause::Nondeterminism(noise)),
        (_, true) => Some(Cause::Versions),
        _ => diagnose((old, new), Outcome::distance, |one| {
            probe(runner, one, budget, &run)
        }),
    };
    match cause {
        Some(Cause::Versions) => record(guard, command, mismatch),
        Some(Cause::Nondeterminism(noise)) => {
            guard.tolerate(number, noise);
            if noise < Distance::Different {
                guard.agreed([number], None);
            }
        }
        None => return false,
    }
    true
}

fn probe(
    runner: &mut GuestRunner,
    probe: Probe,
    budget: &Budget,
    run: impl Fn(&mut Instance, bool, Duration) -> Option<Outcome>,
) -> Option<Outcome> {
    let version = Arc::clone(if probe.new {
        runner.version()
    } else {
        runner.serving()
    });
    let rows = runner.state()?;
    let mut instance = dry_run::start(rows, &version, probe.hash_seed, budget.left()?).ok()?;
    let mut once = || {
        dry_run::with_rows(&mut instance, rows, |instance, _| {
            run(instance, probe.new, budget.left()?)
        })
    };
    if probe.warm {
        once()?;
    }
    once()
}

/// Records that the two guest versions gave different results for a command. The mismatch counts as
/// a real difference, rather than as nondeterminism in the guest.
fn record(guard: &Guard, (number, name, key): Command<'_>, mismatch: &Mismatch) {
    guard.differed(number, mismatch.new.differences(&mismatch.old, name, key));
}
