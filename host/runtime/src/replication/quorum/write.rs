//! Quorum requests: a write goes to the other replicas of its range, and what all are to run goes to each.
//!
//! A write runs on one vnode, which commits it; its rows then go to the other replicas as they are (`Merge`). The command's
//! reply waits until enough have them. Reads stand in `reading`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::replica::done;
use vnode::request::{Consistency, Looked, ReplyTo, Request, Work, Written};
use vnode::trace::{Step, first_word, steps_of, traced, with_steps};
use vnode_protocol::descriptor::{CommandKind, CommandSpec};
use vnode_ring::quorum::{Answer, Collector, Outcome, Quorum};
use vnode_ring::{Holder, PartitionId, Role};
use vnode_store::Verdict;

use crate::replication::quorum::request::{Answered, Flight, Purpose, Said, Traced, described};
use crate::scheduler::executor::{Executor, Parked};

/// Replicas that most requests have.
const REPLICAS: usize = 3;

impl Executor {
    /// Takes a command that this node coordinates.
    pub(crate) fn coordinate(&mut self, mut request: Box<Request>) {
        if request.work == Work::Command {
            if self.read_only
                && let Some(holder) = self.stands_in(&request)
            {
                return self.pass_on(request, &holder);
            }
            let incomplete = self.is_incomplete(&request);
            if incomplete && let Some(holder) = self.next_primary(&request) {
                return self.pass_on(request, &holder);
            }
            if request.trace.is_some() {
                self.trace(&mut request);
            }
            let demands = request.consistency.pw > 0 || request.consistency.node_confirms > 0;
            let demands = demands && self.is_numbered(&request);
            let spec = self.spec_of(&request);
            let looks = spec.is_some_and(|spec| {
                self.hears_first(spec, request.range, &request.consistency)
                    || incomplete && spec.looks()
            });
            let writes = spec.is_some_and(CommandSpec::writes);
            if demands
                && writes
                && let Some(failure) = self.cannot_be_kept(&request)
            {
                let mut error = Vec::new();
                failure.write(&mut error);
                return self.deliver(request.reply_to, &error);
            }
            match spec.map(|spec| spec.kind) {
                Some(CommandKind::Each) if request.consistency.n > 1 => {
                    return self.run_on_each(request);
                }
                Some(CommandKind::Read | CommandKind::Write) if looks => request.work = Work::Look,
                _ => {}
            }
        }
        self.stage(request);
    }

    /// Whether a command hears other replicas before it runs.
    pub(crate) fn hears_first(
        &self,
        spec: &CommandSpec,
        range: PartitionId,
        consistency: &Consistency,
    ) -> bool {
        let n = consistency.n.into();
        let may_lack = || spec.writes() && self.returned.concerns(&self.view, range, n);
        consistency.looks() && (spec.looks() || may_lack())
    }

    /// Sees whether writes can be stored here.
    pub(crate) fn look_at_store(&mut self) {
        self.read_only = self.runtime.peer_health.is_read_only();
    }

    /// Who runs the commands of a range when nothing can be stored here: the next of its replicas on another node. Reads go there, too, since
    /// this one misses what is written meanwhile. Only those behind it are asked, so that nothing goes in circles when several disks are full.
    fn stands_in(&self, request: &Request) -> Option<Holder> {
        let n = request.consistency.n.into();
        let holders = self.view.holders(request.range, n).iter();
        let behind = holders.skip_while(|holder| holder.partition != request.partition);
        let mut others = behind.filter(|holder| {
            let reached = !self.outbound.is_broken(holder.node.into());
            holder.is_primary() && !self.view.is_here(holder) && reached
        });
        others.next().copied()
    }

    /// Has the next replica run a command for which something could not be stored here. Nothing of it has happened.
    pub(crate) fn run_elsewhere(&mut self, request: Box<Request>, error: &[u8]) {
        self.look_at_store();
        match self.stands_in(&request) {
            Some(holder) => self.pass_on(request, &holder),
            None => self.deliver(request.reply_to, error),
        }
    }

