//! Reads: the read quorum, read repair and incomplete replicas.

use tokio::time::Instant;
use vnode::replica::{DONE, Fetched, INCOMPLETE};
use vnode::request::{Held, Looked, Request, Work};
use vnode::tag::TagDigest;
use vnode_replica::cursor;
use vnode_ring::PartitionId;
use vnode_ring::object::{Actor, Context, Dot, FIRST_SCHEMA, Hlc, Object, ObjectRef};
use vnode_store::{Batch, Changes, RowKey};

use super::{GET, TestPort};
use crate::replication::quorum::Replicator;
use crate::replication::quorum::read_repair::SETTLE_TIME;

/// An encoded object. A larger `version` is a later write.
fn object(version: u64) -> Vec<u8> {
    let dot = Dot {
        actor: Actor(1),
        seq: version,
    };
    let value = (FIRST_SCHEMA, Some(version.to_string().into_bytes()));
    let (mut object, mut bytes) = (Object::default(), Vec::new());
    object
        .put(&Context::default(), dot, Hlc(version), value)
        .unwrap();
    object.encode(&mut bytes);
    bytes
}

/// A replica's answer to the fetch of one key.
pub(super) fn answer(header: &[u8], fetched: Fetched<'_>) -> Vec<u8> {
    let (length, object) = match fetched {
        Fetched::Same => (u32::MAX, &[][..]),
        Fetched::Nothing => (0, &[][..]),
        Fetched::Object(object) => (u32::try_from(object.len()).unwrap(), object),
    };
    [header, &length.to_le_bytes(), object].concat()
}

pub(super) fn same() -> Vec<u8> {
    answer(DONE, Fetched::Same)
}

pub(super) fn has(version: u64) -> Vec<u8> {
    answer(DONE, Fetched::Object(&object(version)))
}

/// Starts a `GET` and runs it until it waits for the other replicas. The local replica has
/// `version` of the key.
pub(super) fn get(port: &mut TestPort, version: Option<u64>) {
    let command = port.command(GET);
    Replicator::on_command(port, command);
    let request = port
        .queued
        .pop()
        .expect("the command should be queued locally");
    assert_eq!(request.work, Work::Look);
    let digest = |version| ObjectRef::parse(&object(version)).unwrap().digest();
    let held = Held {
        hash: request.hash,
        digest: version.map_or(0, digest),
    };
    let held = [held].into();
    Replicator::on_keys_looked_up(port, [(Looked { request, held }, None)]);
    Replicator::process_answers(port);
}

/// Removes the requests for the local vnode, and returns their kinds of work.
pub(super) fn take_queued(port: &mut TestPort) -> Vec<Work> {
    port.queued.drain(..).map(|request| request.work).collect()
}

fn assert_merges(request: &Request, version: u64) {
    assert_eq!(request.work, Work::Merge);
    let rows = Changes::new(request.words.get(0)).map(|row| (row.row.key, row.object));
    let expected = object(version);
    assert_eq!(rows.collect::<Vec<_>>(), [(&b"k"[..], Some(&expected[..]))]);
}

#[test]
fn read_command_runs_once_a_read_quorum_of_replicas_agrees() {
    let mut port = TestPort::new();
    get(&mut port, Some(1));
    assert!(port.queued.is_empty());
    let fetch = port.take_sent(1).request;
    assert_eq!((fetch.work, fetch.words.get(0)), (Work::Fetch, &b"k"[..]));

    port.deliver(fetch.reply_to, &same());
    assert_eq!(take_queued(&mut port), [Work::Command]);
    port.answer(2, &same());
    assert!(port.queued.is_empty() && port.replicator.is_idle());
}

#[test]
fn newer_data_from_another_replica_is_merged_before_a_read_command_runs() {
    let mut port = TestPort::new();
    get(&mut port, Some(1));
    port.answer(1, &has(2));
    let merge = port.queued.pop().unwrap();
    assert_merges(&merge, 2);
    assert!(port.queued.is_empty());

    port.deliver(merge.reply_to, DONE);
    assert_eq!(take_queued(&mut port), [Work::Command]);
}

#[test]
fn a_read_does_not_fail_over_if_the_local_vnode_is_too_busy_to_merge_the_fetched_rows() {
    let mut port = TestPort::new();
    get(&mut port, Some(1));
    port.answer(1, &has(2));
    port.sent.clear();
    let merge = port.queued.pop().unwrap();
    port.deliver(merge.reply_to, b"-BUSY mailbox\r\n");
    assert_eq!(port.take_replies(), ["-BUSY mailbox\r\n"]);
    assert!(port.queued.is_empty() && port.sent.is_empty());
}

