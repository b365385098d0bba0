//! Timers and messages as rows: their order, leases, merges and stored form.

use std::time::Instant;

use vnode_protocol::descriptor::MergePolicy::LastWrite;
use vnode_ring::strong::encode;

use super::strong::primary;
use super::{NOW_MS, merge, range, replica, row, write};
use crate::tasks::{Action, Deferred, HoldStep, Invocation, Kind, Settlement, StoredTask, Ticket};
use crate::{MEMO_RETENTION, Memo, Replica};

const LEASE_MS: u64 = 50;

fn run(arg: &str) -> Invocation {
    Invocation {
        command: "RUN".into(),
        args: vec![arg.into()],
    }
}

fn timer(at_ms: u64, every_ms: Option<u64>) -> Deferred {
    let timer = Action::Timer {
        name: b"t".into(),
        at_ms,
        every_ms,
        run: run("k"),
    };
    Deferred::Add(0, timer)
}

fn message(queue: u64, arg: &str) -> Deferred {
    let (service, run) = ("s".into(), run(arg));
    Deferred::Add(queue, Action::Message { service, run })
}

fn defer(replica: &mut Replica, deferred: &[Deferred]) {
    replica
        .stage_deferred((row(1).hash, None), deferred, NOW_MS)
        .unwrap();
    replica.commit().unwrap();
}

fn take(replica: &mut Replica, kind: Kind, now_ms: u64) -> Vec<StoredTask> {
    replica
        .take_tasks((range(), kind), now_ms, LEASE_MS)
        .unwrap()
        .tasks
}

fn settle(replica: &mut Replica, task: &StoredTask, settlement: Settlement, now_ms: u64) {
    replica
        .stage_settlement(task.version, settlement, now_ms)
        .unwrap();
    replica.commit().unwrap();
}

fn args(tasks: &[StoredTask]) -> Vec<&[u8]> {
    let runs = tasks.iter().filter_map(|one| one.task.action.invocation());
    runs.map(|run| &*run.args[0]).collect()
}

#[test]
fn only_the_first_message_of_each_queue_is_offered_and_again_after_its_lease() {
    let mut replica = primary();
    defer(
        &mut replica,
        &[message(1, "a1"), message(2, "b1"), message(1, "a2")],
    );
    let first = take(&mut replica, Kind::Message, NOW_MS);
    assert_eq!(args(&first), [b"a1", b"b1"]);
    assert_eq!(take(&mut replica, Kind::Message, NOW_MS), []);

    settle(&mut replica, &first[0], Settlement::Succeeded, NOW_MS);
    let next = take(&mut replica, Kind::Message, NOW_MS + LEASE_MS);
    assert_eq!(args(&next), [b"a2", b"b1"]);
    assert_eq!(replica.store().stats().live, 0, "tasks are no keys");
}

#[test]
fn a_retry_is_not_held_back_by_a_clock_that_was_ahead() {
    let mut replica = primary();
    defer(&mut replica, &[message(1, "a")]);
    let first = take(&mut replica, Kind::Message, NOW_MS).remove(0);
    settle(
        &mut replica,
        &first,
        Settlement::Failed("no".into(), None),
        NOW_MS + 3_600_000,
    );
    assert_eq!(args(&take(&mut replica, Kind::Message, NOW_MS)), [b"a"]);
}

#[test]
fn nothing_is_offered_before_the_whole_range_is_indexed() {
    let mut replica = primary();
    let many: Vec<_> = (0..3000).map(|nth| message(1, &nth.to_string())).collect();
    defer(&mut replica, &many);
    let partial = replica
        .take_tasks((range(), Kind::Message), NOW_MS, 0)
        .unwrap();
    assert_eq!((partial.tasks.len(), partial.more_at_ms), (0, Some(0)));
    assert_eq!(args(&take(&mut replica, Kind::Message, NOW_MS)), [b"0"]);
}

#[test]
fn a_repeating_timer_keeps_its_phase_through_retries_and_skips_what_it_missed() {
    let mut replica = primary();
    defer(&mut replica, &[timer(1000, Some(100))]);
    let first = take(&mut replica, Kind::Timer, 1000).remove(0);
    settle(
        &mut replica,
        &first,
        Settlement::Failed("no".into(), Some(3)),
        1010,
    );
    assert!(!replica.has_task(first.version).unwrap());
    let second = take(&mut replica, Kind::Timer, 1110).remove(0);
    settle(&mut replica, &second, Settlement::Succeeded, 1350);
    let listing = replica.take_tasks((range(), Kind::Timer), 1350, 0).unwrap();
    assert_eq!(listing.more_at_ms, Some(1400));
}

