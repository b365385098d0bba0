//! Writes: admission, the write quorum and delegated replies.

use std::sync::Arc;

use tokio::time::Instant;
use vnode::replica::DONE;
use vnode::request::{HeldReplies, ReplyTo, Request, Work, Written};
use vnode_protocol::descriptor::CommandKind;
use vnode_ring::{Holder, PartitionId, Role};
use vnode_store::{Commit, Verdict};

use super::{FULL, SET, TIMEOUT, TestPort};
use crate::peer::frame;
use crate::replication::quorum::rejoin_window::REJOIN_WINDOW;
use crate::replication::quorum::{Replicator, wait_for_parts};

const OK: &str = "+OK\r\n";

/// Simulates the local vnode committing the write of `command` and replying `OK`.
fn commit(port: &mut TestPort, command: Box<Request>) {
    let mut replies = HeldReplies::default();
    replies.add(command.reply_to, OK.as_bytes());
    let written = Written {
        service: command.service,
        partition: command.partition,
        range: command.range,
        consistency: command.consistency,
        rows: b"rows".to_vec(),
        commit: Commit(1),
        arrived: command.arrived,
        replies,
        trace: None,
    };
    Replicator::on_write_committed(port, written);
    Replicator::process_answers(port);
}

/// Starts a `SET` and runs it until it waits for the other replicas.
pub(super) fn set(port: &mut TestPort, change: impl FnOnce(&mut Request)) {
    let mut command = port.command(SET);
    change(&mut command);
    Replicator::on_command(port, command);
    let command = port
        .queued
        .pop()
        .expect("the command should be queued locally");
    assert_eq!(command.work, Work::Command);
    commit(port, command);
}

/// Marks a command as forwarded by the node of replica 1.
fn forwarded(command: &mut Request) {
    command.reply_to = ReplyTo::Peer {
        executor: 0,
        link: 1,
        id: 7,
    };
}

#[test]
fn a_write_is_answered_when_w_replicas_have_it() {
    let mut port = TestPort::new();
    set(&mut port, |_| {});
    let targets: Vec<Holder> = port.sent.iter().map(|sent| sent.holder).collect();
    assert_eq!(targets, port.holders[1..]);
    for sent in &port.sent {
        assert_eq!(sent.request.work, Work::Merge);
        assert_eq!(sent.request.partition, sent.holder.partition);
        assert_eq!(sent.request.words.get(0), b"rows");
    }
    assert!(port.replies.is_empty());

    port.answer(2, DONE);
    assert_eq!(port.take_replies(), [OK]);
    assert!(!port.replicator.is_idle());

    port.answer(1, DONE);
    assert!(port.replies.is_empty());
    assert!(port.replicator.is_idle());
}

#[test]
fn local_replica_counts_towards_the_write_quorum_only_once_its_commit_is_durable() {
    let mut port = TestPort::new();
    port.durability = Verdict::Wait;
    set(&mut port, |_| {});
    port.answer(1, DONE);
    assert!(port.replies.is_empty());

    let (to, answer) = port.parked.pop().unwrap();
    port.deliver(to, &answer);
    assert_eq!(port.take_replies(), [OK]);
}

