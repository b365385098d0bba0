//! Tests of reads that query fewer than all replicas: hedged reads and forwarded digests.

use tokio::time::Instant;
use vnode::replica::{Fetched, INCOMPLETE};
use vnode::request::{Request, Work};

use super::read::{answer, get, has, same, take_queued};
use super::{GET, TestPort};
use crate::replication::quorum::Replicator;
use crate::replication::quorum::fanout::{HEDGE_AFTER, SAMPLE_EVERY};

/// Creates a `TestPort` that has completed one read from all replicas. Replica `fastest` responded
/// first.
fn after_sample(fastest: usize) -> TestPort {
    let mut port = TestPort::new();
    get(&mut port, Some(1));
    port.answer(fastest, &same());
    port.answer(3 - fastest, &same());
    assert_eq!(take_queued(&mut port), [Work::Command]);
    port
}

/// The replicas that have an unanswered request.
fn queried(port: &TestPort) -> Vec<usize> {
    let has_request = |replica: &usize| {
        port.sent
            .iter()
            .any(|sent| sent.holder == port.holders[*replica])
    };
    (0..3).filter(has_request).collect()
}

#[test]
fn quorum_read_queries_only_the_replica_that_was_fastest_in_an_earlier_read() {
    for fastest in [1, 2] {
        let mut port = after_sample(fastest);
        get(&mut port, Some(1));
        assert_eq!(queried(&port), [fastest]);
        port.answer(fastest, &same());
        assert_eq!(take_queued(&mut port), [Work::Command]);
        Replicator::hedge(&mut port, Instant::now() + HEDGE_AFTER);
        assert!(port.sent.is_empty() && port.replicator.is_idle());
    }
}

#[test]
fn read_queries_the_remaining_replicas_at_once_if_one_fails_or_is_incomplete() {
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
fn unresponsive_replica_delays_one_read_and_is_then_avoided() {
    let (mut port, before) = (after_sample(1), Instant::now());
    get(&mut port, Some(1));
    Replicator::hedge(&mut port, before);
    assert_eq!(queried(&port), [1]);
    port.sent.clear();
    Replicator::hedge(&mut port, Instant::now() + HEDGE_AFTER);
    port.answer(2, &same());
    assert_eq!(take_queued(&mut port), [Work::Command]);

    get(&mut port, Some(1));
    assert_eq!(queried(&port), [2]);
}

#[test]
fn read_queries_as_many_replicas_as_its_quorum_needs() {
    let mut port = after_sample(1);
    port.read_quorum = 3;
    get(&mut port, Some(1));
    assert_eq!(queried(&port), [1, 2]);
}

#[test]
fn a_periodic_sample_of_quorum_reads_queries_all_replicas() {
    let mut port = after_sample(1);
    for _ in 0..2 * SAMPLE_EVERY {
        get(&mut port, Some(1));
        port.answer(1, &same());
    }
    assert_eq!((queried(&port), port.sent.len()), (vec![2], 2));
}

#[test]
fn read_queries_all_replicas_after_a_node_rejoins() {
    let mut port = after_sample(1);
    let without = port.view_without(2);
    port.replicator.on_view_changed(&without, &port.view);
    get(&mut port, Some(1));
    assert_eq!(queried(&port), [1, 2]);
}

fn witnessed(port: &mut TestPort, witness: u64) -> Box<Request> {
    let command = port.command(GET);
    Replicator::on_witnessed(port, command, Some(witness));
    port.queued.pop().unwrap()
}

#[test]
fn quorum_read_is_skipped_only_if_the_forwarded_digest_matches_the_local_digest() {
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
fn incomplete_replica_does_a_quorum_read_even_if_the_forwarded_digest_matches() {
    let mut port = TestPort::at(2);
    (port.has_gap, port.digest) = (true, Some(0));
    for _ in 0..2 {
        assert_eq!(witnessed(&mut port, 0).work, Work::Look);
    }
}

#[test]
fn a_sample_of_reads_queries_all_replicas_even_if_two_replicas_are_known_to_agree() {
    let mut port = after_sample(1);
    port.digest = Some(7);
    let commands = (0..SAMPLE_EVERY).map(|_| witnessed(&mut port, 7));
    assert_eq!(commands.filter(|one| one.work == Work::Look).count(), 1);
    get(&mut port, Some(1));
    assert_eq!(queried(&port), [1, 2]);
}