    /// Has another replica run a command, in what is left of its time.
    fn pass_on(&mut self, mut request: Box<Request>, holder: &Holder) {
        if request.is_late(Instant::now()) {
            return self.refuse_late(request);
        }
        let passed = u32::try_from(request.arrived.elapsed().as_millis()).unwrap_or(u32::MAX);
        let left = request.consistency.timeout_ms.saturating_sub(passed);
        request.consistency.timeout_ms = left;
        request.arrived = Instant::now();
        (request.partition, request.role) = (holder.partition, holder.role);
        self.send_to(holder, request);
    }

    /// Why a write is refused before anybody runs it: those who are up are too few of the primaries or nodes that it wants.
    fn cannot_be_kept(&self, request: &Request) -> Option<Failure> {
        let wanted = &request.consistency;
        let holders = self.view.holders(request.range, wanted.n.into());
        let hopeless = Collector::new(wanted.of_write(), holders).outcome() == Outcome::Impossible;
        hopeless.then(|| {
            let up = holders.iter().map(|holder| described(&self.view, holder));
            let up: Vec<String> = up.collect();
            Failure::NoReplicas(format!(
                "wanted {}, and there are only {}; nothing was written",
                wanted.write_words(),
                up.join(", ")
            ))
        })
    }

    /// Sends what was written here to the other replicas. Its replies wait for enough of them.
    pub(crate) fn replicate(&mut self, mut written: Written) {
        let rows = Bytes::from(std::mem::take(&mut written.rows));
        let request = Request {
            service: written.service,
            work: Work::Merge,
            command: 0,
            partition: written.partition,
            range: written.range,
            hash: 0,
            words: CommandArgs::one(rows),
            now_ms: 0,
            id: 0,
            alone: false,
            role: Role::Primary,
            consistency: written.consistency,
            trace: None,
            tries: 0,
            arrived: written.arrived,
            reply_to: ReplyTo::Nobody,
        };
        if !self.is_numbered(&request) && self.resize_targets(&request).is_empty() {
            // It is here, and nobody can be told any more where else it should be.
            let node = self.view.me().to_string();
            let failure = Failure::PeerGone { node };
            let replies = &mut self.replies;
            return written.replies.each(|to, _, _| replies.fail(to, &failure));
        }
        let (commit, on_disk) = (written.commit, written.consistency.dw > 0);
        let version = written
            .trace
            .as_ref()
            .and_then(|trace| trace.version.clone());
        let (me, flight) = self.fly(&request, Purpose::Write(written));
        if let Some(to) = me {
            let done = done(version.as_deref());
            match self.acknowledge.verdict_for(commit, on_disk) {
                Verdict::Now => self.deliver(to, &done),
                Verdict::Wait | Verdict::Failed => self.parked.push_back(Parked {
                    after: commit,
                    on_disk,
                    is_seen: false,
                    to,
                    reply: done.into_owned(),
                }),
            }
        }
        self.decide(flight);
    }

    /// Has the reply of a traced command come here first.
    fn trace(&mut self, request: &mut Request) {
        // Those that run alone are told apart.
        request.alone = true;
        let own = Step {
            node: self.view.me().clone(),
            partition: request.partition.number(),
            role: request.role,
            outcome: String::new(),
            took: Duration::ZERO,
            version: None,
            part: None,
        };
        let to = std::mem::replace(&mut request.reply_to, ReplyTo::Nobody);
        let deadline = request.arrived + 2 * request.consistency.within();
        let purpose = Purpose::Trace(Traced { to, own });
        request.reply_to = self.wait_for_one(deadline, purpose);
    }

    /// Waits for one answer of a vnode here.
    pub(crate) fn wait_for_one(&mut self, deadline: Instant, purpose: Purpose) -> ReplyTo {
        let flight = self.begin_alone(deadline, purpose);
        self.place_in(flight, 0)
    }

