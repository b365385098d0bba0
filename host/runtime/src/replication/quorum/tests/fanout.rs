//! Reads that ask fewer than all replicas: reserves and witnesses.

use tokio::time::Instant;
use vnode::replica::{Fetched, INCOMPLETE};
use vnode::request::{Request, Work};

use super::read::{answer, get, has, same, take_queued};
use super::{GET, TestPort};
use crate::replication::quorum::Replicator;
use crate::replication::quorum::fanout::{HEDGE_AFTER, SAMPLE_EVERY};

/// A node whose first read, which asks all replicas, was answered first by this one.
fn after_sample(fastest: usize) -> TestPort {
    let mut port = TestPort::new();
    get(&mut port, Some(1));
    port.answer(fastest, &same());
    port.answer(3 - fastest, &same());
    assert_eq!(take_queued(&mut port), [Work::Command]);
    port
}

/// The replicas that have a request.
fn asked(port: &TestPort) -> Vec<usize> {
    let has_request = |replica: &usize| {
        port.sent
            .iter()
            .any(|sent| sent.holder == port.holders[*replica])
    };
    (0..3).filter(has_request).collect()
}

#[test]
fn a_read_asks_only_the_replica_that_was_faster() {
    for fastest in [1, 2] {
        let mut port = after_sample(fastest);
        get(&mut port, Some(1));
        assert_eq!(asked(&port), [fastest]);
        port.answer(fastest, &same());
        assert_eq!(take_queued(&mut port), [Work::Command]);
        Replicator::hedge(&mut port, Instant::now() + HEDGE_AFTER);
        assert!(port.sent.is_empty() && port.replicator.is_idle());
    }
}

#[test]
fn an_answer_that_does_not_count_brings_in_the_reserve_at_once() {
    for useless in [b"-BUSY\r\n".to_vec(), answer(INCOMPLETE, Fetched::Same)] {
        let mut port = after_sample(1);
        get(&mut port, None);
        port.answer(1, &useless);
        assert!(port.queued.is_empty());
        port.answer(2, &has(1));
        assert_eq!(port.queued[0].work, Work::Merge);
    }
}

#[test]
fn a_silent_replica_delays_one_read_and_is_then_avoided() {
    let (mut port, before) = (after_sample(1), Instant::now());
    get(&mut port, Some(1));
    Replicator::hedge(&mut port, before);
    assert_eq!(asked(&port), [1]);
    port.sent.clear();
    Replicator::hedge(&mut port, Instant::now() + HEDGE_AFTER);
    port.answer(2, &same());
    assert_eq!(take_queued(&mut port), [Work::Command]);

    get(&mut port, Some(1));
    assert_eq!(asked(&port), [2]);
}

#[test]
fn a_read_asks_as_many_replicas_as_its_quorum_needs() {
    let mut port = after_sample(1);
    port.read_quorum = 3;
    get(&mut port, Some(1));
    assert_eq!(asked(&port), [1, 2]);
}

#[test]
fn some_reads_ask_all_replicas() {
    let mut port = after_sample(1);
    for _ in 0..2 * SAMPLE_EVERY {
        get(&mut port, Some(1));
        port.answer(1, &same());
    }
    assert_eq!((asked(&port), port.sent.len()), (vec![2], 2));
}

#[test]
fn all_replicas_are_asked_after_one_has_returned() {
    let mut port = after_sample(1);
    let without = port.view_without(2);
    port.replicator.on_view_changed(&without, &port.view);
    get(&mut port, Some(1));
    assert_eq!(asked(&port), [1, 2]);
}

fn witnessed(port: &mut TestPort, witness: u64) -> Box<Request> {
    let command = port.command(GET);
    Replicator::on_witnessed(port, command, Some(witness));
    port.queued.pop().unwrap()
}

#[test]
fn a_witness_replaces_the_quorum_read_only_if_it_has_the_same_digest() {
    let mut port = after_sample(1);
    for (local, work) in [
        (Some(7), Work::Command),
        (Some(8), Work::Look),
        (None, Work::Look),
    ] {
        port.digest = local;
        assert_eq!(witnessed(&mut port, 7).work, work);
    }
}

#[test]
fn an_incomplete_coordinator_ignores_a_witness() {
    let mut port = TestPort::at(2);
    (port.has_gap, port.digest) = (true, Some(0));
    for _ in 0..2 {
        assert_eq!(witnessed(&mut port, 0).work, Work::Look);
    }
}

#[test]
fn some_witnessed_commands_still_hear_from_all_replicas() {
    let mut port = after_sample(1);
    port.digest = Some(7);
    let commands = (0..SAMPLE_EVERY).map(|_| witnessed(&mut port, 7));
    assert_eq!(commands.filter(|one| one.work == Work::Look).count(), 1);
    get(&mut port, Some(1));
    assert_eq!(asked(&port), [1, 2]);
}
