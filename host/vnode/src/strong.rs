//! The vnode of a strong service: it stores one copy of a range, and drives that copy's replication
//! state machine ([`Machine`]).
//!
//! [`Vnode::admit`] passes the protocol messages in the mailbox to the state machine, and returns
//! whether commands may run. Commands run as in a causal service with one replica. Their replies
//! are then held back until the state machine releases them.
//!
//! - [`coordination`] is the state that the vnodes of a service share with the node's control task.
//! - `once` stores the replies of commands that have an idempotency token.
//! - `resize` moves rows to the vnodes of a resized ring.

pub mod coordination;
mod hold;
mod once;
mod resize;

use std::collections::VecDeque;
use std::sync::Arc;

use bincode::{Decode, Encode};
use tokio::time::Instant;
use vnode_ring::PartitionId;
use vnode_ring::service::Mode;
use vnode_ring::strong::{self, Admission, Answer, Effect, Machine, MemberId};
use vnode_store::Commit;

use self::coordination::Layout;
use self::hold::Held;
pub(crate) use self::hold::ReplyDeadline;
pub(crate) use self::once::memo_of;
use crate::failure::Failure;
use crate::replica::DONE;
use crate::request::{Consistency, Replies, ReplyTo, Request, Work};
use crate::{Guest, Vnode};

/// An event that a node sends to one of its own vnodes, in a [`Work::Notify`].
#[derive(Debug, Encode, Decode)]
pub enum Event {
    /// The service's [`Layout`] has changed.
    Changed,
    /// A periodic tick, which drives timeouts.
    Tick,
    /// A member has replied to the replication request with this term and sequence number.
    Answered(MemberId, (u64, u64), Answer),
}

/// Identifies a replication request of a strong vnode, so that the reply can be matched to it.
#[derive(Clone, Copy, Debug)]
pub struct Exchange {
    /// The vnode's service.
    pub service: u16,
    /// The vnode's range.
    pub range: PartitionId,
    /// The member that the request was sent to.
    pub member: MemberId,
    /// The term of the request.
    pub term: u64,
    /// The sequence number of the request.
    pub seq: u64,
}

/// The status of a strong vnode, which the scheduler caches beside the vnode's mailbox.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status {
    /// The node is in the range's in-sync set.
    pub is_member: bool,
    /// Whether this copy of the range is in sync; see [`Machine::is_in_sync`].
    pub is_in_sync: bool,
    /// Commands must stay in the mailbox.
    pub is_paused: bool,
    /// The vnode needs an [`Event::Tick`].
    pub is_busy: bool,
}

/// The state of a vnode in strong mode.
pub(crate) struct Strong {
    machine: Machine<Held>,
    layout: Arc<Layout>,
    /// Whether this node has remained the range's primary since its guest last ran. If not, the
    /// guest's cached rows may be stale.
    has_led: bool,
    /// Whether this node is still deleting rows that it no longer needs.
    is_discarding: bool,
    proposes: bool,
    effects: Vec<Effect>,
}

impl Vnode {
    /// Serves all requests in the mailbox of a strong vnode except commands. Returns whether
    /// commands may run now; if not, they stay queued or are redirected. Always returns true for a
    /// causal vnode.
    #[inline]
    pub fn admit(&mut self, mailbox: &mut VecDeque<Box<Request>>, replies: &mut Replies) -> bool {
        self.service.mode() == Mode::Causal && !self.has_log || self.admit_strong(mailbox, replies)
    }

    fn admit_strong(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
    ) -> bool {
        let mode = self.service.mode();
        let has_changed = self.follow_layout(mode, replies);
        if has_changed || mailbox.iter().any(|request| !request.work.runs()) {
            let (commands, others) = std::mem::take(mailbox)
                .into_iter()
                .partition(|one| one.work.runs());
            *mailbox = commands;
            self.serve_protocol(mode, others, replies);
        }
        match self.admission() {
            _ if mode == Mode::Causal => return true,
            Admission::Run(_) => {
                // A command that was queued before the service became strong still has causal
                // quorums, which are replaced here.
                for request in mailbox.iter_mut().filter(|one| one.consistency.n > 1) {
                    request.consistency = Consistency::single(request.consistency.within());
                }
                return true;
            }
            Admission::Wait => {}
            Admission::Redirect => replies.redirected.extend(mailbox.drain(..)),
        }
        false
    }

    pub(crate) fn admission(&self) -> Admission {
        match (&self.strong, self.service.mode()) {
            (Some(strong), Mode::Strong) => strong.machine.admission(),
            // The vnode has no state machine yet, because the node has not reached the Raft leader
            // since it started.
            (None, Mode::Strong) => Admission::Wait,
            _ => Admission::Redirect,
        }
    }

