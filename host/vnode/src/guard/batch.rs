//! Guards a call through the batch interface: the new guest version (the *candidate*) runs the same
//! commands as the old version, and their answers are compared before any is applied.
//!
//! A failure of the candidate cannot be attributed to one command, so the commands then run again
//! one by one.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_ring::rollout::guard::Distance;
use vnode_wasm::{Answer, FrameWriter, GuestError, Instance, answers};

use super::Guard;
use super::candidate::Mismatch;
use crate::batch::write_frame;
use crate::call::{Call, scope};
use crate::outcome::Outcome;
use crate::request::Request;
use crate::{Guest, Vnode};

impl Vnode {
    /// Encodes a command for the new guest version, with its values in the form that this version
    /// reads.
    pub(crate) fn mirror(&mut self, call: &mut Call, request: &Request, budget: Duration) {
        let version = &self.guest_version;
        if let (Some(candidate), Guest::Running(serving)) = (&mut self.candidate, &mut self.guest)
            && let Some(candidate) = candidate.running()
            && let Some(command) = version
                .command(request.command)
                .zip(version.position(request.command))
        {
            candidate.state().allow_values(budget);
            let (frames, reader) = (&mut call.mirror.frames, Some(candidate.state()));
            let whole = write_frame(serving.state(), reader, command, frames, request);
            call.mirror.unread |= !whole.as_ref().is_ok_and(|whole| *whole);
            call.mirror.commands += usize::from(whole.is_ok());
        }
    }