#[test]
fn a_causal_timer_survives_the_concurrent_completion_of_the_one_that_it_replaced() {
    let (mut here, mut there) = (replica(), replica());
    there.writer.change_actor(there.store.as_mut()).unwrap();
    let copy = |from: &Replica, to: &mut Replica| {
        for change in from.committed().changes() {
            merge(to, change.row, change.object.unwrap(), LastWrite);
        }
    };
    defer(&mut here, &[timer(1, None)]);
    copy(&here, &mut there);
    let old = take(&mut there, Kind::Timer, NOW_MS).remove(0);
    defer(&mut here, &[timer(2, None)]);
    settle(&mut there, &old, Settlement::Succeeded, NOW_MS + 1000);
    copy(&there, &mut here);
    assert_eq!(take(&mut here, Kind::Timer, NOW_MS)[0].task.due_ms, Some(2));
    assert_eq!(here.store().stats().live, 0);

    // It also outlasts a later retry of the one that it has replaced.
    defer(&mut there, &[timer(3, None)]);
    let old = take(&mut there, Kind::Timer, NOW_MS).remove(0);
    here.stage_deferred((row(1).hash, None), &[timer(4, None)], NOW_MS + 1)
        .unwrap();
    here.commit().unwrap();
    settle(
        &mut there,
        &old,
        Settlement::Failed("no".into(), None),
        NOW_MS + 2000,
    );
    copy(&there, &mut here);
    assert_eq!(take(&mut here, Kind::Timer, NOW_MS)[0].task.due_ms, Some(4));
}

#[test]
#[allow(clippy::disallowed_methods, reason = "any instant will do")]
fn the_removal_of_old_memos_spares_tasks_and_receipts() {
    let (mut replica, hash, start) = (primary(), row(1).hash, Instant::now());
    let ticket = Ticket {
        stream: 0xabc,
        seq: 1,
        nonce: 1,
        attempt: 0,
    };
    replica
        .stage_receipt((hash, &ticket), &Ok(()), NOW_MS)
        .unwrap();
    defer(&mut replica, &[timer(1, None)]);
    // Every dot is below this position.
    replica.set_term(Some(u64::MAX));
    for nth in 0..32 {
        let now = start + MEMO_RETENTION * nth;
        replica
            .stage_memo(&Memo::new(hash, nth.into()), b"+", now)
            .unwrap();
        write(&mut replica, row(2), Some("x"));
    }
    assert_eq!(replica.recall(&Memo::new(hash, 0)).unwrap(), None);
    assert_eq!(
        replica.earlier_receipt(hash, &ticket).unwrap(),
        Some(Ok(()))
    );
    assert_eq!(take(&mut replica, Kind::Timer, NOW_MS).len(), 1);
}

#[test]
fn the_stored_form_of_a_task_does_not_change() {
    let mut replica = primary();
    defer(&mut replica, &[timer(7, Some(10))]);
    let task = take(&mut replica, Kind::Timer, NOW_MS).remove(0).task;
    assert_eq!(
        encode(&task),
        b"\x01\x07\xfc\x40\x42\x0f\0\0\0\0\x01\0\x01t\x07\x01\x0a\x03RUN\x01\x01k"
    );
}

#[test]
fn a_hold_keeps_messages_in_their_outbox_and_cannot_be_renewed_once_one_has_left() {
    let mut replica = primary();
    let hold = |replica: &mut Replica, step, now_ms| {
        let is_done = replica.stage_hold(range(), (7, step), now_ms).unwrap();
        replica.commit().unwrap();
        is_done
    };
    defer(
        &mut replica,
        &[message(1, "a"), message(1, "b"), timer(0, None)],
    );
    let in_flight = take(&mut replica, Kind::Message, NOW_MS);
    assert!(hold(&mut replica, HoldStep::Begin, NOW_MS));
    assert!(hold(&mut replica, HoldStep::Renew, NOW_MS));
    settle(&mut replica, &in_flight[0], Settlement::Succeeded, NOW_MS);
    assert!(take(&mut replica, Kind::Message, NOW_MS + LEASE_MS).is_empty());
    assert_eq!(take(&mut replica, Kind::Timer, NOW_MS).len(), 1);

    // It is late, but nothing has been handed out.
    assert!(hold(&mut replica, HoldStep::Renew, NOW_MS + 60_000));
    assert_eq!(
        args(&take(&mut replica, Kind::Message, NOW_MS + 120_000)),
        [b"a"]
    );
    replica.commit().unwrap();
    assert!(!hold(&mut replica, HoldStep::Renew, NOW_MS + 60_000));
}
