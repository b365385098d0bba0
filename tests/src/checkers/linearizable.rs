//! C4: checks that registers are linearizable.
//!
//! Each key is checked separately, because linearizability is local (Herlihy and Wing 1990; Horn
//! and Kroening 2015 measure the speedup). The per-key search is that of Wing and Gong (1993) with
//! Lowe's memoization of configurations (2017); see `search.rs`.
//!
//! The check must pass only in modes that promise linearizability. In other modes, tests use it to
//! confirm that the injected faults have an effect. For example, it must find violations when
//! concurrent writes are resolved by wall-clock time.

mod search;

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use self::search::{Call, Content, SearchResult, search};
use super::history::{Action, Answer, History, Operation};
use super::{Judgement, Lines, Verdict};

/// The step limit of one search in [`Linearizable::check`]. Reaching it takes a few seconds.
pub const STEPS_MAX: usize = 2_000_000;

/// The result of checking each register for linearizability.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Linearizable {
    /// The number of keys checked.
    pub keys: usize,
    /// The number of acknowledged operations. All of them must be linearized.
    pub acked: usize,
    /// The number of writes with an unknown outcome. Each may have taken effect at any time after
    /// its invocation.
    pub unknown: usize,
    /// The number of refused writes. No read may return their values.
    pub failed: usize,
    /// The total number of search steps, over all keys.
    pub steps: usize,
    /// The first violation found for each non-linearizable key.
    pub violations: Vec<Violation>,
    /// The keys for which the linearizability search hit a limit before reaching a result.
    pub undecided: Vec<String>,
}

/// A non-linearizable part of one key's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The register's key.
    pub key: String,
    /// The number of acknowledged operations in the shortest non-linearizable prefix of the
    /// history.
    pub prefix: usize,
    /// A minimal sequence of operations that shows the violation. The sequence is not linearizable
    /// from any state that the earlier operations could have produced. The violation first appears
    /// at its last operation.
    pub window: Vec<Operation>,
}

impl Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, count, prefix) = (&self.key, self.window.len(), self.prefix);
        write!(
            f,
            "{key:?}: no order of these {count} operations explains the last one \
             (ack number {prefix})"
        )?;
        for operation in &self.window {
            write!(f, "\n    {operation}")?;
        }
        Ok(())
    }
}

impl Linearizable {
    /// Checks the keys that have [`Action::Write`]s. Each register starts empty.
    ///
    /// If each value is written only once, the check is fast even with thousands of operations per
    /// key and dozens in flight. If values repeat and many outcomes are unknown, the check can
    /// decide only short histories.
    pub fn check(history: &History) -> Linearizable {
        Linearizable::check_within(history, STEPS_MAX)
    }

    /// Like [`Linearizable::check`], with a custom step limit per search.
    pub fn check_within(history: &History, steps_max: usize) -> Linearizable {
        let mut verdict = Linearizable::default();
        for (key, operations) in history.with(|action| matches!(action, Action::Write { .. })) {
            verdict.keys += 1;
            verdict.count(&operations);
            let mut register = Register {
                operations: &operations,
                steps_max,
                steps: 0,
            };
            match register.search(ALL) {
                SearchResult::Explained => {}
                SearchResult::GaveUp => verdict.undecided.push(key.to_owned()),
                SearchResult::Contradiction => verdict.violations.push(register.violation(key)),
            }
            verdict.steps += register.steps;
        }
        verdict
    }

    fn count(&mut self, operations: &[&Operation]) {
        for operation in operations {
            let writes = matches!(operation.action, Action::Write { .. });
            self.acked += usize::from(operation.is_ok());
            self.unknown += usize::from(writes && operation.is_unknown());
            self.failed += usize::from(writes && operation.is_fail());
        }
    }
}

struct Register<'a> {
    /// The register's operations, in invocation order.
    operations: &'a [&'a Operation],
    steps_max: usize,
    steps: usize,
}

/// The time window of a register's history that a search examines.
#[derive(Clone, Copy)]
struct Part {
    /// The start of the time window that is checked. Operations that completed before it are
    /// omitted, and any value that they wrote is a possible initial value of the register.
    from: u64,
    /// The end of the window. Operations that complete after it are treated as having an unknown
    /// outcome.
    to: u64,
}

const ALL: Part = Part {
    from: 0,
    to: u64::MAX - 1,
};

