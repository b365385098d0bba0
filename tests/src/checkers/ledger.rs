//! C7: checks that no vnode runs a command twice. Unlike the counter check (C3), this check stays
//! exact when outcomes are unknown.
//!
//! The input is a list of execution counts ([`Row`]). They come from builds that log executions
//! (mainly simulations), or from a separate counter for each command. A vnode's counts are summed
//! over all guest generations, so a command that runs again after a restart or guest upgrade is a
//! duplicate.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use super::{Judgement, Lines, Verdict};

/// The number of times that one vnode ran one command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    /// A unique name for the vnode, such as its service, partition and node.
    pub vnode: String,
    /// The request id.
    pub command: u128,
    /// The command's digest, to detect different commands that share an id.
    pub digest: u64,
    /// The generation of the guest that ran the command.
    pub generation: u64,
    /// How often the command ran on this vnode in this generation.
    pub count: u64,
}

/// The result of checking that each vnode ran each command at most once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// The number of vnodes.
    pub vnodes: usize,
    /// The number of distinct commands.
    pub commands: usize,
    /// The total number of command executions on all vnodes.
    pub runs: u64,
    /// Commands that a vnode ran more than once.
    pub twice: Vec<Twice>,
    /// The request ids that were used for more than one distinct command.
    pub shared_ids: Vec<u128>,
}

/// A command that a vnode ran more than once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Twice {
    /// The vnode.
    pub vnode: String,
    /// The request id.
    pub command: u128,
    /// The number of times that each guest generation ran the command.
    pub runs: BTreeMap<u64, u64>,
}

impl Display for Twice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ran {:x}", self.vnode, self.command)?;
        for (generation, count) in &self.runs {
            write!(f, ", {count} times in generation {generation}")?;
        }
        Ok(())
    }
}

impl Ledger {
    /// Checks the rows of all vnodes.
    pub fn check(rows: &[Row]) -> Ledger {
        let mut lines: BTreeMap<(&str, u128), BTreeMap<u64, u64>> = BTreeMap::new();
        let mut digests: BTreeMap<u128, BTreeSet<u64>> = BTreeMap::new();
        for row in rows {
            let line = lines.entry((&row.vnode, row.command)).or_default();
            *line.entry(row.generation).or_default() += row.count;
            digests.entry(row.command).or_default().insert(row.digest);
        }
        let vnodes: BTreeSet<&str> = lines.keys().map(|(vnode, _)| *vnode).collect();
        let shared = digests.iter().filter(|(_, digests)| digests.len() > 1);
        let mut verdict = Ledger {
            vnodes: vnodes.len(),
            commands: digests.len(),
            shared_ids: shared.map(|(command, _)| *command).collect(),
            ..Ledger::default()
        };
        for ((vnode, command), runs) in lines {
            let count: u64 = runs.values().sum();
            verdict.runs += count;
            if count > 1 {
                verdict.twice.push(Twice {
                    vnode: vnode.to_owned(),
                    command,
                    runs,
                });
            }
        }
        verdict
    }
}

impl Verdict for Ledger {
    fn judgement(&self) -> Judgement {
        if !self.twice.is_empty() || !self.shared_ids.is_empty() {
            Judgement::Violated
        } else if self.runs == 0 {
            Judgement::Undecided
        } else {
            Judgement::Holds
        }
    }

    fn explanation(&self) -> String {
        let mut lines = Lines::default();
        let twice = self.twice.iter().map(Twice::to_string);
        lines.cases("commands that a vnode ran more than once", twice);
        let shared = self.shared_ids.iter().map(|id| format!("{id:x}"));
        lines.cases("ids under which different commands ran", shared);
        if self.runs == 0 {
            lines.line("no vnode ran anything");
        }
        lines.text()
    }
}

impl Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "C7 ledger        {:<9}  {} vnodes, {} commands, {} runs: ran twice {}, shared ids {}",
            self.judgement(),
            self.vnodes,
            self.commands,
            self.runs,
            self.twice.len(),
            self.shared_ids.len(),
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn row(vnode: &str, command: u128, generation: u64, count: u64) -> Row {
        Row {
            vnode: vnode.into(),
            command,
            digest: 7,
            generation,
            count,
        }
    }

    #[test]
    fn duplicate_execution_checker_allows_one_run_of_a_command_per_replica() {
        let verdict = Ledger::check(&[
            row("kv/3@a", 0xbeef, 1, 1),
            row("kv/4@b", 0xbeef, 1, 1),
            row("kv/4@b", 0xcafe, 2, 1),
        ]);
        assert_eq!(
            verdict.to_string(),
            "C7 ledger        ok         2 vnodes, 2 commands, 3 runs: ran twice 0, shared ids 0"
        );
    }

    #[test]
    fn checker_reports_a_duplicate_if_a_command_ran_both_before_and_after_a_guest_upgrade() {
        let verdict = Ledger::check(&[row("kv/3@a", 0xbeef, 1, 1), row("kv/3@a", 0xbeef, 2, 1)]);
        assert_eq!(verdict.judgement(), Judgement::Violated);
        assert_eq!(
            verdict.explanation(),
            "commands that a vnode ran more than once: 1\n  \
             kv/3@a ran beef, 1 times in generation 1, 1 times in generation 2\n"
        );
    }

    #[test]
    fn duplicate_execution_checker_reports_two_commands_that_share_a_request_id() {
        let mut other = row("kv/4@b", 1, 1, 1);
        other.digest = 8;
        let verdict = Ledger::check(&[row("kv/3@a", 1, 1, 1), other]);
        assert_eq!(verdict.judgement(), Judgement::Violated);
        assert_eq!(verdict.shared_ids, [1]);
    }

    #[test]
    fn duplicate_execution_checker_is_undecided_without_recorded_executions() {
        assert_eq!(Ledger::check(&[]).judgement(), Judgement::Undecided);
    }

    proptest! {
        #[test]
        fn duplicate_execution_checker_reports_any_command_that_a_vnode_ran_twice(
            ran in prop::collection::btree_set((0..5_u32, 0..50_u128), 1..80),
            at in any::<prop::sample::Index>(),
            generation in 0..3_u64,
        ) {
            let rows = ran.iter().map(|(vnode, command)| row(&vnode.to_string(), *command, 1, 1));
            let mut rows: Vec<Row> = rows.collect();
            prop_assert_eq!(Ledger::check(&rows).judgement(), Judgement::Holds);
            let again = Row { generation, ..at.get(&rows).clone() };
            rows.push(again.clone());
            let verdict = Ledger::check(&rows);
            prop_assert_eq!(verdict.twice.len(), 1);
            prop_assert_eq!(&verdict.twice[0].vnode, &again.vnode);
        }
    }
}
