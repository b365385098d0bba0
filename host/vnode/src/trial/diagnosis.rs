//! Tells a difference between the versions of a guarded rollout from nondeterminism.

use std::sync::Arc;
use std::time::Duration;

use vnode_ring::rollout::guard::{Cause, Distance, Probe, diagnose};
use vnode_wasm::{Budget, Instance};

use super::compare::Mismatch;
use crate::dry_run;
use crate::guard::Guard;
use crate::outcome::{Outcome, Sample};
use crate::runner::GuestRunner;

/// A command's number, and the call that differed.
type Command<'a> = (u16, &'a Sample<'a>);

/// Decides whether a mismatch is a real difference between the versions or the guest's own
/// nondeterminism, and records it.
///
/// `run` repeats the command on a throw-away instance; its `bool` argument is true for the new
/// version. Returns false, and records nothing, if these reruns did not decide the cause within
/// `budget`.
pub(super) fn judge(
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
        Some(Cause::Versions) => record(runner, guard, command, mismatch),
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
pub(super) fn record(
    runner: &GuestRunner,
    guard: &Guard,
    (number, sample): Command<'_>,
    mismatch: &Mismatch,
) {
    let (outcomes, service) = (
        [&mismatch.old, &mismatch.new],
        &runner.service().placement.service,
    );
    let (differences, example) = sample.describe(outcomes, service, guard.sensitive());
    guard.differed(number, differences, example);
}
