//! Quorums: decides when enough replicas have answered a request, or no longer can.
//!
//! The counting follows riak_kv (`riak_kv_get_core`, `riak_kv_put_core`): a request succeeds or
//! fails as soon as its outcome is certain. This module sends nothing, has no timeouts and merges
//! no values; the caller reports a timeout as [`Answer::Failed`]. Public names here use riak's term
//! *primary* for an owner.

use std::fmt;

use crate::view::{Holder, REPLICAS_MAX};

/// The quorum requirements of a request, all of which must be met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// How many replicas a key has.
    pub n: u8,
    /// The number of replicas that must respond: r for a read, w for a write.
    pub need: u8,
    /// How many of the answers must come from owners rather than fallbacks: pr or pw.
    pub primaries: u8,
    /// How many replicas must have the write on disk: dw; 0 for reads.
    pub durable: u8,
    /// How many distinct nodes must answer: node_confirms.
    pub nodes: u8,
    /// If true, the responses must also come from `need` distinct nodes, so that losing one node
    /// loses at most one acknowledged copy. If fewer nodes are available, all nodes that have not
    /// failed must respond.
    pub spread: bool,
}

impl Quorum {
    /// Checks that the quorum can be met when all nodes are up.
    ///
    /// # Errors
    /// Refuses an `n` outside 1 to [`REPLICAS_MAX`], a `need` of 0, and any requirement above `n`.
    pub fn check(&self) -> Result<(), QuorumError> {
        let n = self.n;
        if !(1..=REPLICAS_MAX).contains(&u16::from(n)) {
            return Err(QuorumError::Replicas { n });
        }
        if self.need == 0 {
            return Err(QuorumError::NothingNeeded);
        }
        let mut all = Requirement::ALL.into_iter();
        match all.find(|&requirement| self.wanted(requirement) > n) {
            Some(requirement) => Err(QuorumError::AboveReplicas {
                requirement,
                wanted: self.wanted(requirement),
                n,
            }),
            None => Ok(()),
        }
    }

    /// The number of replicas or nodes that the quorum needs to meet `requirement`.
    #[must_use]
    pub fn wanted(&self, requirement: Requirement) -> u8 {
        match requirement {
            Requirement::Answers => self.need,
            Requirement::Primaries => self.primaries,
            Requirement::Durable => self.durable,
            Requirement::Nodes => self.nodes,
        }
    }
}

/// One requirement of a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// The number of replica responses (`r` or `w`).
    Answers,
    /// The number of responses from partition owners (the `pr` or `pw` parameter).
    Primaries,
    /// The number of durable writes: dw.
    Durable,
    /// The number of distinct nodes: node_confirms.
    Nodes,
}

impl Requirement {
    /// All quorum requirements, in the order in which unmet ones are reported.
    pub const ALL: [Requirement; 4] = [
        Requirement::Answers,
        Requirement::Primaries,
        Requirement::Durable,
        Requirement::Nodes,
    ];
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Requirement::Answers => "replicas",
            Requirement::Primaries => "primaries",
            Requirement::Durable => "durable replicas",
            Requirement::Nodes => "nodes",
        })
    }
}

/// Why a quorum was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    /// The replica count is outside the allowed range.
    #[error("n={n} is invalid; the replica count must be from 1 to {REPLICAS_MAX}")]
    Replicas {
        /// The rejected replica count.
        n: u8,
    },
    /// The requested quorum is 0.
    #[error("a quorum of 0 replicas is not allowed; ask for at least 1")]
    NothingNeeded,
    /// A quorum requires more replicas than `n`, so it cannot be met even when all nodes are up.
    #[error("a quorum of {wanted} {requirement} cannot be met with n={n}; ask for at most {n}")]
    AboveReplicas {
        /// The quorum parameter whose value exceeds the number of replicas.
        requirement: Requirement,
        /// The requested number of replicas.
        wanted: u8,
        /// How many replicas a key has.
        n: u8,
    },
}