    /// Begins to wait for answers that no quorum counts.
    pub(crate) fn begin_alone(&mut self, deadline: Instant, purpose: Purpose) -> u64 {
        let quorum = Quorum {
            n: 1,
            need: 1,
            primaries: 0,
            durable: 0,
            nodes: 0,
            spread: false,
        };
        self.flights
            .begin(&self.view, &[], quorum, deadline, purpose)
    }

    fn hear(&mut self, name: u64, answer: &[u8], version: Option<Arc<str>>) {
        let Some(flight) = self.flights.end(name) else {
            return;
        };
        let took = flight.took();
        if let Purpose::Trace(Traced { to, mut own }) = flight.purpose {
            if let Some(reply) = steps_of(answer) {
                return self.deliver(to, reply);
            }
            own.outcome = match answer.starts_with(b"-") {
                true => first_word(answer),
                false => "ok".into(),
            };
            own.took = took;
            own.version = version;
            self.deliver(to, &traced(answer, &[own]));
        }
    }

    /// Has every replica run the command.
    fn run_on_each(&mut self, mut request: Box<Request>) {
        vnode::seeds::share_among_replicas(&mut request);
        let traced = request.trace.is_some();
        let to = std::mem::replace(&mut request.reply_to, ReplyTo::Nobody);
        let replies = vec![Vec::new(); request.consistency.n.into()];
        let (me, flight) = self.fly(
            &request,
            Purpose::Each {
                to,
                replies,
                traced,
            },
        );
        if let Some(to) = me {
            request.reply_to = to;
            self.stage(request);
        }
        self.decide(flight);
    }

    /// Sends a copy of the request to every other replica of its range, and begins to wait for them. Returns where the vnode here
    /// that the request is from has to answer, and the name of the flight.
    pub(crate) fn fly(&mut self, request: &Request, purpose: Purpose) -> (Option<ReplyTo>, u64) {
        let numbered = self.is_numbered(request);
        // By the partition that each is asked as, which is that of another ring if the request is.
        let asked: SmallVec<[(Holder, PartitionId); REPLICAS]> = match numbered {
            true => {
                let n = request.consistency.n.into();
                let holders = self.view.holders(request.range, n);
                let own = holders.iter().map(|holder| (*holder, holder.partition));
                own.collect()
            }
            false => self.resize_targets(request).into(),
        };
        let holders: SmallVec<[Holder; REPLICAS]> =
            asked.iter().map(|(holder, _)| *holder).collect();
        let quorum = match &purpose {
            Purpose::Read(_) => request.consistency.of_read(),
            _ => request.consistency.of_write(),
        };
        let deadline = request.arrived + request.consistency.within();
        let traced = purpose.is_traced();
        let flight = self
            .flights
            .begin(&self.view, &holders, quorum, deadline, purpose);
        let is_own = |(holder, partition): &(Holder, PartitionId)| {
            self.view.is_here(holder) && *partition == request.partition
        };
        let own = asked.iter().position(is_own);
        let mut terms = match numbered {
            true => self.terms(flight, own, &holders),
            false => SmallVec::new(),
        };
        let mut me = None;
        for (nth, (holder, partition)) in asked.iter().enumerate() {
            let reply_to = self.place_in(flight, nth);
            if Some(nth) == own {
                me = Some(reply_to);
                continue;
            }
            let copy = Box::new(Request {
                partition: *partition,
                role: holder.role,
                reply_to,
                trace: traced.then(Box::default),
                ..request.copy()
            });
            match numbered {
                true => {
                    let terms = terms.get_mut(nth).map(std::mem::take);
                    self.send_on(holder, copy, &terms.unwrap_or_default());
                }
                false => self.renumber(copy),
            }
        }
        (me, flight)
    }