#[test]
fn write_fails_as_soon_as_the_write_quorum_becomes_impossible() {
    let mut port = TestPort::new();
    set(&mut port, |command| command.consistency.w = 3);
    port.answer(1, FULL);
    let error = port.take_shortfall();
    for part in [
        "wanted w=3, got 1",
        "@test ERR, ",
        "@test waiting; the write is stored on 1 replica, and may also be stored on 1 more",
    ] {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn write_is_rejected_before_it_runs_if_too_few_partition_owners_are_up_for_its_quorum() {
    let mut port = TestPort::new();
    port.view = Arc::new(port.view_without(2));
    let mut command = port.command(SET);
    command.consistency.pw = 3;
    Replicator::on_command(&mut port, command);
    assert!(port.take_shortfall().contains("nothing was written"));
    assert!(port.queued.is_empty() && port.sent.is_empty());
}

#[test]
fn a_write_times_out_at_its_deadline() {
    let mut port = TestPort::new();
    let arrived = Instant::now();
    set(&mut port, |command| command.arrived = arrived);
    Replicator::expire_requests(&mut port, arrived + TIMEOUT / 2);
    assert!(port.replies.is_empty());

    Replicator::expire_requests(&mut port, arrived + TIMEOUT);
    let error = port.take_shortfall();
    assert!(error.contains("wanted w=2, got 1"), "{error}");
    assert!(port.replicator.is_idle());
}

#[test]
fn a_late_replica_response_does_not_count_towards_the_quorum_of_the_next_write() {
    let mut port = TestPort::new();
    set(&mut port, |_| {});
    Replicator::expire_requests(&mut port, Instant::now() + TIMEOUT);
    port.take_shortfall();

    // This write reuses the quorum request slot of the first write.
    set(&mut port, |_| {});
    port.answer(1, DONE);
    assert!(port.replies.is_empty());
    port.answer(1, DONE);
    assert_eq!(port.take_replies(), [OK]);
}

#[test]
fn fallback_that_replaces_an_owner_does_not_count_towards_the_pw_quorum() {
    let mut port = TestPort::new();
    set(&mut port, |command| command.consistency.pw = 2);
    let copy = port.take_sent(1).request;
    let fallback = Holder {
        role: Role::Fallback,
        ..port.holders[1]
    };
    port.replicator
        .on_routed(&copy.reply_to, fallback, &port.view);
    port.deliver(copy.reply_to, DONE);
    assert!(port.replies.is_empty());
    port.answer(2, DONE);
    assert_eq!(port.take_replies(), [OK]);
}

#[test]
fn write_fails_if_its_replicas_are_unknown_after_a_resize() {
    let mut port = TestPort::new();
    let mut command = port.command(SET);
    command.range = PartitionId::from_id(100);
    commit(&mut port, command);
    let replies = port.take_replies();
    assert!(matches!(&replies[..], [error] if error.starts_with('-')));
    assert!(port.sent.is_empty() && port.replicator.is_idle());
}

#[test]
fn write_does_a_quorum_read_first_if_a_replica_has_just_rejoined() {
    let mut port = TestPort::new();
    let work_of_a_set = |port: &mut TestPort| {
        let command = port.command(SET);
        Replicator::on_command(port, command);
        port.queued.pop().unwrap().work
    };
    assert_eq!(work_of_a_set(&mut port), Work::Command);
    let before = port.view_without(1);
    port.replicator.on_view_changed(&before, &port.view);
    assert_eq!(work_of_a_set(&mut port), Work::Look);
    port.replicator
        .on_tick(Instant::now() + REJOIN_WINDOW, false);
    assert_eq!(work_of_a_set(&mut port), Work::Command);
}

#[test]
fn read_only_node_forwards_commands_to_the_next_reachable_owner() {
    let mut port = TestPort::new();
    port.read_only = true;
    port.broken_links.push(port.holders[1]);
    let refused = port.command(SET);
    Replicator::on_store_refused(&mut port, refused, FULL);
    let next = port.command(SET);
    Replicator::on_command(&mut port, next);
    Replicator::open_barriers(&mut port);
    for _ in 0..2 {
        let command = port.take_sent(2).request;
        assert_eq!(command.work, Work::Command);
        assert_eq!(command.partition, port.holders[2].partition);
    }
    assert!(port.queued.is_empty() && port.replies.is_empty());
}

#[test]
fn store_error_on_the_last_replica_in_the_preference_list_is_returned_without_failover() {
    let mut port = TestPort::at(2);
    let command = port.command(SET);
    Replicator::on_store_refused(&mut port, command, FULL);
    assert_eq!(port.take_replies(), ["-ERR no space left\r\n"]);
    assert!(port.sent.is_empty());
}

#[test]
fn command_run_on_each_replica_returns_the_first_success_once_the_write_quorum_is_met() {
    let mut port = TestPort::new();
    port.commands[usize::from(SET)].kind = CommandKind::Each;
    let command = port.command(SET);
    Replicator::on_command(&mut port, command);
    let local = port.queued.pop().unwrap();
    assert_eq!(local.work, Work::Each);
    port.deliver(local.reply_to, FULL);
    port.answer(2, b":2\r\n");
    assert!(port.replies.is_empty());
    port.answer(1, b":1\r\n");
    assert_eq!(port.take_replies(), [":1\r\n"]);
}

#[test]
fn replica_write_split_among_several_vnodes_is_answered_only_after_all_parts_finish() {
    let mut port = TestPort::new();
    let to = port.command(SET).reply_to;
    for part in wait_for_parts(&mut port, to, 2, Instant::now() + TIMEOUT) {
        assert!(port.replies.is_empty());
        port.deliver(part, DONE);
    }
    assert_eq!(port.take_replies(), ["+"]);
}

#[test]
fn coordinator_delegates_the_client_reply_to_the_replica_that_forwarded_the_write() {
    let mut port = TestPort::new();
    set(&mut port, forwarded);
    let (delegate, other) = (port.take_sent(1), port.take_sent(2));
    assert_eq!(delegate.delegated, [(7, OK.as_bytes().to_vec())]);
    assert!(other.delegated.is_empty());
    assert!(delegate.patient && other.patient);

    port.deliver(delegate.request.reply_to, DONE);
    assert!(port.replies.is_empty());
    assert_eq!(port.skipped_links, [1]);
}

#[test]
fn coordinator_replies_to_a_forwarded_write_if_a_third_replica_acknowledges_it_first() {
    let mut port = TestPort::new();
    set(&mut port, forwarded);
    port.answer(2, DONE);
    let (to, _) = &port.replies[0];
    assert!(matches!(to, ReplyTo::Peer { id, .. } if *id == frame::patiently(7)));
    assert_eq!(port.take_replies(), [OK]);
    assert!(port.skipped_links.is_empty());
}

#[test]
fn coordinator_answers_a_forwarded_command_itself_if_the_replica_write_is_rerouted() {
    let mut port = TestPort::new();
    set(&mut port, forwarded);
    let copy = port.take_sent(1).request;
    port.replicator.on_resubmitted(&copy.reply_to);
    port.deliver(copy.reply_to, DONE);
    assert_eq!(port.take_replies(), [OK]);
    assert!(port.skipped_links.is_empty());
}

#[test]
fn forwarding_replica_answers_the_client_directly_only_if_its_write_completes_the_quorum() {
    for (w, durability) in [(3, Verdict::Now), (2, Verdict::Wait)] {
        let mut port = TestPort::new();
        port.durability = durability;
        set(&mut port, |command| {
            forwarded(command);
            command.consistency.w = w;
        });
        let copy = port.take_sent(1);
        assert!(copy.delegated.is_empty() && !copy.patient, "w={w}");
    }
}
