//! Processes a vnode's mailbox. [`next_step`] decides how each request is served, and this module
//! dispatches the request accordingly.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use vnode_replica::Replica;
use vnode_ring::strong::decode;

use super::Vnode;
use crate::admission::{Next, Status, covers_tag, head_of, next_step};
use crate::batch::Call;
use crate::commit::Outbox;
use crate::op::{Op, Serial};
use crate::replication::Upkeep;
use crate::request::{Looked, Replies, Request, Work};
use crate::runner::GuestRunner;
use crate::stats::CommandStats;
use crate::strong::Event;
use crate::trial::Trial;
use crate::turn::Unfinished;
use crate::typed::Retry;
use crate::{contained, participant, rows, serial};

/// The commands that are still unfinished after a vnode has run its queued commands.
pub enum Ran {
    /// No command was left unfinished. More commands may still be queued in the mailbox.
    All,
    /// These commands were not applied. Each must run alone on the blocking pool.
    Left(Vec<Box<Request>>),
    /// The guest exceeded its time budget on these commands. The caller should run the vnode on the
    /// blocking pool for a while.
    Overran(Vec<Box<Request>>),
}

impl Vnode {
    #[inline]
    pub(super) fn status(&mut self, is_inline: bool) -> Status {
        Status {
            is_inline,
            guest: self.runner.readiness(),
            is_compared: self.trial.is_active(),
            // `is_strong` can be false even for a strong replica. The flag only makes the vnode
            // refuse causal replication requests, and `admit` already rejects those.
            is_strong: false,
            scans_need_disk: self.runner.replica().is_some_and(Replica::has_cold_rows),
            typed_needs_disk: self.cold.typed_needs_disk(),
        }
    }

    #[inline]
    pub(super) fn next_step(&self, status: &Status, request: &Request) -> Next {
        next_step(status, &head_of(&self.runner, &self.trial, request))
    }