#[test]
fn read_fails_when_the_read_quorum_becomes_impossible() {
    let mut port = TestPort::new();
    get(&mut port, Some(1));
    port.answer(1, b"-BUSY\r\n");
    port.answer(2, b"-BUSY\r\n");
    assert!(port.take_shortfall().contains("wanted r=2, got 1"));
    assert!(port.queued.is_empty() && port.replicator.is_idle());
}

#[test]
fn read_started_before_a_ring_resize_is_routed_again() {
    let mut port = TestPort::new();
    let mut request = port.command(GET);
    request.range = PartitionId::from_id(100);
    let held = [Held { hash: 0, digest: 0 }].into();
    Replicator::on_keys_looked_up(&mut port, [(Looked { request, held }, None)]);
    assert_eq!(port.retried.len(), 1);
    assert!(port.sent.is_empty() && port.replicator.is_idle());
}

#[test]
fn newer_data_from_a_replica_is_merged_even_if_it_arrives_after_the_read_quorum_is_met() {
    let mut port = TestPort::new();
    get(&mut port, Some(1));
    port.answer(1, &same());
    assert_eq!(take_queued(&mut port), [Work::Command]);
    port.answer(2, &has(2));
    assert_merges(&port.queued[0], 2);
}

/// Runs a read in which replica 2 is stale (version 1 instead of 3), and advances the time until
/// read repair sends its second fetch.
fn second_round() -> TestPort {
    let mut port = TestPort::new();
    let started = Instant::now();
    get(&mut port, Some(3));
    port.answer(1, &same());
    port.answer(2, &has(1));
    port.queued.clear();
    Replicator::recheck_replicas(&mut port, started);
    assert!(port.sent.is_empty() && !port.replicator.is_idle());

    Replicator::recheck_replicas(&mut port, Instant::now() + SETTLE_TIME);
    port.answer(1, &same());
    port
}

/// Answers the read repair's fetch from the local vnode with version 3 of the object.
fn read_local_object(port: &mut TestPort) {
    let fetch = port.queued.pop().unwrap();
    assert_eq!(fetch.work, Work::Fetch);
    port.deliver(fetch.reply_to, &has(3));
}

#[test]
fn read_repair_updates_a_replica_that_is_still_stale_when_rechecked() {
    let mut port = second_round();
    port.answer(2, &has(1));
    read_local_object(&mut port);
    let repair = port.take_sent(2).request;
    assert_merges(&repair, 3);
    assert_eq!(repair.partition, port.holders[2].partition);
    assert_eq!(port.repaired_rows, 1);
    assert!(port.sent.is_empty() && port.replicator.is_idle());
}

#[test]
fn read_repair_skips_a_replica_that_has_caught_up() {
    let mut port = second_round();
    port.answer(2, &same());
    assert!(port.queued.is_empty() && port.sent.is_empty());
    assert!(port.replicator.is_idle());
}

#[test]
fn read_repair_skips_a_key_that_is_still_changing() {
    let mut port = second_round();
    port.answer(2, &has(2));
    read_local_object(&mut port);
    assert_eq!(port.repaired_rows, 0);
    assert!(port.sent.is_empty() && port.replicator.is_idle());
}

#[test]
fn incomplete_replica_forwards_commands_to_the_next_owner() {
    let mut port = TestPort::new();
    port.has_gap = true;
    let command = port.command(GET);
    Replicator::on_command(&mut port, command);
    assert_eq!(port.take_sent(1).request.work, Work::Command);
    assert!(port.queued.is_empty());
}

#[test]
fn read_quorum_ignores_an_incomplete_replica_while_a_complete_replica_may_still_respond() {
    let mut port = TestPort::new();
    get(&mut port, None);
    port.answer(1, &answer(INCOMPLETE, Fetched::Same));
    assert!(port.queued.is_empty());
    port.answer(2, &has(1));
    assert_merges(&port.queued[0], 1);
}

/// Starts a read that the last replica coordinates. The first and the last replica are both
/// incomplete, and the first replica lacks the key.
fn two_incomplete_replicas(version: Option<u64>) -> TestPort {
    let mut port = TestPort::at(2);
    port.has_gap = true;
    get(&mut port, version);
    port.answer(0, &answer(INCOMPLETE, Fetched::Nothing));
    port
}

