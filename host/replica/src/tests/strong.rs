//! A replica in strong mode: its log, catching up, and stored replies for idempotency tokens.

use std::time::Instant;

use proptest::prelude::*;
use vnode_ring::strong::{Installed, Page, Position, Rows};

use super::{object, replica, row, write};
use crate::{MEMO_RETENTION, Memo, Replica, ReplicaError};

pub(super) const CLUSTER: u64 = 7;
const START: Position = Position { term: 1, number: 0 };

/// An empty replica that may commit in term 1.
pub(super) fn primary() -> Replica {
    let mut replica = replica();
    replica.open_log(CLUSTER).unwrap();
    assert_eq!(
        replica.install(&[], &Page::default(), Some(START)),
        Installed::Done
    );
    replica.set_term(Some(1));
    replica
}

fn objects(replica: &mut Replica) -> Vec<Option<Vec<u8>>> {
    (0..8).map(|nth| object(replica, row(nth))).collect()
}

#[test]
fn follower_matches_the_primary_in_rows_and_log_position_after_applying_log_entries() {
    let (mut first, mut follower) = (primary(), primary());
    write(&mut first, row(1), Some("kept"));
    write(&mut first, row(2), Some("deleted"));
    write(&mut first, row(2), None);
    let batches: Vec<_> = first.take_written().collect();
    let last = Some(Position { term: 1, number: 3 });
    assert_eq!(
        follower.install(&batches, &Page::default(), last),
        Installed::Done
    );
    assert_eq!(objects(&mut follower), objects(&mut first));
    assert_eq!(object(&mut follower, row(2)), None, "no tombstone is kept");
    assert_eq!(follower.stored_position(CLUSTER).unwrap(), Some(last));
    assert_eq!(follower.stored_position(CLUSTER + 1).unwrap(), Some(None));
}

proptest! {
    #[test]
    fn follower_keeps_the_primarys_rows_and_counts_however_entries_are_grouped(
        requests in prop::collection::vec(prop::collection::vec((0_u16..4, any::<bool>()), 1..6), 1..9),
    ) {
        let (mut first, mut follower) = (primary(), primary());
        for writes in requests {
            for (nth, has_value) in writes {
                write(&mut first, row(nth), has_value.then_some("value"));
            }
            replicate(&mut first, &mut follower);
            prop_assert_eq!(objects(&mut follower), objects(&mut first));
            prop_assert_eq!(follower.store().stats(), first.store().stats());
        }
    }
}

/// Applies the primary's new log entries. Returns how many rows the follower expects to read.
pub(super) fn replicate(first: &mut Replica, follower: &mut Replica) -> usize {
    let batches = Vec::from_iter(first.take_written());
    let reads = follower.rows_read_by(&batches).count();
    if let Some(last) = batches.last() {
        assert_eq!(
            follower.install(&batches, &Page::default(), Some(last.position)),
            Installed::Done
        );
    }
    reads
}

#[test]
fn copy_with_an_unacknowledged_entry_does_not_trust_that_a_row_is_new() {
    let (mut first, mut deposed) = (primary(), primary());
    write(&mut deposed, row(1), Some("never acknowledged"));
    first.set_term(Some(2));
    write(&mut first, row(2), Some("missed"));
    first.take_written().for_each(drop);
    write(&mut first, row(1), Some("new"));
    assert_eq!(replicate(&mut first, &mut deposed), 1);
    assert_eq!(deposed.store().stats().live, 1);
}

#[test]
fn follower_reads_new_rows_only_while_it_has_a_hash_tree_and_rebuilds_an_expired_one() {
    let (mut first, mut follower) = (primary(), primary());
    let large = "x".repeat(1 << 20);
    let reads = Vec::from_iter((0..10).map(|nth| {
        if nth == 1 {
            follower.summarize().unwrap();
        }
        write(&mut first, row(nth), Some(&large));
        replicate(&mut first, &mut follower)
    }));
    assert_eq!(reads, [0, 1, 1, 1, 1, 1, 1, 1, 1, 0]);
    assert_eq!(follower.summarize().unwrap(), first.summarize().unwrap());
}

#[test]
fn the_largest_log_position_is_stored_without_truncation() {
    let mut replica = replica();
    let position = Some(Position {
        term: u64::MAX,
        number: u64::MAX,
    });
    replica.stage_position(u64::MAX, position).unwrap();
    replica.commit().unwrap();
    assert_eq!(replica.stored_position(u64::MAX).unwrap(), Some(position));
}

