//! Runs many commands in one guest call: encodes queued commands as frames, and turns the guest's
//! answers into effects and replies.
//!
//! The vnode validates all answers, stages their effects, commits the effects together and then
//! sends the replies. Nothing is applied before the commit. If the call fails before that point,
//! the vnode can safely run all of its commands again.

use std::collections::VecDeque;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode_protocol::descriptor::CommandSpec;
use vnode_protocol::resp::wire::{self, ReplyError};
use vnode_ring::{PartitionId, Role};
use vnode_store::RowKey;
use vnode_wasm::{
    Answer, Effect, Effects, FrameHead, FrameWriter, GuestError, Refusal, Scope, VnodeState,
    sanitize_refusal,
};

use super::call::{Call, Part, scope};
use super::failure::Failure;
use super::request::{Replies, Request, Work};
use super::service::{CommandStats, Ended};
use super::strong::ReplyDeadline;
use super::touched::Conflict;
use super::{Guest, Ran, Vnode, fail, finish, seeds};

/// The maximum number of commands in one call through the batch interface.
pub(super) const BATCH_COMMANDS_MAX: usize = 128;
/// The size limit of one call through the batch interface, counting arguments and values. It is a
/// soft limit: commands are added until it is reached, so the last command may exceed it.
pub(super) const BATCH_BYTES_MAX: usize = 256 * 1024;