/// A replica's response to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The replica executed the request; a write is in memory but may not be on disk. A read may
    /// also report a missing object this way, if that should count as success (riak's notfound_ok).
    Applied,
    /// Like [`Answer::Applied`], and the write survives a crash.
    Durable,
    /// A read found no object. From an owner this counts as [`Answer::Applied`]. A fallback has
    /// missed all earlier writes, so its answer counts only once every owner has answered or
    /// failed.
    Absent,
    /// The replica refused the request, failed or timed out. If the replica answered
    /// [`Answer::Applied`] earlier, this answer means that the write will not become durable.
    Failed,
}

/// The state of a quorum request. [`Outcome::Enough`] and [`Outcome::Impossible`] are final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Whether the quorum will be met depends on responses that have not arrived yet.
    Waiting,
    /// The quorum is met.
    Enough,
    /// The quorum cannot be met, whatever the pending answers are.
    Impossible,
}

/// A requirement that is not met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The unmet requirement.
    pub requirement: Requirement,
    /// The required count.
    pub wanted: u8,
    /// The number of responses so far that count towards the requirement.
    pub got: u8,
}

/// Counts the answers to one quorum request. Replicas are identified by their index in the
/// preference list.
///
/// A replica may answer twice: first that it applied a write, then that the write is durable (or
/// never will be). It counts once for each requirement, and other repeats are ignored. Answers
/// after the outcome is final are still recorded, so that the caller can repair lagging replicas.
/// Does not allocate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collector {
    quorum: Quorum,
    /// The replicas that were sent the request.
    asked: Set,
    /// The replicas that are owners rather than fallbacks.
    primaries: Set,
    /// For each replica, the index of the first replica on the same node.
    first_on_node: [u8; REPLICAS_MAX as usize],
    applied: Set,
    durable: Set,
    /// The fallback replicas that responded with [`Answer::Absent`].
    absent: Set,
    /// The replicas that responded with [`Answer::Failed`].
    failed: Set,
}

impl Collector {
    /// Starts counting answers from `holders`. Entries beyond [`REPLICAS_MAX`] are ignored.
    ///
    /// If the list is too short or has too few owners to meet the quorum, the outcome is
    /// [`Outcome::Impossible`] at once.
    #[must_use]
    pub fn new(quorum: Quorum, holders: &[Holder]) -> Collector {
        let mut collector = Collector {
            quorum,
            asked: Set::default(),
            primaries: Set::default(),
            first_on_node: [0; REPLICAS_MAX as usize],
            applied: Set::default(),
            durable: Set::default(),
            absent: Set::default(),
            failed: Set::default(),
        };
        let slots = (0..).zip(&mut collector.first_on_node);
        for ((at, slot), holder) in slots.zip(holders) {
            let first = (0..at)
                .zip(holders)
                .find(|(_, other)| other.node == holder.node);
            *slot = first.map_or(at, |(first, _)| first);
            collector.asked.insert(at);
            if holder.is_primary() {
                collector.primaries.insert(at);
            }
        }
        collector
    }

    /// Records the response of the replica at index `holder`, and returns the resulting outcome.
    pub fn answer(&mut self, holder: usize, answer: Answer) -> Outcome {
        let holder = u8::try_from(holder).ok();
        if let Some(holder) = holder.filter(|&holder| self.asked.contains(holder)) {
            let has_final_answer = self.failed.or(self.durable).or(self.absent);
            match answer {
                _ if has_final_answer.contains(holder) => {}
                Answer::Absent if self.applied.or(self.primaries).contains(holder) => {
                    self.applied.insert(holder);
                }
                Answer::Absent => self.absent.insert(holder),
                Answer::Applied => self.applied.insert(holder),
                Answer::Durable => {
                    self.applied.insert(holder);
                    self.durable.insert(holder);
                }
                Answer::Failed => self.failed.insert(holder),
            }
        }
        self.outcome()
    }