#[test]
fn strongly_consistent_replica_cannot_commit_without_a_leadership_term() -> Result<(), ReplicaError>
{
    let mut replica = primary();
    replica.set_term(None);
    replica.stage(row(1), super::update(Some("late")))?;
    assert!(replica.commit().is_err());
    assert_eq!(object(&mut replica, row(1)), None);
    Ok(())
}

/// Overwrites the spans in which the hash trees differ.
pub(super) fn catch_up(first: &mut Replica, stale: &mut Replica) {
    let summary = (0..1000).find_map(|_| stale.summarize()).unwrap();
    let mut spans = (0..1000)
        .find_map(|_| Rows::compare(first, &summary))
        .unwrap();
    while !spans.is_empty() {
        let page = first.read_page(&mut spans).unwrap();
        assert_eq!(stale.install(&[], &page, None), Installed::Done);
    }
}

#[test]
fn discarding_a_copy_makes_a_resize_copy_all_its_rows_again() {
    let mut replica = primary();
    write(&mut replica, row(1), Some("copied by the resize"));
    replica.watch_changes();
    assert!(replica.discard_copy().unwrap());
    assert!(replica.take_changed(usize::MAX).unwrap().is_none());
}

#[test]
#[allow(clippy::disallowed_methods, reason = "any instant will do")]
fn catch_up_copies_stored_replies_that_share_a_log_entry() {
    let (mut first, mut stale) = (primary(), primary());
    // An empty copy would receive the whole range.
    write(&mut first, row(2), Some("shared"));
    replicate(&mut first, &mut stale);
    let memos = [1, 2].map(|id| Memo::slot(row(1).hash, id));
    for memo in &memos {
        first.stage_memo(memo, b"reply", Instant::now()).unwrap();
    }
    first.commit().unwrap();
    catch_up(&mut first, &mut stale);
    for memo in &memos {
        assert_eq!(stale.recall(memo).unwrap().unwrap(), b"reply");
    }
}

#[test]
fn follower_catch_up_overwrites_changed_rows_and_removes_rows_the_primary_lacks() {
    let (mut first, mut stale) = (primary(), primary());
    write(&mut first, row(1), Some("new"));
    write(&mut first, row(2), Some("missed"));
    write(&mut stale, row(1), Some("old"));
    write(&mut stale, row(3), Some("never acknowledged"));
    catch_up(&mut first, &mut stale);
    assert_eq!(objects(&mut stale), objects(&mut first));
}

#[test]
#[allow(clippy::disallowed_methods, reason = "any instant will do")]
fn a_reply_stored_for_idempotent_retries_is_removed_only_after_its_retention_period() {
    let (mut replica, start) = (primary(), Instant::now());
    let memo = |name| Memo::new(row(1).hash, name);
    let mut is_first_kept_after = |names: std::ops::Range<u128>, now| {
        for name in names {
            replica.stage_memo(&memo(name), b"reply", now).unwrap();
            replica.commit().unwrap();
        }
        replica.recall(&memo(0)).unwrap().is_some()
    };
    assert!(is_first_kept_after(0..20, start));
    assert!(is_first_kept_after(20..40, start + MEMO_RETENTION));
    assert!(!is_first_kept_after(40..60, start + 2 * MEMO_RETENTION));
}

#[test]
#[allow(clippy::disallowed_methods, reason = "any instant will do")]
fn replies_outside_slots_are_looked_for_only_until_the_last_has_expired() {
    let (mut replica, start, hash) = (primary(), Instant::now(), row(1).hash);
    let legacy = Memo::new(hash, 7);
    for id in 0..2000_u32 {
        let memo = if id == 600 {
            legacy.clone()
        } else {
            Memo::slot(hash, id.into())
        };
        replica
            .stage_memo(&memo, b"reply", start + id / 300 * MEMO_RETENTION)
            .unwrap();
        replica.commit().unwrap();
        let is_stored = replica.recall(&legacy).unwrap().is_some();
        if is_stored || !(600..1900).contains(&id) {
            assert_eq!(replica.may_have_legacy_memos(), is_stored, "{id}");
        }
    }
    assert!(!replica.may_have_legacy_memos());
}
