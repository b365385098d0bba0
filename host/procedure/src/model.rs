//! Model-checks one request with an idempotency key, using the production [`Engine`], [`Commit`],
//! [`Delivery`] and [`Tokens`].
//!
//! The service has one entity, which another client also writes. Requests are refused, lose their
//! replies or arrive late, a failover loses the reservation, and the node dies. The guest repeats
//! what has failed, and the client repeats the whole request, perhaps on another version.
//!
//! `guest` has the procedures, and `cluster` what answers their requests. That stands for what the
//! models in `ring` prove: a transaction is atomic, and an anchor keeps its first outcome.

mod cluster;
mod guest;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use stateright::{Checker, HasDiscoveries, Model, Property};
use vnode_protocol::fault::Code;

use self::cluster::{Cluster, Request};
use self::guest::{Move, Script};
use crate::*;

thread_local! {
    static REMOVED: Cell<Option<Rule>> = const { Cell::new(None) };
}

pub(crate) fn applies(rule: Rule) -> bool {
    REMOVED.get() != Some(rule)
}

const BUSY: &[u8] = b"-BUSY\r\n";
const LOST: &[u8] = b"-TIMEOUT\r\n";
const ONCE: &str = "it applies at most once";
const TRUE: &str = "a success has applied";
const OWN: &str = "a retry that takes the same course is not refused";
const FAIR: &str = "it does not starve";

#[derive(Clone, Copy)]
struct Scenario {
    /// The procedure in the first version, and in the one that may follow.
    scripts: [Script; 2],
    /// Whether a retry may rightly fail with `DIVERGED`.
    may_diverge: bool,
    /// Whether each read takes most of the time limit, and the other client never stops writing.
    is_slow: bool,
    attempts: u8,
    faults: u8,
    without: Option<Rule>,
}