    /// Where the answer of a replica goes.
    pub(crate) fn place_in(&self, flight: u64, holder: usize) -> ReplyTo {
        ReplyTo::Flight {
            executor: u16::try_from(self.index).unwrap_or(u16::MAX),
            flight,
            holder: u8::try_from(holder).unwrap_or(u8::MAX),
        }
    }

    /// Looks at what replicas have answered.
    pub(crate) fn land(&mut self) {
        while !self.flights.answers.is_empty() {
            let mut answers = std::mem::take(&mut self.flights.answers);
            for answered in answers.drain(..) {
                self.take_answer(answered);
            }
            if self.flights.answers.is_empty() {
                // Its memory is used again.
                self.flights.answers = answers;
            }
        }
    }

    fn take_answer(&mut self, answered: Answered) {
        let name = answered.flight;
        let place = usize::from(answered.holder);
        let Some(flight) = self.flights.get(name) else {
            return;
        };
        let (mut answer, mut word) = answered.verdict();
        if answer == Answer::Failed && answered.answer.starts_with(b"-") {
            flight
                .refusal
                .get_or_insert_with(|| answered.answer.clone());
        }
        if answer == Answer::Absent {
            flight.mark_incomplete(place);
        }
        let stands_in = flight.is_fallback(place);
        match &mut flight.purpose {
            Purpose::Write(_) => {}
            Purpose::Read(read) => {
                if let Some(said) = read.answers.get_mut(place) {
                    *said = answered.answer;
                }
                if stands_in && answer != Answer::Failed && read.lacks_some(place) {
                    answer = Answer::Absent;
                }
            }
            Purpose::Each { replies, .. } => {
                // What it answers is the guest's reply.
                if !answered.answer.starts_with(b"-") {
                    (answer, word) = (Answer::Durable, "ok".into());
                }
                if let Some(said) = replies.get_mut(place) {
                    *said = answered.answer.into_vec();
                }
            }
            Purpose::Merge { .. } => return self.merged(name, &answered.answer),
            Purpose::Trace(_) => return self.hear(name, &answered.answer, answered.version),
            Purpose::Repair(_) => return self.repair(name, &answered.answer),
            Purpose::Parts { .. } => return self.hear_part(name, &answered.answer),
        }
        flight.answer(place, answer, word, answered.version);
        self.decide(name);
    }

    /// Ends the flights for which the time is over.
    pub(crate) fn end_late_flights(&mut self, now: Instant) {
        for name in self.flights.late(now) {
            if let Some(flight) = self.flights.get(name) {
                match flight.give_up() {
                    _ if flight.decided => {}
                    Outcome::Enough => self.succeed(name),
                    _ => self.fail(name),
                }
            }
            self.finish(name);
        }
    }

    /// Lets the client hear when it is certain what to say, and ends the flight when all have answered.
    pub(crate) fn decide(&mut self, name: u64) {
        let Some(flight) = self.flights.get(name) else {
            return;
        };
        let (outcome, complete) = (flight.outcome(), flight.is_complete());
        if !flight.decided {
            match outcome {
                Outcome::Waiting => {}
                // Who wants to hear what each did waits for each.
                Outcome::Enough if flight.purpose.is_traced() && !complete => {}
                Outcome::Enough => self.succeed(name),
                Outcome::Impossible => self.fail(name),
            }
        }
        if complete {
            self.finish(name);
        }
    }

