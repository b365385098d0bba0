use proptest::prelude::*;

use super::*;
use crate::checkers::history::made::{delete, done, fail, history, put, read, unknown};

fn end(siblings: &[u64]) -> BTreeMap<String, BTreeSet<u64>> {
    BTreeMap::from([("k".into(), siblings.iter().copied().collect())])
}

fn ids(versions: &[Version]) -> Vec<u64> {
    versions.iter().map(|version| version.id).collect()
}

#[test]
fn causal_checker_allows_a_missing_version_if_a_surviving_version_descends_from_it() {
    let history = history([
        done(1, put(1, &[]), 0..2),
        done(2, put(2, &[1]), 3..5),
        unknown(1, put(3, &[2]), 6..9),
        done(2, put(4, &[2]), 6..9),
    ]);
    for siblings in [&[4][..], &[3, 4]] {
        let verdict = Lineage::check(&history, &end(siblings));
        assert_eq!(verdict.judgement(), Judgement::Holds, "{siblings:?}");
        assert_eq!(verdict.superseded, 2);
    }
    assert_eq!(
        Lineage::check(&history, &end(&[3, 4])).to_string(),
        "C2 lineage       ok         1 keys, 3 acked (2 superseded), 1 unknown, 0 failed, at most 2 siblings: \
         lost 0, resurrected 0, phantom 0, failed yet seen 0, keys not read 0"
    );
}

#[test]
fn causal_checker_reports_a_concurrent_write_lost_to_last_write_wins() {
    let history = history([done(1, put(1, &[]), 0..2), done(2, put(2, &[]), 0..2)]);
    let verdict = Lineage::check(&history, &end(&[2]));
    assert_eq!(verdict.judgement(), Judgement::Violated);
    assert_eq!(
        verdict.explanation(),
        "acknowledged, gone, and not superseded: 1\n  client 1: \"k\" put 1 after []  [0..2] ok\n"
    );
}

#[test]
fn checker_reports_a_write_as_lost_unless_it_or_a_superseding_write_survives() {
    let history = history([
        done(1, put(1, &[]), 0..2),
        unknown(2, put(2, &[1]), 3..5),
        fail(2, put(3, &[1]), 6..7),
    ]);
    assert_eq!(ids(&Lineage::check(&history, &end(&[])).lost), [1]);
    let verdict = Lineage::check(&history, &end(&[2]));
    assert_eq!(verdict.judgement(), Judgement::Holds);
}

/// Models riak_kv issue 679: a replica that lost its data restarts its write counter, so an old
/// version appears to supersede a new write.
#[test]
fn causal_checker_reports_a_new_write_as_lost_if_only_an_older_version_survives() {
    let history = history([
        done(1, put(1, &[]), 0..2),
        done(1, put(2, &[1]), 3..5),
        done(1, put(3, &[]), 6..8),
    ]);
    assert_eq!(ids(&Lineage::check(&history, &end(&[2])).lost), [3]);
}

#[test]
fn a_deletion_may_remove_only_the_versions_that_its_client_had_read() {
    let history = history([
        done(1, put(1, &[]), 0..2),
        done(1, delete(2, &[1]), 3..5),
        done(1, put(3, &[]), 6..8),
    ]);
    let verdict = Lineage::check(&history, &end(&[3]));
    assert_eq!(verdict.judgement(), Judgement::Holds);
    // Riak's "doomstone" bug: a garbage-collected tombstone comes back from a fallback and deletes
    // a newer write.
    assert_eq!(ids(&Lineage::check(&history, &end(&[])).lost), [3]);
    // Version 1 reappears after its deletion, as when a tombstone is garbage-collected too early.
    let verdict = Lineage::check(&history, &end(&[1, 3]));
    assert_eq!(ids(&verdict.resurrected), [1]);
    assert_eq!(
        verdict.explanation(),
        "present although superseded: 1\n  client 1: \"k\" put 1 after []  [0..2] ok\n"
    );
}

#[test]
fn causal_checker_reports_a_superseded_version_that_survives_as_a_sibling() {
    let history = history([
        done(1, put(1, &[]), 0..2),
        done(2, put(2, &[1]), 3..5),
        unknown(3, put(3, &[2]), 3..5),
    ]);
    let resurrected = |siblings| ids(&Lineage::check(&history, &end(siblings)).resurrected);
    assert_eq!(resurrected(&[1, 2]), [1]);
    assert_eq!(resurrected(&[1, 3]), [1]);
    assert_eq!(resurrected(&[2, 3]), [2]);
    // If the write of unknown outcome did not happen, nothing supersedes version 2.
    assert!(resurrected(&[2]).is_empty());
}

