//! Runs many commands in one guest call: encodes queued commands as frames, and turns the guest's
//! answers into effects and replies.
//!
//! The vnode validates all answers, stages their effects, commits the effects together and then
//! sends the replies. Nothing is applied before the commit. If the call fails before that point,
//! the vnode can safely run all of its commands again.

mod costs;
mod settle;

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;
use vnode_wasm::{FrameWriter, GuestError};

use self::costs::Costs;
pub(crate) use self::settle::Settled;
use crate::commit::Outbox;
use crate::failure::Failure;
use crate::frames::{BATCH_BYTES_MAX, GuestCall, Mirror, scope, write_frame};
use crate::guest_version::GuestVersion;
use crate::request::Request;
use crate::runner::GuestRunner;
use crate::shared_instances::{SharedInstances, is};
use crate::touched::{Conflict, Touched};
use crate::turn::Turn;

/// The maximum number of commands in one call through the batch interface.
const BATCH_COMMANDS_MAX: usize = 128;
/// After a shared guest call times out, the vnodes that run the same guest version stop sharing
/// calls for this long.
const UNSHARED_FOR: Duration = Duration::from_secs(1);

/// A call that was interrupted is assumed to have needed this many times its budget.
const OVERRUN_FACTOR: u32 = 8;

/// The commands of the guest call in progress, and reusable buffers. Each thread that runs vnodes
/// uses one `Call` for all of them.
#[derive(Default)]
pub struct Call {
    frames: FrameWriter,
    /// The commands of this call, encoded again for the new guest version during a guarded rollout.
    mirror: Mirror,
    /// The commands encoded in `frames`.
    staged: VecDeque<Box<Request>>,
    /// Divides `staged` by vnode: one entry for each vnode's commands, in the same order as
    /// `staged`.
    parts: VecDeque<Part>,
    costs: Costs,
    touched: Touched,
    shared_instances: SharedInstances,
    /// Guest versions whose vnodes must not share guest calls, each with the time at which that ban
    /// ends.
    unshared: Vec<(Weak<GuestVersion>, Instant)>,
    /// The commands of the vnode whose answers from the guest are currently being applied.
    requests: Vec<Box<Request>>,
    /// The answers that the host refused, by index in `requests`.
    refused: VecDeque<(usize, Failure)>,
    turn: Turn,
}

/// The portion of a guest call that belongs to one vnode.
#[derive(Clone, Copy, Default)]
struct Part {
    commands: usize,
    /// Whether a command overwrites a key that an earlier command in the call wrote.
    replaces: bool,
    /// Whether a key's value was left out of the batch call's input. If the guest then asks to
    /// rerun a command through the typed interface, the missing value may be the only reason. The
    /// command is therefore not recorded as always needing that interface.
    unread: bool,
}

impl Call {
    /// Whether there is no room for another vnode's commands.
    pub fn is_full(&self) -> bool {
        self.staged.len() >= BATCH_COMMANDS_MAX
            || self.frames.bytes().len() > BATCH_BYTES_MAX
            || self.costs.is_full()
    }

    pub(crate) fn turn(&mut self) -> &mut Turn {
        &mut self.turn
    }

    /// The number of commands in the call.
    pub(crate) fn commands(&self) -> usize {
        self.staged.len()
    }

    /// One guest call can carry the commands of several vnodes. Returns the number of commands of
    /// the vnode whose results are applied next.
    pub(crate) fn commands_of_part(&self) -> usize {
        self.parts.front().map_or(0, |part| part.commands)
    }