    /// Enough replicas have answered.
    fn succeed(&mut self, name: u64) {
        let Some(flight) = self.flights.get(name) else {
            return;
        };
        flight.decided = true;
        match &mut flight.purpose {
            Purpose::Write(written) => {
                let replies = std::mem::take(&mut written.replies);
                let collector = flight.collector.clone();
                let steps = written.trace.take().map(|trace| {
                    let mut steps = trace.steps;
                    steps.extend(flight.steps());
                    steps
                });
                replies.each(|to, reply, left_to| match (&steps, left_to) {
                    (_, Some(replica)) => self.end_left(to, reply, collector.answer_of(replica)),
                    (Some(steps), None) => self.deliver(to, &with_steps(reply, steps)),
                    (None, None) => self.deliver(to, reply),
                });
            }
            Purpose::Read(_) => self.run_commands(name),
            Purpose::Each {
                to,
                replies,
                traced,
            } => {
                let to = std::mem::replace(to, ReplyTo::Nobody);
                let good = |reply: &&mut Vec<u8>| reply.first().is_some_and(|sign| *sign != b'-');
                let reply = replies.iter_mut().find(good).map(std::mem::take);
                let reply = reply.unwrap_or_default();
                let reply = match traced {
                    true => with_steps(&reply, &flight.steps()),
                    false => reply,
                };
                self.deliver(to, &reply);
            }
            Purpose::Merge { .. }
            | Purpose::Trace(_)
            | Purpose::Repair(_)
            | Purpose::Parts { .. } => {}
        }
    }

    /// Too few replicas have answered, and no more can or are waited for.
    fn fail(&mut self, name: u64) {
        let Some(flight) = self.flights.get(name) else {
            return;
        };
        flight.decided = true;
        if let Purpose::Read(read) = &mut flight.purpose
            && !self.view.ring().size().contains(read.asked.range)
        {
            // It was the resize that kept them apart: they begin anew by the new numbers.
            for Looked { request, .. } in std::mem::take(&mut read.commands) {
                self.reroute(request);
            }
            return;
        }
        let took = flight.took().as_millis();
        let (waiting, why) = match &mut flight.purpose {
            Purpose::Write(written) => {
                let wanted = written.consistency.write_words();
                let mut waiting = Vec::new();
                let traced = written.trace.is_some();
                std::mem::take(&mut written.replies).each(|to, _, _| waiting.push((to, traced)));
                // It is here at least, whatever the others say.
                flight.refusal = None;
                let why = format!("{}; {}", flight.shortfall(&wanted), flight.keepers());
                (waiting, why)
            }
            Purpose::Read(read) => {
                let wanted = read.asked.consistency.read_words();
                let commands = std::mem::take(&mut read.commands).into_iter();
                let waiting = commands.map(|looked| {
                    let Request {
                        reply_to, trace, ..
                    } = *looked.request;
                    (reply_to, trace.is_some())
                });
                let waiting = waiting.collect();
                (waiting, flight.shortfall(&wanted))
            }
            Purpose::Each { to, traced, .. } => {
                let to = std::mem::replace(to, ReplyTo::Nobody);
                let traced = *traced;
                (vec![(to, traced)], flight.shortfall("w"))
            }
            Purpose::Trace(Traced { to, .. }) | Purpose::Parts { to, .. } => {
                let to = std::mem::replace(to, ReplyTo::Nobody);
                (vec![(to, false)], format!("no answer in {took}ms"))
            }
            Purpose::Merge { commands, .. } => {
                let commands = std::mem::take(commands).into_iter();
                let waiting = commands.map(|looked| (looked.request.reply_to, false));
                (waiting.collect(), format!("no answer in {took}ms"))
            }
            Purpose::Repair(_) => return,
        };
        let steps = flight.steps();
        // If nobody did anything, the reason itself says more than how many did not.
        let refusal = flight.refusal.take().filter(|_| flight.done() == 0);
        let error = refusal.map(Said::into_vec).unwrap_or_else(|| {
            let mut error = Vec::new();
            Failure::NoReplicas(why).write(&mut error);
            error
        });
        for (to, traced) in waiting {
            match traced {
                true => self.deliver(to, &with_steps(&error, &steps)),
                false => self.deliver(to, &error),
            }
        }
    }

    /// Ends a flight; a read that found a difference goes on to mend it.
    fn finish(&mut self, name: u64) {
        if let Some((read, holders)) = self.flights.end(name).and_then(Flight::into_read) {
            self.mend(read, &holders);
        }
    }
}