#[test]
fn causal_checker_reports_reads_of_versions_that_were_never_written_or_were_rejected() {
    let history = history([
        done(1, put(1, &[]), 0..2),
        fail(2, put(2, &[]), 0..2),
        read(1, &[1, 2], 3..4),
        done(3, put(3, &[1, 77]), 5..6),
    ]);
    let verdict = Lineage::check(&history, &end(&[3]));
    assert_eq!(ids(&verdict.phantom), [77]);
    assert_eq!(ids(&verdict.failed_present), [2]);
    assert_eq!(verdict.judgement(), Judgement::Violated);
}

#[test]
fn causal_checker_is_undecided_without_a_final_read_or_with_an_empty_history() {
    let one = history([done(1, put(1, &[]), 0..2)]);
    let unread = Lineage::check(&one, &BTreeMap::new());
    assert_eq!(unread.judgement(), Judgement::Undecided);
    assert_eq!(unread.unread, ["k"]);
    let idle = Lineage::check(&history([]), &BTreeMap::new());
    assert_eq!(idle.judgement(), Judgement::Undecided);
}

/// A step of the model: a write or delete on one replica, or a merge of both replicas.
#[derive(Clone, Debug)]
enum Move {
    Put { replica: usize, blind: bool },
    Delete { replica: usize },
    Merge,
}

fn moves() -> impl Strategy<Value = Vec<Move>> {
    let one = prop_oneof![
        4 => (0..2_usize, any::<bool>()).prop_map(|(replica, blind)| Move::Put { replica, blind }),
        1 => (0..2_usize).prop_map(|replica| Move::Delete { replica }),
        2 => Just(Move::Merge),
    ];
    prop::collection::vec(one, 1..40)
}

/// A model replica with its current siblings and all versions that it has seen. A removed version
/// never returns.
#[derive(Clone, Default)]
struct Replica {
    siblings: BTreeSet<u64>,
    known: BTreeSet<u64>,
}

impl Replica {
    fn merged(&self, other: &Replica) -> Replica {
        let keeps = |id: &u64, one: &Replica, other: &Replica| {
            one.siblings.contains(id) && (other.siblings.contains(id) || !other.known.contains(id))
        };
        let all = self.siblings.union(&other.siblings).copied();
        let siblings = all.filter(|id| keeps(id, self, other) || keeps(id, other, self));
        Replica {
            siblings: siblings.collect(),
            known: self.known.union(&other.known).copied().collect(),
        }
    }
}

/// Simulates these moves on two replicas. Returns the history, and the siblings that remain after a
/// final merge.
fn played(moves: &[Move]) -> (History, BTreeSet<u64>) {
    let mut replicas = [Replica::default(), Replica::default()];
    let mut operations = Vec::new();
    for (number, each) in (0_u64..).zip(moves) {
        let time = number * 10..number * 10 + 5;
        match each {
            Move::Merge => {
                let both = replicas[0].merged(&replicas[1]);
                replicas = [both.clone(), both];
            }
            Move::Put { replica, blind } => {
                let replica = &mut replicas[*replica];
                let read: Vec<u64> = match blind {
                    true => Vec::new(),
                    false => replica.siblings.iter().copied().collect(),
                };
                replica.siblings.retain(|id| !read.contains(id));
                replica.siblings.insert(number);
                replica.known.insert(number);
                operations.push(done(1, put(number, &read), time));
            }
            Move::Delete { replica } => {
                let siblings = std::mem::take(&mut replicas[*replica].siblings);
                let read: Vec<u64> = siblings.into_iter().collect();
                operations.push(done(1, delete(number, &read), time));
            }
        }
    }
    (
        history(operations),
        replicas[0].merged(&replicas[1]).siblings,
    )
}

proptest! {
    #[test]
    fn causal_checker_accepts_a_correct_register_and_detects_lost_or_resurrected_versions(
        moves in moves(),
        chosen in any::<prop::sample::Index>(),
    ) {
        let (history, siblings) = played(&moves);
        if history.operations.is_empty() {
            return Ok(());
        }
        let judged = |siblings: &BTreeSet<u64>| {
            Lineage::check(&history, &BTreeMap::from([("k".to_owned(), siblings.clone())]))
        };
        let verdict = judged(&siblings);
        prop_assert_eq!(verdict.judgement(), Judgement::Holds, "{}", verdict.explanation());

        let puts = history.operations.iter().filter(|each| matches!(each.action, Action::Put { .. }));
        let written: Vec<u64> = puts.filter_map(|each| each.action.written()).collect();
        if written.is_empty() {
            return Ok(());
        }
        let chosen = *chosen.get(&written);
        let mut changed = siblings.clone();
        if changed.remove(&chosen) {
            prop_assert!(ids(&judged(&changed).lost).contains(&chosen));
        } else {
            changed.insert(chosen);
            prop_assert_eq!(ids(&judged(&changed).resurrected), [chosen]);
        }
    }
}
