//! C8: checks that each vault, a multi-row object of the `vault` test guest, behaves as if it had
//! one copy and ran one command at a time.
//!
//! Every reply includes the vault's version number, so only one order of the commands can explain
//! the history. Checking that order against real time and against the replies needs no search.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use super::{Judgement, Lines, Verdict};

/// A vault's state after a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VaultState {
    /// The number of writes applied to the vault.
    pub version: i64,
    /// The id of the last write, or 0.
    pub writer: i64,
    /// The id of the second-to-last write, or 0 if there is none.
    pub previous: i64,
    /// The balances of the two accounts between which money is transferred.
    pub accounts: [i64; 2],
}

/// A command to a vault. Ids are positive and unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VaultCommand {
    /// Reads the vault's state.
    Peek,
    /// Records this id as the vault's last write.
    Store(i64),
    /// A compare-and-swap: records the first id only if the vault's last write had the second id.
    Swap(i64, i64),
    /// Records this id as the vault's last write, and moves money between the vault's two accounts.
    Move(i64),
}

impl VaultCommand {
    fn id(self) -> Option<i64> {
        match self {
            VaultCommand::Peek => None,
            VaultCommand::Store(id) | VaultCommand::Swap(id, _) | VaultCommand::Move(id) => {
                Some(id)
            }
        }
    }
}

/// A command's outcome as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VaultOutcome {
    /// The command ran and returned this state.
    Done(VaultState),
    /// The command failed with an error that guarantees that it had no effect.
    Refused(String),
    /// The command may take effect at any time, or never.
    Unknown(String),
}

/// One command as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VaultCall {
    /// The vault's name.
    pub vault: String,
    /// The command that was sent.
    pub command: VaultCommand,
    /// A logical timestamp taken before the command was sent.
    pub invoked: u64,
    /// A logical timestamp taken after the command's outcome was known.
    pub completed: u64,
    /// How the command ended.
    pub outcome: VaultOutcome,
}

impl VaultCall {
    /// The vault's state from the reply; `None` unless the command succeeded.
    pub fn state(&self) -> Option<VaultState> {
        match self.outcome {
            VaultOutcome::Done(state) => Some(state),
            _ => None,
        }
    }
}

/// The result of checking that each vault's commands were linearizable, atomic across rows, and
/// applied at most once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Serial {
    /// The number of commands that succeeded.
    pub acked: usize,
    /// The number of commands that were rejected or have an unknown outcome.
    pub failed: usize,
    /// A description of each violation.
    pub violations: Vec<String>,
}

impl Serial {
    /// Checks the calls to any number of vaults, each of which starts empty.
    pub fn check(calls: &[VaultCall]) -> Serial {
        let mut vaults: BTreeMap<&str, Vec<&VaultCall>> = BTreeMap::new();
        for call in calls {
            vaults.entry(&call.vault).or_default().push(call);
        }
        let mut verdict = Serial::default();
        for calls in vaults.values() {
            let answered = calls.iter().filter_map(|call| Some((*call, call.state()?)));
            let answered: Vec<_> = answered.collect();
            verdict.acked += answered.len();
            verdict.failed += calls.len() - answered.len();
            verdict.check_replies(calls, &answered);
            verdict.check_real_time(&answered);
        }
        verdict
    }

    fn require_of(&mut self, call: &VaultCall, holds: bool, otherwise: &str) {
        if !holds {
            self.violations.push(format!("{otherwise}: {call:?}"));
        }
    }

    /// Checks that all replies are consistent with a single order of writes. Each write in that
    /// order must have been sent by a client and applied only once.
    fn check_replies(&mut self, calls: &[&VaultCall], answered: &[(&VaultCall, VaultState)]) {
        let writes = calls
            .iter()
            .filter_map(|call| Some((call.command.id()?, *call)));
        let writes: BTreeMap<_, _> = writes.collect();
        let mut states = BTreeMap::from([(0, VaultState::default())]);
        let (mut writers, mut versions) = (BTreeMap::new(), BTreeMap::new());
        for &(call, state) in answered {
            let same = *states.entry(state.version).or_insert(state) == state;
            self.require_of(call, same, "one version has two states");
            let balanced = state.accounts.iter().sum::<i64>() == 0;
            self.require_of(call, balanced, "half of a transfer is visible");
            let obeyed = match call.command {
                VaultCommand::Peek => true,
                VaultCommand::Store(id) | VaultCommand::Move(id) => state.writer == id,
                VaultCommand::Swap(id, expected) if state.writer == id => {
                    state.previous == expected
                }
                VaultCommand::Swap(_, expected) => state.writer != expected,
            };
            self.require_of(call, obeyed, "the reply does not fit the command");

            let shown = [
                (state.version, state.writer),
                (state.version - 1, state.previous),
            ];
            for (version, id) in shown.into_iter().filter(|(version, _)| *version > 0) {
                let only = *writers.entry(version).or_insert(id) == id;
                self.require_of(call, only, "two writes made one version");
                let once = *versions.entry(id).or_insert(version) == version;
                self.require_of(call, once, "a write ran twice");
                let possible = writes.get(&id).is_some_and(|write| match &write.outcome {
                    _ if write.invoked > call.completed => false,
                    VaultOutcome::Done(state) => state.writer == id,
                    VaultOutcome::Refused(_) => false,
                    VaultOutcome::Unknown(_) => true,
                });
                self.require_of(
                    call,
                    possible,
                    "the reply shows a write that was refused or not sent",
                );
            }
        }
    }

