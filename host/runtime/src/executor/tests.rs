//! Tests of executors that run on their own threads.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::oneshot;
use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::replica::page as page_of;
use vnode::request::{Consistency, LinkEnd, ReplyTo, Request, Work};
use vnode::service::Service;
use vnode_cluster::stream::PeerStream;
use vnode_ring::{NodeName, ObjectRef};
use vnode_store::{Changes, DiskSettings, Durability, Engine};

use super::Executor;
use super::fixture::{TestNode, WITHIN, not_found, socket_pair};
use crate::peer::frame::{self, Answer};
use crate::peer::inbound::Arriving;
use crate::peer::outbound::Happened;
use crate::replication::quorum::{Replicator, wait_for_parts};
use crate::router::routes;
use crate::scheduler::cell::tests::request;
use crate::scheduler::inbox::Message;

fn clients_of(node: &TestNode, executor: usize) -> Vec<u64> {
    node.inspect(executor, |executor| {
        let mut clients = Vec::new();
        executor
            .connections()
            .sessions(|session| clients.push(session.client.id));
        clients
    })
}

#[test]
fn moving_a_client_connection_between_executors_loses_no_requests() {
    let node = TestNode::in_memory();
    let other = node.connect();
    let mut client = node.connect();
    client
        .write_all(b"CLIENT SETNAME wanderer\r\n")
        .expect("write to the socket");
    read_exactly(&mut client, "+OK\r\n");
    let mut expected = String::new();
    for round in 0..50 {
        let burst: String = (0..20).map(|_| "*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n").collect();
        // Send the last request of the burst in two parts, and move the connection to another
        // executor between the parts.
        let (first, rest) = burst.split_at(burst.len() - 7);
        client
            .write_all(first.as_bytes())
            .expect("write to the socket");
        let (from, to) = (round % 2, (round + 1) % 2);
        node.inspect(from, move |executor| {
            executor.connections().move_to(to, |_| true)
        });
        client
            .write_all(rest.as_bytes())
            .expect("write to the socket");
        expected.clear();
        (0..20).for_each(|nth| expected += &format!(":{}\r\n", round * 20 + nth + 1));
        read_exactly(&mut client, &expected);
        while clients_of(&node, to).len() < 2 {
            std::thread::yield_now();
        }
    }
    client
        .write_all(b"CLIENT GETNAME\r\n")
        .expect("write to the socket");
    read_exactly(&mut client, "$8\r\nwanderer\r\n");
    drop((client, other));
    node.drain();
}

/// Sends one `INCR` for each of `numbers` over a peer link. Starts moving the link to the other
/// executor while the last command is half sent. Returns once the link has moved.
fn send_and_move(
    node: &TestNode,
    link: &mut TcpStream,
    numbers: std::ops::Range<usize>,
    from: usize,
) {
    let epoch = node.runtime.view().map().epoch();
    let mut frames = Vec::new();
    for nth in numbers {
        let id = frame::id(nth, 0, 1, false);
        frame::put_command(&mut frames, id, epoch, &node.incr("k").0, (None, &[]));
    }
    let (first, rest) = frames.split_at(frames.len() - 7);
    link.write_all(first).expect("write to the socket");
    let to = 1 - from;
    let move_on =
        move |executor: &mut Executor| executor.dispatcher.delivery.inbound.move_to(to, |_| true);
    node.inspect(from, move_on);
    link.write_all(rest).expect("write to the socket");
    while node.inspect(to, |executor| executor.dispatcher.delivery.inbound.count()) == 0 {
        // The link's move to the other executor is cancelled if its commands take too long, so
        // request the move again.
        node.inspect(from, move_on);
    }
}