    /// The vnode's strong status; `None` in a causal service.
    pub fn strong_status(&self) -> Option<Status> {
        let mode = self.service.mode();
        let is_paused = self.admission() == Admission::Wait;
        let status = self.strong.as_ref().map_or(
            Status {
                is_paused,
                is_busy: is_paused,
                ..Status::default()
            },
            |strong| {
                let context = strong.machine.context();
                Status {
                    is_member: context.group.members.contains(&context.me),
                    is_in_sync: strong.machine.is_in_sync(),
                    is_paused,
                    is_busy: strong.is_discarding || !strong.machine.is_idle(),
                }
            },
        );
        (mode == Mode::Strong).then_some(status)
    }

    /// Passes the service's newest layout to the replication state machine. Returns whether the
    /// layout has changed.
    fn follow_layout(&mut self, mode: Mode, replies: &mut Replies) -> bool {
        let known = self.strong.as_ref().map(|strong| &strong.layout);
        if mode == Mode::Strong
            && known.is_some_and(|known| self.service.coordination.is_current(known))
        {
            return false;
        }
        let layout = self
            .service
            .coordination
            .layout()
            .filter(|_| mode == Mode::Strong);
        let context = layout
            .as_ref()
            .and_then(|layout| layout.context(self.partition));
        match (layout.zip(context), &mut self.strong) {
            (Some((layout, context)), Some(strong))
                if layout.identity == strong.layout.identity =>
            {
                strong.layout = layout;
                hold::abandon(strong.machine.configure(context), self.partition, replies);
                strong.has_led &= strong.machine.admission() != Admission::Redirect;
            }
            (next, _) => {
                if self.has_log && (mode == Mode::Causal || self.awaits_rows()) {
                    self.has_log = false;
                    drop(self.replica().map(|replica| replica.close_log()));
                }
                self.retire_copy(replies);
                self.strong = next.and_then(|(layout, context)| {
                    let position = self.replica()?.open_log(layout.identity.cluster).ok()?;
                    self.has_log = true;
                    let mut machine = Machine::new(context, position);
                    if self.service.coordination.is_restored() {
                        machine.note_restored();
                    }
                    Some(Box::new(Strong {
                        machine,
                        layout,
                        has_led: false,
                        is_discarding: false,
                        proposes: false,
                        effects: Vec::new(),
                    }))
                });
            }
        }
        true
    }

    /// Whether the range is being rebuilt from the rows of other replicas. During the rebuild the
    /// vnode accepts merges, like a causal vnode.
    fn awaits_rows(&self) -> bool {
        let layout = self.service.coordination.layout();
        layout.is_some_and(|layout| layout.awaits_rows(self.partition))
    }

    /// Stops taking part in strong replication, and fails the replies that still wait for
    /// confirmation.
    pub fn retire_copy(&mut self, replies: &mut Replies) {
        if let Some(mut strong) = self.strong.take() {
            hold::abandon(strong.machine.expire(|_| true), self.partition, replies);
            self.service.coordination.propose(self.partition, None);
            self.replica()
                .into_iter()
                .for_each(|replica| replica.set_term(None));
        }
    }

    fn serve_protocol(
        &mut self,
        mode: Mode,
        requests: VecDeque<Box<Request>>,
        replies: &mut Replies,
    ) {
        let (mut is_notified, mut is_tick) = (false, false);
        for request in requests {
            match request.work {
                Work::Replicate => self.serve_primary(*request, replies),
                Work::Notify => match strong::decode(request.words.get(0)) {
                    Some(Event::Answered(member, id, answer)) => {
                        if let (Some(strong), Some(state)) = (&mut self.strong, self.guest.state())
                        {
                            strong
                                .machine
                                .on_answer(member, id, answer, state.replica_mut());
                        }
                    }
                    event => {
                        is_notified = true;
                        is_tick |= matches!(event, Some(Event::Tick));
                    }
                },
                _ if mode != Mode::Strong
                    || request.work.only_shows()
                    || self.strong.is_none() && self.awaits_rows() =>
                {
                    self.serve_replicas(&mut VecDeque::from([request]), replies);
                }
                _ => self.serve_causal_write(*request, replies),
            }
        }
        if let Some(strong) = self.strong.as_mut().filter(|_| is_tick) {
            strong.machine.tick();
            let now = Instant::now();
            hold::expire(
                strong.machine.expire(|held| held.deadline < now),
                self.partition,
                replies,
            );
        }
        if is_notified {
            self.discard_rows();
        }
        self.advance(replies);
    }