impl Vnode {
    /// Moves commands from the mailbox into `call`, after the commands of other vnodes, and writes
    /// their frames. Returns whether any command was moved.
    ///
    /// Stops at the size limits, at a command that needs the typed interface, and at a command
    /// whose keys conflict with an earlier write of this vnode.
    pub(super) fn fill(
        &mut self,
        call: &mut Call,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> bool {
        if let Guest::Running(instance) = &mut self.guest {
            instance.state().allow_values(budget);
        }
        call.open();
        call.touched.clear();
        let before = call.staged.len();
        let mut part = Part::default();
        while let Some(request) = mailbox.front_mut() {
            let first = call.staged.get(before);
            let full = call.staged.len() >= BATCH_COMMANDS_MAX
                || call.frames.bytes().len() + request.words.bytes() > BATCH_BYTES_MAX;
            let apart = first.is_some_and(|first| {
                let of = |request: &Request| (request.range, request.consistency, request.work);
                of(request) != of(first)
            });
            if !request.work.runs()
                || self.runs_typed(request)
                || first.is_some() && (full || apart)
            {
                break;
            }
            if let Err(earlier) = self.order.enter(request) {
                if let Some(request) = mailbox.pop_front() {
                    replies.postponed.push(request, earlier);
                }
                continue;
            }
            let placement = &self.service.placement;
            match call.touched.add(&self.guest_version, placement, request) {
                Conflict::None => {}
                Conflict::Replaced => part.replaces = true,
                Conflict::MustWait => break,
            }
            let Some(request) = mailbox.pop_front() else {
                break;
            };
            match self.write_frame(&mut call.frames, &request) {
                Ok(whole) => {
                    part.unread |= !whole;
                    if self.candidate.is_some() {
                        self.mirror(call, &request, budget);
                    }
                    call.staged.push_back(request);
                }
                // `write_frame` has removed its partial frame, so earlier frames are intact.
                Err(failure) => finish(&self.guest_version, replies, stats, request, Err(failure)),
            }
        }
        let (Some(first), Guest::Running(own)) = (call.staged.get(before), &mut self.guest) else {
            return false;
        };
        own.state().begin(scope(first));
        part.commands = call.staged.len() - before;
        call.parts.push_back(part);
        true
    }

    /// Writes a command's frame. Returns whether it includes every value that the command may need.
    fn write_frame(
        &mut self,
        frames: &mut FrameWriter,
        request: &Request,
    ) -> Result<bool, Failure> {
        let serving = self
            .candidate
            .as_ref()
            .map_or(&self.guest_version, |one| &one.reference);
        let (Some(spec), Some(command)) = (
            serving.command(request.command),
            serving.position(request.command),
        ) else {
            return Err(self.missing_command());
        };
        let Guest::Running(instance) = &mut self.guest else {
            return Err(Failure::Usage("vnode is down".into()));
        };
        write_frame(instance.state(), None, (spec, command), frames, request)
    }

    /// Handles a failed guest call: drops the instance and returns this vnode's commands for a
    /// retry. None of these commands was applied.
    pub(super) fn abort_call(
        &mut self,
        call: &mut Call,
        error: &GuestError,
        budget: Duration,
    ) -> Ran {
        call.shared_instances.forget(self.serving());
        self.drop_instance(error, budget);
        self.retry_one_by_one(call, error)
    }

    /// Stops the guest instance, and returns this vnode's commands from the guest call. The caller
    /// must run them one by one on a new instance.
    pub(super) fn retry_one_by_one(&mut self, call: &mut Call, error: &GuestError) -> Ran {
        self.stop_instance();
        let requests = std::mem::take(&mut call.requests);
        match error {
            GuestError::Deadline => Ran::Overran(requests),
            _ => Ran::Left(requests),
        }
    }

    /// Applies the guest's answers to this vnode's commands: stages all their effects, commits
    /// once, and then replies. These commands must be at the front of `call`.
    pub(super) fn settle(
        &mut self,
        call: &mut Call,
        answers: &[Answer<'_>],
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Ran {
        let part = call.next_part();
        debug_assert_eq!(
            answers.len(),
            call.requests.len(),
            "expected one answer per command"
        );
        let answered = match self.stage(call, part, answers, budget) {
            Ok(answered) => answered,
            Err(error) => return self.abort_call(call, &error, budget),
        };
        let Guest::Running(instance) = &mut self.guest else {
            return Ran::All;
        };
        let committed = instance
            .state()
            .commit()
            .map_err(|error| Failure::of_store(&error, self.partition));
        // A command may have read the writes of earlier commits. Its reply therefore also waits
        // until the vnode's last commit is durable.
        let seen = instance.state().replica().last_commit();
        let rest = call.requests.split_off(answered);
        let last = call.requests.last().filter(|_| self.strong.is_some());
        let reply_deadline = last.map(|last| ReplyDeadline::of(last, replies));
        let mut written = match (call.requests.first(), &committed) {
            (Some(first), Ok(Some(commit))) if first.replicates() => {
                let first = (first.range, first.consistency, first.arrived);
                Some(self.written(first, *commit))
            }
            _ => None,
        };
        let now = Instant::now();
        let mut undone = false;
        for ((nth, request), answer) in call.requests.drain(..).enumerate().zip(answers) {
            let stats = stats.get(usize::from(request.command));
            let took = now.saturating_duration_since(request.arrived);
            let refused = call.refused.pop_front_if(|(place, _)| *place == nth);
            let writes = matches!(answer, Answer::Ok { effects, .. } if !effects.is_empty());
            undone |= writes && (refused.is_some() || committed.is_err());
            let ended = match (refused, answer, &committed) {
                (Some((_, failure)), _, _) => {
                    fail(&self.guest_version, replies, request, &failure);
                    failure.ended()
                }
                (None, Answer::Error { code, message }, _) => {
                    let failure = refusal(code, message);
                    fail(&self.guest_version, replies, request, &failure);
                    Ended::Error
                }
                (None, _, Err(failure)) if writes => {
                    fail(&self.guest_version, replies, request, failure);
                    Ended::Error
                }
                (None, Answer::Ok { reply, .. }, committed) => {
                    let after = if writes {
                        committed.as_ref().ok().copied().flatten()
                    } else {
                        None
                    };
                    match &mut written {
                        Some(written) if after.is_some() => {
                            written.arrived = written.arrived.max(request.arrived);
                            written.replies.add(request.reply_to, reply);
                        }
                        _ => {
                            replies
                                .push(request.reply_to, after, |out| out.extend_from_slice(reply));
                            replies.rest_on(seen);
                        }
                    }
                    Ended::Ok
                }
                (None, Answer::Deferred, _) => Ended::Ok,
            };
            if let Some(stats) = stats {
                stats.count(ended, took);
            }
        }
        if let Some(written) = written {
            replies.push_written(written);
        }
        if let Some(reply_deadline) = reply_deadline {
            self.hold(reply_deadline, replies);
        }
        if undone {
            // The instance may have cached a write that was not applied.
            self.stop_instance();
        }
        self.defer(rest, mailbox, part.unread);
        Ran::All
    }

    /// Stages the effects of the guest's answers, skipping answers that the host refuses. Stops at
    /// the first command that the guest deferred to the typed interface. Returns the number of
    /// commands before that point.
    fn stage(
        &mut self,
        call: &mut Call,
        part: Part,
        answers: &[Answer<'_>],
        budget: Duration,
    ) -> Result<usize, GuestError> {
        let Guest::Running(instance) = &mut self.guest else {
            return Err(GuestError::Contract("vnode is down".into()));
        };
        let reply_limits = self.guest_version.guest.reply_limits();
        let state = instance.state();
        // Grants a fresh time budget for converting values, because the guest call and the shadow
        // run may have used up the original budget.
        state.allow_values(budget);
        call.refused.clear();
        for ((nth, request), answer) in call.requests.iter().enumerate().zip(answers) {
            let refused = match answer {
                Answer::Deferred => return Ok(nth),
                Answer::Error { .. } => None,
                Answer::Ok { effects, reply } => match wire::check(reply, &reply_limits) {
                    Err(ReplyError::TooLong { max, .. }) => Some(Failure::TooBig(format!(
                        "the reply is larger than {max} bytes (reply_bytes_max)"
                    ))),
                    Err(error) => Some(Failure::Trap {
                        partition: self.partition,
                        why: format!("guest broke the contract: {error}"),
                    }),
                    Ok(()) if effects.is_empty() => None,
                    Ok(()) => {
                        let spec = self.guest_version.command(request.command);
                        state.set_scope(Scope {
                            range: request.range,
                            writes: spec.is_some_and(|spec| spec.writes()),
                            now_ms: request.now_ms,
                            seed: request.id,
                        });
                        let replaces = part.replaces;
                        stage_effects(state, (spec, request), *effects, replaces, self.partition)?
                    }
                },
            };
            if let Some(failure) = refused {
                call.refused.push_back((nth, failure));
            }
        }
        Ok(call.requests.len())
    }

    /// Puts commands back at the front of the mailbox, after the guest has deferred the first of
    /// them to the typed interface. Also stops the instance, which may have run the later commands
    /// and cached their unapplied effects.
    fn defer(
        &mut self,
        mut rest: Vec<Box<Request>>,
        mailbox: &mut VecDeque<Box<Request>>,
        unread: bool,
    ) {
        let Some(first) = rest.first_mut() else {
            return;
        };
        first.alone = true;
        if self.has_read_quorum(first) {
            // The quorum read is repeated: it covered only the command's keys, but a typed command
            // may read any row of its tag.
            first.work = Work::Look;
        }
        if !unread {
            self.serving().set_typed(first.command);
        }
        for request in rest.into_iter().rev() {
            mailbox.push_front(request);
        }
        self.stop_instance();
    }
}

/// Writes a command's frame with the values of its keys. `command` is its position in the guest's
/// descriptor. Returns whether the frame includes every value that the command may need.
///
/// If `reader` is set, its guest decodes the values instead of the guest of `state`.
pub(super) fn write_frame(
    state: &mut VnodeState,
    mut reader: Option<&mut VnodeState>,
    (spec, command): (&CommandSpec, u16),
    frames: &mut FrameWriter,
    request: &Request,
) -> Result<bool, Failure> {
    state.set_time(request.now_ms);
    let mut whole = true;
    let start = frames.bytes().len();
    frames.command(
        FrameHead {
            now_ms: request.now_ms,
            seed: seeds::of(request),
            request_id: request.id,
            partition: state.partition(),
            fallback: request.role == Role::Fallback,
            command,
        },
        request.words.args(),
    );
    let words = request.words.len();
    frames.values(spec.key_positions(words).count());
    let values = frames.bytes().len();
    for (nth, position) in spec.key_positions(words).enumerate() {
        let too_much = frames.bytes().len() - values > BATCH_BYTES_MAX;
        if spec.blind || too_much {
            frames.unsent();
            whole &= !too_much;
            continue;
        }
        let key = request.words.get(position);
        let hash = request.hash_of(nth, key, state.placement());
        let before = frames.bytes().len();
        let read = frames.value(|out| match &mut reader {
            None => state.read_committed(hash, key, out),
            Some(reader) => reader.read_from(state, RowKey { hash, key }, out),
        });
        match read {
            Ok(()) => {}
            // An unreadable value must not fail a command that only overwrites it.
            Err(Refusal::Join(_) | Refusal::Schema { .. } | Refusal::Migrate { .. }) => {
                frames.truncate(before);
                frames.unsent();
                whole = false;
            }
            Err(refusal) => {
                frames.truncate(start);
                return Err(refusal.into());
            }
        }
    }
    Ok(whole)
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
            let why = "guest broke the contract: write to a key that the command does not declare";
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
    let mut last: SmallVec<[_; 2]> = effects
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
                // Reported as a store failure, like a failed commit, so that the command is retried
                // on another replica.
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

fn refusal(code: &[u8], message: &[u8]) -> Failure {
    let (code, message) = sanitize_refusal(
        &String::from_utf8_lossy(code),
        &String::from_utf8_lossy(message),
    );
    Failure::Refused { code, message }
}