#[test]
fn peer_link_moved_between_executors_loses_no_commands() {
    let node = TestNode::in_memory();
    let (mut link, here) = socket_pair();
    let runtime = &node.runtime;
    let arriving = Arriving::new("node2@test".into(), PeerStream::plain(here.into()));
    runtime.scheduler.inboxes()[0].send(Message::Peer(Box::new(arriving)));
    let mut services = Vec::new();
    let end = LinkEnd::default();
    frame::put_services(&mut services, end, &routes::service_names(runtime));
    link.write_all(&services).expect("write to the socket");
    for round in 0..50 {
        send_and_move(&node, &mut link, round * 20..round * 20 + 20, round % 2);
    }
    let (mut buffer, mut replies) = (BytesMut::new(), BTreeMap::new());
    while replies.len() < 1000 {
        let mut chunk = [0; 4096];
        let count = link.read(&mut chunk).expect("read replies from the socket");
        assert!(count > 0, "the link closed after {} replies", replies.len());
        buffer.extend_from_slice(&chunk[..count]);
        for reply in frame::take(&mut buffer)
            .expect("decode reply frames")
            .answers()
        {
            let Ok(Answer::Reply(id, reply)) = reply else {
                panic!("{reply:?}");
            };
            replies.insert(frame::place(id).0, reply.to_vec());
        }
    }
    for (nth, reply) in replies {
        assert_eq!(String::from_utf8_lossy(&reply), format!(":{}\r\n", nth + 1));
    }
    drop(link);
    node.drain();
}

#[test]
fn ready_replies_are_sent_while_a_later_command_is_blocked() {
    let node = TestNode::in_memory();
    let runtime = &node.runtime;
    let placement = &runtime
        .service_at(0)
        .expect("service 0 should exist")
        .placement;
    let range_of = |key: &str| {
        let hash = placement.hash_of(key.as_bytes());
        runtime.ring_size().range_of(hash)
    };
    let slow = ["a", "b", "c", "d"].map(|key| (key, range_of(key)));
    let (slow, range) = slow
        .into_iter()
        .find(|(_, range)| *range != range_of("k"))
        .expect("find a key in another partition");
    runtime.scheduler.set_frozen(range, true);
    let mut client = node.connect();
    let burst = format!("INCR k\r\nINCR k\r\nINCR {slow}\r\nINCR k\r\n");
    client
        .write_all(burst.as_bytes())
        .expect("write to the socket");
    read_exactly(&mut client, ":1\r\n:2\r\n");
    runtime.scheduler.set_frozen(range, false);
    read_exactly(&mut client, ":1\r\n:3\r\n");
    drop(client);
    node.drain();
}

#[test]
fn multi_vnode_request_fails_with_noreplicas_if_the_vnodes_miss_its_deadline() {
    let node = TestNode::in_memory();
    let (to, mut answer) = oneshot::channel();
    let is_idle = node.inspect(0, |executor| {
        let to = ReplyTo::Task(to);
        wait_for_parts(executor.dispatcher(), to, 2, Instant::now());
        executor.dispatcher.refuse_overdue();
        executor.dispatcher.delivery.replicator.is_idle()
    });
    assert!(is_idle, "a leftover quorum request would block the drain");
    let answer = answer.try_recv().expect("receive the reply");
    assert!(answer.starts_with(b"-NOREPLICAS "), "{answer:?}");
    node.drain();
}

#[test]
fn read_is_answered_only_after_the_data_that_it_returns_is_on_disk() {
    let node = TestNode::on_disk();
    let (first, answer) = node.incr("k");
    node.inspect(0, |executor| executor.submit(first));
    answer.blocking_recv().expect("receive the warm-up reply");
    let ((write, written), (read, seen)) = (node.incr("k"), node.incr("k"));
    let service = &node.runtime.registry.initial()[0];
    let read = Box::new(Request {
        command: service
            .command_number("COUNT")
            .expect("the guest should have COUNT"),
        words: CommandArgs::copy([b"COUNT".as_slice(), b"k"]),
        ..*read
    });
    // Simulate a stalled disk with the acknowledgement handle of an unused store, which never
    // syncs.
    let folder = tempfile::tempdir().expect("create a temporary directory");
    let settings = DiskSettings {
        durability: Durability::Always,
        ..DiskSettings::default()
    };
    let unused = Engine::disk(&folder.path().join("store"), settings).expect("open the disk store");
    let stuck = unused.acknowledge();
    let waiting = node.inspect(0, |executor| {
        let (disk, _) = executor.dispatcher.parked().replace_disk(stuck);
        for request in [write, read] {
            executor.dispatcher.stage(request);
            executor.pass();
        }
        executor.dispatcher.parked().replace_disk(disk).1
    });
    assert_eq!(waiting, 2);
    // The executor now uses the real disk again, so this pass releases the waiting replies.
    node.inspect(0, Executor::pass);
    assert_eq!(
        written.blocking_recv().expect("receive the reply"),
        b":2\r\n"
    );
    assert_eq!(seen.blocking_recv().expect("receive the reply"), b":2\r\n");
    node.drain();
}

