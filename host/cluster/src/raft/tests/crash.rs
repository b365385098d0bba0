//! Tests of the Raft log after crashes, corruption and reopening.

use crate::raft::frames::FrameError;
use crate::raft::log::{Content, LOG_FILE, Log, LogError};
use crate::raft::{Entry, LogId, Proposal, Vote};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{CommittedLeaderId, EntryPayload, RaftLogReader};
use proptest::prelude::*;
use std::fs;
use std::path::Path;
use tempfile::tempdir;
use vnode_ring::MapEvent;

const MARK_BYTES: usize = 16;

fn id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, 1), index)
}

fn entry(term: u64, index: u64) -> Entry {
    let node = format!("entry-{index}-of-term-{term}").parse().unwrap();
    let proposal = Proposal {
        id: index,
        event: MapEvent::MarkedDown(node),
    };
    Entry {
        log_id: id(term, index),
        payload: EntryPayload::Normal(proposal),
    }
}

fn wait<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.unwrap().block_on(future)
}

/// The log's encoded contents.
fn content(log: &Log) -> Vec<u8> {
    log.content().encoded().unwrap()
}

/// Writes a log with every kind of record. Returns the file's length and the log's contents after
/// each write.
fn written(directory: &Path) -> Vec<(usize, Vec<u8>)> {
    let path = directory.join(LOG_FILE);
    let mut log = Log::create(directory).unwrap();
    wait(log.blocking_append((0..5).map(|index| entry(1, index)))).unwrap();
    wait(log.truncate(id(1, 3))).unwrap();
    wait(log.purge(id(1, 0))).unwrap();
    let mut held = vec![(fs::read(&path).unwrap().len(), content(&log))];
    for step in 0..4 {
        match step {
            0 => wait(log.save_vote(&Vote::new(2, 1))).unwrap(),
            1 => wait(log.blocking_append([entry(2, 3), entry(2, 4)])).unwrap(),
            2 => wait(log.save_committed(Some(id(2, 4)))).unwrap(),
            _ => wait(log.blocking_append([entry(2, 5)])).unwrap(),
        }
        held.push((fs::read(&path).unwrap().len(), content(&log)));
    }
    held
}

#[test]
fn truncated_raft_log_file_keeps_every_complete_record() {
    let directory = tempdir().unwrap();
    let held = written(directory.path());
    let path = directory.path().join(LOG_FILE);
    let whole = fs::read(&path).unwrap();
    for len in 0..=whole.len() {
        for tail in [&[][..], &[0; 7], &[0; 40], b"\xf5FRM\xff\0\0\0"] {
            // A crash cannot tear what the watermark covers.
            fs::write(path.with_extension("synced"), []).unwrap();
            let bytes = [&whole[..len], tail].concat();
            fs::write(&path, &bytes).unwrap();
            // Recompute the length of the intact prefix, because the appended garbage may happen to
            // equal the bytes that were cut off.
            let len = whole
                .iter()
                .zip(&bytes)
                .take_while(|(one, other)| one == other)
                .count();
            let complete = |(end, _): &&(usize, Vec<u8>)| end - MARK_BYTES <= len;
            let expected = held.iter().rev().find(complete);
            match (Log::open(directory.path()), expected) {
                (Ok(Some(mut log)), Some((_, expected))) => {
                    assert_eq!(content(&log), *expected, "{len} bytes");
                    wait(log.save_vote(&Vote::new(9, 1))).unwrap();
                    let again = Log::open(directory.path()).unwrap().unwrap();
                    assert_eq!(content(&again), content(&log), "{len} bytes, then a vote");
                }
                (Err(LogError::Frames(FrameError::Damaged { .. })), None) => {}
                (other, _) => panic!("{len} bytes: {other:?}"),
            }
        }
    }
}

#[test]
fn log_with_a_flipped_bit_either_fails_to_open_or_loses_no_data() {
    let directory = tempdir().unwrap();
    let held = written(directory.path());
    let path = directory.path().join(LOG_FILE);
    let whole = fs::read(&path).unwrap();
    let in_mark = |at: usize| {
        let mark = |(end, _): &(usize, Vec<u8>)| (end - MARK_BYTES..*end).contains(&at);
        held.iter().any(mark)
    };
    let expected = &held.last().unwrap().1;
    for at in 0..whole.len() * 8 {
        let mut bytes = whole.clone();
        bytes[at / 8] ^= 1 << (at % 8);
        fs::write(&path, &bytes).unwrap();
        match Log::open(directory.path()) {
            Ok(Some(log)) => {
                assert_eq!(content(&log), *expected, "bit {at}");
                assert!(in_mark(at / 8), "bit {at} is not in a mark");
            }
            Err(LogError::Frames(FrameError::Damaged {
                path: named,
                offset,
                ..
            })) => {
                assert_eq!(named, path);
                assert!(offset <= at / 8, "bit {at} reported at byte {offset}");
                assert_eq!(
                    fs::read(&path).unwrap(),
                    bytes,
                    "a damaged file must be left unchanged"
                );
            }
            other => panic!("bit {at}: {other:?}"),
        }
    }
}