    /// The outcome of the quorum request, given the responses so far.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        let met = |requirement| self.got(requirement) >= self.wanted(requirement);
        let may_be_met = |requirement| self.at_best(requirement) >= self.wanted(requirement);
        if Requirement::ALL.into_iter().all(met) {
            Outcome::Enough
        } else if Requirement::ALL.into_iter().all(may_be_met) {
            Outcome::Waiting
        } else {
            Outcome::Impossible
        }
    }

    /// The quorum that the request must meet.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// The number of responses needed to meet a requirement. If the quorum's `spread` flag is set,
    /// the required number of distinct nodes depends on how many nodes can still respond.
    fn wanted(&self, requirement: Requirement) -> u8 {
        let wanted = self.quorum.wanted(requirement);
        match requirement {
            Requirement::Nodes if self.quorum.spread => {
                wanted.max(self.quorum.need.min(self.at_best(requirement)))
            }
            _ => wanted,
        }
    }

    /// The number of responses so far that count towards `requirement`.
    #[must_use]
    pub fn got(&self, requirement: Requirement) -> u8 {
        let open = self.primaries.without(self.applied.or(self.failed));
        let applied = match open.len() {
            0 => self.applied.or(self.absent),
            _ => self.applied,
        };
        self.count(requirement, applied, self.durable)
    }

    /// The first requirement that can no longer be met, or else the first one that is not met yet.
    /// `None` if all requirements are met.
    #[must_use]
    pub fn missing(&self) -> Option<Shortage> {
        let unreachable = |one: &Requirement| self.at_best(*one) < self.wanted(*one);
        let unmet = |one: &Requirement| self.got(*one) < self.wanted(*one);
        let mut all = Requirement::ALL.into_iter();
        let requirement = all.clone().find(unreachable).or_else(|| all.find(unmet))?;
        Some(Shortage {
            requirement,
            wanted: self.wanted(requirement),
            got: self.got(requirement),
        })
    }

    /// The response of the replica at this index; `None` if it is pending.
    ///
    /// For a replica that applied a write but failed to make it durable, this is
    /// [`Answer::Applied`].
    #[must_use]
    pub fn answer_of(&self, holder: usize) -> Option<Answer> {
        let holder = u8::try_from(holder).ok()?;
        let answers = [
            (self.durable, Answer::Durable),
            (self.applied, Answer::Applied),
            (self.absent, Answer::Absent),
            (self.failed, Answer::Failed),
        ];
        let given = answers.into_iter().find(|(set, _)| set.contains(holder));
        given.map(|(_, answer)| answer)
    }

    /// The outcome that would result if the replicas in `done` also responded with
    /// [`Answer::Durable`].
    #[must_use]
    pub fn with(&self, done: impl IntoIterator<Item = usize>) -> Outcome {
        let mut then = self.clone();
        for holder in done {
            then.answer(holder, Answer::Durable);
        }
        then.outcome()
    }

    /// The number of replicas that were sent the request.
    #[must_use]
    pub fn asked(&self) -> u8 {
        self.asked.len()
    }

    /// The number of replicas that have responded, including failures.
    #[must_use]
    pub fn answered(&self) -> u8 {
        self.applied.or(self.absent).or(self.failed).len()
    }

    /// Whether every replica has responded.
    #[must_use]
    pub fn all_answered(&self) -> bool {
        self.answered() == self.asked()
    }

    /// The highest count that `requirement` can still reach, assuming that all outstanding replicas
    /// succeed.
    fn at_best(&self, requirement: Requirement) -> u8 {
        let open = self.asked.without(self.failed.or(self.absent));
        let applied = self.applied.or(self.absent).or(open);
        self.count(requirement, applied, self.durable.or(open))
    }

    fn count(&self, requirement: Requirement, applied: Set, durable: Set) -> u8 {
        match requirement {
            Requirement::Answers => applied.len(),
            Requirement::Primaries => self.primaries.common(applied).len(),
            Requirement::Durable => durable.len(),
            Requirement::Nodes => {
                let mut nodes = Set::default();
                for at in applied {
                    let first = self.first_on_node.get(usize::from(at));
                    nodes.insert(first.copied().unwrap_or(at));
                }
                nodes.len()
            }
        }
    }
}

/// A bit set of replica indices, which is also an iterator over them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Set(u64);

const _: () = assert!(REPLICAS_MAX as u32 <= u64::BITS);

impl Set {
    fn insert(&mut self, holder: u8) {
        self.0 |= Set::bit(holder);
    }