#[test]
fn quorum_read_shared_by_several_commands_uses_the_latest_of_their_deadlines() {
    let node = TestNode::in_memory();
    let ((first, _), (last, answer)) = (node.incr("k"), node.incr("k"));
    let first = Box::new(Request {
        arrived: last.arrived - 2 * WITHIN,
        ..*first
    });
    node.inspect(0, move |executor| {
        Replicator::on_keys_looked_up(
            executor.dispatcher(),
            [first, last].map(|one| (not_found(one), None)),
        );
        executor.dispatcher.refuse_overdue();
    });
    assert_eq!(
        answer.blocking_recv().expect("receive the reply"),
        b":1\r\n"
    );
    node.drain();
}

#[test]
fn batched_write_does_not_time_out_at_the_deadline_of_an_earlier_write_in_its_batch() {
    let node = TestNode::in_memory();
    let runtime = &node.runtime;
    let (request, answer) = node.incr("k");
    let range = request.range;
    node.inspect(0, |executor| executor.submit(request));
    answer.blocking_recv().expect("receive the warm-up reply");
    // Freeze one of the three replicas, so that it does not answer.
    let behind = runtime.ring_size().after(range, 1);
    runtime.scheduler.set_frozen(behind, true);
    let over = Instant::now() + Duration::from_millis(50);
    let requests = (0..).map(|n| node.incr(&format!("k{n}")));
    let mut requests =
        requests
            .filter(|(request, _)| request.range == range)
            .map(|(request, answer)| {
                let consistency = Consistency {
                    n: 3,
                    w: 3,
                    ..request.consistency
                };
                let request = Box::new(Request {
                    consistency,
                    ..*request
                });
                (request, answer)
            });
    let (first, _first) = requests.next().expect("find a key in the range");
    let (last, answer) = requests.next().expect("find a key in the range");
    node.inspect(0, move |executor| {
        executor.submit(Box::new(Request {
            arrived: over - WITHIN,
            ..*first
        }));
        executor.submit(last);
    });
    while Instant::now() <= over {
        std::thread::yield_now();
    }
    node.inspect(0, |executor| executor.dispatcher.refuse_overdue());
    runtime.scheduler.set_frozen(behind, false);
    assert_eq!(
        answer.blocking_recv().expect("receive the reply"),
        b":1\r\n"
    );
    node.drain();
}

