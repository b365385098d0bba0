//! Runs the new version of a guarded rollout beside the one that serves a procedure.

use std::sync::Arc;

use vnode_wasm::app::Progress;

use super::driver::Procedure;

impl Procedure<'_> {
    /// Lets the new version take the same step, before any of the old version's calls is made. If
    /// they agree, the step gains the new version's additions. Once the rollout has settled, the
    /// new version's step is taken in any case.
    pub(super) async fn compare(&mut self, step: &mut Progress) {
        let Some((mut stepper, candidate)) = self.candidate.take() else {
            return;
        };
        let whole = match stepper.step(&self.log).await {
            Ok(whole) => whole,
            Err(error) => {
                self.calls.forbid_reuse();
                return candidate.failed(&error);
            }
        };
        let preferred = candidate.is_preferred().then(|| whole.clone());
        let new = candidate.comparable(whole, step);
        if new != *step {
            if !candidate.record_known(&self.log, step, &new) {
                let (log, judge) = (Arc::clone(&self.log), candidate.clone());
                let (old, new) = (step.clone(), new.clone());
                drop(
                    stepper
                        .on_own_thread(move || judge.diagnose(&log, &old, &new))
                        .await,
                );
            }
            // Nondeterminism ends the comparison, but must not drop the additions.
            let goes_on = candidate.is_settled() || candidate.is_noise(step, &new);
            if let Some(whole) = preferred.filter(|_| goes_on) {
                (*step, self.serving) = (whole, stepper);
                self.diverged = candidate.is_settled().then_some(candidate);
            }
            return;
        }
        if let Some(whole) = preferred {
            *step = whole;
            // An added field may be all that depends on the user (invariant 37).
            self.serving.share_usage(&stepper);
        }
        match step.is_waiting() {
            true => self.candidate = Some((stepper, candidate)),
            false => candidate.agreed(),
        }
    }

    /// Goes on with the new version after the old one has failed, if the rollout has settled.
    pub(super) fn replace_failed_version(&mut self) -> bool {
        let settled = self.candidate.take_if(|(_, one)| one.is_settled());
        let Some((stepper, _)) = settled else {
            return false;
        };
        self.serving = stepper;
        true
    }

    /// If the new version's steps are being taken, stops comparing and goes on with that version.
    pub(super) fn promote_candidate(&mut self) {
        if let Some((stepper, _)) = self.candidate.take_if(|(_, one)| one.is_preferred()) {
            self.serving = stepper;
        }
    }
}
