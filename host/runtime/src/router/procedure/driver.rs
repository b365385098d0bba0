//! Performs the actions of a procedure's engine, and reports their outcomes to it.

use std::future::poll_fn;
use std::mem;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::Instant;
use vnode::memory_budget::Reservation;
use vnode::procedure::{Candidate, Log, Round};
use vnode::runaways::Permit;
use vnode_operations::{Exchange, Operations};
use vnode_procedure::{
    Action, Begin, CALLS_AT_ONCE, Concurrent, Engine, Event, Instance, Limit, ROUNDS_MAX, Size,
};
use vnode_wasm::app::{Call, Input, Operation, Progress, Step};

use super::Outcome;
use super::calls::{Calls, Sequel};
use super::ending::{Client, Ending, Stop};
use super::lingering::EarlyAnswer;
use super::pending::Pending;
use super::query::check_operation;
use super::stepper::Stepper;
use super::timed::Timed;
use crate::observe::spans;

/// A procedure that has begun. It finishes on the guest version on which it began.
pub(super) struct Procedure<'a> {
    pub(super) calls: &'a Calls<'a>,
    pub(super) number: u16,
    pub(super) log: Arc<Log>,
    pub(super) memory: Reservation,
    /// Held while other calls of a procedure that keeps timing out must wait for this one.
    pub(super) permit: Option<Permit<'a>>,
    pub(super) serving: Stepper<'a>,
    /// The new version of a guarded rollout, until its steps differ.
    pub(super) candidate: Option<(Stepper<'a>, Candidate)>,
    /// Set once a settled rollout's new version continues alone, because its steps differ from the
    /// old version's.
    pub(super) diverged: Option<Candidate>,
    /// Receives the procedure's answer if the procedure keeps running after answering. If this is
    /// `None`, an answer ends the procedure.
    pub(super) early: Option<&'a EarlyAnswer>,
    /// The operations of the round to which a conflict has rewound the procedure. They have already
    /// been started.
    pub(super) rewound: Option<Box<Round>>,
    /// Whether its result has been recorded.
    pub(super) has_ended: bool,
}

/// What a procedure needs from its first operation on.
struct Concurrency<'a> {
    pending: Option<Box<Pending<'a>>>,
    exchange: Option<Exchange>,
    calls: &'a Calls<'a>,
    slots: &'a Semaphore,
}

impl Concurrency<'_> {
    fn client(&self) -> Option<Client> {
        self.pending.as_ref().map(|pending| Client {
            has_response: pending.operations.has_responded(),
            is_gone: pending.operations.is_client_gone(),
        })
    }

    fn ring(&mut self, timed: &mut Timed<'_>) -> Result<(), Limit> {
        match &mut self.pending {
            Some(pending) => pending.ring(timed),
            None => timed.ring(false).map(drop),
        }
    }
}

