//! Compares the versions of a guarded rollout on a batch call.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_wasm::{Answer, Budget, GuestError, Instance, answers};

use super::compare::{Verdict, compare_answers, repeat_batch};
use super::diagnosis::judge;
use crate::dry_run;
use crate::frames::GuestCall;
use crate::guard::Guard;
use crate::outcome::{Outcome, Sample, first_key};
use crate::runner::GuestRunner;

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
    let words = &request.words;
    let sample = Sample {
        name: &spec.name,
        key: first_key(spec, request),
        args: (1..words.len()).map(|at| words.get(at)).collect(),
        is_sensitive: guard.sensitive().has(&spec.name),
    };
    let command = (request.command, &sample);
    judge(runner, guard, (command, &mismatch), budget, repeat).then_some(())
}

fn rerun() -> GuestError {
    GuestError::Contract("the old and new guest versions cannot be compared in a batch call".into())
}
