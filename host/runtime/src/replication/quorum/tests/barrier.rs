//! Tests that a sender's commands stay in order while the local store refuses writes.

use super::*;

/// The next command of one client connection.
fn next(port: &mut TestPort, command: u16) -> Box<Request> {
    port.unanswered += 1;
    let mut request = port.command(command);
    request.id = port.unanswered as u64;
    request.reply_to = ReplyTo::Connection {
        executor: 0,
        connection: 7,
        seq: 0,
    };
    request
}

fn forwarded(port: &mut TestPort) -> Vec<u64> {
    Replicator::open_barriers(port);
    port.sent.iter().map(|sent| sent.request.id).collect()
}

#[test]
fn commands_are_forwarded_in_order_after_earlier_local_commands_finish() {
    let mut port = TestPort::new();
    let [_replicating, refused, follower, late] =
        [SET, SET, GET, GET].map(|one| next(&mut port, one));
    port.read_only = true;
    Replicator::on_store_refused(&mut port, refused, FULL);
    Replicator::on_command(&mut port, late);
    assert!(forwarded(&mut port).is_empty());
    Replicator::follow_refused(&mut port, follower);
    assert!(forwarded(&mut port).is_empty());
    port.unanswered -= 1;
    assert_eq!(forwarded(&mut port), [2, 3, 4]);
    assert!(port.queued.is_empty() && port.replicator.is_idle());
}

#[test]
fn a_command_is_forwarded_without_waiting_for_replies_to_earlier_forwarded_commands() {
    let mut port = TestPort::new();
    port.replicator.on_tick(Instant::now(), true);
    for count in 1..=3 {
        let command = next(&mut port, SET);
        Replicator::on_command(&mut port, command);
        assert_eq!(forwarded(&mut port).len(), count);
    }
}

#[test]
fn commands_follow_a_refused_write_of_their_tag_until_it_is_answered() {
    let mut port = TestPort::new();
    let refused = next(&mut port, SET);
    Replicator::on_store_refused(&mut port, refused, FULL);
    assert_eq!(forwarded(&mut port), [1]);
    Replicator::expire_requests(&mut port, Instant::now() + TIMEOUT / 2);
    let read = next(&mut port, GET);
    Replicator::on_command(&mut port, read);
    assert_eq!(forwarded(&mut port), [1, 2]);
    port.sent.clear();
    Replicator::expire_requests(&mut port, Instant::now() + TIMEOUT / 2);
    let write = next(&mut port, SET);
    Replicator::on_command(&mut port, write);
    assert_eq!(port.queued.len(), 1);
}

#[test]
fn write_refused_by_the_local_store_is_forwarded_while_other_tags_still_run_locally() {
    let mut port = TestPort::new();
    let [refused, mut other] = [SET, SET].map(|one| next(&mut port, one));
    other.hash += 1;
    let received_ms = refused.now_ms;
    Replicator::on_store_refused(&mut port, refused, FULL);
    Replicator::on_command(&mut port, other);
    assert_eq!(forwarded(&mut port), [1]);
    assert!(port.sent[0].request.now_ms > received_ms);
    assert!(port.queued.len() == 1 && port.held.is_empty());
}

#[test]
fn waiting_commands_of_a_closed_connection_are_not_run() {
    let mut port = TestPort::new();
    let [_in_the_vnode, refused] = [SET, SET].map(|one| next(&mut port, one));
    Replicator::on_store_refused(&mut port, refused, FULL);
    port.is_sender_closed = true;
    assert!(forwarded(&mut port).is_empty());
    assert!(port.queued.is_empty() && port.replicator.is_idle());
}

#[test]
fn command_times_out_while_waiting_for_an_earlier_command_that_never_finishes() {
    let mut port = TestPort::new();
    let [_stuck, refused] = [SET, SET].map(|one| next(&mut port, one));
    Replicator::on_store_refused(&mut port, refused, FULL);
    Replicator::expire_requests(&mut port, Instant::now() + 2 * TIMEOUT);
    assert!(forwarded(&mut port).is_empty() && port.replicator.is_idle());
    assert_eq!(port.replies.len(), 1);
}