    /// Runs a guest call on the new version, and compares its answers with the `old` version's.
    /// `took` is the old version's run time.
    ///
    /// # Errors
    /// If the commands must run again one by one.
    pub(crate) fn guard_batch(
        &mut self,
        call: &mut Call,
        old: &[Answer<'_>],
        took: Duration,
        budget: Duration,
    ) -> Result<(), GuestError> {
        let guard = self.guard.as_ref().filter(|_| self.candidate.is_some());
        let Some(guard) = guard.filter(|guard| !guard.has_overrun()).cloned() else {
            return Ok(());
        };
        let begun = Instant::now();
        let bytes = self.call_candidate(call, budget)?;
        let count = u32::try_from(old.len()).unwrap_or(u32::MAX).max(1);
        let times = [begun.elapsed() / count, took / count];
        let new = answers(&bytes, old.len())?;
        let schemas = [self.serving(), &self.guest_version];
        let [from, to] = schemas.map(|version| version.guest.descriptor().schema_writes);
        let until = Instant::now() + budget;
        let mut agreed = std::mem::take(&mut call.mirror.agreed);
        agreed.clear();
        for (nth, (request, pair)) in call.staged.iter().zip(old.iter().zip(&new)).enumerate() {
            let converts =
                from != to && matches!(pair.1, Answer::Ok { effects, .. } if !effects.is_empty());
            match pair {
                (Answer::Deferred, _) => {}
                (_, Answer::Deferred) => {
                    if !call.mirror.unread {
                        self.guest_version.set_typed(request.command);
                    }
                    return Err(rerun());
                }
                (old, new) if old == new && !converts => agreed.push(request.command),
                _ => self.compare_answers(&guard, (call, nth), pair, until)?,
            }
        }
        guard.agreed(agreed.iter().copied(), Some(times));
        call.mirror.agreed = agreed;
        Ok(())
    }

    /// Runs the commands encoded in `call.mirror` on the new guest version, and returns its
    /// answers.
    fn call_candidate(&mut self, call: &mut Call, budget: Duration) -> Result<Vec<u8>, GuestError> {
        let own = self.candidate.as_mut().and_then(|one| one.running());
        let (Some(own), Some(first)) = (own, call.staged.front()) else {
            return Err(rerun());
        };
        if call.mirror.commands != call.staged.len() {
            return Err(rerun());
        }
        let (frames, shared) = (
            (call.mirror.frames.bytes(), call.staged.len()),
            call.parts.len() > 1,
        );
        if own.serves_any()
            && let Some(instance) = call.shared_instances.of(&self.guest_version, own, budget)
        {
            instance.state().set_quiet(true);
            let answered = answer(instance, first, frames, shared, budget);
            instance.state().set_quiet(false);
            if answered.is_err() {
                call.shared_instances.forget(&self.guest_version);
            }
            return answered;
        }
        let Guest::Running(serving) = &mut self.guest else {
            return Err(rerun());
        };
        own.state().trade_rows(serving.state());
        let answered = answer(own, first, frames, shared, budget);
        own.state().trade_rows(serving.state());
        answered.inspect_err(|_| self.stop_instance())
    }

    /// Compares the old and the new version's answers to the `nth` command of a guest call. Answers
    /// can be equivalent even if their bytes differ.
    fn compare_answers(
        &mut self,
        guard: &Guard,
        (call, nth): (&Call, usize),
        (old, new): (&Answer<'_>, &Answer<'_>),
        until: Instant,
    ) -> Result<(), GuestError> {
        let (first, request) = call
            .staged
            .front()
            .zip(call.staged.get(nth))
            .ok_or_else(rerun)?;
        let version = Arc::clone(&self.guest_version);
        let spec = version.command(request.command).ok_or_else(rerun)?;
        let candidate = self.candidate.as_mut().and_then(|one| one.running());
        let (Some(candidate), Guest::Running(serving)) = (candidate, &mut self.guest) else {
            return Err(rerun());
        };
        candidate
            .state()
            .allow(until.saturating_duration_since(Instant::now()));
        let old = Outcome::of_answer(serving.state(), spec, request, old);
        let new = Outcome::of_answer(candidate.state(), spec, request, new);
        let (mut old, mut new) = old.zip(new).ok_or_else(rerun)?;
        let shared = call.parts.len() > 1;
        if old.effects.keys().ne(new.effects.keys()) || old.lifetimes != new.lifetimes {
            // Normalizing the outcomes looks up absent keys and deadlines in the rows of the
            // command's own vnode. A call that several vnodes share cannot do that, so its commands
            // are rerun one by one.
            if shared {
                return Err(rerun());
            }
            (old, new) = (
                old.on_rows_of(serving.state()),
                new.on_rows_of(serving.state()),
            );
        }
        if old.distance(&new) == Distance::Same {
            guard.agreed([request.command], None);
            return Ok(());
        }
        let key = spec.key_positions(request.words.len()).next();
        let mismatch = Mismatch {
            command: request.command,
            name: &spec.name,
            key: key.map_or(&[], |at| request.words.get(at)),
            old,
            new,
        };
        let repeat = |instance: &mut Instance, new: bool, budget| {
            let frames: &FrameWriter = if new {
                &call.mirror.frames
            } else {
                &call.frames
            };
            let frames = (frames.bytes(), call.staged.len());
            let bytes = answer(instance, first, frames, shared, budget).ok()?;
            let answers = answers(&bytes, call.staged.len()).ok()?;
            let outcome = Outcome::of_answer(instance.state(), spec, request, answers.get(nth)?)?;
            Some(if shared {
                outcome
            } else {
                outcome.on_rows_of(instance.state())
            })
        };
        match self.judge(guard, &mismatch, until, repeat) {
            true => Ok(()),
            false => Err(rerun()),
        }
    }
}

/// Runs encoded commands on `instance`, with the same clock and random seed that the serving
/// instance had.
fn answer(
    instance: &mut Instance,
    first: &Request,
    frames: (&[u8], usize),
    shared: bool,
    budget: Duration,
) -> Result<Vec<u8>, GuestError> {
    instance.state().allow(budget);
    instance.state().begin(scope(first));
    instance.state().set_shared(shared);
    let answered = instance.handle_batch(frames, budget);
    instance.state().set_shared(false);
    answered
}

fn rerun() -> GuestError {
    GuestError::Contract("the guest versions cannot be compared in a batch".into())
}