#[test]
fn write_timestamp_exceeds_merged_timestamps_even_if_the_clock_is_behind() {
    let node = TestNode::in_memory();
    let size = node.runtime.ring_size();
    let (first, answer) = node.incr("k");
    let (range, behind) = (first.range, size.after(first.range, 1));
    let now_ms = node.runtime.clock.now_ms();
    let consistency = Consistency {
        n: 2,
        w: 2,
        ..first.consistency
    };
    node.inspect(0, move |executor| {
        executor.submit(Box::new(Request {
            now_ms: now_ms + 30_000,
            consistency,
            ..*first
        }));
    });
    assert_eq!(
        answer.blocking_recv().expect("receive the reply"),
        b":1\r\n"
    );
    let others = (0..).map(|n| node.incr(&format!("k{n}")));
    let mut others = others.filter(|(request, _)| request.range == behind);
    let (second, answer) = others.next().expect("find a key in the range");
    node.inspect(0, move |executor| {
        executor.submit(Box::new(Request { now_ms, ..*second }));
    });
    assert_eq!(
        answer.blocking_recv().expect("receive the reply"),
        b":1\r\n"
    );
    let (to, answer) = oneshot::channel();
    let page = Box::new(Request {
        work: Work::Page,
        partition: behind,
        range,
        words: CommandArgs::copy([b"".as_slice()]),
        consistency: Consistency::single(WITHIN),
        reply_to: ReplyTo::Task(to),
        ..*request(2)
    });
    node.inspect(0, |executor| executor.dispatcher.stage(page));
    let answer = answer.blocking_recv().expect("receive the reply");
    let (rows, _) = page_of(&answer).expect("decode the page of rows");
    let mut stamps: Vec<_> = Changes::new(rows)
        .map(|change| {
            let object = ObjectRef::parse(change.object.expect("row should have an object"))
                .expect("parse the object");
            (change.row.key == b"k", object.hlc())
        })
        .collect();
    stamps.sort();
    let [(false, later), (true, earlier)] = stamps[..] else {
        panic!("{stamps:?}");
    };
    assert!(later > earlier, "{later:?} {earlier:?}");
    node.drain();
}

#[test]
fn replica_write_to_an_unreachable_node_is_retried_with_a_fresh_timeout() {
    let node = TestNode::in_memory();
    let (request, answer) = node.incr("k");
    let rows = Box::new(Request {
        work: Work::Merge,
        words: CommandArgs::copy([b"".as_slice()]),
        arrived: request.arrived - 2 * WITHIN,
        ..*request
    });
    node.inspect(0, move |executor| {
        let gone = NodeName::new("gone@test").expect("valid node name");
        executor.dispatcher.lost(&gone, rows, Happened::Perhaps);
    });
    assert_eq!(answer.blocking_recv().expect("receive the reply"), b"+");
    node.drain();
}

#[test]
fn write_that_is_taken_out_of_a_mailbox_counts_as_rerouted() {
    let node = TestNode::in_memory();
    let (request, answer) = node.incr("k");
    let (service, range) = (request.service, request.range);
    let rerouted = || node.runtime.router.reroutes.last(service, range);
    node.inspect(0, |executor| executor.submit(request));
    answer.blocking_recv().expect("receive the first reply");
    assert_eq!(rerouted(), None);

    let (request, answer) = node.incr("k");
    node.runtime.scheduler.send_all(0, [request]);
    let answer = answer.blocking_recv().expect("receive the second reply");
    assert_eq!(answer, b":2\r\n");
    assert!(rerouted().is_some());
    node.drain();
}

#[test]
fn queued_command_that_times_out_is_not_counted_as_a_guest_command_or_trap() {
    let node = TestNode::in_memory();
    let (request, answer) = node.incr("k");
    let (number, arrived) = (request.command, request.arrived - 2 * WITHIN);
    node.inspect(0, move |executor| {
        executor.submit(Box::new(Request {
            arrived,
            ..*request
        }));
    });
    let answer = answer.blocking_recv().expect("receive the reply");
    assert!(answer.starts_with(b"-TIMEOUT "), "{answer:?}");
    let service = &node.runtime.registry.initial()[0];
    assert_eq!(busy_count(service, number), 1);
    let judged = service.first().counters().sample();
    assert_eq!((judged.commands, judged.traps), (0, 0));
    node.drain();
}

/// How many times a command was refused before it ran, summed over all executors.
fn busy_count(service: &Service, command: u16) -> u64 {
    let versions = service.counters();
    let stats = versions.iter().flat_map(|counters| counters.of(command));
    stats.map(|stats| stats.busy.load(Ordering::Relaxed)).sum()
}

fn read_exactly(client: &mut TcpStream, expected: &str) {
    let mut reply = vec![0; expected.len()];
    client
        .read_exact(&mut reply)
        .expect("read replies from the socket");
    assert_eq!(String::from_utf8_lossy(&reply), expected);
}