impl Procedure<'_> {
    /// Runs the procedure until it has a result, or the host stops it.
    pub(super) async fn drive(
        &mut self,
        timed: &mut Timed<'_>,
        exchange: Option<Exchange>,
    ) -> Ending {
        let slots = Semaphore::new(CALLS_AT_ONCE);
        let mut concurrency = Concurrency {
            pending: None,
            exchange,
            calls: self.calls,
            slots: &slots,
        };
        let result = self.perform_all(timed, &mut concurrency).await;
        let client = concurrency.client();
        Ending { result, client }
    }

    async fn perform_all(
        &mut self,
        timed: &mut Timed<'_>,
        concurrency: &mut Concurrency<'_>,
    ) -> Result<Outcome, Stop> {
        // The round that has no results yet.
        let mut round = Round::default();
        let mut event = Event::Started(size_of_input(&self.log.input));
        loop {
            let action = timed.engine.on(event)?;
            if !timed.engine.is_concurrent() {
                self.reserve_memory(&timed.engine)?;
            }
            let mut must_move = false;
            match action {
                Action::Step => {}
                Action::Resume(results) => {
                    round.results.extend(results);
                    (Arc::make_mut(&mut self.log).rounds).push(mem::take(&mut round));
                    let pending = concurrency.pending.as_ref().filter(|_| self.log.is_whole());
                    must_move = pending.is_some_and(|one| self.is_log_full(&timed.engine, one));
                }
                Action::Send(batch) => {
                    let sending = pin!(self.send(&mut round, batch));
                    event = timed.watch(sending, |at| concurrency.ring(at)).await?;
                    continue;
                }
                Action::Transact {
                    covers_from,
                    still_open,
                } => {
                    round.results = vec![Vec::new(); still_open];
                    let committing = Box::pin(self.transact(&mut round, covers_from));
                    event = timed.watch(committing, |at| concurrency.ring(at)).await?;
                    continue;
                }
                Action::Begin(begin) => {
                    event = Box::pin(self.begin(timed, concurrency, (&mut round, begin))).await?;
                    continue;
                }
            }
            let stepped = {
                let stepping = pin!(self.step(must_move));
                timed.watch(stepping, |at| concurrency.ring(at)).await??
            };
            let differs = |one: &mut Box<_>| !begins_the_same(&stepped, one, self.log.keeps_caches);
            if let Some(round) = self.rewound.take_if(differs) {
                // The guest has not started the same operations again. Keep the earlier ones in the
                // log as open, so that the replay can match those that it still needs.
                Arc::make_mut(&mut self.log).rounds.push(*round);
                event = self.rewind();
                continue;
            }
            if let Some(Err(answer)) = stepped.as_finished().map(next_round)
                && !self.has_ended
            {
                let Some(early) = self.early else {
                    self.warn_of_dropped_work();
                    return Ok(answer);
                };
                self.calls.note_unfinished();
                let (result, client) = (Ok(answer), concurrency.client());
                early.set(self.end(Ending { result, client }));
                timed.engine.note_answered(timed.elapsed());
            }
            round = match next_round(stepped) {
                Ok(round) => round,
                Err(outcome) => return Ok(outcome),
            };
            event = self.asked(&round, timed)?;
        }
    }

    fn reserve_memory(&mut self, engine: &Engine) -> Result<(), Limit> {
        let bytes = engine.bytes();
        match bytes == self.memory.bytes() || self.memory.resize(bytes) {
            true => Ok(()),
            false => Err(engine.out_of_memory()),
        }
    }

    /// Lets the guest take a step. `must_move` is set if the log is about to be dropped. The
    /// procedure can then no longer be replayed, so it first moves to an instance in which no other
    /// procedure can make it fail.
    async fn step(&mut self, must_move: bool) -> Result<Progress, Stop> {
        if must_move {
            self.promote_candidate();
            Box::pin(self.serving.leave_shared_instance(&self.log)).await;
        }
        let begun = Instant::now();
        let mut progress = self.serving.step(&self.log).await;
        if progress.is_err() && self.replace_failed_version() {
            progress = Box::pin(self.serving.step(&self.log)).await;
        }
        if self.log.dropped + self.log.rounds.len() <= ROUNDS_MAX {
            spans::note_step(self.calls.runtime, begun);
        }
        if let (Err(error), Some(candidate)) = (&progress, &self.diverged) {
            // The old version can no longer take over this call. Report the failure, so that it can
            // take over later calls.
            candidate.failed(error);
        }
        let mut progress = progress.map_err(Stop::Guest)?;
        if self.candidate.is_some() {
            Box::pin(self.compare(&mut progress)).await;
        }
        Ok(progress)
    }

    /// Describes what the guest waits for.
    fn asked(&mut self, round: &Round, timed: &Timed<'_>) -> Result<Event, Stop> {
        if self.log.keeps_caches {
            (self.calls).note_drawn(self.serving.drawn(), &self.log.input);
        }
        let must_cover = self.calls.must_cover(&round.calls);
        let (calls, sizes) = (round.calls.len(), round.calls.iter().map(size_of_call));
        if !timed.engine.is_concurrent() && round.operations.is_empty() {
            return Ok(Event::Asked {
                calls,
                bytes: sizes.sum(),
                must_cover,
                concurrent: None,
            });
        }
        if !timed.engine.is_concurrent() {
            self.calls.release_entities();
            self.calls.forbid_reuse();
            (self.serving.version().procedures).note_concurrent(self.number);
            spans::note_long_wait();
            // Other calls must not wait for the end of a stream.
            self.return_permit();
        }
        if self.calls.query().is_some() {
            (round.operations.iter().try_for_each(check_operation)).map_err(Stop::Refused)?;
        }
        let new_operations = round.operations.iter().filter(|_| self.rewound.is_none());
        let asked = Concurrent {
            now: timed.elapsed(),
            operations: new_operations.map(|one| one.id).collect(),
            calls: sizes.collect(),
            begins_reading: self.calls.note_reads(&round.calls),
            driver_bytes: self.calls.bytes(),
        };
        Ok(Event::Asked {
            calls,
            bytes: size_of_round(round),
            must_cover,
            concurrent: Some(Box::new(asked)),
        })
    }

    async fn send(&mut self, round: &mut Round, batch: Range<usize>) -> Event {
        let sending = pin!((self.calls).run(round.calls.get(batch).unwrap_or_default()));
        let replies = self.wait_for(sending).await;
        let bytes = replies.iter().map(Vec::len).sum();
        match round.results.is_empty() {
            true => round.results = replies,
            false => round.results.extend(replies),
        }
        Event::Answered(bytes)
    }

    /// Makes the round's transaction. A conflict cuts the log before the first covered read.
    async fn transact(&mut self, round: &mut Round, covers_from: usize) -> Event {
        self.serving.version().procedures.note_tracked(self.number);
        let sequel = {
            let log = Arc::clone(&self.log);
            let covered = log.rounds.get(covers_from..).unwrap_or_default();
            let committing = pin!(self.calls.run_covering(&round.calls, covered));
            self.wait_for(committing).await
        };
        match sequel {
            Sequel::Resume(result) => {
                let bytes = result.len();
                round.results.push(result);
                Event::Decided(bytes)
            }
            Sequel::Rewind(first) => {
                let rounds = &mut Arc::make_mut(&mut self.log).rounds;
                let position = rounds.len().min(covers_from + first);
                self.rewound = rounds.drain(position..).next().and_then(only_operations);
                self.rewind()
            }
        }
    }

    /// Makes the next step replay the log, which has changed.
    fn rewind(&mut self) -> Event {
        self.serving.rewind();
        self.candidate.iter_mut().for_each(|(one, _)| one.rewind());
        let rounds = &self.log.rounds;
        Event::Conflicted(Size {
            rounds: rounds.len(),
            calls: rounds.iter().map(|one| one.calls.len()).sum(),
            bytes: rounds.iter().map(size_of_round).sum(),
        })
    }

    /// Begins the operations and calls of a round, and waits until any open one has ended.
    async fn begin(
        &mut self,
        timed: &mut Timed<'_>,
        concurrency: &mut Concurrency<'_>,
        (round, begin): (&mut Round, Begin),
    ) -> Result<Event, Limit> {
        match concurrency.pending {
            // Operations may end at once, and must not keep the executor from its other work.
            Some(_) => tokio::task::yield_now().await,
            None => timed.set_alarm(),
        }
        let pending = concurrency.pending.get_or_insert_with(|| {
            let (calls, exchange) = (concurrency.calls, concurrency.exchange.take());
            let mut operations = Operations::new(calls, self.memory.another(), exchange);
            if let Input::Request(request) = &self.log.input {
                operations.measure_upload(&request.headers);
            }
            Box::new(Pending::new(operations, calls, concurrency.slots))
        });
        if self.rewound.take().is_none() {
            (round.operations.iter()).for_each(|one| pending.operations.begin(one));
        }
        pending.begin_calls(round, begin);
        let is_full = self.is_log_full(&timed.engine, pending);
        if is_full {
            self.promote_candidate();
        }
        if !self.log.is_whole() || is_full && self.serving.may_drop_log() {
            Arc::make_mut(&mut self.log).drop_rounds();
            timed.engine.note_log_dropped();
            // Without a log, a difference between the versions could not be diagnosed.
            (*round, self.candidate) = (Round::default(), None);
        }
        self.reserve_memory(&timed.engine)?;
        let ended = loop {
            let ended = poll_fn(|context| pending.poll_ended(context, !begin.has_results));
            // The alarm comes first, because there may always be something that has ended.
            tokio::select! {
                biased;
                () = timed.due() => {}
                ended = self.wait_for(ended) => break ended,
            }
            pending.ring(timed)?;
        };
        if self.log.keeps_caches {
            round.now_ms = self.calls.time_of_results();
        }
        Ok(Event::Ended(ended))
    }

    fn is_log_full(&self, engine: &Engine, pending: &Pending<'_>) -> bool {
        engine.is_log_full(Instance {
            is_own: self.serving.has_own_instance(),
            is_streaming: pending.operations.has_responded(),
            is_short_of_memory: self.serving.version().procedures.is_short_of_memory(),
        })
    }

    /// Waits for calls without keeping other procedures from the few private instances.
    async fn wait_for<T>(&mut self, mut calls: impl Future<Output = T> + Unpin) -> T {
        let candidate = self.candidate.as_mut().map(|(stepper, _)| stepper);
        for stepper in [Some(&mut self.serving), candidate] {
            if let Some(stepper) =
                stepper.filter(|one| one.has_own_instance() && self.log.is_whole())
            {
                tokio::select! {
                    biased;
                    results = &mut calls => return results,
                    () = Box::pin(stepper.yield_instance()) => {}
                }
            }
        }
        calls.await
    }
}

