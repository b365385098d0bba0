use openraft::CommittedLeaderId;
use proptest::prelude::*;

use super::*;

fn name(number: u64) -> NodeName {
    format!("n{number}").parse().unwrap()
}

fn log(term: u64, index: u64) -> Option<LogId> {
    Some(LogId::new(CommittedLeaderId::new(term, 1), index))
}

fn state(voters: u64, term: u64, index: u64) -> RaftState {
    RaftState {
        era: 0,
        progress: Progress {
            vote: (term, 1),
            last: log(term, index),
        },
        voters: vec![(1..=voters).collect()],
    }
}

fn member(number: u64, is_restored: bool) -> Memory {
    let mut memory = Memory::resumed(Record::new(number), 1);
    if is_restored {
        memory.assume_restored();
    }
    memory
}

fn advance(memory: &mut Memory) -> Record {
    let record = memory.take_due(true, &(1..=5).collect()).unwrap();
    memory.note_stored(&record);
    record
}

#[test]
fn node_detects_that_it_was_restored_if_its_progress_counter_is_lower_than_a_peer_recorded() {
    let (raft, mut node, mut peer) = (state(3, 1, 1), member(2, false), member(3, false));
    let (copy, latest) = (advance(&mut node), advance(&mut node));
    peer.hear(&name(2), node.report(raft.clone()), &raft);
    assert!(!node.hear(&name(3), peer.report(raft.clone()), &raft));

    for (record, is_restored) in [(latest, false), (copy, true)] {
        let mut node = Memory::resumed(record, 2);
        assert!(!node.has_compared_with(&name(3)));
        peer.hear(&name(2), node.report(raft.clone()), &raft);
        node.hear(&name(3), peer.report(raft.clone()), &raft);
        assert_eq!(node.awaits_voters(), is_restored);
    }
}

#[test]
fn voter_restored_from_backup_rejects_a_vote_or_log_older_than_its_peers_reported() {
    let (own, mut node) = (state(3, 1, 5), member(2, true));
    node.hear(&name(3), member(3, false).report(state(3, 1, 6)), &own);
    node.settle(&own);
    assert!(node.awaits_voters());

    node.hear(&name(1), member(1, false).report(state(3, 2, 9)), &own);
    node.settle(&own);
    assert_eq!(node.higher_vote(&Vote::new(1, 3)), Some(Vote::new(2, 1)));
    assert_eq!(node.higher_vote(&Vote::new(2, 1)), None);
    assert!(!node.is_long_enough(log(1, 6)) && node.is_long_enough(log(2, 9)));
    assert!(advance(&mut node).log_is_restored);

    node.settle(&state(3, 2, 9));
    assert!(Memory::resumed(advance(&mut node), 2).has_forgotten_offers());
    node.note_offers_known();
    let record = advance(&mut node);
    assert!(!record.log_is_restored && record.rows_are_restored);
}

#[test]
fn node_restored_from_an_old_copy_waits_for_the_voters_listed_in_the_longest_raft_log() {
    let (own, mut node) = (state(2, 1, 5), member(2, true));
    node.hear(&name(1), member(1, false).report(state(3, 1, 8)), &own);
    node.settle(&own);
    assert!(node.awaits_voters());
}

#[test]
fn raft_log_counts_as_restored_if_its_marker_file_was_copied_or_damaged_but_not_if_moved() {
    let [original, copy, moved] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let marks = |directory: &tempfile::TempDir| directory.path().join("marks");
    assert!(!file::read(original.path(), 2).log_is_restored);
    file::write(original.path(), &Record::new(2)).unwrap();
    std::fs::copy(marks(&original), marks(&copy)).unwrap();
    std::fs::rename(marks(&original), marks(&moved)).unwrap();
    std::fs::write(marks(&original), "damaged").unwrap();
    for (directory, is_restored) in [(original, true), (copy, true), (moved, false)] {
        assert_eq!(file::read(directory.path(), 2).log_is_restored, is_restored);
    }
}

proptest! {
    /// Entry 9 is committed on a majority. A random subset of the voters is then rolled back to
    /// entry 5. Another random subset sends reports to the node under test, which was also rolled
    /// back.
    #[test]
    fn restored_voter_never_votes_for_a_log_that_lacks_a_surviving_committed_entry(
        voters in prop::collection::vec(any::<(bool, bool, bool)>(), 1..5),
    ) {
        let count = voters.len() as u64 + 1;
        let committed = 1 + voters.iter().filter(|(has_entry, ..)| *has_entry).count() as u64;
        let survives = voters.iter().any(|(has_entry, is_restored, _)| *has_entry && !is_restored);
        let (own, mut node) = (state(count, 1, 5), member(1, true));
        for (number, &(has_entry, is_restored, answers)) in (2..).zip(&voters) {
            let raft = state(count, 1, if has_entry && !is_restored { 9 } else { 5 });
            if answers {
                node.hear(&name(number), member(number, is_restored).report(raft), &own);
            }
        }
        node.settle(&own);
        if committed > count / 2 && survives {
            prop_assert!(node.awaits_voters() || !node.is_long_enough(log(1, 8)));
        }
        if voters.iter().all(|(.., answers)| *answers) {
            prop_assert!(!node.awaits_voters());
        }
    }
}
