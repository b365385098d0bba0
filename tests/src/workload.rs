//! Seeded generators of client requests, one for each kind of key that the checkers support.
//!
//! In each *turn* of a client, the workload generates a request, the test's closure sends it and
//! returns the outcome, and the recorder records both. The test decides the number of clients, when
//! they stop and their timeouts.

pub mod commands;
pub mod couriers;
pub mod lists;
pub mod vaults;

use std::collections::BTreeMap;

use crate::checkers::{Action, Answer, Outcome, Recorder, Ticket};
use crate::dice::Dice;

/// The maximum number of requests per client. With more, the values that a client writes would
/// collide with the next client's.
pub const TURNS_MAX: u64 = 1_000_000_000;

/// The share of causal writes that carry no context, as from a client that never reads.
const BLIND_PERCENT: u8 = 5;
/// The share of causal writes after which the client reuses the same context, so that its next
/// write is a sibling.
const STALE_PERCENT: u8 = 10;

/// The data type that a workload stores under its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A grow-only set, for the acknowledged-set (C1) and session (C5) checkers.
    Set,
    /// A causal register with siblings, whose writes carry a context. Used by the causal (C2) and
    /// session (C5) checkers.
    Causal,
    /// A counter, for the counter (C3), session (C5) and duplicate-execution (C7) checkers.
    Counter,
    /// A single-value register, for the linearizability (C4) and session (C5) checkers.
    Register,
}

/// The parameters of a workload. All clients of a run share them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The kind of every key in this workload.
    pub kind: Kind,
    /// The prefix of all keys; a number follows it.
    pub prefix: String,
    /// How many keys are in use at a time.
    pub keys: usize,
    /// The number of operations after which each client switches to a fresh set of keys. `None` if
    /// the keys never change.
    pub turns_per_round: Option<u64>,
    /// The percentage of a client's requests that are reads. A causal client also reads whenever it
    /// has no causal context for a write.
    pub reads_percent: u8,
    /// The percentage of causal writes that are deletions. It applies only when the client has read
    /// a version of the key.
    pub deletes_percent: u8,
}

impl Plan {
    /// Creates a workload plan with eight fixed keys. 10% of the requests are reads, or 50% for
    /// registers, because only reads can check a register. 10% of the causal writes are deletions.
    pub fn new(kind: Kind) -> Plan {
        let (prefix, reads_percent) = match kind {
            Kind::Set => ("set-", 10),
            Kind::Causal => ("causal-", 10),
            Kind::Counter => ("counter-", 10),
            Kind::Register => ("register-", 50),
        };
        Plan {
            kind,
            prefix: prefix.into(),
            keys: 8,
            turns_per_round: None,
            reads_percent,
            deletes_percent: 10,
        }
    }

    /// Multiplies the share of reads by `times`.
    pub fn reading(self, times: u8) -> Plan {
        Plan {
            reads_percent: self.reads_percent.saturating_mul(times).min(100),
            ..self
        }
    }
}

/// A request that a client should send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The client.
    pub client: u32,
    /// The key.
    pub key: String,
    /// The operation. An [`Action::Put`] or [`Action::Delete`] with a non-empty `read` is sent with
    /// the context of this client's last successful read of the key, and otherwise without a
    /// context.
    pub action: Action,
}

/// One client's workload.
#[derive(Clone, Debug)]
pub struct Workload {
    plan: Plan,
    client: u32,
    dice: Dice,
    turns: u64,
    /// For each key, the versions that a causal client last read. The client's next write to that
    /// key supersedes them.
    contexts: BTreeMap<String, Vec<u64>>,
}

impl Workload {
    /// Creates the workload of one client. Its requests are determined by these arguments and by
    /// the results of its reads.
    pub fn new(plan: &Plan, seed: u64, client: u32) -> Workload {
        Workload {
            plan: plan.clone(),
            client,
            dice: Dice::of(seed, client.into()),
            turns: 0,
            contexts: BTreeMap::new(),
        }
    }

    /// Generates the next request. A written value is `client * TURNS_MAX + turn`, so it is unique
    /// across clients.
    ///
    /// # Panics
    /// After [`TURNS_MAX`] turns.
    pub fn request(&mut self) -> Request {
        let round = self
            .plan
            .turns_per_round
            .map_or(0, |turns| self.turns / turns.max(1));
        self.turns += 1;
        assert!(self.turns < TURNS_MAX, "the workload exceeded TURNS_MAX");
        let place = self.dice.index(self.plan.keys) as u64;
        let number = round * self.plan.keys as u64 + place;
        let key = format!("{}{number}", self.plan.prefix);
        let unique = u64::from(self.client) * TURNS_MAX + self.turns;
        let reads = self.dice.percent(self.plan.reads_percent);
        let action = match self.plan.kind {
            Kind::Causal => self.causal(&key, unique, reads),
            _ if reads => Action::Read,
            Kind::Set => Action::Add { element: unique },
            Kind::Counter => Action::Increment { by: 1 },
            Kind::Register => Action::Write { value: unique },
        };
        Request {
            client: self.client,
            key,
            action,
        }
    }

    fn causal(&mut self, key: &str, id: u64, reads: bool) -> Action {
        if self.dice.percent(BLIND_PERCENT) {
            return Action::Put { id, read: vec![] };
        }
        let Some(read) = self.contexts.get(key).filter(|_| !reads) else {
            return Action::Read;
        };
        let read = read.clone();
        if !self.dice.percent(STALE_PERCENT) {
            self.contexts.remove(key);
        }
        match !read.is_empty() && self.dice.percent(self.plan.deletes_percent) {
            true => Action::Delete { id, read },
            false => Action::Put { id, read },
        }
    }

    /// Feeds a request's outcome back, so that later causal writes carry the right context.
    pub fn learn(&mut self, request: &Request, outcome: &Outcome) {
        let causal_read = self.plan.kind == Kind::Causal && request.action == Action::Read;
        if let (true, Outcome::Ok(Answer::Values(values))) = (causal_read, outcome) {
            self.contexts.insert(request.key.clone(), values.clone());
        }
    }

    /// Generates, sends and records one request. `now` is the clock that all clients share; see
    /// [`crate::checkers::Operation::invoked`].
    pub fn turn(
        &mut self,
        recorder: &Recorder,
        now: impl Fn() -> u64,
        ask: impl FnOnce(&Request) -> Outcome,
    ) {
        let (request, ticket) = self.begin(recorder, now());
        let outcome = ask(&request);
        self.learn(&request, &outcome);
        recorder.complete(now(), ticket, outcome);
    }

    /// The async version of [`Workload::turn`]. If the future is dropped midway, the operation's
    /// outcome stays unknown.
    pub async fn turn_async(
        &mut self,
        recorder: &Recorder,
        now: impl Fn() -> u64,
        ask: impl AsyncFnOnce(&Request) -> Outcome,
    ) {
        let (request, ticket) = self.begin(recorder, now());
        let outcome = ask(&request).await;
        self.learn(&request, &outcome);
        recorder.complete(now(), ticket, outcome);
    }

    fn begin(&mut self, recorder: &Recorder, now: u64) -> (Request, Ticket) {
        let request = self.request();
        let action = request.action.clone();
        let ticket = recorder.invoke(now, request.client, &request.key, action);
        (request, ticket)
    }
}

#[cfg(test)]
mod tests;
