//! Puts the replicator into rare states, and checks the outcome on a real executor and guest.

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::request::{Consistency, HeldReplies, LinkEnd, ReplyTo, Request, Work, Written};
use vnode_ring::PartitionId;
use vnode_store::Commit;

use super::TestPort;
use crate::executor::fixture::{TestNode, WITHIN, not_found};
use crate::replication::quorum::catch_up::{self, CatchUp};
use crate::replication::quorum::read::{self, Read};
use crate::replication::quorum::request::{AnswerBytes, Purpose};
use crate::replication::quorum::{Port, Replicator, in_flight, start_uncounted};
use crate::scheduler::cell::tests::request;

/// Builds a write whose client reply is sent by the node of replica 1, rather than by the
/// coordinating replica.
fn delegated_write() -> Written {
    let template = request(1);
    let mut replies = HeldReplies::default();
    replies.add(ReplyTo::Nobody, b"+OK\r\n");
    replies.leave(1, |_| Some((LinkEnd::default(), 1)));
    Written {
        service: template.service,
        partition: template.partition,
        range: template.range,
        consistency: Consistency::single(WITHIN),
        rows: Vec::new(),
        commit: Commit::NONE,
        arrived: Instant::now(),
        replies,
        trace: None,
    }
}

#[test]
fn rerouting_a_replica_write_cancels_the_client_replies_delegated_to_that_replica() {
    let node = TestNode::in_memory();
    // Partition 100 is not on the current ring, so a merge for it takes the resize path, which may
    // split it among several vnodes.
    for partition in [0, 100] {
        let is_left = node.inspect(0, move |executor| {
            let purpose = Purpose::Write(delegated_write());
            let id = start_uncounted(executor.dispatcher(), Instant::now() + WITHIN, purpose);
            let partition = PartitionId::from_id(partition);
            let reply_to = executor.dispatcher().replicator().address(id, 1);
            executor.submit(Box::new(Request {
                work: Work::Merge,
                partition,
                range: partition,
                reply_to,
                ..*request(2)
            }));
            let ended = in_flight(executor.dispatcher())
                .take_purpose(id)
                .expect("request should be in flight");
            matches!(ended, Purpose::Write(written) if written.replies.are_left())
        });
        assert!(!is_left, "reply still delegated for partition {partition}");
    }
    node.drain();
}

#[test]
fn command_fails_if_a_replicas_object_cannot_be_merged() {
    let node = TestNode::in_memory();
    let (request, answer) = node.incr("k");
    node.inspect(0, move |executor| {
        let command = not_found(request);
        let held = command.held[0];
        let read = Read {
            tags: Vec::new(),
            fetch: Box::new(Request {
                work: Work::Fetch,
                words: CommandArgs::copy([b"k".as_slice(), &held.to_bytes()]),
                arrived: command.request.arrived - 2 * WITHIN,
                ..command.request.copy()
            }),
            commands: vec![command],
            local: vec![held],
            // The answer contains a one-byte object, which cannot be decoded.
            answers: vec![AnswerBytes::from(b"+\x01\0\0\0?")],
            earlier_digests: None,
        };
        let id = start_uncounted(executor.dispatcher(), Instant::now(), Purpose::Read(read));
        read::run_commands(executor.dispatcher(), id);
        in_flight(executor.dispatcher()).remove(id);
    });
    let answer = answer.blocking_recv().expect("receive the reply");
    assert!(answer.starts_with(b"-ERR "), "{}", answer.escape_ascii());
    node.drain();
}

#[test]
fn command_fails_over_if_the_local_store_refuses_rows_fetched_from_other_replicas() {
    let (mut first, second) = (TestPort::new(), TestNode::in_memory());
    let mut commands = (0..).map(|n| second.incr(&format!("k{n}")));
    let command = commands.find(|(request, _)| request.range == first.range);
    let (mut request, answer) = command.expect("find a key in the range");
    request.work = Work::Look;
    request.consistency.n = 2;
    let merge = Purpose::Merge(CatchUp {
        steps: Vec::new(),
        commands: vec![not_found(request)],
    });
    let id = start_uncounted(&mut first, Instant::now() + WITHIN, merge);
    catch_up::on_merged(&mut first, id, b"-ERR no space left\r\n");
    assert!(first.queued.is_empty());

    let forwarded = first.take_sent(1).request;
    second.inspect(0, |executor| {
        Replicator::on_command(executor.dispatcher(), forwarded)
    });
    assert_eq!(
        answer.blocking_recv().expect("receive the reply"),
        b":1\r\n"
    );
    second.drain();
}
