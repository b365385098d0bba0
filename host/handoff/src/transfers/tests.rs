use vnode_ring::PartitionId;

use super::*;

fn node(name: &str) -> NodeName {
    NodeName::new(name).unwrap()
}

fn which(partition: u16) -> TransferKey {
    TransferKey {
        kind: Kind::Ownership,
        partition: PartitionId::from_id(partition),
        service: None,
    }
}

fn amount(objects: u64) -> Amount {
    let bytes = 100 * objects;
    Amount { objects, bytes }
}

fn transfers() -> Transfers {
    Transfers::new(Limits {
        out_max: 2,
        in_max: 1,
        bytes_per_second: 0,
    })
}

fn begin(all: &mut Transfers, partition: u16, now: u64) -> Result<(), String> {
    let (a, b) = (node("a"), node("b"));
    all.begin(which(partition), (&a, &b), 1, amount(10), now)
}

#[test]
fn transfers_beyond_the_outgoing_limit_wait_with_a_reason() {
    let mut all = transfers();
    assert_eq!(begin(&mut all, 0, 5), Ok(()));
    assert_eq!(begin(&mut all, 1, 5), Ok(()));
    let why = begin(&mut all, 2, 5).unwrap_err();
    assert_eq!(why, "2 of 2 outgoing slots are in use");
    assert_eq!(all.all()[&which(2)].reason.as_ref(), Some(&why));
    assert!(!all.all()[&which(2)].is_running());
    let hint = TransferKey {
        kind: Kind::Hinted,
        ..which(2)
    };
    let (a, b) = (node("a"), node("b"));
    assert_eq!(all.begin(hint, (&a, &b), 0, amount(1), 5), Ok(()));
    all.rest(which(0));
    assert_eq!(begin(&mut all, 2, 6), Ok(()));
    all.set_own_limits(TransferLimits {
        out_max: Some(3),
        ..TransferLimits::default()
    });
    assert_eq!(begin(&mut all, 3, 6), Ok(()));
}

#[test]
fn a_transfer_that_is_paused_while_starting_can_start_again_once_resumed() {
    let mut all = transfers();
    assert_eq!(begin(&mut all, 0, 5), Ok(()));
    let pause = |paused| TransferLimits {
        paused,
        ..TransferLimits::default()
    };
    all.set_own_limits(pause(true));
    assert!(begin(&mut all, 0, 6).is_err());
    all.set_own_limits(pause(false));
    assert!(all.is_due(which(0), 7));
    assert_eq!(begin(&mut all, 0, 7), Ok(()));
}

#[test]
fn pause_blocks_incoming_and_outgoing_transfers() {
    let mut all = transfers();
    let paused = TransferLimits {
        paused: true,
        ..TransferLimits::default()
    };
    all.set_cluster_limits(paused);
    assert!(begin(&mut all, 0, 5).unwrap_err().contains("paused"));
    assert!(all.receive(&node("c"), which(9), 5).is_err());
    all.set_cluster_limits(TransferLimits::default());
    assert_eq!(begin(&mut all, 0, 6), Ok(()));
    assert_eq!(all.receive(&node("c"), which(9), 6), Ok(()));
}

#[test]
fn transfer_resumes_at_its_cursor_unless_the_destination_changes() {
    let mut all = transfers();
    begin(&mut all, 0, 0).unwrap();
    assert_eq!(all.cursor(which(0), 0), Some(Vec::new()));
    all.enter(which(0), Phase::Copying, 0);
    all.moved(which(0), amount(4), Some((0, Some(b"here".to_vec()))), 1);
    all.fail(which(0), "c is gone".into(), 2);
    all.rest(which(0));
    assert!(!all.is_due(which(0), 2 + PAUSE_MIN - 1) && all.is_due(which(0), 2 + PAUSE_MIN));
    begin(&mut all, 0, 300).unwrap();
    assert_eq!(all.cursor(which(0), 0), Some(b"here".to_vec()));
    assert!((all.all()[&which(0)].done_ratio() - 0.4).abs() < 1e-9);
    all.moved(which(0), amount(6), Some((0, None)), 301);
    assert_eq!(all.cursor(which(0), 0), None);
    all.rest(which(0));
    let (a, c) = (node("a"), node("c"));
    all.begin(which(0), (&a, &c), 2, amount(10), 302).unwrap();
    assert_eq!(all.cursor(which(0), 0), Some(Vec::new()));
    assert_eq!(all.totals(Kind::Ownership).sent, amount(10));
}

