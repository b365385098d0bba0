//! Commands on a node that has not taken its ranges back yet.

use vnode::request::Work;

use super::{SET, TestPort};
use crate::replication::quorum::{Duty, Replicator};

fn set(port: &mut TestPort, duty: Duty) {
    port.replicator.set_duty(duty);
    let command = port.command(SET);
    Replicator::on_command(port, command);
}

#[test]
fn a_deferred_command_is_a_detour_until_the_stand_in_answers() {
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
fn a_node_without_a_stand_in_coordinates_at_once() {
    for duty in [Duty::Deferring, Duty::Resuming] {
        let mut port = TestPort::new();
        port.broken_links = port.holders[1..].to_vec();
        set(&mut port, duty);
        assert_eq!(port.queued.len(), 1);
    }
}

#[test]
fn a_command_with_a_token_never_runs_without_replication() {
    let mut port = TestPort::new();
    let mut command = port.command(SET);
    command.work = Work::Once;
    Replicator::on_command(&mut port, command);
    assert!(port.queued.is_empty());
    assert!(port.take_replies()[0].contains("needs a strong service"));
}

#[test]
fn a_command_waits_for_fallbacks_only_if_stopped_replicas_leave_no_quorum() {
    let mut port = TestPort::new();
    for stopped in [1, 2] {
        port.stopping.push(port.holders[stopped]);
        port.broken_links.push(port.holders[stopped]);
        set(&mut port, Duty::Coordinating);
    }
    assert_eq!((port.queued.len(), port.held.len()), (1, 1));
}

#[test]
fn a_command_for_a_stopping_stand_in_is_held_as_this_nodes_own() {
    let mut port = TestPort::new();
    port.stopping.push(port.holders[1]);
    set(&mut port, Duty::Deferring);
    assert_eq!(port.held[0].partition, port.holders[0].partition);
}

#[test]
fn a_returning_node_holds_only_commands_whose_quorum_needs_it() {
    let mut port = TestPort::new();
    set(&mut port, Duty::Returning);
    port.take_sent(1);
    port.broken_links.push(port.holders[2]);
    set(&mut port, Duty::Returning);
    assert_eq!((port.sent.len(), port.held.len()), (0, 1));
}