/// The round that the guest has asked for, or else its result.
fn next_round(Progress { operations, step }: Progress) -> Result<Round, Outcome> {
    match step {
        Step::Replied(reply) => Err(Outcome::Reply(reply)),
        Step::Responded(response) => Err(Outcome::Response(response)),
        Step::Waiting(calls) => Ok(Round {
            operations,
            calls,
            ..Round::default()
        }),
    }
}

/// A round without its calls, in which nothing has ended. `None` if it has no operations.
fn only_operations(round: Round) -> Option<Box<Round>> {
    let open = round.results.len().saturating_sub(round.calls.len());
    (!round.operations.is_empty()).then(|| {
        Box::new(Round {
            operations: round.operations,
            results: vec![Vec::new(); open],
            ..Round::default()
        })
    })
}

/// Whether a step starts the same operations as a logged round. A guest that keeps caches may start
/// a different fetch at the same position, so its operations are compared in full. For other
/// guests, ids and names suffice, since their requests differ at most in the iteration order of a
/// hash map.
fn begins_the_same(step: &Progress, round: &Round, keeps_caches: bool) -> bool {
    let (ours, theirs) = (&step.operations, &round.operations);
    let is_same = |(one, other): (&Operation, &Operation)| {
        one.id == other.id && one.name == other.name && (!keeps_caches || one == other)
    };
    ours.len() == theirs.len() && ours.iter().zip(theirs).all(is_same)
}

fn size_of_input(input: &Input) -> usize {
    match input {
        Input::Args(args) => args.iter().map(Vec::len).sum(),
        Input::Request(request) => request.body.len(),
    }
}

fn size_of_round(round: &Round) -> usize {
    let operations = round.operations.iter().map(Operation::bytes);
    let results = round.results.iter().map(|one| size_of_val(one) + one.len());
    let calls = round.calls.iter().map(size_of_call);
    size_of::<Round>() + operations.chain(calls).chain(results).sum::<usize>()
}

fn size_of_call(call: &Call) -> usize {
    let size = |bytes: &Vec<u8>| size_of::<Vec<u8>>() + bytes.len();
    match call {
        Call::Command(one) => {
            let service = one.service.as_ref().map_or(0, String::len);
            service + one.command.len() + one.args.iter().map(size).sum::<usize>()
        }
        Call::HashPassword(password) => password.len(),
        Call::VerifyPassword((password, hash)) => {
            password.len() + hash.as_ref().map_or(0, String::len)
        }
        Call::SignToken(token) => token.subject.len() + token.claims.len(),
        Call::Hmac((name, message)) => name.len() + message.len(),
        Call::VerifyHmac((name, message, mac)) => name.len() + message.len() + mac.len(),
    }
}