#[test]
fn log_with_a_corrupt_byte_either_fails_to_open_or_loses_no_data() {
    let directory = tempdir().unwrap();
    let held = written(directory.path());
    let path = directory.path().join(LOG_FILE);
    let whole = fs::read(&path).unwrap();
    for at in 0..whole.len() {
        for to in [0, 0xff, whole[at].wrapping_add(1)] {
            let mut bytes = whole.clone();
            bytes[at] = to;
            fs::write(&path, &bytes).unwrap();
            if let Ok(Some(log)) = Log::open(directory.path()) {
                assert_eq!(content(&log), held.last().unwrap().1, "byte {at}");
            }
        }
    }
}

#[derive(Debug, Clone)]
enum Step {
    Append(u64),
    /// `Truncate(n)` removes `n + 1` entries from the end of the log.
    Truncate(usize),
    /// Removes `n + 1` entries from the front of the log, where `n` is the field.
    Purge(usize),
    Vote,
    /// Sets the commit index to this many entries before the last entry.
    Commit(usize),
    Reopen,
    /// A crash during an append, which leaves these bytes at the end of the file.
    Tear(Vec<u8>),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0_u64..6).prop_map(Step::Append),
        1 => (0_usize..4).prop_map(Step::Truncate),
        1 => (0_usize..4).prop_map(Step::Purge),
        1 => Just(Step::Vote),
        2 => (0_usize..3).prop_map(Step::Commit),
        2 => Just(Step::Reopen),
        1 => prop::collection::vec(any::<u8>(), 0..80).prop_map(Step::Tear),
    ]
}

/// A model of the log's expected contents.
#[derive(Default)]
struct Model {
    now: Content,
    /// The contents expected after a restart. They may still include purged entries, which only the
    /// next write removes from the file.
    on_disk: Content,
}

/// Applies one step to both the log and its model.
fn take(step: Step, term: u64, directory: &Path, log: &mut Log, both: &mut Model) {
    let model = &mut both.now;
    let next = model.last().map_or(0, |id| id.index + 1);
    match step {
        Step::Append(count) => {
            let entries = (next..next + count).map(|index| entry(term, index));
            model
                .entries
                .extend(entries.clone().map(|entry| (entry.log_id.index, entry)));
            wait(log.blocking_append(entries)).unwrap();
        }
        Step::Truncate(count) => {
            let from = model.entries.keys().rev().nth(count).copied();
            if let Some(from) = from {
                let removed = model.entries.split_off(&from);
                wait(log.truncate(removed[&from].log_id)).unwrap();
            } else {
                return;
            }
        }
        Step::Purge(count) => {
            let upto = model.entries.values().nth(count).map(|entry| entry.log_id);
            if let Some(upto) = upto {
                model.entries = model.entries.split_off(&(upto.index + 1));
                model.purged = Some(upto);
                wait(log.purge(upto)).unwrap();
            }
            return;
        }
        Step::Vote => {
            model.vote = Some(Vote::new(term, 2));
            wait(log.save_vote(&Vote::new(term, 2))).unwrap();
        }
        Step::Commit(back) => {
            let entry = model.entries.values().rev().nth(back);
            model.committed = entry.map(|entry| entry.log_id);
            wait(log.save_committed(model.committed)).unwrap();
        }
        Step::Reopen => {
            *log = Log::open(directory).unwrap().unwrap();
            *model = both.on_disk.clone();
        }
        Step::Tear(tail) => {
            let path = directory.join(LOG_FILE);
            let torn = [fs::read(&path).unwrap(), tail].concat();
            fs::write(&path, torn).unwrap();
            *log = Log::open(directory).unwrap().unwrap();
            *model = both.on_disk.clone();
        }
    }
    both.on_disk = both.now.clone();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn raft_log_matches_an_in_memory_model_after_random_operations(steps in prop::collection::vec(step(), 1..40)) {
        let directory = tempdir().unwrap();
        let mut log = Log::create(directory.path()).unwrap();
        let mut both = Model::default();
        for (term, step) in (1..).zip(steps) {
            take(step, term, directory.path(), &mut log, &mut both);
            let model = &both.now;
            prop_assert_eq!(content(&log), model.encoded().unwrap());
            let state = wait(log.get_log_state()).unwrap();
            prop_assert_eq!(state.last_log_id, model.last());
            prop_assert_eq!(state.last_purged_log_id, model.purged);
            let all = wait(log.try_get_log_entries(..)).unwrap();
            prop_assert_eq!(all.len(), model.entries.len());
        }
    }
}

#[test]
#[expect(clippy::reversed_empty_ranges, reason = "a caller may compute one")]
fn raft_log_returns_no_entries_for_empty_or_reversed_index_ranges() {
    let directory = tempdir().unwrap();
    let mut log = Log::create(directory.path()).unwrap();
    wait(log.blocking_append((0..5).map(|index| entry(1, index)))).unwrap();
    let mut count =
        |range: std::ops::Range<u64>| wait(log.try_get_log_entries(range)).unwrap().len();
    assert_eq!(
        (count(3..3), count(4..2), count(0..0), count(1..9)),
        (0, 0, 0, 4)
    );
}

#[test]
fn appending_entries_that_would_leave_a_gap_in_the_log_fails() {
    let directory = tempdir().unwrap();
    let mut log = Log::create(directory.path()).unwrap();
    wait(log.blocking_append([entry(1, 0)])).unwrap();
    assert!(wait(log.blocking_append([entry(1, 2)])).is_err());
    let log = Log::open(directory.path()).unwrap().unwrap();
    assert_eq!(wait(log.clone().try_get_log_entries(..)).unwrap().len(), 1);
}
