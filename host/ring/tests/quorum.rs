//! Checks the quorum collector against a model that enumerates all possible remaining responses.
//! The check is exhaustive for up to three replicas, and uses random requests for up to five.
#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a panic fails the test"
)]

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use vnode_ring::{Answer, Collector, Holder, Outcome, PartitionId, Quorum, Role};

const ANSWERS: [Answer; 4] = [
    Answer::Applied,
    Answer::Durable,
    Answer::Absent,
    Answer::Failed,
];

/// The responses that one replica has given so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Answered {
    Nothing,
    Applied,
    AppliedNeverDurable,
    Durable,
    Absent,
    Failed,
}

impl Answered {
    fn then(self, answer: Answer, role: Role) -> Answered {
        let answer = match (answer, role) {
            (Answer::Absent, Role::Primary) => Answer::Applied,
            _ => answer,
        };
        match (self, answer) {
            (Answered::Nothing, Answer::Applied) => Answered::Applied,
            (Answered::Nothing, Answer::Failed) => Answered::Failed,
            (Answered::Nothing | Answered::Applied, Answer::Durable) => Answered::Durable,
            (Answered::Nothing, Answer::Absent) => Answered::Absent,
            (Answered::Applied, Answer::Failed) => Answered::AppliedNeverDurable,
            _ => self,
        }
    }

    /// Every state reachable from this one, including itself.
    fn futures(self, role: Role) -> BTreeSet<Answered> {
        let next = ANSWERS.map(|answer| self.then(answer, role));
        let after = next
            .into_iter()
            .flat_map(|answered| ANSWERS.map(|answer| answered.then(answer, role)));
        after.chain(next).chain([self]).collect()
    }

    fn applied(self) -> bool {
        matches!(
            self,
            Answered::Applied | Answered::AppliedNeverDurable | Answered::Durable
        )
    }
}

/// Five counts: responses, responses from owners, durable writes, distinct responding nodes, and
/// nodes that have not failed.
type Counts = [u8; 5];

fn counts(holders: &[Holder], answered: &[Answered]) -> Counts {
    let pairs = holders.iter().zip(answered);
    let primary_open = |(holder, answered): (&Holder, &Answered)| {
        holder.is_primary() && *answered == Answered::Nothing
    };
    let heard = !pairs.clone().any(primary_open);
    let applied: Vec<&Holder> = pairs
        .filter(|(_, answered)| answered.applied() || (heard && **answered == Answered::Absent))
        .map(|(h, _)| h)
        .collect();
    let nodes: BTreeSet<u16> = applied.iter().map(|holder| holder.node).collect();
    let able = holders
        .iter()
        .zip(answered)
        .filter(|(_, answered)| **answered != Answered::Failed);
    let left: BTreeSet<u16> = able.map(|(holder, _)| holder.node).collect();
    let primaries = applied.iter().filter(|holder| holder.role == Role::Primary);
    let durable = answered
        .iter()
        .filter(|answered| **answered == Answered::Durable);
    let counts = [
        applied.len(),
        primaries.count(),
        durable.count(),
        nodes.len(),
        left.len(),
    ];
    counts.map(|count| u8::try_from(count).unwrap())
}

/// Returns the quorum counts for the responses so far, and the set of counts that the outstanding
/// responses could lead to.
fn futures(holders: &[Holder], answered: &[Answered]) -> (Counts, BTreeSet<Counts>) {
    let mut futures = vec![Vec::new()];
    for (answered, holder) in answered.iter().zip(holders) {
        let longer = futures.into_iter().flat_map(|future: Vec<Answered>| {
            let add = move |next| [&future[..], &[next]].concat();
            answered.futures(holder.role).into_iter().map(add)
        });
        futures = longer.collect();
    }
    let all = futures.iter().map(|future| counts(holders, future));
    (counts(holders, answered), all.collect())
}

fn expected(quorum: Quorum, (now, futures): &(Counts, BTreeSet<Counts>)) -> Outcome {
    let met = |&[answers, primaries, durable, nodes, left]: &Counts| {
        let spread = if quorum.spread {
            quorum.need.min(left)
        } else {
            0
        };
        answers >= quorum.need
            && primaries >= quorum.primaries
            && durable >= quorum.durable
            && nodes >= quorum.nodes.max(spread)
    };
    if met(now) {
        Outcome::Enough
    } else if futures.iter().any(met) {
        Outcome::Waiting
    } else {
        Outcome::Impossible
    }
}

fn holders(roles: u32, nodes: &[u16]) -> Vec<Holder> {
    let holder = |(at, &node): (u16, &u16)| Holder {
        partition: PartitionId::from_id(at),
        node,
        role: match roles >> at & 1 {
            0 => Role::Fallback,
            _ => Role::Primary,
        },
    };
    (0..).zip(nodes).map(holder).collect()
}

/// All valid quorums of n replicas.
fn quorums(n: u8) -> impl Iterator<Item = Quorum> {
    let base = u32::from(n) + 1;
    let numbers = (0..base.pow(4)).flat_map(|number| [(number, false), (number, true)]);
    numbers
        .map(move |(number, spread)| {
            let digit = |at: u32| u8::try_from(number / base.pow(at) % base).unwrap();
            Quorum {
                n,
                need: digit(0),
                primaries: digit(1),
                durable: digit(2),
                nodes: digit(3),
                spread,
            }
        })
        // Skip invalid quorums, and those that set both `spread` and an explicit node count.
        .filter(|quorum| quorum.check().is_ok() && !(quorum.spread && quorum.nodes > 0))
}

