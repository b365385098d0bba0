//! A guest call through the batch interface. It carries the commands of one vnode, or of several
//! vnodes that share a guest instance.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;
use vnode_wasm::{FrameWriter, GuestError, Scope, answers};

use super::batch::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use super::failure::Failure;
use super::guest_version::GuestVersion;
use super::request::{Replies, Request};
use super::service::CommandStats;
use super::shared_instances::{SharedInstances, is};
use super::touched::Touched;
use super::{Guest, Ran, Vnode};

/// After a shared guest call times out, the vnodes that run the same guest version stop sharing
/// calls for this long.
const UNSHARED_FOR: Duration = Duration::from_secs(1);

/// The commands of the guest call in progress, and reusable buffers. Each thread that runs vnodes
/// uses one `Call` for all of them.
#[derive(Default)]
pub struct Call {
    pub(super) frames: FrameWriter,
    /// The commands of this call, encoded again for the new guest version during a guarded rollout.
    pub(super) mirror: Mirror,
    /// The commands encoded in `frames`.
    pub(super) staged: VecDeque<Box<Request>>,
    /// The portion of `staged` that belongs to each vnode, in the same order.
    pub(super) parts: VecDeque<Part>,
    pub(super) touched: Touched,
    pub(super) shared_instances: SharedInstances,
    /// Guest versions whose vnodes must not share guest calls, each with the time at which that ban
    /// ends.
    unshared: Vec<(Weak<GuestVersion>, Instant)>,
    /// The commands of the vnode that is currently applying its answers.
    pub(super) requests: Vec<Box<Request>>,
    /// The answers that the host refused, by index in `requests`.
    pub(super) refused: VecDeque<(usize, Failure)>,
}

/// The frames of a guest call, encoded for a [candidate](crate::guard).
#[derive(Default)]
pub(super) struct Mirror {
    pub(super) frames: FrameWriter,
    pub(super) commands: usize,
    /// Whether a key's value could not be included in the new version's frames; see
    /// [`Part::unread`].
    pub(super) unread: bool,
    /// A reusable buffer that lists the commands on which the old and the new guest version agreed.
    /// Each is identified by its index in the guest's descriptor.
    pub(super) agreed: Vec<u16>,
}

/// The portion of a guest call that belongs to one vnode.
#[derive(Clone, Copy, Default)]
pub(super) struct Part {
    pub(super) commands: usize,
    /// Whether a command overwrites a key that an earlier command in the call wrote.
    pub(super) replaces: bool,
    /// Whether a key's value could not be included in a frame. If the guest then defers a command
    /// to the typed interface, the missing value may be the only reason. The command is therefore
    /// not recorded as always needing that interface.
    pub(super) unread: bool,
}

impl Call {
    /// Whether there is no room for another vnode's commands.
    pub fn is_full(&self) -> bool {
        self.staged.len() >= BATCH_COMMANDS_MAX || self.frames.bytes().len() > BATCH_BYTES_MAX
    }

    /// Clears the buffers for a new guest call, unless another vnode has already added commands to
    /// the call.
    pub(super) fn open(&mut self) {
        if self.parts.is_empty() {
            self.frames.clear();
            self.staged.clear();
            if self.mirror.commands > 0 || self.mirror.unread {
                self.mirror.frames.clear();
                (self.mirror.commands, self.mirror.unread) = (0, false);
            }
        }
    }

    /// Moves the next vnode's commands from `staged` to `requests`.
    pub(super) fn next_part(&mut self) -> Part {
        let part = self.parts.pop_front().unwrap_or_default();
        self.requests.clear();
        let count = part.commands.min(self.staged.len());
        self.requests.extend(self.staged.drain(..count));
        part
    }

    /// Stops the vnodes of this version from sharing guest calls for a while, after a shared call
    /// timed out.
    fn suspend_sharing(&mut self, guest_version: &Arc<GuestVersion>) {
        let now = Instant::now();
        self.unshared.retain(|(_, until)| now < *until);
        self.unshared
            .push((Arc::downgrade(guest_version), now + UNSHARED_FOR));
    }

    fn is_sharing_suspended(&self, guest_version: &Arc<GuestVersion>) -> bool {
        let mut unshared = self.unshared.iter();
        unshared.any(|(of, until)| is(of, guest_version) && Instant::now() < *until)
    }
}

impl Vnode {
    /// Whether this vnode's next commands can share a guest call with other vnodes of the same
    /// version. Commands that need the typed interface cannot.
    pub fn shares(&self, call: &Call, mailbox: &VecDeque<Box<Request>>) -> bool {
        let serves_any = matches!(&self.guest, Guest::Running(own) if own.serves_any())
            && self
                .candidate
                .as_ref()
                .is_none_or(|candidate| candidate.serves_any());
        let typed = mailbox.front().is_some_and(|front| self.runs_typed(front));
        serves_any
            && self.shadow.is_none()
            && !typed
            && !call.is_sharing_suspended(&self.guest_version)
    }

