//! Processes a vnode's mailbox. [`next_step`] decides how each request is served, and this module
//! dispatches the request accordingly.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use vnode_protocol::descriptor::CommandKind;
use vnode_replica::Replica;
use vnode_ring::PartitionId;
use vnode_ring::service::Mode;
use vnode_ring::strong::{Admission, decode};
use vnode_store::{Ahead, Commit};
use vnode_wasm::{Answer, GuestError, TypedCommand, answers};

use super::Vnode;
use crate::admission::{Head, Next, Status, next_step};
use crate::batch::{Call, Settled};
use crate::cold::Waiting;
use crate::commit::Outbox;
use crate::failure::Failure;
use crate::guest_version::GuestVersion;
use crate::op::{Op, ReplicaWrite};
use crate::replica::DONE;
use crate::replication::Upkeep;
use crate::request::{Consistency, Given, Looked, Replies, ReplyTo, Request, Work};
use crate::runner::GuestRunner;
use crate::stats::CommandStats;
use crate::strong::{self, Event};
use crate::trial::Trial;
use crate::turn::Unfinished;
use crate::typed::Retry;
use crate::{rows, serial, typed};

/// The commands that a run left unfinished.
pub enum Ran {
    /// No command was left unfinished. More commands may still be queued in the mailbox.
    All,
    /// These commands were not applied. Each must run alone on the blocking pool.
    Left(Vec<Box<Request>>),
    /// The guest ran out of time on these commands. The vnode should be offloaded to the blocking
    /// pool for a while.
    Overran(Vec<Box<Request>>),
}

/// Extracts the properties of a request that determine how it is served.
#[inline]
fn head_of<'a>(runner: &GuestRunner, trial: &Trial, request: &'a Request) -> Head<'a> {
    let (op, command) = (Op::of(request), request.command);
    let is_typed = match op {
        Op::Invoke(invocation) | Op::Look(invocation) => {
            request.alone
                || !invocation.is_plain()
                || runner.version().is_typed(command)
                || trial.needs_typed(runner, command)
        }
        _ => false,
    };
    let lacks_tag_read = !request.alone && has_read_quorum(runner, request);
    Head {
        op,
        is_typed,
        lacks_tag_read,
        is_traced: request.trace.is_some(),
    }
}

/// Whether a command needs a quorum read before it runs.
#[inline]
fn has_read_quorum(runner: &GuestRunner, request: &Request) -> bool {
    request.consistency.looks()
        && matches!(request.work, Work::Command | Work::Look)
        && runner
            .version()
            .command(request.command)
            .is_some_and(|spec| {
                spec.looks() && matches!(spec.kind, CommandKind::Read | CommandKind::Write)
            })
}

/// Whether a command's quorum read must cover all rows of its tag; see [`crate::tag`].
fn covers_tag(runner: &GuestRunner, trial: &Trial, request: &Request) -> bool {
    has_read_quorum(runner, request) && head_of(runner, trial, request).is_typed
}

impl Vnode {
    #[inline]
    fn status(&mut self, is_inline: bool) -> Status {
        Status {
            is_inline,
            guest: self.runner.readiness(),
            is_compared: self.trial.is_active(),
            // Passing `false` is safe even for a strong replica, because `admit` rejects causal
            // requests to such a replica.
            is_strong: false,
            scans_need_disk: self.runner.replica().is_some_and(Replica::has_cold_rows),
            typed_needs_disk: self.cold.typed_needs_disk(),
        }
    }

    #[inline]
    fn next_step(&self, status: &Status, request: &Request) -> Next {
        next_step(status, &head_of(&self.runner, &self.trial, request))
    }

    #[inline]
    fn parts<'a>(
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

    /// Serves all requests in the mailbox of a strong vnode except commands. Returns whether
    /// commands may run now; if not, they stay queued or are redirected. Always returns true for a
    /// causal vnode.
    #[inline]
    pub fn admit(&mut self, mailbox: &mut VecDeque<Box<Request>>, replies: &mut Replies) -> bool {
        let mode = self.runner.service().mode();
        mode == Mode::Causal && self.replication.is_plain()
            || self.admit_strong(mode, mailbox, replies)
    }