/// One attempt of the client, with a driver like that of the runtime.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Attempt {
    script: Script,
    engine: Engine,
    now: Duration,
    /// Each round's move and result.
    log: Vec<(Move, Vec<u8>)>,
    /// The current round's move.
    asked: Move,
    ledger: Ledger,
    tokens: Tokens<(), u32>,
    /// `None` until the procedure is known to need the versions of its reads.
    reads: Option<Reads<u8>>,
    waiting: Option<Waiting>,
    /// The first round that the transaction in progress covers.
    first_read: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Waiting {
    Read,
    /// For a call of another service.
    Call,
    Write(Request, Delivery, u8),
    Transaction(Request, Box<Commit<u8>>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    cluster: Cluster,
    attempt: Option<Attempt>,
    /// The requests whose senders have given up, and that may still arrive.
    late: BTreeSet<Request>,
    version: usize,
    attempts: u8,
    faults: u8,
    other_writes: u8,
    broken: Option<&'static str>,
    has_succeeded_again: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Happening {
    /// The client sends its request, to this version.
    Send(usize),
    /// The awaited request is answered, perhaps after a write of the other client.
    Answer {
        is_overtaken: bool,
    },
    /// A command fails because the request has applied before, as an insert would.
    Reject,
    Refuse,
    LoseReply,
    Delay,
    Arrive(Request),
    Failover,
    Die,
}

impl Attempt {
    fn new(script: Script) -> Attempt {
        Attempt {
            script,
            engine: Engine::new(Kind::Call),
            now: Duration::ZERO,
            log: Vec::new(),
            asked: Move::Read,
            ledger: Ledger::new(true),
            tokens: Tokens::default(),
            reads: None,
            waiting: None,
            first_read: 0,
        }
    }

    /// Performs actions until a request is awaited. Returns the result if there is one.
    fn run(&mut self, cluster: &mut Cluster, mut event: Event) -> Option<Vec<u8>> {
        loop {
            event = match self.engine.on(event).unwrap() {
                Action::Step | Action::Resume(_) => {
                    self.asked = match self.script.next(&self.log) {
                        Ok(asked) => asked,
                        Err(result) => return Some(result),
                    };
                    let since = self.log.iter().rev();
                    let mut since = since.take_while(|one| !matches!(one.0, Move::Transact(_)));
                    Event::Asked {
                        calls: 1,
                        bytes: 0,
                        must_cover: matches!(self.asked, Move::Transact(_))
                            && since.any(|one| one.0 == Move::Read),
                        concurrent: None,
                    }
                }
                Action::Send(_) => self.send(cluster)?,
                Action::Transact { covers_from, .. } => {
                    self.first_read = covers_from;
                    match self.reads.replace(Reads::default()) {
                        Some(reads) => {
                            let commit = Commit::covering(&mut self.ledger, 0, reads);
                            self.start(cluster, commit)?
                        }
                        None => self.rewind(),
                    }
                }
                Action::Begin(_) => unreachable!("no script has an operation"),
            };
        }
    }

    /// `None` if the round must wait for an answer.
    fn send(&mut self, cluster: &mut Cluster) -> Option<Event> {
        self.waiting = Some(match self.asked {
            Move::Read => match self.reads.as_ref().and_then(|reads| reads.replayed(0)) {
                Some(reply) => return Some(self.answered(reply)),
                None => Waiting::Read,
            },
            Move::Call => Waiting::Call,
            Move::Write(argument) => {
                let unspent = self.tokens.take_unspent(|| argument.into());
                let token = unspent.unwrap_or_else(|| self.tokens.count(()));
                Waiting::Write(
                    Request::Write(token, argument),
                    Delivery::new(true, true),
                    0,
                )
            }
            Move::Transact(_) => {
                let commit = Commit::blind(self.ledger.take_number(), 0);
                return self.start(cluster, commit);
            }
        });
        None
    }

    fn start(&mut self, cluster: &mut Cluster, mut commit: Commit<u8>) -> Option<Event> {
        let Move::Transact(digest) = self.asked else {
            unreachable!("only a transaction commits");
        };
        let is_empty = digest == 0;
        let task = commit.start(&mut self.ledger, Ok(Commands { is_empty, digest }));
        self.perform(cluster, commit, task)
    }

    fn perform(
        &mut self,
        cluster: &mut Cluster,
        mut commit: Commit<u8>,
        task: Task,
    ) -> Option<Event> {
        let request = match task {
            Task::Record { number, error, .. } => Request::Refuse(number, error),
            Task::Refuse(error) => Request::Refuse(commit.number(), error),
            Task::Commit => Request::Commit {
                number: commit.number(),
                note: commit
                    .note()
                    .cloned()
                    .map(|note| (note.commands, note.reads)),
                stamp: commit.take_stamps().into_values().next(),
                writes: self.asked != Move::Transact(0),
            },
            Task::Done(verdict) => {
                cluster.is_reserved = false;
                let result = match verdict {
                    Verdict::Rerun(rerun) => {
                        cluster.is_reserved = rerun.reserves_after.is_some();
                        self.reads = Some(commit.into_reads());
                        return Some(self.rewind());
                    }
                    Verdict::Committed { .. } => b"+".to_vec(),
                    Verdict::Error(error) => error,
                    Verdict::Erased => unreachable!("nothing is erased"),
                };
                self.log.push((self.asked, result));
                return Some(Event::Decided(0));
            }
        };
        self.waiting = Some(Waiting::Transaction(request, Box::new(commit)));
        None
    }

    fn rewind(&mut self) -> Event {
        self.log.truncate(self.first_read);
        Event::Conflicted(Size {
            rounds: self.log.len(),
            calls: self.log.len(),
            bytes: 0,
        })
    }

    fn answered(&mut self, reply: Vec<u8>) -> Event {
        self.reads
            .iter_mut()
            .for_each(|one| one.note_result(&reply));
        self.log.push((self.asked, reply));
        Event::Answered(0)
    }

    /// Takes the answer to the awaited request. `None` if another is awaited now.
    fn receive(&mut self, cluster: &mut Cluster, answer: Answer) -> Option<Event> {
        let reply = match &answer {
            Answer::Failed(error) | Answer::Refused(error) => error.clone(),
            _ => b"+".to_vec(),
        };
        match self.waiting.take()? {
            Waiting::Call => Some(self.answered(reply)),
            Waiting::Read if reply.starts_with(b"-") => Some(self.answered(reply)),
            Waiting::Read => {
                let reply = self.script.reply_to_read(cluster);
                if let Some(reads) = &mut self.reads {
                    reads.add(0, cluster.stamp, Some((0, reply.clone())));
                }
                Some(self.answered(reply))
            }
            Waiting::Write(request @ Request::Write(token, argument), mut delivery, failures) => {
                // The second failure comes too late for another attempt.
                match delivery.on_reply(reply, || Duration::from_secs(11) * failures.into()) {
                    Next::Done(reply) => {
                        self.tokens.note_result(|| argument.into(), token, &reply);
                        return Some(self.answered(reply));
                    }
                    Next::RetryAfter(_) => {
                        self.waiting = Some(Waiting::Write(request, delivery, failures + 1));
                    }
                }
                None
            }
            Waiting::Write(..) => unreachable!("a write waits for its own request"),
            Waiting::Transaction(_, mut commit) => {
                let task = commit.on(&mut self.ledger, answer);
                self.perform(cluster, *commit, task)
            }
        }
    }

    fn request(&self) -> Option<Request> {
        match self.waiting.as_ref()? {
            Waiting::Write(request, ..) | Waiting::Transaction(request, _) => Some(request.clone()),
            Waiting::Read | Waiting::Call => None,
        }
    }

    /// Lets time pass. Returns false if a limit has stopped the procedure.
    fn wait(&mut self, time: Duration) -> bool {
        self.now += time;
        while self.engine.alarm() <= self.now {
            let now = self.engine.alarm();
            if self.engine.on_alarm(now, Surroundings::default()).is_err() {
                return false;
            }
        }
        true
    }
}

impl Scenario {
    /// Runs the attempt after an event, and judges its result.
    fn go_on(&self, state: &mut State, mut attempt: Attempt, event: Option<Event>) {
        let result = event.and_then(|event| attempt.run(&mut state.cluster, event));
        let mut seen = attempt.log.iter().filter_map(|one| Code::of_reply(&one.1));
        if seen.any(|code| code == Code::IdReused || code == Code::Diverged && !self.may_diverge) {
            state.broken = Some(OWN);
        }
        match result {
            None => state.attempt = Some(attempt),
            Some(result) if result == b"+" && state.cluster.applied == 0 => {
                state.broken = Some(TRUE)
            }
            Some(result) => state.has_succeeded_again = result == b"+" && state.attempts == 0,
        }
    }

    fn answer(&self, state: &mut State, happening: &Happening) -> Option<()> {
        let mut attempt = state.attempt.take()?;
        if self.is_slow
            && attempt.waiting == Some(Waiting::Read)
            && !attempt.wait(Duration::from_secs(25))
        {
            state.broken = Some(FAIR);
            return Some(());
        }
        let (request, cluster) = (attempt.request(), &mut state.cluster);
        let done = || Answer::Committed(Vec::new());
        let answer = match happening {
            Happening::Answer { .. } => request.map_or_else(done, |one| cluster.serve(&one)),
            Happening::Reject => cluster.reject(&request?)?,
            Happening::Refuse => Answer::Failed(BUSY.into()),
            Happening::LoseReply => {
                cluster.serve(&request?);
                Answer::Failed(LOST.into())
            }
            _ => {
                state.late.insert(request?);
                Answer::Failed(LOST.into())
            }
        };
        let event = attempt.receive(&mut state.cluster, answer);
        self.go_on(state, attempt, event);
        Some(())
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Happening;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            cluster: Cluster::default(),
            attempt: None,
            late: BTreeSet::new(),
            version: 0,
            attempts: self.attempts,
            faults: self.faults,
            other_writes: 2,
            broken: None,
            has_succeeded_again: false,
        }]
    }

    fn actions(&self, state: &State, all: &mut Vec<Happening>) {
        use Happening::*;
        all.extend(state.late.iter().cloned().map(Arrive));
        if state.attempt.is_none() {
            let versions = (state.version..2).filter(|_| state.attempts > 0);
            return all.extend(versions.map(Send));
        }
        all.extend([false, true].map(|is_overtaken| Answer { is_overtaken }));
        all.extend([Reject, Die]);
        if state.faults > 0 {
            all.extend([Refuse, LoseReply, Delay, Failover]);
        }
    }

    fn next_state(&self, state: &State, happening: Happening) -> Option<State> {
        REMOVED.set(self.without);
        let mut state = state.clone();
        match &happening {
            Happening::Send(version) => {
                (state.version, state.attempts) = (*version, state.attempts - 1);
                let attempt = Attempt::new(self.scripts[*version]);
                self.go_on(&mut state, attempt, Some(Event::Started(0)));
            }
            Happening::Arrive(request) => {
                state.late.remove(request);
                state.cluster.serve(request);
            }
            Happening::Die => {
                let request = state.attempt.take()?.request();
                state.late.extend(request.filter(|_| state.late.is_empty()));
            }
            Happening::Failover => {
                state.faults -= 1;
                std::mem::take(&mut state.cluster.is_reserved).then_some(())?;
            }
            Happening::Answer { is_overtaken: true } => {
                state.other_writes = state.other_writes.checked_sub((!self.is_slow).into())?;
                state.cluster.write_as_other()?;
                self.answer(&mut state, &happening)?;
            }
            Happening::Answer { .. } | Happening::Reject => self.answer(&mut state, &happening)?,
            Happening::Refuse | Happening::LoseReply | Happening::Delay => {
                state.faults -= 1;
                self.answer(&mut state, &happening)?;
            }
        }
        state.cluster.is_reserved &= state.attempt.is_some();
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONCE, |_, state: &State| state.cluster.applied <= 1),
            Property::always(TRUE, |_, state: &State| state.broken != Some(TRUE)),
            Property::always(OWN, |_, state: &State| state.broken != Some(OWN)),
            Property::always(FAIR, |_, state: &State| state.broken != Some(FAIR)),
            Property::sometimes("the last attempt succeeds", |_, state: &State| {
                state.has_succeeded_again
            }),
        ]
    }
}