/// One combination of the replicas' responses, and the state that each possible next response leads
/// to.
struct State {
    futures: (Counts, BTreeSet<Counts>),
    next: Vec<(usize, Answer, usize)>,
}

/// Returns all combinations of responses from these replicas. The first state is the one with no
/// responses.
fn states(holders: &[Holder]) -> Vec<State> {
    let start = vec![Answered::Nothing; holders.len()];
    let mut known = BTreeMap::from([(start.clone(), 0)]);
    let mut found = vec![start];
    let mut states = Vec::new();
    while let Some(answered) = found.get(states.len()).cloned() {
        let mut next = Vec::new();
        for (holder, answer) in (0..holders.len()).flat_map(|at| ANSWERS.map(|one| (at, one))) {
            let mut after = answered.clone();
            after[holder] = after[holder].then(answer, holders[holder].role);
            let number = *known.entry(after.clone()).or_insert(found.len());
            if number == found.len() {
                found.push(after);
            }
            next.push((holder, answer, number));
        }
        let futures = futures(holders, &answered);
        states.push(State { futures, next });
    }
    states
}

/// Explores every order of answers, visiting each state once. Two orders that reach the same state
/// must yield equal collectors, so checking the state covers both.
fn explore(quorum: Quorum, holders: &[Holder], states: &[State]) {
    let mut met: Vec<Option<Collector>> = vec![None; states.len()];
    met[0] = Some(Collector::new(quorum, holders));
    for (number, state) in states.iter().enumerate() {
        let collector = met[number].clone().unwrap();
        let outcome = collector.outcome();
        let expected = expected(quorum, &state.futures);
        assert_eq!(outcome, expected, "{quorum:?} {collector:?}");
        assert_eq!(collector.missing().is_none(), outcome == Outcome::Enough);
        for &(holder, answer, after) in &state.next {
            let mut collector = collector.clone();
            let next = collector.answer(holder, answer);
            assert!(
                outcome == Outcome::Waiting || next == outcome,
                "{outcome:?} is final"
            );
            let known = met[after].get_or_insert_with(|| collector.clone());
            assert_eq!(
                *known, collector,
                "the order of answers changed the collector"
            );
        }
    }
}

#[test]
fn quorum_collector_matches_the_reference_model_for_all_cases_up_to_three_replicas() {
    let lists: [&[u16]; 8] = [
        &[],
        &[1],
        &[1, 1],
        &[1, 2],
        &[1, 1, 1],
        &[1, 1, 2],
        &[1, 2, 1],
        &[1, 2, 3],
    ];
    for nodes in lists {
        for roles in 0..1 << nodes.len() {
            let holders = holders(roles, nodes);
            let states = states(&holders);
            // Testing n = 3 is enough, because its quorums include all quorums for fewer replicas.
            quorums(3).for_each(|quorum| explore(quorum, &holders, &states));
        }
    }
}

/// Generates a request with up to five replicas: its quorum, its preference list, and responses
/// that may be repeated or have an invalid replica index.
fn request() -> impl Strategy<Value = (Quorum, Vec<Holder>, Vec<(usize, Answer)>)> {
    (1..=5_u8).prop_flat_map(|n| {
        let numbers = (1..=n, 0..=n, 0..=n, 0..=n, any::<bool>());
        let quorum = numbers.prop_map(move |(need, primaries, durable, nodes, spread)| Quorum {
            n,
            need,
            primaries,
            durable,
            nodes,
            spread,
        });
        let nodes = proptest::collection::vec(0..5_u16, 0..=usize::from(n));
        let roles = prop_oneof![Just(u32::MAX), any::<u32>()];
        let holders = (roles, nodes).prop_map(|(roles, nodes)| holders(roles, &nodes));
        let answer = (0..6_usize, proptest::sample::select(&ANSWERS[..]));
        (quorum, holders, proptest::collection::vec(answer, 0..12))
    })
}

proptest! {
    #[test]
    fn quorum_collector_matches_the_reference_model_for_random_cases_up_to_five_replicas((quorum, holders, answers) in request()) {
        let mut collector = Collector::new(quorum, &holders);
        let mut answered = vec![Answered::Nothing; holders.len()];
        prop_assert_eq!(collector.outcome(), expected(quorum, &futures(&holders, &answered)));
        for (holder, answer) in answers {
            if let (Some(answered), Some(holder)) = (answered.get_mut(holder), holders.get(holder)) {
                *answered = answered.then(answer, holder.role);
            }
            let before = collector.outcome();
            let then = collector.with([holder]);
            prop_assert_eq!(then, collector.clone().answer(holder, Answer::Durable));
            let outcome = collector.answer(holder, answer);
            prop_assert_eq!(outcome, expected(quorum, &futures(&holders, &answered)));
            prop_assert!(before == Outcome::Waiting || before == outcome, "{:?} is final", before);
            let all = answered.iter().all(|answered| *answered != Answered::Nothing);
            prop_assert_eq!(collector.all_answered(), all);
        }
    }
}
