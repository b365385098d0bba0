//! Processes a vnode's mailbox. [`next_step`] decides how each request is served, and this module
//! dispatches the request accordingly.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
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
use crate::turn::{Turn, Unfinished};
use crate::typed::Retry;
use crate::{contained, participant, rows, serial};

/// The commands that are still unfinished after a vnode has run its queued commands.
pub enum Ran {
    /// No command was left unfinished. More commands may still be queued in the mailbox.
    All,
    /// These commands were not applied. They must run on the blocking pool.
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
            has_breakers: self.runner.version().runaways.has_breakers(),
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
                let limits = (budget, budget >= runner.budget());
                self.run_turn(
                    call.turn(),
                    (request, mailbox),
                    &status,
                    (replies, stats),
                    limits,
                )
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

    /// Runs a turn on the blocking pool, if the next commands are there only because they may need
    /// the disk. `budget` is that of an executor, and the mailbox must have been
    /// [admitted](Self::admit). Unfinished commands return to it. Returns whether a turn has run.
    #[doc(hidden)]
    pub fn run_cold_turn(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> bool {
        let status = Status {
            typed_needs_disk: false,
            ..self.status(true)
        };
        // Only a command that runs alone opens or consults a breaker.
        let needs_breaker = status.has_breakers || budget >= self.runner.budget();
        if mailbox.len() < 2 || needs_breaker || !self.cold.allows_turns() {
            return false;
        }
        let fits = |first: &mut Box<Request>| {
            !first.is_late(Instant::now()) && self.next_step(&status, first) == Next::Turn
        };
        let Some(first) = mailbox.pop_front_if(fits) else {
            return false;
        };
        self.runner.note_use();
        self.runner.begin_turn();
        let (turn, out) = (&mut Turn::default(), (replies, stats));
        let ran = self.run_turn(turn, (first, mailbox), &status, out, (budget, true));
        if let Ran::Left(left) | Ran::Overran(left) = ran {
            self.cold.note_unfinished_turn();
            left.into_iter()
                .rev()
                .for_each(|one| mailbox.push_front(one));
        }
        true
    }

    #[inline]
    fn run_turn(
        &mut self,
        turn: &mut Turn,
        (first, mailbox): (Box<Request>, &mut VecDeque<Box<Request>>),
        status: &Status,
        (replies, stats): (&mut Replies, &[CommandStats]),
        limits: (Duration, bool),
    ) -> Ran {
        let (runner, trial, mut out) = self.parts(replies, stats);
        let next = |runner: &GuestRunner, fits: &dyn Fn(&Request) -> bool| {
            mailbox.pop_front_if(|next| {
                next_step(status, &head_of(runner, trial, next)) == Next::Turn && fits(next)
            })
        };
        match turn.run(runner, first, next, &mut out, limits) {
            None => Ran::All,
            Some(Unfinished::One(request, retry)) => self.retry(request, retry),
            Some(Unfinished::All(requests)) => Ran::Left(requests),
        }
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