fn scenarios(faults: u8, without: Option<Rule>) -> Vec<Scenario> {
    use Script::*;
    let scenario = |scripts, may_diverge| Scenario {
        scripts,
        may_diverge,
        is_slow: false,
        attempts: 2,
        faults,
        without,
    };
    let same = [Add, Blind, Insert(1), InsertAfterCall, LargeRead];
    let mut all = Vec::from(same.map(|script| scenario([script; 2], false)));
    all.extend([
        scenario([Double; 2], true),
        scenario([Insert(1), Blind], false),
        scenario([Insert(1), Insert(2)], true),
        scenario([Insert(2), Blind], true),
        Scenario {
            is_slow: true,
            attempts: 1,
            faults: 0,
            ..scenario([Insert(1); 2], false)
        },
    ]);
    all
}

#[test]
fn a_request_applies_once_is_not_refused_and_does_not_starve() {
    let faults = std::env::var("MODEL_FAULTS").map_or(2, |text| text.parse().unwrap());
    for scenario in scenarios(faults, None) {
        println!("{:?}", scenario.scripts);
        scenario.checker().spawn_bfs().join().assert_properties();
    }
}

#[test]
fn every_rule_is_needed() {
    for (rule, property) in [
        (Rule::ReuseToken, ONCE),
        (Rule::Anchor, ONCE),
        (Rule::RefuseAtAnchor, ONCE),
        (Rule::RecordFailures, ONCE),
        (Rule::KeepTakenNumber, ONCE),
        (Rule::ReplayReads, OWN),
        (Rule::SkipReadOnly, OWN),
        (Rule::ReportFailedCall, OWN),
        (Rule::Reserve, FAIR),
        (Rule::Renew, FAIR),
    ] {
        let fails = |scenario: Scenario| {
            let wanted = HasDiscoveries::AnyOf([property].into());
            let checker = scenario.checker().finish_when(wanted).spawn_bfs().join();
            checker.discovery(property).is_some()
        };
        assert!(scenarios(1, Some(rule)).into_iter().any(fails), "{rule:?}");
    }
}
