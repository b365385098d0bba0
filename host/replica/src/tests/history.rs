//! The history of a strong replica, against a list of what was written.

use std::sync::Arc;

use proptest::prelude::*;
use vnode_protocol::descriptor::MergePolicy::LastWrite;
use vnode_ring::Object;
use vnode_ring::strong::{Installed, Page, Position, Rows};
use vnode_store::{Batch, RowKey};

use super::strong::{CLUSTER, catch_up, primary, replicate};
use super::{NOW_MS, range, ring, row, update, write};
use crate::Replica;
use crate::history::{BucketSpan, Call, ChangeId, Entry, OlderQuery, Source, Timeline};

const ERA: u64 = 5;
const AT: (u64, u64) = (ERA, NOW_MS);

/// The time, the entity, and the values before and after.
type Change = (u64, u64, Option<Vec<u8>>, Option<Vec<u8>>);

fn recording(mut replica: Replica, era: u64) -> Replica {
    let timeline = Arc::<Timeline>::default();
    timeline.set_era(era);
    replica.history().record_on(timeline);
    replica
}

fn span() -> BucketSpan {
    BucketSpan::of_range(ring(), range())
}

fn write_at(replica: &mut Replica, now_ms: u64, nth: u16, value: Option<&str>) {
    replica.history().note_call(
        Call::of_host(Source::Import, Vec::new(), now_ms),
        Batch::new(),
    );
    write(replica, row(nth), value);
}

fn change(entry: &Entry) -> Change {
    let record = entry.record().unwrap();
    let value = |object: &Option<Vec<u8>>| {
        Some(
            Object::decode(object.as_ref()?)
                .unwrap()
                .live()
                .next()?
                .to_vec(),
        )
    };
    let row = &record.rows[0];
    (
        record.time_ms,
        record.hash,
        value(&row.before),
        value(&row.after),
    )
}

fn forwards(replica: &mut Replica, limit: usize) -> Vec<Change> {
    let [(_, mut after)] = replica.history().starts(AT).unwrap()[..] else {
        panic!("one log has one start");
    };
    let mut all = Vec::new();
    loop {
        let page = replica
            .history()
            .newer((span(), after), limit, AT)
            .unwrap()
            .unwrap();
        all.extend(page.entries.iter().map(change));
        after = page.entries.last().map_or(after, |entry| entry.id);
        if page.unread_buckets == 0 {
            return all;
        }
    }
}

fn backwards(replica: &mut Replica, after_ms: u64) -> Vec<Change> {
    let (mut all, span) = (Vec::new(), span());
    let mut next = Some(OlderQuery {
        span,
        before: None,
        after_ms,
        entity: None,
    });
    while let Some(query) = next {
        let page = replica.history().older(query, AT).unwrap();
        all.extend(page.entries.iter().map(change));
        next = page.next;
    }
    all.sort();
    all
}

/// A copy that takes over in the next term, and knows only what the log has carried.
fn successor(old: &mut Replica) -> Replica {
    let (mut new, batches) = (primary(), Vec::from_iter(old.take_written()));
    let last = Position {
        term: 1,
        number: batches.len() as u64,
    };
    assert_eq!(
        new.install(&batches, &Page::default(), Some(last)),
        Installed::Done
    );
    new.set_term(Some(2));
    recording(new, ERA)
}

/// The number of records and marks that a handoff would send.
fn stored_rows(replica: &mut Replica) -> usize {
    let (rows, _) = replica.page(&[], usize::MAX).unwrap();
    let keys = rows.changes().map(|change| change.row.key);
    keys.filter(|key| key.starts_with(b"\xffhost:past:"))
        .count()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn the_history_has_each_change_in_order_through_a_failover_and_pruning(
        writes in prop::collection::vec((0..6_u16, prop::option::weighted(0.8, 0..9_u8)), 1..60),
        (failover, pruned, limit) in (0..60_u64, 0..60_u64, 1..9_usize),
    ) {
        let mut replica = recording(primary(), ERA);
        let (mut model, mut values) = (Vec::<Change>::new(), <[Option<Vec<u8>>; 6]>::default());
        for (step, (entity, value)) in (0..).zip(writes) {
            if step == failover {
                replica = successor(&mut replica);
            }
            // Some entities share a bucket.
            let (nth, value) = (entity * entity, value.map(|value| value.to_string()));
            write_at(&mut replica, NOW_MS + 1 + step, nth, value.as_deref());
            let after = value.map(String::into_bytes);
            let before = std::mem::replace(&mut values[usize::from(entity)], after.clone());
            if before.is_some() || after.is_some() {
                model.push((NOW_MS + 1 + step, row(nth).hash, before, after));
            }
        }
        prop_assert_eq!(&forwards(&mut replica, limit), &model);

        let count = model.len();
        while replica.history().prune((NOW_MS + 1 + pruned, u64::MAX), AT).unwrap() {}
        model.retain(|change| change.0 > NOW_MS + pruned);
        prop_assert_eq!(&forwards(&mut replica, limit), &model);
        prop_assert_eq!(&backwards(&mut replica, 0), &model);
        let from_start = replica.history().newer((span(), ChangeId::default()), 1, AT).unwrap();
        prop_assert_eq!(from_start.is_none(), model.len() < count);
        prop_assert_eq!(replica.history().summary(AT).unwrap().bytes == 0, model.is_empty());
    }
}

