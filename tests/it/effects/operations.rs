//! Tests that operations on a service either keep its pending effects or report what happens to
//! those effects.

use serde_json::Value;
use tests::resp::Reply;
use tests::{Cluster, Node, arg, eventually, text};

use super::{await_note, couriers, notes, ok};
use crate::strong::{SMALL, deploy, retry};

/// The number of pending timers and the number of pending messages of the `courier` service.
fn counts(node: &Node) -> [Value; 2] {
    let effects = eventually("every range to answer", || {
        let effects = node.json("/v1/effects")["services"][0].clone();
        (effects["complete"] == true).then_some(effects)
    });
    ["timers", "messages"].map(|kind| effects[kind].clone())
}

fn await_problem(node: &Node, words: &str, exists: bool) {
    eventually(words, || {
        let problems = node.json("/v1/status")["problems"].to_string();
        (problems.contains(words) == exists).then_some(())
    });
}

/// Runs a CLI command, and asserts that it succeeds and prints `words`.
fn assert_prints(node: &Node, args: &[&str], words: &str) {
    let output = node.cli(args);
    let text = text(&output);
    assert!(output.status.success() && text.contains(words), "{text}");
}

#[test]
fn paused_effects_are_preserved_across_restarts_and_service_changes() {
    let mut cluster = Cluster::of(1, SMALL);
    deploy(cluster.node(1), "courier", &["--consistency", "causal"]);
    assert_prints(cluster.node(1), &["effects", "pause", "courier"], "paused");
    ok(cluster.node(1), "TIMER k t 0 0 NOTE k timer");
    ok(cluster.node(1), "TELL k courier NOTE r message");
    cluster.stop(1);
    cluster.restart(1);

    let (node, pending) = (cluster.node(1), "1 timer, 1 message and 0 requests");
    await_problem(node, "host effects resume courier", true);
    assert_eq!(counts(node), [1, 1]);
    assert_prints(node, &["export", "courier"], pending);
    node.refuses(&["service", "remove", "courier", "--purge"], &[pending]);
    assert_prints(node, &["service", "remove", "courier"], pending);
    deploy(node, "courier", &[]);
    node.must(&["service", "set", "courier", "--consistency", "strong"]);
    assert_eq!(counts(node), [1, 1]);
    assert_eq!(notes(node, "k") + &notes(node, "r"), "");

    assert_prints(node, &["effects", "resume", "courier"], "running");
    assert_eq!(await_note(node, "k", "timer"), "timer;");
    assert_eq!(await_note(node, "r", "message"), "message;");
    await_problem(node, "effects_paused", false);
    node.refuses(&["effects", "pause", "nope"], &["there is no service"]);
}

#[test]
fn effects_are_no_longer_paused_after_a_service_is_purged_and_redeployed() {
    let cluster = couriers(1, &[]);
    let node = cluster.node(1);
    node.must(&["effects", "pause", "courier"]);
    node.must(&["service", "remove", "courier", "--purge", "--yes"]);
    deploy(node, "courier", &[]);
    ok(node, "TIMER k t 0 0 NOTE k timer");
    await_note(node, "k", "timer");
}

#[test]
fn removing_a_guest_command_reports_the_pending_messages_that_call_it() {
    let cluster = couriers(1, &[]);
    let (node, older) = (cluster.node(1), tests::guest("clerk"));
    deploy(node, "clerk-two", &[]);
    node.must(&["effects", "pause", "courier"]);
    for message in ["ADD k 3", "DOUBLE k", "DOUBLE k"] {
        ok(node, &format!("TELL k clerk {message}"));
    }
    assert_eq!(counts(node), [0, 3]);

    let upgrade = ["guest", "upgrade", arg(&older), "--service", "clerk"];
    let stranded = "2 pending timers, messages or requests call clerk.DOUBLE";
    node.refuses(&upgrade, &[stranded]);
    assert_prints(
        node,
        &[&upgrade[..], &["--force", "--soak", "1h"]].concat(),
        stranded,
    );
    await_problem(node, stranded, true);
    node.must(&["guest", "rollback", "--service", "clerk"]);
    await_problem(node, "effects_stranded", false);

    assert_prints(node, &["service", "remove", "clerk"], "call clerk.ADD");
    node.must(&["effects", "resume", "courier"]);
    await_problem(node, "waiting, because the service clerk is removed", true);
    deploy(node, "clerk-two", &[]);
    eventually("the pending messages to be delivered", || {
        (counts(node) == [0, 0]).then_some(())
    });
    assert_eq!(retry(node, "CLERK.BALANCE k"), Reply::Int(12));
}
