//! Tests the freeing of expired rows in causal and in strong mode.

use std::sync::Arc;

use vnode_ring::strong::{Page as StrongPage, Rows};
use vnode_ring::{Content, FIRST_SCHEMA};
use vnode_store::Page;

use super::strong::primary;
use super::{NOW_MS, Siblings, merge, object, range, replica, row, values, write};
use crate::{ExpirySchedule, Replica, Update};

const DEADLINE_MS: u64 = NOW_MS + 100;

pub(super) fn write_until(replica: &mut Replica, nth: u16, deadline_ms: u64) {
    let content = Content {
        schema: FIRST_SCHEMA,
        value: Some(b"brief"),
        deadline_ms: Some(deadline_ms),
    };
    let (schema, value) = content.encode();
    let update = Update {
        value: value.as_deref(),
        schema,
        now_ms: NOW_MS,
    };
    replica.stage(row(nth), update).unwrap();
    replica.commit().unwrap();
}

#[test]
fn expiry_sweeps_are_scheduled_at_row_deadlines_and_stop_after_the_last_deadline() {
    let (mut replica, schedule) = (replica(), Arc::<ExpirySchedule>::default());
    replica.schedule_expiry_in(Arc::clone(&schedule));
    write(&mut replica, row(0), Some("lasting"));
    write_until(&mut replica, 1, DEADLINE_MS + 50);
    write_until(&mut replica, 2, DEADLINE_MS);
    for (now_ms, live) in [(DEADLINE_MS, 2), (DEADLINE_MS + 50, 1)] {
        assert_eq!(schedule.take_due(now_ms - 1), []);
        assert_eq!(schedule.take_due(now_ms), [range()]);
        assert_eq!(replica.sweep_expired(now_ms).unwrap(), Page::Last);
        assert_eq!(replica.store().stats().live, live);
    }
    assert_eq!(schedule.take_due(u64::MAX), []);
    assert_eq!(schedule.expired_rows(), 2);
}

#[test]
fn tombstone_of_an_expired_row_supersedes_stale_copies_but_not_a_newer_write() {
    let (mut swept, mut other) = (replica(), replica());
    write(&mut swept, row(1), Some("before"));
    let stale = object(&mut swept, row(1)).unwrap();
    write_until(&mut swept, 1, DEADLINE_MS);
    let full = object(&mut swept, row(1)).unwrap();
    swept.sweep_expired(DEADLINE_MS).unwrap();
    assert!(!merge(&mut swept, row(1), &stale, Siblings));
    assert!(!merge(&mut swept, row(1), &full, Siblings));

    merge(&mut other, row(1), &full, Siblings);
    assert_eq!(other.digest(row(1)).unwrap(), swept.digest(row(1)).unwrap());
    write(&mut other, row(1), Some("renewed"));
    let renewed = object(&mut other, row(1)).unwrap();
    merge(&mut swept, row(1), &renewed, Siblings);
    assert_eq!(values(&mut swept, row(1)), ["renewed"]);
}

#[test]
fn tombstone_grace_period_of_an_expired_row_starts_at_its_deadline() {
    let (mut swept, mut lagging) = (replica(), replica());
    write_until(&mut swept, 1, DEADLINE_MS);
    let full = object(&mut swept, row(1)).unwrap();
    merge(&mut lagging, row(1), &full, Siblings);
    swept.sweep_expired(DEADLINE_MS).unwrap();
    let mut found = |before_ms| swept.tombstones(range(), b"", before_ms).unwrap().0;
    assert!(found(DEADLINE_MS).is_empty());
    let (_, digest) = found(DEADLINE_MS + 1).pop_first().unwrap();
    lagging.reap(row(1), digest).unwrap();
    lagging.commit().unwrap();
    assert_eq!(object(&mut lagging, row(1)), None);
    assert_eq!(lagging.store().stats().live, 0);
}

#[test]
fn primary_replicates_the_removal_of_an_expired_row_before_a_later_write_to_that_row() {
    let (mut first, mut follower) = (primary(), primary());
    for nth in 1..=3 {
        write_until(&mut first, nth, DEADLINE_MS);
    }
    first.saw_expired(row(1)).unwrap();
    first.saw_expired(row(2)).unwrap();
    write(&mut first, row(2), Some("replaced"));
    let mut batches: Vec<_> = first.take_written().collect();
    batches.pop();
    let position = batches.last().map(|batch| batch.position);
    follower.install(&batches, &StrongPage::default(), position);
    assert_eq!(object(&mut follower, row(1)), None);
    assert_eq!(values(&mut follower, row(2)), ["brief"]);

    first.sweep_expired(DEADLINE_MS).unwrap();
    assert_eq!(first.take_written().count(), 1);
    assert_eq!(object(&mut first, row(3)), None);
    assert_eq!(values(&mut first, row(2)), ["replaced"]);
    assert_eq!(first.store().stats().live, 1);
}

#[test]
fn an_interrupted_expiry_sweep_still_schedules_the_next_sweep() {
    let (mut replica, schedule) = (replica(), Arc::<ExpirySchedule>::default());
    replica.schedule_expiry_in(Arc::clone(&schedule));
    write_until(&mut replica, 0, DEADLINE_MS);
    let large = "x".repeat(600_000);
    (1..3).for_each(|nth| write(&mut replica, row(nth), Some(&large)));
    assert_eq!(replica.sweep_expired(NOW_MS).unwrap(), Page::More);
    schedule.add(range(), NOW_MS);
    assert_eq!(schedule.take_due(NOW_MS), [range()]);
    assert_eq!(replica.sweep_expired(NOW_MS).unwrap(), Page::Last);
    assert_eq!(schedule.take_due(DEADLINE_MS), [range()]);
}