    #[inline]
    pub(super) fn parts<'a>(
        &'a mut self,
        replies: &'a mut Replies,
        stats: &'a [CommandStats],
    ) -> (&'a mut GuestRunner, &'a mut Trial, Outbox<'a>) {
        let (replication, order) = (&mut self.replication, &mut self.order);
        (
            &mut self.runner,
            &mut self.trial,
            Outbox {
                replication,
                order,
                replies,
                stats,
            },
        )
    }

    /// Runs commands from the front of the mailbox, as many as fit into one guest call or one turn
    /// (a series of commands that share a commit).
    pub fn run(
        &mut self,
        call: &mut Call,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Ran {
        let joined = self.join(call, mailbox, replies, stats, budget);
        joined.unwrap_or_else(|| self.run_call(call, mailbox, replies, stats, budget))
    }

    /// Moves as many commands as fit from the front of the mailbox into `call`. Returns `None` if
    /// any were moved; the caller must then run the guest call. Requests that cannot join a guest
    /// call run immediately.
    pub fn join(
        &mut self,
        call: &mut Call,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Option<Ran> {
        if !self.admit(mailbox, replies) {
            return Some(Ran::All);
        }
        let (request, status, step) = loop {
            let Some(request) = mailbox.pop_front() else {
                return Some(Ran::All);
            };
            let status = self.status(true);
            match self.next_step(&status, &request) {
                Next::Serve => self.serve(request, mailbox, &mut Upkeep::default(), replies),
                step => break (request, status, step),
            }
        };
        if !matches!(step, Next::Offload | Next::Serial) {
            self.runner.note_use();
        }
        self.runner.begin_turn();
        let (runner, trial, mut out) = self.parts(replies, stats);
        let alike = |runner: &GuestRunner, next: &Request| {
            next_step(&status, &head_of(runner, trial, next)) == step
        };
        Some(match step {
            Next::Batch => {
                mailbox.push_front(request);
                return (!call.fill(runner, mailbox, alike, &mut out, budget)).then_some(Ran::All);
            }
            Next::Turn => {
                let next = |runner: &GuestRunner, fits: &dyn Fn(&Request) -> bool| {
                    mailbox.pop_front_if(|next| alike(runner, next) && fits(next))
                };
                match call.turn().run(runner, request, next, &mut out, budget) {
                    None => Ran::All,
                    Some(Unfinished::One(request, retry)) => self.retry(request, retry),
                    Some(Unfinished::All(requests)) => Ran::Left(requests),
                }
            }
            Next::Offload => {
                Ran::Left(take_alike(request, mailbox, |next| alike(runner, next)).collect())
            }
            Next::Start => Ran::Left(std::iter::once(request).chain(mailbox.drain(..)).collect()),
            Next::RefuseDown => {
                // Refuse this request and the queued requests that also need the guest. Later
                // requests that need no guest stay in the mailbox.
                let failure = runner.down_failure();
                for request in take_alike(request, mailbox, |next| alike(runner, next)) {
                    out.refuse(runner.version(), request, &failure);
                }
                Ran::All
            }
            step => {
                let ran = self.run_alone(request, step, replies, stats, budget);
                self.wake(mailbox);
                ran
            }
        })
    }

    /// Runs one command through the typed interface. Returns the request for a retry if the guest
    /// times out or needs a disk read, provided that `budget` is less than the command's full time
    /// budget.
    pub fn run_one(
        &mut self,
        request: Box<Request>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Option<Box<Request>> {
        self.runner.begin_turn();
        let status = self.status(false);
        let step = self.next_step(&status, &request);
        match self.run_alone(request, step, replies, stats, budget) {
            Ran::All => None,
            Ran::Left(mut requests) | Ran::Overran(mut requests) => requests.pop(),
        }
    }

    fn run_alone(
        &mut self,
        mut request: Box<Request>,
        step: Next,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Ran {
        if step == Next::ReadTag {
            (request.work, request.alone) = (Work::Look, true);
        }
        let (runner, trial, mut out) = self.parts(replies, stats);
        if request.work.runs() {
            let Some(next) = out.in_order(request) else {
                return Ran::All;
            };
            request = next;
        }
        note_version(runner, &mut request);
        match Op::of(&request) {
            Op::Invoke(invocation) => {
                match contained::invoke((runner, trial), &request, invocation, budget) {
                    Ok((done, ended)) => out.conclude_one(runner, request, done, ended),
                    Err(retry) => return self.retry(request, retry),
                }
            }
            Op::Serial(Serial::Atomic(_)) => participant::serve(runner, request, &mut out),
            Op::Serial(op) => {
                let done = serial::serve(runner, &request, op);
                out.conclude_one(runner, request, done, None);
            }
            _ => self.serve(
                request,
                &mut VecDeque::new(),
                &mut Upkeep::default(),
                replies,
            ),
        }
        Ran::All
    }

    fn retry(&mut self, request: Box<Request>, retry: Retry) -> Ran {
        match retry {
            Retry::Slow => Ran::Overran(vec![request]),
            Retry::Cold => {
                self.cold.note_interruption();
                Ran::Left(vec![request])
            }
        }
    }

    /// Serves a request that does not have to run in order with the vnode's commands.
    pub(super) fn serve(
        &mut self,
        mut request: Box<Request>,
        mailbox: &mut VecDeque<Box<Request>>,
        upkeep: &mut Upkeep,
        replies: &mut Replies,
    ) {
        let Vnode {
            runner,
            replication,
            ..
        } = self;
        match Op::of(&request) {
            Op::Replicate(message) => {
                let message = decode(message);
                replication.on_request(runner, message, request.reply_to, replies);
            }
            Op::Event(event) => {
                replication.on_event(runner, decode(event).unwrap_or(Event::Changed), upkeep)
            }
            Op::Look(_) => {
                note_version(runner, &mut request);
                self.order.leave(&mut request);
                let covers_tag = covers_tag(runner, &self.trial, &request);
                // Set `alone` to record that the quorum read covers all rows of the tag.
                request.alone |= covers_tag;
                match rows::digests(runner, &request, covers_tag) {
                    Ok((held, tag)) => replies.push_looked(Looked { request, held }, tag),
                    Err(failure) => replies.fail(request.reply_to, &failure),
                }
            }
            _ => rows::serve(runner, request, mailbox, replies),
        }
    }
}

/// Yields `first`, and then removes and yields requests from the front of the mailbox for as long
/// as they satisfy `is_alike`.
fn take_alike(
    first: Box<Request>,
    mailbox: &mut VecDeque<Box<Request>>,
    is_alike: impl Fn(&Request) -> bool,
) -> impl Iterator<Item = Box<Request>> {
    let others = std::iter::from_fn(move || mailbox.pop_front_if(|next| is_alike(next)));
    std::iter::once(first).chain(others)
}

/// Records the guest version in a traced request.
fn note_version(runner: &GuestRunner, request: &mut Request) {
    if let Some(trace) = &mut request.trace {
        trace.version = Some(Arc::clone(runner.version().version()));
    }
}