    /// Whether both vnodes run the same guest version and have the same rollout guard state.
    pub fn runs_like(&self, other: &Vnode) -> bool {
        Arc::ptr_eq(&self.guest_version, &other.guest_version)
            && self.guard_state() == other.guard_state()
    }

    /// Calls the guest with all staged commands and returns its answers, without applying them.
    pub(super) fn call(
        &mut self,
        call: &mut Call,
        budget: Duration,
    ) -> Result<Vec<u8>, GuestError> {
        let serving = self
            .candidate
            .as_ref()
            .map_or(&self.guest_version, |one| &one.reference);
        let Guest::Running(own) = &mut self.guest else {
            return Err(GuestError::Contract("vnode is down".into()));
        };
        let Some(first) = call.staged.front() else {
            return Ok(Vec::new());
        };
        let scope = scope(first);
        let shared = match own.serves_any() {
            true => call.shared_instances.of(serving, own, budget),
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
        instance.state().set_shared(call.parts.len() > 1);
        let begun = self.sampler.is_due().then(Instant::now);
        let answers = instance.handle_batch((call.frames.bytes(), call.staged.len()), budget);
        instance.state().set_shared(false);
        if let Some(begun) = begun {
            let commands = call.staged.iter().map(|request| request.command);
            self.service
                .guest_stats
                .record_call(commands, begun.elapsed());
        }
        if is_own && answers.is_err() {
            // The instance is unusable, regardless of which command failed.
            self.stop_instance();
        }
        answers
    }
}

/// Builds the [`Scope`] (range, time and random seed) of a guest call from its first command.
pub(super) fn scope(first: &Request) -> Scope {
    Scope {
        range: first.range,
        writes: false,
        now_ms: first.now_ms,
        seed: first.id,
    }
}

/// A vnode, with its mailbox, that takes part in a guest call shared by several vnodes.
pub struct BatchMember {
    /// The index of the vnode's cell in the scheduler's vnode table.
    pub seat: usize,
    /// The vnode.
    pub vnode: Box<Vnode>,
    /// The vnode's commands that are not in a guest call yet.
    pub mailbox: VecDeque<Box<Request>>,
    /// The commands that the vnode's last run left unfinished.
    pub ran: Ran,
}

/// Runs a guest call that these vnodes have joined. Each vnode then applies the answers to its own
/// commands.
///
/// Returns false if a call with commands of several vnodes failed. The commands are then back in
/// their mailboxes to be run separately, so that no vnode is blamed for another's commands.
pub fn run_together(
    call: &mut Call,
    members: &mut [BatchMember],
    replies: &mut Replies,
    stats: &[CommandStats],
    budget: Duration,
) -> bool {
    let [first, others @ ..] = &mut *members else {
        return true;
    };
    if others.is_empty() {
        let mailbox = &mut first.mailbox;
        first.ran = first.vnode.run_call(call, mailbox, replies, stats, budget);
        return true;
    }
    let commands = call.staged.len();
    let begun = first.vnode.candidate.is_some().then(Instant::now);
    let bytes = first.vnode.call(call, budget);
    let bytes = bytes.as_ref().map_err(GuestError::clone);
    let mut answered = bytes.and_then(|bytes| answers(bytes, commands));
    if let (Ok(answers), Some(begun)) = (&answered, begun)
        && let Err(error) = first
            .vnode
            .guard_batch(call, answers, begun.elapsed(), budget)
    {
        answered = Err(error);
    }
    match answered {
        Ok(answers) => {
            let mut answers = answers.as_slice();
            for member in members {
                let commands = call.parts.front().map_or(0, |part| part.commands);
                let (own, others) = answers.split_at_checked(commands).unwrap_or_default();
                let mailbox = &mut member.mailbox;
                let vnode = &mut member.vnode;
                member.ran = vnode.settle(call, own, mailbox, replies, stats, budget);
                answers = others;
            }
            true
        }
        Err(error) => {
            let guest_version = &first.vnode.guest_version;
            tracing::debug!(service = first.vnode.service.name(), %error, "shared guest call failed; retrying each vnode's commands separately");
            call.shared_instances.forget(first.vnode.serving());
            if error == GuestError::Deadline {
                call.suspend_sharing(guest_version);
            }
            for member in members {
                call.next_part();
                for request in call.requests.drain(..).rev() {
                    member.mailbox.push_front(request);
                }
            }
            false
        }
    }
}
