//! Tests of replicas that share a node. In a two-node cluster, the first and the last replica are
//! on the same node.

use vnode::replica::DONE;
use vnode::request::{Request, Work};
use vnode_protocol::descriptor::CommandKind;
use vnode_replica::AliasState;
use vnode_ring::Role;
use vnode_store::Verdict;

use super::read::{get, has, take_queued};
use super::write::set;
use super::{GET, SET, TestPort};
use crate::replication::quorum::Replicator;
use crate::replication::quorum::aliases::SAME_AS_KEEPER;

fn port(nodes: u64, aliases: AliasState) -> TestPort {
    let mut port = TestPort::of(nodes, 0);
    port.aliases = Some(aliases);
    port
}

#[test]
fn a_replica_meets_the_quorum_alone_if_all_other_replicas_share_its_rows() {
    let mut port = port(1, AliasState::Idle);
    let get = port.command(GET);
    Replicator::on_command(&mut port, get);
    assert_eq!(port.queued.pop().unwrap().work, Work::Command);
    set(&mut port, |command| command.consistency.w = 3);
    assert_eq!(port.take_replies(), ["+OK\r\n"]);
    assert!(port.queued.is_empty() && port.replicator.is_idle());
}

#[test]
fn write_is_acknowledged_once_locally_durable_if_all_replicas_share_the_local_rows() {
    let mut port = port(1, AliasState::Idle);
    port.durability = Verdict::Wait;
    set(&mut port, |command| command.consistency.w = 3);
    assert!(port.replies.is_empty() && port.queued.is_empty());
    let (to, answer) = port.parked.pop().unwrap();
    port.deliver(to, &answer);
    assert_eq!(port.take_replies(), ["+OK\r\n"]);
}

#[test]
fn replica_that_shares_rows_counts_towards_the_quorum_but_a_write_still_needs_two_nodes() {
    for w in [2, 3] {
        let mut port = port(2, AliasState::Idle);
        set(&mut port, |command| command.consistency.w = w);
        assert!(port.replies.is_empty() && port.queued.is_empty());
        port.answer(1, DONE);
        assert_eq!(port.take_replies(), ["+OK\r\n"]);
        assert!(port.replicator.is_idle());
    }
}

#[test]
fn replica_that_shares_rows_stores_new_writes_while_it_builds_its_own_copy() {
    let mut port = port(1, AliasState::Filling);
    set(&mut port, |_| {});
    let merges = port.queued.iter().map(|one| (one.work, one.partition));
    let wanted = [1, 2].map(|nth| (Work::Merge, port.holders[nth].partition));
    assert_eq!(Vec::from_iter(merges), wanted);
}

#[test]
fn replica_that_shares_rows_redirects_a_request_unless_it_is_for_rows_stored_separately() {
    use AliasState::{Filling, Idle};
    for (state, work, role, expected) in [
        (Idle, Work::Merge, Role::Primary, 0),
        (Idle, Work::Fetch, Role::Primary, 0),
        (Idle, Work::Command, Role::Primary, 0),
        (Idle, Work::Fetch, Role::Fallback, 2),
        (Idle, Work::Rows, Role::Primary, 2),
        (Filling, Work::Merge, Role::Primary, 2),
        (Filling, Work::Fetch, Role::Primary, 0),
    ] {
        let mut port = port(2, state);
        let partition = port.holders[2].partition;
        let request = Box::new(Request {
            work,
            role,
            partition,
            ..*port.command(SET)
        });
        Replicator::on_command(&mut port, request);
        let queued = port.queued.pop().unwrap();
        assert_eq!(
            queued.partition, port.holders[expected].partition,
            "{state:?} {work:?}"
        );
    }
}

#[test]
fn remote_replicas_that_share_rows_are_counted_with_the_same_command_result() {
    for (result, reply) in [(":1\r\n", ":1\r\n"), ("-ERR no\r\n", "-NOREPLICAS")] {
        let mut port = TestPort::of(2, 1);
        port.commands[usize::from(SET)].kind = CommandKind::Each;
        let mut command = port.command(SET);
        command.consistency.w = 3;
        Replicator::on_command(&mut port, command);
        let local = port.queued.pop().unwrap();
        port.deliver(local.reply_to, b":1\r\n");
        port.answer(2, SAME_AS_KEEPER);
        assert!(port.replies.is_empty());
        port.answer(0, result.as_bytes());
        assert!(port.take_replies()[0].starts_with(reply));
    }
}

#[test]
fn read_waits_for_a_second_node_even_if_two_local_replicas_have_responded() {
    let mut port = port(2, AliasState::Idle);
    get(&mut port, Some(1));
    assert!(port.queued.is_empty());
    port.answer(1, &has(2));
    assert_eq!(take_queued(&mut port), [Work::Merge, Work::Merge]);
}

#[test]
fn two_local_replicas_satisfy_a_read_quorum_unless_the_local_node_has_stalled() {
    for has_stalled in [false, true] {
        let mut port = port(2, AliasState::Idle);
        port.replicator.set_stalled(has_stalled);
        get(&mut port, Some(1));
        port.answer(1, b"-TRYAGAIN unreachable\r\n");
        match has_stalled {
            true => assert!(port.take_shortfall().contains("node_confirms=2")),
            false => assert_eq!(take_queued(&mut port), [Work::Command]),
        }
    }
}
