//! C3: checks counters for lost or repeated increments.
//!
//! Increments are not idempotent, so the final value must satisfy
//! `acked ≤ final ≤ acked + unknown`. A lower value means a lost increment, and a higher value
//! means a repeated one. Many unknown outcomes weaken the upper bound, so use the exact ledger
//! check (C7) as well. In addition, no reply may exceed the sum of the increments invoked before
//! that reply.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use super::history::{Action, Answer, History, Operation};
use super::{Judgement, Lines, Verdict};

/// The result of checking all counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counter {
    /// The number of keys checked.
    pub keys: usize,
    /// Sum of the acknowledged increments.
    pub acked: u64,
    /// Sum of the increments of unknown outcome.
    pub unknown: u64,
    /// Sum of the rejected increments.
    pub failed: u64,
    /// Sum of the counters at the end.
    pub end: u64,
    /// Counters below their acknowledged total, which means that increments were lost.
    pub low: Vec<OutOfBounds>,
    /// Counters whose final value exceeds the sum of the acknowledged increments and those of
    /// unknown outcome. Either an increment ran twice, or a rejected increment took effect.
    pub high: Vec<OutOfBounds>,
    /// Replies whose count exceeds the sum of all increments invoked before the reply.
    pub too_high: Vec<TooHigh>,
    /// Keys that were written but have no final read.
    pub unread: Vec<String>,
}

/// A counter whose final value is out of bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutOfBounds {
    /// The counter's key.
    pub key: String,
    /// The counter's final value.
    pub end: u64,
    /// The lower bound: the sum of acknowledged increments.
    pub least: u64,
    /// The upper bound: the sum of acknowledged and unknown increments.
    pub most: u64,
}

/// A counter value in a reply that exceeds the sum of the increments invoked before that reply, not
/// counting rejected ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TooHigh {
    /// The operation that returned the count.
    pub operation: Operation,
    /// The highest possible count when the operation completed.
    pub most: u64,
}

impl Display for OutOfBounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (end, least, most) = (self.end, self.least, self.most);
        write!(f, "{:?} ended at {end}, not {least}..={most}", self.key)
    }
}

impl Display for TooHigh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (at most {} by then)", self.operation, self.most)
    }
}

impl Counter {
    /// Checks a history's [`Action::Increment`]s against the final counters, read after the
    /// replicas converged.
    ///
    /// `end` must omit counters that could not be read and keys of other kinds. A counter that does
    /// not exist is 0.
    pub fn check(history: &History, end: &BTreeMap<String, u64>) -> Counter {
        let mut verdict = Counter::default();
        let keys = history.with(|action| matches!(action, Action::Increment { .. }));
        let known = keys.keys().copied();
        let names: BTreeSet<&str> = known.chain(end.keys().map(String::as_str)).collect();
        for key in names {
            let operations = keys.get(key).map_or(&[][..], Vec::as_slice);
            verdict.keys += 1;
            verdict.judge(key, operations, end.get(key));
        }
        verdict
    }

    fn judge(&mut self, key: &str, operations: &[&Operation], end: Option<&u64>) {
        let sum = |is: fn(&Operation) -> bool| -> u64 {
            let counted = operations.iter().filter(|each| is(each));
            counted.map(|each| amount(each)).sum()
        };
        let (acked, unknown) = (sum(Operation::is_ok), sum(Operation::is_unknown));
        self.acked += acked;
        self.unknown += unknown;
        self.failed += sum(Operation::is_fail);
        self.judge_answers(operations);
        let Some(end) = end.copied() else {
            self.unread.push(key.to_owned());
            return;
        };
        self.end += end;
        let case = || OutOfBounds {
            key: key.to_owned(),
            end,
            least: acked,
            most: acked + unknown,
        };
        if end < acked {
            self.low.push(case());
        }
        if end > acked + unknown {
            self.high.push(case());
        }
    }

    fn judge_answers(&mut self, operations: &[&Operation]) {
        let mut begun: Vec<(u64, u64)> = Vec::new();
        let mut sum = 0;
        for operation in operations.iter().filter(|each| !each.is_fail()) {
            sum += amount(operation);
            begun.push((operation.invoked, sum));
        }
        for operation in operations {
            let (Some(Answer::Count(count)), Some(completed)) =
                (operation.answer(), operation.completed)
            else {
                continue;
            };
            let until = begun.partition_point(|(invoked, _)| *invoked <= completed);
            let last = begun.get(..until).and_then(<[_]>::last);
            let most = last.map_or(0, |(_, sum)| *sum);
            if *count > most {
                let operation = (*operation).clone();
                self.too_high.push(TooHigh { operation, most });
            }
        }
    }
}

fn amount(operation: &Operation) -> u64 {
    match operation.action {
        Action::Increment { by } => by,
        _ => 0,
    }
}