    /// Checks real-time order. A command must return a version at least as high as that of any
    /// reply received before it was sent. A write must return a strictly higher version.
    fn check_real_time(&mut self, answered: &[(&VaultCall, VaultState)]) {
        let ends = answered
            .iter()
            .map(|(call, state)| (call.completed, state.version));
        let mut newest: BTreeMap<u64, i64> = ends.collect();
        let mut so_far = 0;
        for version in newest.values_mut() {
            so_far = so_far.max(*version);
            *version = so_far;
        }
        for &(call, state) in answered {
            let before = newest.range(..call.invoked).next_back();
            let wrote = call.command.id() == Some(state.writer);
            let least = before.map_or(0, |(_, version)| *version) + i64::from(wrote);
            self.require_of(
                call,
                state.version >= least,
                "an acknowledged state is missing",
            );
        }
    }
}

impl Verdict for Serial {
    fn judgement(&self) -> Judgement {
        match (self.violations.len(), self.acked) {
            (1.., _) => Judgement::Violated,
            (0, 0) => Judgement::Undecided,
            (0, _) => Judgement::Holds,
        }
    }

    fn explanation(&self) -> String {
        let mut lines = Lines::default();
        lines.cases("not serial", self.violations.iter().cloned());
        lines.text()
    }
}

impl Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (judgement, violations) = (self.judgement(), self.violations.len());
        let (acked, failed) = (self.acked, self.failed);
        write!(
            f,
            "C8 serial        {judgement:<9}  {acked} acked, {failed} failed: {violations} \
             violations"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::VaultCommand::{Peek, Store, Swap};
    use super::*;

    fn done(version: i64, writer: i64, previous: i64) -> VaultOutcome {
        VaultOutcome::Done(VaultState {
            version,
            writer,
            previous,
            accounts: [0, 0],
        })
    }

    /// The first violation in a history of calls that do not overlap.
    fn violation<const N: usize>(calls: [(VaultCommand, VaultOutcome); N]) -> Option<String> {
        let call = |(nth, (command, outcome)): (u64, _)| VaultCall {
            vault: "v".into(),
            command,
            invoked: 2 * nth,
            completed: 2 * nth + 1,
            outcome,
        };
        let calls: Vec<_> = (0..).zip(calls).map(call).collect();
        let first = Serial::check(&calls).violations.into_iter().next()?;
        Some(first.split(':').next()?.to_owned())
    }

    #[test]
    fn serial_order_checker_allows_a_timed_out_write_to_take_effect_later() {
        let lost = (Store(1), VaultOutcome::Unknown("timeout".into()));
        let calls = [lost, (Swap(2, 0), done(1, 2, 0)), (Peek, done(2, 1, 2))];
        assert_eq!(violation(calls), None);
    }

    #[test]
    fn serial_order_checker_detects_each_kind_of_inconsistent_reply() {
        let after_one = |call| violation([(Store(1), done(1, 1, 0)), call]).unwrap();
        assert!(after_one((Peek, done(0, 0, 0))).contains("missing"));
        assert!(after_one((Store(2), done(1, 2, 0))).contains("two states"));
        assert!(after_one((Store(2), done(2, 2, 7))).contains("two writes"));
        assert!(after_one((Peek, done(2, 1, 1))).contains("twice"));
        assert!(after_one((Swap(2, 0), done(2, 2, 1))).contains("does not fit"));
        let refused = (Store(1), VaultOutcome::Refused("down".into()));
        let seen = violation([refused, (Peek, done(1, 1, 0))]);
        assert!(seen.unwrap().contains("refused"));
    }
}