    fn admit_strong(
        &mut self,
        mode: Mode,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
    ) -> bool {
        let has_changed = self
            .replication
            .follow_layout(&mut self.runner, mode, replies);
        if has_changed || mailbox.iter().any(|request| !request.work.runs()) {
            let is_strong = mode == Mode::Strong && self.replication.refuses_causal(&self.runner);
            let (status, mut upkeep) = (
                Status {
                    is_strong,
                    ..self.status(false)
                },
                Upkeep::default(),
            );
            for _ in 0..mailbox.len() {
                match mailbox.pop_front() {
                    Some(request) if !request.work.runs() => {
                        match self.next_step(&status, &request) {
                            Next::RefuseCausal => self.refuse_causal(*request, replies),
                            _ => self.serve(request, &mut VecDeque::new(), &mut upkeep, replies),
                        }
                    }
                    command => mailbox.extend(command),
                }
            }
            self.replication.advance(&mut self.runner, upkeep, replies);
        }
        match self.replication.admission(mode) {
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

    /// Applies events from the vnode's own node, as [`admit`](Self::admit) does for those that
    /// arrive as [`Work::Notify`]. They may unblock queued commands; see
    /// [`strong_status`](Self::strong_status).
    #[doc(hidden)]
    pub fn on_events(&mut self, events: impl Iterator<Item = Event>, replies: &mut Replies) {
        let Vnode {
            runner,
            replication,
            ..
        } = self;
        let (mode, mut upkeep) = (runner.service().mode(), Upkeep::default());
        replication.follow_layout(runner, mode, replies);
        events.for_each(|event| replication.on_event(runner, event, &mut upkeep));
        replication.advance(runner, upkeep, replies);
    }

    /// The vnode's strong status; `None` in a causal service.
    pub fn strong_status(&self) -> Option<strong::Status> {
        self.service()
            .is_strong()
            .then(|| self.replication.status())
    }

    /// Stops taking part in strong replication, and fails the replies that still wait for
    /// confirmation.
    pub fn retire_copy(&mut self, replies: &mut Replies) {
        self.replication.retire(&mut self.runner, replies);
    }

    /// Runs as many commands from the front of the mailbox as fit into one guest call or one turn.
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
                let others =
                    std::iter::from_fn(|| mailbox.pop_front_if(|next| alike(runner, next)));
                Ran::Left(std::iter::once(request).chain(others).collect())
            }
            Next::Start => Ran::Left(std::iter::once(request).chain(mailbox.drain(..)).collect()),
            Next::RefuseDown => {
                // Refuse this request and the queued requests that are handled the same way. Later
                // requests that need no guest stay in the mailbox.
                let failure = runner.down_failure();
                let others =
                    std::iter::from_fn(|| mailbox.pop_front_if(|next| alike(runner, next)));
                for request in std::iter::once(request).chain(others) {
                    out.refuse(runner.version(), request, &failure);
                }
                Ran::All
            }
            step => self.run_alone(request, step, replies, stats, budget),
        })
    }

    /// Runs one command through the typed interface. If `budget` is less than the command's full
    /// time budget, and the guest times out or needs a disk read, returns the request so that it
    /// can be retried.
    pub fn run_one(
        &mut self,
        request: Box<Request>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Option<Box<Request>> {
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
                match typed::invoke((runner, trial), &request, invocation, budget) {
                    Ok(invoked) => invoked.conclude(runner, request, &mut out),
                    Err(retry) => return self.retry(request, retry),
                }
            }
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
    fn serve(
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

    /// Refuses a causal request that reaches a strong vnode. The only exception is a write from this
    /// node's own schema migration.
    fn refuse_causal(&mut self, request: Request, replies: &mut Replies) {
        let partition = self.runner.partition();
        let is_own = self.replication.is_strong() && matches!(request.reply_to, ReplyTo::Task(_));
        let done = match (Op::of(&request), self.runner.replica()) {
            (Op::Write(ReplicaWrite::Merge(rows)), Some(replica)) if is_own => {
                replica.rewrite(rows.bytes()).map_err(Failure::from)
            }
            _ => Err(Failure::Moving { partition }),
        };
        match done {
            Ok(()) => replies.answer(request.reply_to, None, false, DONE),
            Err(failure) => replies.fail(request.reply_to, &failure),
        }
    }

    /// Whether this vnode's next commands can share a guest call with other vnodes of the same
    /// version. Commands that need the typed interface cannot.
    pub fn shares(&self, call: &Call, mailbox: &VecDeque<Box<Request>>) -> bool {
        let needs_own = |front: &Request| {
            let head = head_of(&self.runner, &self.trial, front);
            head.is_typed || matches!(head.op, Op::Serial(_))
        };
        self.runner.serves_any()
            && !self.trial.has_shadow()
            && !mailbox.front().is_some_and(|front| needs_own(front))
            && !call.is_sharing_suspended(self.guest_version())
    }

    /// Runs a batch call that contains only this vnode's commands.
    pub(crate) fn run_call(
        &mut self,
        call: &mut Call,
        mailbox: &mut VecDeque<Box<Request>>,
        replies: &mut Replies,
        stats: &[CommandStats],
        budget: Duration,
    ) -> Ran {
        let mut bytes = Vec::new();
        let error = match self.answer_call(call, &mut bytes, budget) {
            Ok(answers) => return self.settle(call, &answers, mailbox, (replies, stats), budget),
            Err(Failed::Serving(error)) => {
                call.abort(&mut self.runner, &error, budget);
                error
            }
            Err(Failed::Comparison(error)) => {
                self.runner.stop();
                error
            }
        };
        rerun(call.take_part(), &error)
    }

    /// Calls the guest with all commands of `call`, and compares the versions. Applies nothing.
    pub(crate) fn answer_call<'a>(
        &mut self,
        call: &mut Call,
        bytes: &'a mut Vec<u8>,
        budget: Duration,
    ) -> Result<Vec<Answer<'a>>, Failed> {
        let begun = self.trial.is_active().then(tokio::time::Instant::now);
        *bytes = call
            .execute(&mut self.runner, budget)
            .map_err(Failed::Serving)?;
        let answers = answers(bytes, call.commands()).map_err(Failed::Serving)?;
        if let Some(took) = begun.map(|begun| begun.elapsed()) {
            let compared =
                self.trial
                    .follow(&mut self.runner, call.view(), (&answers, took), budget);
            compared.map_err(Failed::Comparison)?;
        }
        Ok(answers)
    }

    /// Applies the answers to this vnode's commands, which must be at the front of `call`.
    pub(crate) fn settle(
        &mut self,
        call: &mut Call,
        answers: &[Answer<'_>],
        mailbox: &mut VecDeque<Box<Request>>,
        (replies, stats): (&mut Replies, &[CommandStats]),
        budget: Duration,
    ) -> Ran {
        let (runner, _, mut out) = self.parts(replies, stats);
        match call.settle(runner, answers, mailbox, &mut out, budget) {
            Settled::All => {}
            Settled::Failed(requests, error) => return rerun(requests, &error),
            // Repeat the quorum read. The first read covered only the command's keys, but a typed
            // command may read any row of its tag.
            Settled::Deferred => {
                if let Some(first) = mailbox
                    .front_mut()
                    .filter(|first| has_read_quorum(runner, first))
                {
                    first.work = Work::Look;
                }
            }
        }
        Ran::All
    }

    /// The version whose shared instance runs this vnode's batch calls.
    pub(crate) fn serving(&self) -> &Arc<GuestVersion> {
        self.runner.serving()
    }

    /// Runs one page of a coverage command, with `budget` as the time limit.
    pub fn cover(
        &mut self,
        command: &TypedCommand,
        cursor: Option<&[u8]>,
        budget: Duration,
        replies: &mut Replies,
    ) -> Result<Given, Failure> {
        if !self.admit(&mut VecDeque::new(), replies) {
            let partition = self.runner.partition();
            return Err(Failure::Moving { partition });
        }
        let (page, commit, number) =
            typed::cover((&mut self.runner, &mut self.trial), command, cursor, budget)?;
        let consistency = self.guest_version().consistency(number);
        let ack = match self.replication.is_strong() {
            true => Some(self.confirm(replies)),
            false => (commit.is_some() && consistency.n > 1)
                .then(|| self.replicate((command.scope.range, consistency), commit, replies)),
        };
        Ok((page, commit, ack))
    }

    /// Returns a receiver that is notified once all members of a strong range's in-sync set have
    /// the data that this vnode has just written or read.
    pub fn confirm(&mut self, replies: &mut Replies) -> oneshot::Receiver<Vec<u8>> {
        let consistency = Consistency::single(self.service().request_timeout());
        self.replicate((self.runner.partition(), consistency), None, replies)
    }

    /// Replicates a commit that has no associated request, such as the commit of a coverage page.
    /// Returns a receiver for the replicas' acknowledgement.
    fn replicate(
        &mut self,
        (range, consistency): (PartitionId, Consistency),
        commit: Option<Commit>,
        replies: &mut Replies,
    ) -> oneshot::Receiver<Vec<u8>> {
        let (ack, receiver) = oneshot::channel();
        let request = Request::local(Work::Tasks, range, consistency, ReplyTo::Task(ack));
        let (runner, _, mut out) = self.parts(replies, &[]);
        out.conclude_one(runner, request, Ok((b"+OK\r\n".to_vec(), commit)), None);
        receiver
    }

    /// Removes from a mailbox the requests that need rows from disk, and the later requests that
    /// must not overtake them. The first `checked` requests are known to be ready.
    pub fn set_aside_cold(
        &mut self,
        mailbox: &mut VecDeque<Box<Request>>,
        checked: usize,
    ) -> Waiting {
        let covers_tag =
            |runner: &GuestRunner, request: &Request| covers_tag(runner, &self.trial, request);
        self.cold
            .set_aside(&mut self.runner, mailbox, checked, covers_tag)
    }

    /// Whether a request must run on a disk thread instead of an executor.
    pub fn needs_disk_thread(&mut self, request: &Request) -> bool {
        let status = self.status(true);
        self.next_step(&status, request) == Next::Offload
    }

    /// Returns the local digest of the only key of a command that uses the batch interface, as a
    /// [`Work::Fetch`] would report it. Returns `None` if the command has several keys, this
    /// replica is incomplete, or the row is not cached.
    pub fn peek_digest(&mut self, request: &Request) -> Option<u64> {
        let head = head_of(&self.runner, &self.trial, request);
        let is_batched = !head.is_typed && !matches!(head.op, Op::Serial(_));
        is_batched.then(|| rows::cached_digest(&mut self.runner, request))?
    }

    /// Prefetches the rows that these commands need into the CPU cache.
    pub fn expect(&self, commands: &VecDeque<Box<Request>>, ahead: Ahead) {
        // Skip the prefetch if the guest is not running, because starting it would evict the rows
        // from the CPU cache.
        if let Some(store) = self.runner.peek().map(|instance| instance.rows()) {
            commands
                .iter()
                .for_each(|request| rows::prefetch(store, request, ahead));
        }
    }
}

/// Why a call through the batch interface produced no usable answers.
pub(crate) enum Failed {
    /// The serving instance has failed.
    Serving(GuestError),
    /// The versions could not be compared.
    Comparison(GuestError),
}

fn rerun(requests: Vec<Box<Request>>, error: &GuestError) -> Ran {
    match error {
        GuestError::Deadline => Ran::Overran(requests),
        _ => Ran::Left(requests),
    }
}

/// Records the guest version in a traced request.
fn note_version(runner: &GuestRunner, request: &mut Request) {
    if let Some(trace) = &mut request.trace {
        trace.version = Some(Arc::clone(runner.version().version()));
    }
}