    fn serve_primary(&mut self, request: Request, replies: &mut Replies) {
        let message = strong::decode(request.words.get(0));
        let (Some(message), Some(strong), Some(state)) =
            (message, &mut self.strong, self.guest.state())
        else {
            return replies.fail(
                request.reply_to,
                &Failure::Moving {
                    partition: self.partition,
                },
            );
        };
        let answer = strong.machine.on_request(message, state.replica_mut());
        self.answer_when_durable(request.reply_to, &answer, replies);
    }

    /// Refuses a causal replication write that reaches a strong vnode. The only exception is a
    /// write from this node's own schema migration.
    fn serve_causal_write(&mut self, request: Request, replies: &mut Replies) {
        let is_migration = self.strong.is_some()
            && request.work == Work::Merge
            && matches!(request.reply_to, ReplyTo::Task(_));
        let done = match self.replica().filter(|_| is_migration) {
            Some(replica) => replica.rewrite(request.words.get(0)).map_err(Failure::from),
            None => Err(Failure::Moving {
                partition: self.partition,
            }),
        };
        match done {
            Ok(()) => replies.answer(request.reply_to, None, false, DONE),
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
    }

    fn answer_when_durable(&mut self, to: ReplyTo, answer: &Answer, replies: &mut Replies) {
        let commit = self.replica().and_then(|replica| replica.last_commit());
        self.service
            .coordination
            .await_disk(commit.unwrap_or(Commit::NONE));
        replies.answer(to, commit, true, &[DONE, &strong::encode(answer)].concat());
    }

    /// Deletes a page of rows that this node no longer needs.
    fn discard_rows(&mut self) {
        let (Some(strong), Some(state)) = (&mut self.strong, self.guest.state()) else {
            return;
        };
        let replica = state.replica_mut();
        // After a conversion from causal to strong, the old causal replicas are deleted only once
        // every range has enough strong copies.
        let is_done = match strong.layout.is_replicated {
            true if strong.machine.discard() => replica.discard_copy().unwrap_or(false),
            true if replica.has_surplus() => {
                replica.discard_surplus().is_ok() && !replica.has_surplus()
            }
            _ => true,
        };
        strong.is_discarding = !is_done;
    }

    /// Passes the commands' writes to the replication state machine, and performs the effects that
    /// the state machine requests.
    pub(crate) fn advance(&mut self, replies: &mut Replies) {
        let (Some(strong), Some(state)) = (&mut self.strong, Guest::state(&mut self.guest)) else {
            if self.service.mode() == Mode::Strong {
                self.service.coordination.request_ticks();
            }
            return;
        };
        let (replica, range) = (state.replica_mut(), self.partition);
        replica
            .take_written()
            .for_each(|batch| strong.machine.wrote(batch));
        strong.machine.advance(replica, &mut strong.effects);
        while let Some(held) = strong.machine.release() {
            held.send(&strong.layout, range, self.guest_version.version(), replies);
        }

        let term = match strong.machine.admission() {
            Admission::Run(term) => Some(term),
            Admission::Wait | Admission::Redirect => None,
        };
        replica.set_term(term);
        let is_new_primary = term.is_some() && !std::mem::replace(&mut strong.has_led, true);

        let (proposal, coordination) = (strong.machine.proposal(), &self.service.coordination);
        if std::mem::replace(&mut strong.proposes, proposal.is_some()) || proposal.is_some() {
            coordination.propose(range, proposal);
        }
        if strong.is_discarding || !strong.machine.is_idle() {
            coordination.request_ticks();
        }

        if strong.machine.context().group.is_provisional && !strong.effects.is_empty() {
            vnode_cluster::failpoint("only-copy");
        }
        let (service, me) = (self.service.index, strong.layout.identity.me);
        for effect in std::mem::take(&mut strong.effects) {
            let exchange = |member, term, seq| Exchange {
                service,
                range,
                member,
                term,
                seq,
            };
            match effect {
                Effect::Send(member, request) => {
                    let exchange = exchange(member, request.term, request.seq);
                    replies
                        .to_followers
                        .push((exchange, strong::encode(&request)));
                }
                Effect::Sync { term } => {
                    let to = ReplyTo::Primary(Box::new(exchange(me, term, 0)));
                    self.answer_when_durable(to, &Answer::Installed, replies);
                }
            }
        }
        if is_new_primary {
            // The instance may have cached rows that another primary has changed since.
            self.stop_instance();
            self.resting = true;
        }
    }
}