    pub(crate) fn view(&mut self) -> GuestCall<'_> {
        GuestCall {
            requests: self.staged.make_contiguous(),
            frames: self.frames.bytes(),
            mirror: &self.mirror,
            is_shared: self.parts.len() > 1,
            shared_instances: &mut self.shared_instances,
        }
    }

    /// Moves commands from the mailbox into the pending guest call, after the commands of other
    /// vnodes, and encodes them. Returns whether any command was moved.
    ///
    /// Stops at the limits of a call, at a request that `is_batched` rejects, and at a command
    /// whose keys conflict with an earlier write of this vnode.
    pub(crate) fn fill(
        &mut self,
        runner: &mut GuestRunner,
        mailbox: &mut VecDeque<Box<Request>>,
        is_batched: impl Fn(&GuestRunner, &Request) -> bool,
        out: &mut Outbox<'_>,
        budget: Duration,
    ) -> bool {
        if let Some(state) = runner.state() {
            state.allow_values(budget);
        }
        if self.parts.is_empty() {
            self.frames.clear();
            self.staged.clear();
            self.mirror.clear();
            self.costs.clear();
        }
        self.touched.clear();
        let before = self.staged.len();
        let mut part = Part::default();
        while let Some(request) =
            mailbox.pop_front_if(|next| self.has_room(before, next) && is_batched(runner, next))
        {
            let Some(request) = out.in_order(request) else {
                continue;
            };
            match self
                .touched
                .add(runner.version(), &runner.service().placement, &request)
            {
                Conflict::None => {}
                Conflict::Replaced => part.replaces = true,
                Conflict::MustWait => {
                    mailbox.push_front(request);
                    break;
                }
            }
            let written = runner.running().and_then(|(site, own)| {
                write_frame(own.state(), None, site.serving, &mut self.frames, &request)
            });
            match written.unwrap_or_else(|| Err(runner.missing_command())) {
                Ok(whole) => {
                    part.unread |= !whole;
                    if runner.has_candidate() {
                        self.mirror.add(runner, &request, budget);
                    }
                    self.costs.add(&request);
                    self.staged.push_back(request);
                }
                // Only this command fails. `write_frame` has removed its partial frame, so the
                // earlier frames are intact.
                Err(failure) => out.refuse(runner.version(), request, &failure),
            }
        }
        let (Some(first), Some(state)) = (self.staged.get(before), runner.state()) else {
            return false;
        };
        state.begin(scope(first));
        part.commands = self.staged.len() - before;
        self.parts.push_back(part);
        true
    }

    /// Whether the request `next` can join the group of staged commands that starts at index
    /// `first`.
    #[inline]
    fn has_room(&self, first: usize, next: &Request) -> bool {
        self.staged.get(first).is_none_or(|first| {
            first.commit_key() == next.commit_key()
                && self.staged.len() < BATCH_COMMANDS_MAX
                && !self.costs.is_full()
                && self.frames.bytes().len() + next.words.bytes() <= BATCH_BYTES_MAX
        })
    }

    /// Calls the guest with all commands and returns its answers, without applying them.
    pub(crate) fn execute(
        &mut self,
        runner: &mut GuestRunner,
        budget: Duration,
    ) -> Result<Vec<u8>, GuestError> {
        let is_timed = runner.is_timed();
        let Some((site, own)) = runner.running() else {
            return Err(GuestError::Contract("vnode is down".into()));
        };
        let Some(first) = self.staged.front() else {
            return Ok(Vec::new());
        };
        let scope = scope(first);
        let shared = match own.serves_any() {
            true => self.shared_instances.of(site.serving, own, budget),
            false => None,
        };
        let is_own = shared.is_none();
        let instance = match shared {
            Some(shared) => {
                shared.state().begin(scope);
                shared
            }
            None => {
                own.state().allow(budget);
                own
            }
        };
        instance.state().set_shared(self.parts.len() > 1);
        let begun = (is_timed || self.costs.has_slow()).then(Instant::now);
        let answers = instance.handle_batch((self.frames.bytes(), self.staged.len()), budget);
        instance.state().set_shared(false);
        if !is_own {
            site.serving.note_shared_memory(instance.memory_bytes());
        }
        let took = begun.map(|begun| begun.elapsed());
        if let Some(took) = took.filter(|_| is_timed) {
            let commands = self.staged.iter().map(|request| request.command);
            site.service.guest_stats.record_call(commands, took);
        }
        let overran = matches!(answers, Err(GuestError::Deadline));
        if let Some(took) = overran.then(|| budget * OVERRUN_FACTOR).or(took) {
            (self.costs).record(self.staged.iter().map(Box::as_ref), took);
        }
        if is_own && answers.is_err() {
            // Stop the instance: it is unusable after a failed call, regardless of which command
            // failed.
            runner.stop();
        }
        answers
    }

    /// Moves the next vnode's commands from `staged` to `requests`.
    fn next_part(&mut self) -> Part {
        let part = self.parts.pop_front().unwrap_or_default();
        self.requests.clear();
        let count = part.commands.min(self.staged.len());
        self.requests.extend(self.staged.drain(..count));
        part
    }

    /// Removes the next vnode's commands from a call that has failed. None of them was applied.
    pub(crate) fn take_part(&mut self) -> Vec<Box<Request>> {
        self.next_part();
        std::mem::take(&mut self.requests)
    }

    /// Handles a failure that is attributed to one vnode's commands: counts the failure, and drops
    /// the vnode's own instance and the shared instance.
    pub(crate) fn abort(&mut self, runner: &mut GuestRunner, error: &GuestError, budget: Duration) {
        self.shared_instances.forget(runner.serving());
        runner.drop_instance(error, budget);
    }

    /// Handles the failure of a guest call that several vnodes shared: drops the shared instance of
    /// the `serving` version. If the call timed out, the vnodes of the `assigned` version also stop
    /// sharing calls for a while.
    pub(crate) fn abort_shared(
        &mut self,
        (assigned, serving): (&Arc<GuestVersion>, &Arc<GuestVersion>),
        error: &GuestError,
    ) {
        self.shared_instances.forget(serving);
        if *error == GuestError::Deadline {
            let now = Instant::now();
            self.unshared.retain(|(_, until)| now < *until);
            self.unshared
                .push((Arc::downgrade(assigned), now + UNSHARED_FOR));
        }
    }

    pub(crate) fn is_sharing_suspended(&self, guest_version: &Arc<GuestVersion>) -> bool {
        let mut unshared = self.unshared.iter();
        unshared.any(|(of, until)| is(of, guest_version) && Instant::now() < *until)
    }
}