    fn contains(self, holder: u8) -> bool {
        self.0 & Set::bit(holder) != 0
    }

    fn or(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }

    fn common(self, other: Set) -> Set {
        Set(self.0 & other.0)
    }

    fn without(self, other: Set) -> Set {
        Set(self.0 & !other.0)
    }

    fn len(self) -> u8 {
        u8::try_from(self.0.count_ones()).unwrap_or(u8::MAX)
    }

    /// The bit for the replica at this index, or 0 if the index is out of range.
    fn bit(holder: u8) -> u64 {
        1_u64.checked_shl(holder.into()).unwrap_or_default()
    }
}

impl Iterator for Set {
    type Item = u8;

    fn next(&mut self) -> Option<u8> {
        let first = u8::try_from(self.0.trailing_zeros()).ok()?;
        self.0 &= self.0.checked_sub(1)?;
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::PartitionId;
    use crate::view::Role;

    /// Parses a preference list from text: one letter for each replica's node, upper case for an
    /// owner.
    fn holders(text: &str) -> Vec<Holder> {
        let holder = |(at, letter): (u16, char)| Holder {
            partition: PartitionId::from_id(at),
            node: u16::try_from(u32::from(letter.to_ascii_lowercase())).unwrap(),
            role: match letter.is_ascii_uppercase() {
                true => Role::Primary,
                false => Role::Fallback,
            },
        };
        (0..).zip(text.chars()).map(holder).collect()
    }

    fn quorum([n, need, primaries, durable, nodes]: [u8; 5]) -> Quorum {
        Quorum {
            n,
            need,
            primaries,
            durable,
            nodes,
            spread: false,
        }
    }

    /// Feeds `answers` to a collector, and returns one letter for the initial outcome and one for
    /// the outcome after each response. In `answers`, `1a` means that replica 1 applied the
    /// request; `d` means durable, `n` absent and `f` failed.
    fn followed(quorum: Quorum, list: &str, answers: &str) -> String {
        let mut collector = Collector::new(quorum, &holders(list));
        let mut outcomes = vec![collector.outcome()];
        for answer in answers.split_whitespace() {
            let (holder, said) = answer.split_at(1);
            let said = match said {
                "a" => Answer::Applied,
                "d" => Answer::Durable,
                "n" => Answer::Absent,
                _ => Answer::Failed,
            };
            outcomes.push(collector.answer(holder.parse().unwrap(), said));
        }
        let letters = outcomes.iter().map(|outcome| match outcome {
            Outcome::Waiting => 'w',
            Outcome::Enough => 'E',
            Outcome::Impossible => 'I',
        });
        letters.collect()
    }

    #[test]
    fn quorum_request_succeeds_or_fails_as_soon_as_its_outcome_is_certain() {
        let table = [
            // Each row has the quorum (`[n, r or w, pr or pw, dw, node_confirms]`), the preference
            // list, the answers and the expected outcomes.
            ([3, 2, 0, 0, 0], "ABC", "0a 1a 2f", "wwEE"),
            ([3, 2, 0, 0, 0], "ABC", "0f 1a 2f", "wwwI"),
            ([3, 2, 0, 0, 0], "ABC", "0f 1f 2a", "wwII"),
            ([3, 2, 0, 0, 0], "ABC", "0a 0a 0d 1a", "wwwwE"),
            ([3, 2, 0, 0, 0], "A", "0a", "II"),
            ([3, 2, 2, 0, 0], "ABc", "2a 0a 1a", "wwwE"),
            ([3, 2, 2, 0, 0], "ABc", "1f 0a 2a", "wIII"),
            ([3, 2, 2, 0, 0], "Abc", "", "I"),
            ([3, 2, 0, 2, 0], "ABC", "0d 1a 2a 1d", "wwwwE"),
            ([3, 2, 0, 2, 0], "ABC", "0d 1a 1f 2f", "wwwwI"),
            ([3, 2, 0, 1, 0], "ABC", "0a 1a 1f 2d", "wwwwE"),
            ([3, 2, 0, 0, 0], "ABC", "0n 1a", "wwE"),
            ([3, 2, 0, 0, 0], "ABc", "0a 2n 1a", "wwwE"),
            ([3, 2, 0, 0, 0], "ABc", "0a 2n 1f", "wwwE"),
            ([3, 2, 0, 0, 0], "Abc", "1n 2n 0f", "wwwE"),
            ([3, 2, 0, 0, 0], "Abc", "1n 2f 0f", "wwwI"),
            ([3, 2, 0, 0, 2], "AAb", "0a 1a 2a", "wwwE"),
            ([3, 2, 0, 0, 2], "AAb", "2f", "wI"),
            ([3, 1, 0, 0, 2], "AAa", "", "I"),
        ];
        for (asked, list, answers, expected) in table {
            let found = followed(quorum(asked), list, answers);
            assert_eq!(found, expected, "{asked:?} of {list}: {answers}");
        }
    }

    #[test]
    fn quorum_collector_reports_unachievable_requirements_before_pending_ones() {
        let mut collector = Collector::new(quorum([3, 3, 2, 0, 0]), &holders("ABc"));
        let shortage = |requirement, wanted, got| {
            Some(Shortage {
                requirement,
                wanted,
                got,
            })
        };
        assert_eq!(collector.missing(), shortage(Requirement::Answers, 3, 0));
        let mut second = Collector::new(quorum([3, 1, 2, 0, 0]), &holders("ABc"));
        second.answer(0, Answer::Failed);
        assert_eq!(second.missing(), shortage(Requirement::Primaries, 2, 0));
        for holder in 0..3 {
            assert!(!collector.all_answered());
            collector.answer(holder, Answer::Applied);
        }
        assert_eq!(collector.missing(), None);
        assert!(collector.all_answered());
        assert_eq!(collector.answer_of(2), Some(Answer::Applied));
        assert_eq!(collector.answer_of(3), None);
        assert_eq!(second.answer_of(0), Some(Answer::Failed));
        assert_eq!((second.asked(), second.answered()), (3, 1));
    }

    #[test]
    fn quorum_with_the_spread_option_requires_responses_from_distinct_nodes_where_possible() {
        let table = [
            ("ABC", "0a 1a", "wwE"),
            ("ABb", "1a 2a 0a", "wwwE"),
            ("ABb", "1a 2a 0f", "wwwE"),
            ("ABb", "0f 1a 2a", "wwwE"),
            ("AAA", "0a 1a", "wwE"),
            ("AAb", "2f 0f 1a", "wwII"),
        ];
        for (list, answers, expected) in table {
            let quorum = Quorum {
                spread: true,
                ..quorum([3, 2, 0, 0, 0])
            };
            assert_eq!(
                followed(quorum, list, answers),
                expected,
                "{list}: {answers}"
            );
        }
    }

    #[test]
    fn impossible_quorums_are_rejected_with_the_offending_counts_in_the_error() {
        let refusal = |numbers| quorum(numbers).check().unwrap_err().to_string();
        assert_eq!(quorum([3, 2, 3, 3, 3]).check(), Ok(()));
        assert_eq!(quorum([64, 64, 0, 0, 0]).check(), Ok(()));
        assert_eq!(
            refusal([0, 1, 0, 0, 0]),
            "n=0 is invalid; the replica count must be from 1 to 64"
        );
        assert_eq!(
            refusal([65, 1, 0, 0, 0]),
            "n=65 is invalid; the replica count must be from 1 to 64"
        );
        assert_eq!(
            refusal([3, 0, 0, 0, 0]),
            "a quorum of 0 replicas is not allowed; ask for at least 1"
        );
        let table = [
            ([3, 4, 0, 0, 0], "4 replicas"),
            ([3, 1, 5, 0, 0], "5 primaries"),
            ([3, 1, 0, 6, 0], "6 durable replicas"),
            ([3, 1, 0, 0, 7], "7 nodes"),
        ];
        for (numbers, what) in table {
            let expected = format!("a quorum of {what} cannot be met with n=3; ask for at most 3");
            assert_eq!(refusal(numbers), expected);
        }
    }
}
