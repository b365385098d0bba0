//! Turns the guest's answers to one vnode's commands into writes and replies.

use std::collections::VecDeque;
use std::time::Duration;

use smallvec::SmallVec;
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::wire::{self, ReplyError};
use vnode_ring::PartitionId;
use vnode_store::RowKey;
use vnode_wasm::{
    Answer, Effect, Effects, GuestError, ReadableSecrets, Refusal, Scope, VnodeState,
};

use super::{Call, Part};
use crate::commit::{Finished, Outbox};
use crate::failure::Failure;
use crate::request::Request;
use crate::runner::GuestRunner;

/// The outcome of one vnode's commands in a batch call.
pub(crate) enum Settled {
    /// Every command has been answered or put back in the mailbox.
    All,
    /// The guest has declined to run a command in the batch. That command is back at the head of
    /// the mailbox.
    Deferred,
    /// The guest's answers could not be staged, for example because converting their values ran out
    /// of time. None of these commands was applied, and each must run again alone.
    Failed(Vec<Box<Request>>, GuestError),
}

impl Call {
    /// Applies the guest's answers for the next vnode in this call: stages the effects of all its
    /// commands, commits once, and then replies.
    pub(crate) fn settle(
        &mut self,
        runner: &mut GuestRunner,
        answers: &[Answer<'_>],
        mailbox: &mut VecDeque<Box<Request>>,
        out: &mut Outbox<'_>,
        budget: Duration,
    ) -> Settled {
        let part = self.next_part();
        debug_assert_eq!(
            answers.len(),
            self.requests.len(),
            "expected one answer per command"
        );
        let answered = match self.stage(runner, part, answers, budget) {
            Ok(answered) => answered,
            Err(error) => {
                self.abort(runner, &error, budget);
                return Settled::Failed(std::mem::take(&mut self.requests), error);
            }
        };
        let committed = runner.commit();
        // Treat the guest instance as stale if some writes were not applied, because the guest may
        // have cached them.
        let mut is_stale = committed.is_err() || answered < answers.len();
        self.requests
            .drain(answered..)
            .rev()
            .for_each(|request| mailbox.push_front(request));
        let secrets = &runner.version().guest.secrets().clone();
        let requests = self.requests.drain(..).enumerate().zip(answers);
        let finished = requests.map(|((nth, request), answer)| {
            let writes = matches!(answer, Answer::Ok { effects, .. } if !effects.is_empty());
            let result = match (
                self.refused.pop_front_if(|(place, _)| *place == nth),
                answer,
            ) {
                (Some((_, failure)), _) => Err(failure),
                (None, Answer::Ok { reply, .. }) => Ok(*reply),
                (None, Answer::Error { code, message }) => Err(refusal(secrets, code, message)),
                (None, Answer::Deferred) => Err(Failure::Draining),
            };
            is_stale |= writes && result.is_err();
            let wrote = writes && result.is_ok();
            Finished::new(request, result, wrote)
        });
        out.conclude(runner, committed, finished);
        if is_stale {
            runner.stop();
        }
        let (Some(Answer::Deferred), Some(first)) = (answers.get(answered), mailbox.front_mut())
        else {
            return Settled::All;
        };
        first.alone = true;
        if !part.unread {
            runner.serving().set_typed(first.command);
        }
        Settled::Deferred
    }

    /// Stages the changes that the guest returned for each command, skipping answers that the host
    /// refuses. Stops at the first command that must run again. Returns the number of commands
    /// before that one.
    fn stage(
        &mut self,
        runner: &mut GuestRunner,
        part: Part,
        answers: &[Answer<'_>],
        budget: Duration,
    ) -> Result<usize, GuestError> {
        let Some((site, instance)) = runner.running() else {
            return Err(GuestError::Contract("vnode is down".into()));
        };
        let (reply_limits, state) = (site.version.guest.reply_limits(), instance.state());
        // Grants a fresh time budget for converting values, because the guest call and the shadow
        // run may have used up the original budget.
        state.allow_values(budget);
        self.refused.clear();
        for ((nth, request), answer) in self.requests.iter().enumerate().zip(answers) {
            let refused = match answer {
                Answer::Deferred => return Ok(nth),
                Answer::Error { .. } => None,
                Answer::Ok { effects, reply } => match wire::check(reply, &reply_limits) {
                    Err(ReplyError::TooLong { max, .. }) => Some(Failure::TooBig(format!(
                        "the reply is larger than {max} bytes (reply_bytes_max)"
                    ))),
                    Err(error) => Some(Failure::Trap {
                        partition: site.partition,
                        why: format!("the guest violated the host interface contract: {error}"),
                    }),
                    Ok(()) if effects.is_empty() => None,
                    Ok(()) => {
                        let spec = site.version.command(request.command);
                        state.set_scope(Scope {
                            range: request.range,
                            writes: spec.is_some_and(|spec| spec.writes()),
                            now_ms: request.now_ms,
                            seed: request.id,
                        });
                        let replaces = part.replaces;
                        stage_effects(state, (spec, request), *effects, replaces, site.partition)?
                    }
                },
            };
            if let Some(failure) = refused {
                let is_unstored = matches!(failure, Failure::Store { .. }) && request.replicates();
                self.refused.push_back((nth, failure));
                if is_unstored && part.replaces {
                    // Stage no more commands. The local store refused this write, so another
                    // replica will run it, and later writes to the same key must wait for that.
                    return Ok(nth + 1);
                }
            }
        }
        Ok(self.requests.len())
    }
}

/// Validates and stages the effects of one answer; the last effect on each key wins. On a failure,
/// no effect is staged.
///
/// If `replaces` is set, earlier commands in the call may have staged writes to the same rows.
/// Those writes are unstaged, because a write batch may not contain a row twice.
///
/// # Errors
/// If converting the values to their schema runs out of time.
fn stage_effects(
    state: &mut VnodeState,
    (spec, request): (Option<&CommandSpec>, &Request),
    effects: Effects<'_>,
    replaces: bool,
    partition: PartitionId,
) -> Result<Option<Failure>, GuestError> {
    let words = request.words.len();
    let key_of = |effect: &Effect<'_>| {
        let position = spec?.key_positions(words).nth(effect.key)?;
        Some(request.words.get(position))
    };
    for effect in effects {
        let Some(key) = key_of(&effect) else {
            let why =
                "guest broke the contract: it wrote to a key that the command does not declare";
            return Ok(Some(Failure::Trap {
                partition,
                why: why.into(),
            }));
        };
        let hash = request.hash_of(effect.key, key, state.placement());
        if let Err(refusal) = state.check_write(hash, key, effect.value) {
            return Ok(Some(refusal.into()));
        }
    }
    let mut last: SmallVec<_, 2> = effects
        .with_lifetimes()
        .filter_map(|(effect, lifetime)| Some((key_of(&effect)?, effect, lifetime)))
        .collect();
    if last.len() > 1 {
        // The sort is stable, so after reversing, `dedup` keeps the last effect on each key.
        last.sort_by_key(|(key, ..)| *key);
        last.reverse();
        last.dedup_by_key(|(key, ..)| *key);
    }
    let before = state.staged();
    for (key, effect, lifetime) in &last {
        let hash = request.hash_of(effect.key, key, state.placement());
        if let Err(refusal) = state.stage_for(RowKey { hash, key }, effect.value, *lifetime) {
            state.unstage(before);
            return match refusal {
                _ if refusal.is_overrun() => Err(GuestError::Deadline),
                // Report a store failure, as for a failed commit, so that the command is retried on
                // another replica.
                Refusal::Store(error) => Ok(Some(Failure::of_store(&error, partition))),
                refusal => Ok(Some(refusal.into())),
            };
        }
    }
    if replaces {
        let mut before = before;
        for (key, effect, _) in last {
            let hash = request.hash_of(effect.key, key, state.placement());
            before = state.forget_staged(RowKey { hash, key }, before);
        }
    }
    Ok(None)
}

fn refusal(secrets: &ReadableSecrets, code: &[u8], message: &[u8]) -> Failure {
    let (code, message) = secrets.refusal(
        &String::from_utf8_lossy(code),
        &String::from_utf8_lossy(message),
    );
    Failure::Refused { code, message }
}
