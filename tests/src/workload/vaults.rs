//! Clients of the `vault` guest, for simulated and real nodes alike.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use super::commands::has_no_effect;
use crate::checkers::{Serial, VaultCall, VaultCommand, VaultOutcome, VaultState};
use crate::dice::Dice;
use crate::resp::Reply;

/// The number of vaults (keys of the `vault` test service) that the clients share.
pub const VAULTS: usize = 8;

/// The maximum number of attempts that a client makes with one idempotency token.
const ATTEMPTS: usize = 4;

/// The recorded commands of all clients, timestamped by a shared logical clock.
#[derive(Default)]
pub struct Calls {
    clock: AtomicU64,
    calls: Mutex<Vec<VaultCall>>,
}

impl Calls {
    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// The logical time.
    pub fn now(&self) -> u64 {
        self.clock.load(Ordering::SeqCst)
    }

    /// Whether each vault (one tag of the test service) has answered at least `count` commands that
    /// were sent after logical time `time`.
    pub fn all_answered_since(&self, time: u64, count: usize) -> bool {
        let calls = self.calls.lock().expect("no client has panicked");
        let recent = calls.iter().rev().take_while(|call| call.completed > time);
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for call in recent.filter(|call| call.invoked > time && call.state().is_some()) {
            *counts.entry(&call.vault).or_default() += 1;
        }
        counts
            .values()
            .filter(|answered| **answered >= count)
            .count()
            == VAULTS
    }

    /// The calls that got an error or no reply.
    pub fn failures(&self) -> Vec<VaultCall> {
        let calls = self.calls.lock().expect("no client has panicked");
        calls
            .iter()
            .filter(|call| call.state().is_none())
            .cloned()
            .collect()
    }

    /// Checks the history. All clients must have stopped.
    pub fn check(&self) -> Serial {
        Serial::check(&self.calls.lock().expect("no client has panicked"))
    }
}

/// One client of the `vault` test service. It sends random commands to randomly chosen vaults.
pub struct VaultClient {
    dice: Dice,
    /// Whether the client sends writes with an idempotency token and retries them.
    retries: bool,
    /// For each vault, the id of the latest write that this client has seen.
    seen: [i64; VAULTS],
}

impl VaultClient {
    /// Creates a client that takes all its random choices from the generator `dice`.
    pub fn new(dice: Dice, retries: bool) -> VaultClient {
        VaultClient {
            dice,
            retries,
            seen: [0; VAULTS],
        }
    }

    /// Runs and records one command. If `send` returns an error, the outcome is unknown.
    pub async fn turn(
        &mut self,
        calls: &Calls,
        mut send: impl AsyncFnMut(&[&str]) -> io::Result<Reply>,
    ) {
        let (nth, invoked) = (self.dice.index(VAULTS), calls.tick());
        let (vault, id) = (format!("v{nth}"), invoked.cast_signed());
        let (command, line) = match self.dice.index(4) {
            0 => (VaultCommand::Peek, format!("PEEK {vault}")),
            1 => (VaultCommand::Store(id), format!("STORE {vault} {id}")),
            2 => (VaultCommand::Move(id), format!("MOVE {vault} {id}")),
            _ => {
                let expected = self.seen[nth];
                (
                    VaultCommand::Swap(id, expected),
                    format!("SWAP {vault} {id} {expected}"),
                )
            }
        };
        let (line, attempts) = match self.retries && command != VaultCommand::Peek {
            true => (format!("VNODE.WITH ID t{id} -- VAULT.{line}"), ATTEMPTS),
            false => (format!("VAULT.{line}"), 1),
        };
        let words: Vec<&str> = line.split(' ').collect();
        let mut outcome = outcome_of(send(&words).await);
        for _ in 1..attempts {
            if matches!(outcome, VaultOutcome::Unknown(_)) {
                // Even if the retry is rejected, an earlier attempt may have taken effect.
                match outcome_of(send(&words).await) {
                    VaultOutcome::Refused(_) => {}
                    next => outcome = next,
                }
            }
        }
        if let VaultOutcome::Done(state) = outcome {
            self.seen[nth] = state.writer;
        }
        let mut recorded = calls.calls.lock().expect("no client has panicked");
        let completed = calls.tick();
        recorded.push(VaultCall {
            vault,
            command,
            invoked,
            completed,
            outcome,
        });
    }
}

fn outcome_of(reply: io::Result<Reply>) -> VaultOutcome {
    match reply {
        Ok(Reply::Error(text)) if text.starts_with("CLUSTERDOWN") || has_no_effect(&text) => {
            VaultOutcome::Refused(text)
        }
        Ok(Reply::Error(text)) => VaultOutcome::Unknown(text),
        Err(error) => VaultOutcome::Unknown(error.to_string()),
        Ok(reply) => {
            let numbers: Vec<i64> = reply.items().iter().map(Reply::int).collect();
            let [version, writer, previous, left, right] = numbers.try_into().expect("a state");
            VaultOutcome::Done(VaultState {
                version,
                writer,
                previous,
                accounts: [left, right],
            })
        }
    }
}