impl Register<'_> {
    /// Finds the shortest window that shows the history's violation.
    ///
    /// Extending a window never removes a violation, so both ends are found by bisection.
    fn violation(&mut self, key: &str) -> Violation {
        let acked = self.operations.iter().filter(|each| each.is_ok());
        let mut ends: Vec<u64> = acked.filter_map(|each| each.completed).collect();
        ends.sort_unstable();
        let end = |count: usize| ends.get(count - 1).copied().unwrap_or(u64::MAX);

        let (mut passing, mut prefix) = (0, ends.len());
        while prefix - passing > 1 {
            let middle = passing.midpoint(prefix);
            let to = end(middle);
            match self.contradicts(Part { from: 0, to }) {
                false => passing = middle,
                true => prefix = middle,
            }
        }
        let to = end(prefix);

        let (mut first, mut passing) = (1, prefix + 1);
        let start = |first: usize| if first == 1 { 0 } else { end(first) };
        while passing - first > 1 {
            let middle = passing.midpoint(first);
            let from = start(middle);
            match self.contradicts(Part { from, to }) {
                false => passing = middle,
                true => first = middle,
            }
        }
        let from = start(first);
        let (operations, _, _) = self.calls(Part { from, to });
        let mut window: Vec<Operation> = operations.into_iter().cloned().collect();
        window.sort_by_key(|each| each.is_ok() && each.completed == Some(to));
        Violation {
            key: key.to_owned(),
            prefix,
            window,
        }
    }

    fn contradicts(&mut self, part: Part) -> bool {
        self.search(part) == SearchResult::Contradiction
    }

    fn search(&mut self, part: Part) -> SearchResult {
        let (_, calls, start) = self.calls(part);
        let mut steps_left = self.steps_max;
        let end = search(&calls, &start, &mut steps_left);
        self.steps += self.steps_max - steps_left;
        end
    }

    /// Prepares one time window for the search. Returns its operations, the same operations as
    /// [`Call`]s, and the register's possible initial values.
    ///
    /// An operation that completed before the window is handled in one of two ways. If it overlaps
    /// no operation in the window, it only contributes its written value as a possible initial
    /// value. If it is a write that overlaps one, it may have taken effect before or during the
    /// window.
    fn calls(&self, part: Part) -> (Vec<&Operation>, Vec<Call>, BTreeSet<Content>) {
        let known = self.operations.iter().copied().filter(|each| {
            let relevant = each.action.written().is_some() || each.is_ok();
            relevant && !each.is_fail() && each.invoked <= part.to
        });
        let all: Vec<(&Operation, Call)> = known.map(|each| (each, call(each))).collect();
        let inside = |call: &Call| (part.from..=part.to).contains(&call.completed);
        let reads = all.iter().filter(|(_, call)| !call.write && inside(call));
        let seen: BTreeSet<Content> = reads.map(|(_, call)| call.held).collect();
        let open =
            |call: &Call| call.write && call.completed > part.to && seen.contains(&call.held);
        let within = all.iter().filter(|(_, call)| inside(call) || open(call));
        let begin = within.map(|(_, call)| call.invoked).min();
        let begin = begin.unwrap_or(u64::MAX).min(part.from);

        let mut start = BTreeSet::from([Content::Nothing]);
        let (mut operations, mut calls) = (Vec::new(), Vec::new());
        for (operation, call) in all {
            let before = call.write && call.completed < begin;
            if before {
                start.insert(call.held);
            }
            let overlaps = call.write && !before && !inside(&call) && seen.contains(&call.held);
            if inside(&call) || overlaps {
                let needed = !overlaps && call.needed;
                operations.push(operation);
                calls.push(Call { needed, ..call });
            }
        }
        (operations, calls, start)
    }
}

fn call(operation: &Operation) -> Call {
    let needed = operation.is_ok();
    let completed = operation.completed.filter(|_| needed);
    let written = operation.action.written().map(Content::Value);
    let answered = || operation.answer().map_or(Content::Impossible, held);
    Call {
        write: written.is_some(),
        held: written.unwrap_or_else(answered),
        invoked: operation.invoked,
        completed: completed.unwrap_or(u64::MAX),
        needed,
    }
}

fn held(answer: &Answer) -> Content {
    match answer {
        Answer::Values(values) => match values[..] {
            [] => Content::Nothing,
            [value] => Content::Value(value),
            _ => Content::Impossible,
        },
        Answer::Done | Answer::Count(_) => Content::Impossible,
    }
}

impl Verdict for Linearizable {
    fn judgement(&self) -> Judgement {
        if !self.violations.is_empty() {
            Judgement::Violated
        } else if self.acked == 0 || !self.undecided.is_empty() {
            Judgement::Undecided
        } else {
            Judgement::Holds
        }
    }

    fn explanation(&self) -> String {
        let mut lines = Lines::default();
        let violations = self.violations.iter().map(Violation::to_string);
        lines.cases("non-linearizable keys", violations);
        let undecided = self.undecided.iter().map(|key| format!("{key:?}"));
        lines.cases("keys whose search hit the step limit", undecided);
        if self.acked == 0 {
            lines.line("nothing was acknowledged, so there was nothing to check");
        }
        lines.text()
    }
}

impl Display for Linearizable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "C4 linearizable  {:<9}  {} keys, {} acked, {} unknown and {} failed writes, {} steps: \
             violated {}, undecided {}",
            self.judgement(),
            self.keys,
            self.acked,
            self.unknown,
            self.failed,
            self.steps,
            self.violations.len(),
            self.undecided.len(),
        )
    }
}

#[cfg(test)]
mod tests;