impl Verdict for Counter {
    fn judgement(&self) -> Judgement {
        let wrong = self.low.len() + self.high.len() + self.too_high.len();
        match wrong {
            1.. => Judgement::Violated,
            0 if self.acked == 0 || !self.unread.is_empty() => Judgement::Undecided,
            0 => Judgement::Holds,
        }
    }

    fn explanation(&self) -> String {
        let mut lines = Lines::default();
        let low = self.low.iter().map(OutOfBounds::to_string);
        lines.cases("below the acknowledged total", low);
        let high = self.high.iter().map(OutOfBounds::to_string);
        lines.cases("above the attempted total", high);
        let too_high = self.too_high.iter().map(TooHigh::to_string);
        lines.cases("above the total attempted by then", too_high);
        let unread = self.unread.iter().map(|key| format!("{key:?}"));
        lines.cases("not read at the end", unread);
        if self.acked == 0 {
            lines.line("nothing was acknowledged, so nothing could be lost");
        }
        lines.text()
    }
}

impl Display for Counter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "C3 counter       {:<9}  {} keys, acked {} ≤ final {} ≤ {} (unknown {}, failed {}): \
             too low {}, too high {}, seen too high {}, keys not read {}",
            self.judgement(),
            self.keys,
            self.acked,
            self.end,
            self.acked + self.unknown,
            self.unknown,
            self.failed,
            self.low.len(),
            self.high.len(),
            self.too_high.len(),
            self.unread.len(),
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::checkers::history::made::{count, done, fail, history, unknown};

    const ONE: Action = Action::Increment { by: 1 };

    fn end(count: u64) -> BTreeMap<String, u64> {
        BTreeMap::from([("k".into(), count)])
    }

    #[test]
    fn final_counter_value_must_lie_between_the_acknowledged_and_attempted_totals() {
        let history = history([
            done(1, ONE, 0..2),
            done(2, Action::Increment { by: 5 }, 1..3),
            unknown(1, ONE, 4..6),
            fail(2, ONE, 5..7),
        ]);
        let judged = |count| Counter::check(&history, &end(count)).judgement();
        use Judgement::{Holds, Violated};
        assert_eq!([5, 6, 7, 8].map(judged), [Violated, Holds, Holds, Violated]);
        let high = Counter::check(&history, &end(8));
        assert_eq!(
            high.explanation(),
            "above the attempted total: 1\n  \"k\" ended at 8, not 6..=7\n"
        );
        assert_eq!(
            high.to_string(),
            "C3 counter       VIOLATED   1 keys, acked 6 ≤ final 8 ≤ 7 (unknown 1, failed 1): \
             too low 0, too high 1, seen too high 0, keys not read 0"
        );
    }

    #[test]
    fn counter_checker_reports_a_too_high_reply_even_if_a_later_increment_may_have_applied() {
        let history = history([
            count(1, ONE, 2, 0..2),
            count(2, Action::Read, 2, 1..4),
            unknown(1, ONE, 3..6),
        ]);
        let verdict = Counter::check(&history, &end(2));
        assert_eq!(verdict.judgement(), Judgement::Violated);
        // Only the first increment's reply is a violation, because it returned 2 before the second
        // increment was invoked. The read overlaps the second increment, so it may return 2.
        assert_eq!(
            verdict.explanation(),
            "above the total attempted by then: 1\n  client 1: \"k\" increment by 1 -> 2  [0..2] \
             ok (at most 1 by then)\n"
        );
    }

    #[test]
    fn counter_checker_does_not_pass_without_a_final_read_or_with_an_empty_history() {
        let one = history([done(1, ONE, 0..2)]);
        let unread = Counter::check(&one, &BTreeMap::new());
        assert_eq!(unread.judgement(), Judgement::Undecided);
        let idle = Counter::check(&history([]), &end(0));
        assert_eq!(idle.judgement(), Judgement::Undecided);
        let phantom = Counter::check(&history([]), &end(1));
        assert_eq!(phantom.judgement(), Judgement::Violated);
    }

    proptest! {
        #[test]
        fn counter_checker_detects_a_lost_or_repeated_increment(
            unknown_applied in prop::collection::vec(any::<bool>(), 0..10),
            acked in 1..50_u64,
        ) {
            let done = (0..acked).map(|time| done(1, ONE, time..time + 2));
            let lost = unknown_applied.iter().map(|_| unknown(2, ONE, 0..2));
            let applied = unknown_applied.iter().filter(|applied| **applied).count() as u64;
            let history = history(done.chain(lost));
            let judged = |count| Counter::check(&history, &end(count)).judgement();
            prop_assert_eq!(judged(acked + applied), Judgement::Holds);
            prop_assert_eq!(judged(acked - 1), Judgement::Violated);
            let tried = acked + unknown_applied.len() as u64;
            prop_assert_eq!(judged(tried + 1), Judgement::Violated);
        }
    }
}