#[test]
fn a_reader_starts_before_the_kept_records_of_each_log_that_has_merged() {
    let [mut quiet, mut busy] = [(); 2].map(|()| recording(primary(), ERA));
    write_at(&mut quiet, NOW_MS + 9, 1, Some("kept"));
    for value in ["a", "b", "c"] {
        write_at(&mut busy, NOW_MS, 1000, Some(value));
    }
    while busy.history().prune((NOW_MS + 1, u64::MAX), AT).unwrap() {}
    let (rows, _) = quiet.page(&[], usize::MAX).unwrap();
    for change in rows
        .changes()
        .filter(|change| change.row.hash < row(512).hash)
    {
        busy.stage_restored(change.row, change.object, LastWrite)
            .unwrap();
    }
    busy.commit_locally().unwrap();
    busy.set_term(Some(2));
    let starts = busy.history().starts(AT).unwrap();
    let read = |start| {
        busy.history()
            .newer(start, 9, AT)
            .unwrap()
            .unwrap()
            .entries
            .len()
    };
    assert_eq!(Vec::from_iter(starts.into_iter().map(read)), [1, 0]);
}

#[test]
fn a_new_record_is_later_than_any_time_that_was_already_read() {
    let mut replica = recording(primary(), ERA);
    assert_eq!(backwards(&mut replica, NOW_MS + 500), []);
    write_at(&mut replica, NOW_MS, 1, Some("late"));
    assert_eq!(backwards(&mut replica, NOW_MS + 500).len(), 1);
}

#[test]
fn a_sweep_deletes_the_rows_of_other_eras_only() {
    let mut replica = recording(primary(), ERA - 1);
    write_at(&mut replica, NOW_MS, 1, Some("old"));
    let mut replica = recording(replica, ERA);
    write_at(&mut replica, NOW_MS, 1, Some("new"));
    while replica.history().sweep(ERA).unwrap() {}
    assert_eq!(forwards(&mut replica, 9).len(), 1);
    assert_eq!(stored_rows(&mut replica), span().iter().count() + 1);
    while replica.history().sweep(0).unwrap() {}
    assert_eq!(stored_rows(&mut replica), 0);
    assert_eq!(super::values(&mut replica, row(1)), ["new"]);
}

#[test]
fn follower_does_not_look_up_a_new_record() {
    let (mut first, mut follower) = (recording(primary(), ERA), primary());
    write_at(&mut first, NOW_MS, 1, Some("old"));
    replicate(&mut first, &mut follower);
    write_at(&mut first, NOW_MS, 1, Some("new"));
    assert_eq!(
        replicate(&mut first, &mut follower),
        1,
        "only the changed row"
    );
    assert_eq!(follower.store().stats(), first.store().stats());
}

#[test]
fn catch_up_copies_records_that_share_a_log_entry_and_a_bucket() {
    // The primary's hash tree is either updated by the commit, or built afterwards.
    for has_tree in [true, false] {
        let [mut first, mut stale] = [primary(), primary()].map(|one| recording(one, ERA));
        write_at(&mut first, NOW_MS, 0, Some("shared"));
        replicate(&mut first, &mut stale);
        if has_tree {
            first.summarize().unwrap();
        }
        for hash in [1, 2].map(|nth| row(0).hash + nth) {
            first
                .stage(RowKey { hash, ..row(0) }, update(Some("missed")))
                .unwrap();
        }
        first.commit().unwrap();
        catch_up(&mut first, &mut stale);
        let position = first.stored_position(CLUSTER).unwrap().unwrap();
        stale.install(&[], &Page::default(), position);
        stale.set_term(Some(2));
        assert_eq!(forwards(&mut stale, 9).len(), 3);
        assert_eq!(stale.summarize(), first.summarize());
    }
}