#[test]
fn read_fails_if_only_incomplete_replicas_report_a_key_absent_and_another_replica_is_busy() {
    let mut port = two_incomplete_replicas(None);
    port.answer(1, b"-BUSY\r\n");
    assert!(
        port.take_shortfall()
            .contains("r=2 with a complete replica")
    );
    assert!(port.queued.is_empty());
}

#[test]
fn a_read_succeeds_on_partly_synced_replicas_if_one_of_them_has_the_key() {
    let mut port = two_incomplete_replicas(Some(1));
    port.answer(1, b"-BUSY\r\n");
    assert_eq!(take_queued(&mut port), [Work::Command]);
}

#[test]
fn a_key_is_absent_if_every_replica_replies_without_it_even_if_none_is_fully_synced() {
    let mut port = two_incomplete_replicas(None);
    port.answer(1, &answer(INCOMPLETE, Fetched::Nothing));
    assert_eq!(take_queued(&mut port), [Work::Command]);
}

const TAG: TagDigest = TagDigest {
    hash: 5,
    actor: 9,
    digest: 100,
};

/// Starts a command that may read any row of its tag, and simulates one other replica's response
/// with the tag digests `theirs`.
fn get_with_tag(port: &mut TestPort, theirs: &[u64]) {
    let looked = Looked {
        request: port.command(GET),
        held: [Held { hash: 5, digest: 0 }].into(),
    };
    Replicator::on_keys_looked_up(port, [(looked, Some(TAG))]);
    Replicator::process_answers(port);
    port.sent.retain(|sent| sent.holder != port.holders[2]);
    let digests = theirs.iter().flat_map(|digest| digest.to_le_bytes());
    port.answer(1, &Vec::from_iter(same().into_iter().chain(digests)));
}

/// Encodes a page that has one row `k` for each hash, and a cursor that continues after the last
/// row.
fn page(hashes: &[u64]) -> Vec<u8> {
    let mut rows = Batch::new();
    for &hash in hashes {
        rows.pass_on(RowKey { hash, key: b"k" }, &object(2));
    }
    let next = cursor::encode(*hashes.last().unwrap(), b"k");
    let length = u32::try_from(next.len()).unwrap().to_le_bytes();
    [DONE, &length, &next, rows.as_bytes()].concat()
}

#[test]
fn read_fetches_no_rows_of_its_hash_tag_if_the_remote_digest_is_equal_empty_or_missing() {
    for theirs in [&[TAG.digest][..], &[0], &[]] {
        let mut port = TestPort::new();
        get_with_tag(&mut port, theirs);
        assert_eq!(take_queued(&mut port), [Work::Command]);
        assert!(port.sent.is_empty());
    }
}

#[test]
fn next_read_does_not_refetch_rows_that_were_fetched_after_a_digest_mismatch() {
    let mut port = TestPort::new();
    get_with_tag(&mut port, &[200]);
    for hashes in [&[TAG.hash][..], &[TAG.hash, TAG.hash + 1]] {
        assert!(port.queued.is_empty());
        port.answer(1, &page(hashes));
        let merge = port.queued.pop().unwrap();
        assert_merges(&merge, 2);
        port.deliver(merge.reply_to, DONE);
    }
    assert_eq!(take_queued(&mut port), [Work::Command]);

    get_with_tag(&mut port, &[200]);
    assert_eq!(take_queued(&mut port), [Work::Command]);
}

#[test]
fn a_command_is_retried_if_the_rows_with_its_hash_tag_cannot_be_fetched_from_a_replica() {
    let mut port = TestPort::new();
    get_with_tag(&mut port, &[200]);
    port.answer(1, b"-BUSY\r\n");
    assert!(port.queued.is_empty());
    assert_eq!(port.retried.len(), 1);
}

#[test]
fn replica_that_has_caught_up_delays_new_commands_until_those_it_forwarded_are_answered() {
    let mut port = TestPort::new();
    for has_gap in [true, false] {
        port.has_gap = has_gap;
        let command = port.command(GET);
        Replicator::on_command(&mut port, command);
        Replicator::expire_requests(&mut port, Instant::now());
    }
    assert!(port.queued.is_empty());
    port.answer(1, b"_\r\n");
    assert_eq!(port.take_replies(), ["_\r\n"]);
    Replicator::expire_requests(&mut port, Instant::now());
    let held = port.held.pop().unwrap();
    Replicator::on_command(&mut port, held);
    assert_eq!(take_queued(&mut port), [Work::Look]);
}