#[test]
fn obsolete_transfer_is_not_discarded_while_it_occupies_a_concurrency_slot() {
    let mut all = transfers();
    for partition in [0, 1] {
        begin(&mut all, partition, 0).unwrap();
    }
    all.rest(which(0));
    let none = |_: &TransferKey, _: &Transfer| false;
    assert_eq!(all.moot(Kind::Ownership, none), [which(0)]);
    assert_eq!(all.moot(Kind::Hinted, none), []);
    all.rest(which(1));
    let second = |one: &TransferKey, _: &Transfer| *one == which(1);
    assert_eq!(all.moot(Kind::Ownership, second), [which(0)]);
}

#[test]
fn incoming_transfer_slot_expires_unless_the_sender_renews_it() {
    let mut all = transfers();
    assert_eq!(all.receive(&node("a"), which(0), 0), Ok(()));
    let why = all.receive(&node("b"), which(1), 10).unwrap_err();
    assert_eq!(why, "1 of 1 slots for incoming transfers are in use");
    let hint = TransferKey {
        kind: Kind::Hinted,
        ..which(1)
    };
    assert_eq!(all.receive(&node("b"), hint, 10), Ok(()));
    all.received(&node("b"), hint);
    assert_eq!(all.receive(&node("a"), which(0), LEASE - 1), Ok(()));
    assert!(all.receive(&node("b"), which(1), LEASE).is_err());
    let later = 2 * LEASE;
    assert_eq!(all.receive(&node("b"), which(1), later), Ok(()));
    assert_eq!(all.incoming(later).count(), 1);
    all.received(&node("b"), which(1));
    assert_eq!(all.incoming(later).count(), 0);
}

#[test]
fn partition_cannot_be_received_while_it_is_being_sent() {
    let mut all = transfers();
    begin(&mut all, 0, 0).unwrap();
    assert!(all.receive(&node("c"), which(0), 1).is_err());
    all.rest(which(0));
    assert_eq!(all.receive(&node("c"), which(0), 2), Ok(()));
}

#[test]
fn setting_a_transfer_to_its_current_phase_does_not_reset_the_phase_start_time() {
    let mut all = transfers();
    begin(&mut all, 0, 0).unwrap();
    assert!(all.enter(which(0), Phase::Copying, 1));
    assert!(!all.enter(which(0), Phase::Copying, 2));
    assert_eq!(all.all()[&which(0)].since_ms, 1);
    assert!(all.enter(which(0), Phase::Dual, 3));
    assert!(all.finish(which(0)).is_some());
    assert!(!all.enter(which(0), Phase::Flip, 4));
    assert_eq!(all.totals(Kind::Ownership).finished, 1);
}

#[test]
fn a_failure_is_lasting_only_while_the_receiver_is_up_and_no_row_moves() {
    let mut all = transfers();
    begin(&mut all, 3, 0).unwrap();
    let lasting = |all: &Transfers, is_up: bool| all.lasting_failure(Kind::Ownership, |_| is_up);
    for _ in 0..LASTING_FAILURES {
        assert_eq!(lasting(&all, true), None);
        all.fail(which(3), "no disk".into(), 0);
    }
    assert_eq!(lasting(&all, true).unwrap(), "partition 3 to b: no disk");
    assert_eq!(lasting(&all, false), None);
    all.moved(which(3), amount(1), None, 0);
    assert_eq!(lasting(&all, true), None);
}
