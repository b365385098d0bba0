//! The new guest version's instance during a guarded rollout, and the temporary instances that
//! determine why the two versions gave different results.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::rollout::guard::{Cause, Distance, Probe, diagnose};
use vnode_wasm::{GuestError, Instance, VnodeState};

use super::{Guard, GuardState, Role};
use crate::guest_version::GuestVersion;
use crate::outcome::Outcome;
use crate::{Guest, Vnode};

/// The new guest version's instance on a vnode where the old version still serves. Both instances
/// start and stop together, so that their memory contents match if their code is identical.
pub(crate) struct Candidate {
    /// The old version.
    pub(crate) reference: Arc<GuestVersion>,
    /// A dry-run instance of the new version; an error if it did not start.
    pub(super) instance: Option<Result<Instance, GuestError>>,
}

/// The old and the new version's results for one command, when they differ.
pub(super) struct Mismatch<'a> {
    pub(super) command: u16,
    pub(super) name: &'a str,
    pub(super) key: &'a [u8],
    pub(super) old: Outcome,
    pub(super) new: Outcome,
}

impl Candidate {
    pub(crate) fn beside(reference: Arc<GuestVersion>) -> Candidate {
        Candidate {
            reference,
            instance: None,
        }
    }

    pub(crate) fn running(&mut self) -> Option<&mut Instance> {
        self.instance.as_mut()?.as_mut().ok()
    }

    pub(crate) fn stop(&mut self) {
        self.instance = None;
    }

    /// Whether the new version's instance can share a guest call with other vnodes.
    pub(crate) fn serves_any(&self) -> bool {
        matches!(&self.instance, Some(Ok(instance)) if instance.serves_any())
    }
}

impl Vnode {
    /// The guest version whose instance owns the vnode's rows: the old version while a guard
    /// compares versions, and otherwise the assigned version.
    pub(crate) fn serving(&self) -> &Arc<GuestVersion> {
        let candidate = self.candidate.as_ref();
        candidate.map_or(&self.guest_version, |candidate| &candidate.reference)
    }

    /// The vnode's current guard state.
    pub fn guard_state(&self) -> GuardState {
        let guard = self.guard.as_ref()?;
        Some((guard.rollout, self.candidate.is_some()))
    }

    /// Whether the rollout guard requires this command to run through the typed interface.
    pub(crate) fn guard_needs_typed(&self, command: u16) -> bool {
        self.guard.as_ref().is_some_and(|guard| {
            let runs = self.candidate.as_ref().is_none_or(|candidate| {
                matches!(
                    (&self.guest, &candidate.instance),
                    (Guest::Running(_), Some(Ok(_)))
                )
            });
            !runs || guard.role(command) != Role::Compared || self.serving().is_typed(command)
        })
    }

    /// Restarts the new version's instance, if the vnode is comparing versions under a guard.
    pub(crate) fn start_candidate(&mut self) -> Result<(), GuestError> {
        let Some(mut candidate) = self.candidate.take() else {
            return Ok(());
        };
        let (version, budget) = (Arc::clone(&self.guest_version), self.budget());
        candidate.instance = self.state().map(|rows| dry_run(rows, &version, 0, budget));
        let failure = candidate
            .instance
            .as_ref()
            .and_then(|one| one.as_ref().err());
        let started = failure.cloned().map_or(Ok(()), Err);
        self.candidate = Some(candidate);
        started
    }

    /// Decides whether a mismatch is a real difference between the versions or the guest's own
    /// nondeterminism, and records it.
    ///
    /// `run` repeats the command on a throw-away instance; its `bool` argument is true for the new
    /// version. Returns false, and records nothing, if these reruns did not decide the cause before
    /// `until`.
    pub(super) fn judge(
        &mut self,
        guard: &Guard,
        mismatch: &Mismatch<'_>,
        until: Instant,
        run: impl Fn(&mut Instance, bool, Duration) -> Option<Outcome>,
    ) -> bool {
        let Mismatch {
            command, old, new, ..
        } = mismatch;
        let cause = match guard.known(*command) {
            (noise, _) if old.distance(new) <= noise => Some(Cause::Nondeterminism(noise)),
            (_, true) => Some(Cause::Versions),
            _ => diagnose((old, new), Outcome::distance, |probe| {
                self.probe(probe, until, &run)
            }),
        };
        match cause {
            Some(Cause::Versions) => mismatch.record(guard),
            Some(Cause::Nondeterminism(noise)) => {
                guard.tolerate(*command, noise);
                if noise < Distance::Different {
                    guard.agreed([*command], None);
                }
            }
            None => return false,
        }
        true
    }

    fn probe(
        &mut self,
        probe: Probe,
        until: Instant,
        run: impl Fn(&mut Instance, bool, Duration) -> Option<Outcome>,
    ) -> Option<Outcome> {
        let left = || until.checked_duration_since(Instant::now());
        let version = Arc::clone(match probe.new {
            true => &self.guest_version,
            false => self.serving(),
        });
        let rows = self.state()?;
        let mut instance = dry_run(rows, &version, probe.hash_seed, left()?).ok()?;
        let mut once = || {
            let budget = left()?;
            instance.state().trade_rows(rows);
            let outcome = run(&mut instance, probe.new, budget);
            instance.state().trade_rows(rows);
            outcome
        };
        if probe.warm {
            once()?;
        }
        once()
    }
}

impl Mismatch<'_> {
    /// Records the mismatch as a difference between the versions.
    pub(super) fn record(&self, guard: &Guard) {
        let differences = self.new.differences_at(&self.old, self.name, self.key);
        guard.differed(self.command, differences);
    }
}

/// Starts a guest instance whose writes are discarded. While its `init` runs, the instance borrows
/// the vnode's rows from `rows`.
fn dry_run(
    rows: &mut VnodeState,
    version: &GuestVersion,
    hash_seed: u64,
    budget: Duration,
) -> Result<Instance, GuestError> {
    let state = rows.dry_run(Arc::clone(&version.guest));
    let mut state = state.map_err(|error| GuestError::Contract(error.to_string()))?;
    state.set_hash_seed(hash_seed);
    state.trade_rows(rows);
    let mut started = Instance::start_within(state, budget);
    match &mut started {
        Ok(instance) => instance.state().trade_rows(rows),
        Err(failed) => failed.0.trade_rows(rows),
    }
    started.map_err(|failed| failed.1)
}
