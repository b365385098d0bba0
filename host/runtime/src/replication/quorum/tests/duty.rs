//! Tests of commands on a restarted node that has not resumed coordinating its ranges yet.

use vnode::request::Work;

use super::{SET, TestPort};
use crate::replication::quorum::{Duty, Replicator};

fn set(port: &mut TestPort, duty: Duty) {
    port.replicator.set_duty(duty);
    let command = port.command(SET);
    Replicator::on_command(port, command);
}

#[test]
fn restarted_node_tracks_a_forwarded_command_until_its_reply_arrives() {
    let mut port = TestPort::new();
    set(&mut port, Duty::Deferring);
    set(&mut port, Duty::Resuming);
    assert_eq!((port.queued.len(), port.held.len()), (0, 1));
    let forwarded = port.take_sent(1);
    assert!(port.replicator.has_detours(port.view.me()));
    drop(forwarded);
    assert!(!port.replicator.has_detours(port.view.me()));
}

#[test]
fn restarted_node_runs_commands_itself_if_it_cannot_forward_them_to_another_replica() {
    for duty in [Duty::Deferring, Duty::Resuming] {
        let mut port = TestPort::new();
        port.broken_links = port.holders[1..].to_vec();
        set(&mut port, duty);
        assert_eq!(port.queued.len(), 1);
    }
}

#[test]
fn causal_service_rejects_a_command_with_an_idempotency_token() {
    let mut port = TestPort::new();
    let mut command = port.command(SET);
    command.work = Work::Once;
    Replicator::on_command(&mut port, command);
    assert!(port.queued.is_empty());
    assert!(port.take_replies()[0].contains("needs a strong service"));
}

#[test]
fn command_waits_for_fallbacks_only_if_too_few_replicas_are_running_to_form_a_quorum() {
    let mut port = TestPort::new();
    for stopped in [1, 2] {
        port.stopping.push(port.holders[stopped]);
        port.broken_links.push(port.holders[stopped]);
        set(&mut port, Duty::Coordinating);
    }
    assert_eq!((port.queued.len(), port.held.len()), (1, 1));
}

#[test]
fn restarted_node_delays_a_command_instead_of_forwarding_it_to_a_stopping_replica() {
    let mut port = TestPort::new();
    port.stopping.push(port.holders[1]);
    set(&mut port, Duty::Deferring);
    assert_eq!(port.held[0].partition, port.holders[0].partition);
}

#[test]
fn restarted_node_delays_a_command_only_if_its_local_replica_is_needed_for_the_quorum() {
    let mut port = TestPort::new();
    set(&mut port, Duty::Returning);
    port.take_sent(1);
    port.broken_links.push(port.holders[2]);
    set(&mut port, Duty::Returning);
    assert_eq!((port.sent.len(), port.held.len()), (0, 1));
}
