//! What becomes of workflows when their user, their service or a service that they call goes away.

use tests::{Cluster, Node, arg, eventually, guest, text};

use super::User;
use crate::strong::{deploy, in_memory};
use crate::web::{assert_has, cluster_of};

/// Waits for the end of a workflow, and returns its state.
fn outcome(node: &Node, user: &User, id: &str) -> String {
    let mut client = user.resp(node);
    eventually("the workflow to end", || {
        let state = client
            .run(&format!("WORKFLOW.STATUS {id}"))
            .at("state")?
            .text();
        (state != "running").then_some(state)
    })
}

#[test]
fn a_workflow_keeps_the_rights_of_its_start_and_gains_none_that_its_user_has_lost() {
    let cluster = cluster_of(1, "parity-rust", &in_memory());
    let node = cluster.node(1);
    let root = User::first(node);
    // Its steps write keys that start with `stock:`.
    let start = |user: &User, id: &str| {
        assert_eq!(
            user.resp(node).run(&format!("GAMBLE {id} 3600000")).int(),
            1
        );
    };
    let (wide, narrow) = ("--role write", "--role write --prefix w-");
    for (name, grant) in [("removed", wide), ("limited", narrow), ("reused", wide)] {
        start(&root.add(node, name, grant), &format!("w-{name}"));
        let said = text(&root.cli(node, &format!("user remove {name}"), ""));
        assert_has(&said, "unfinished workflow");
    }
    start(&root.add(node, "reused", narrow), "w-namesake");
    let narrowed = root.add(node, "narrowed", wide);
    start(&narrowed, "w-narrowed");
    root.must(node, &format!("user set narrowed {narrow}"));
    start(&narrowed, "w-later");
    for grant in [wide, narrow] {
        root.must(node, &format!("user set narrowed {grant}"));
    }

    for (id, wanted) in [
        ("w-removed", "completed"),
        ("w-limited", "failed"),
        ("w-reused", "completed"),
        ("w-namesake", "failed"),
        ("w-narrowed", "completed"),
        ("w-later", "failed"),
    ] {
        root.resp(node).run(&format!("WORKFLOW.SIGNAL {id} go on"));
        assert_eq!(outcome(node, &root, id), wanted, "{id}");
    }
}

fn await_problem(node: &Node, user: &User, words: &str, exists: bool) {
    eventually(words, || {
        let status = user.http(node, "GET /v1/status", "").json();
        (status["problems"].to_string().contains(words) == exists).then_some(())
    });
}

#[test]
fn a_workflow_waits_for_a_removed_service_and_fails_once_that_is_purged() {
    let cluster = cluster_of(1, "steps", &in_memory());
    let (node, anyone) = (cluster.node(1), &User::ANONYMOUS);
    deploy(node, "wallet", &[]);
    let block = |id: &str| {
        anyone.must(node, "service remove wallet");
        assert_eq!(node.client().call(&["PAY", id]).int(), 1);
        await_problem(node, anyone, "the service wallet is removed", true);
    };
    block("ann");
    assert_has(
        &text(&node.cli(&["service", "remove", "steps"])),
        "1 unfinished workflow",
    );
    await_problem(node, anyone, "effects_halted", true);
    for service in ["steps", "wallet"] {
        deploy(node, service, &[]);
    }
    assert_eq!(outcome(node, anyone, "ann"), "completed");
    assert_eq!(node.client().run("BALANCE ann").items()[0].int(), 1);
    await_problem(node, anyone, "removed", false);

    block("bob");
    anyone.must(node, "service remove wallet --purge --yes");
    assert_eq!(outcome(node, anyone, "bob"), "failed");
}

#[test]
fn a_restored_workflow_waits_for_a_user_that_the_cluster_does_not_know() {
    let [old, new] = [(); 2].map(|()| Cluster::of(1, &in_memory()));
    let (node, folder) = (old.node(1), old.folder().join("backups"));
    let root = User::first(node);
    root.must(node, &format!("service deploy {}", arg(&guest("steps"))));
    root.must(node, "effects pause steps");
    assert_eq!(
        root.add(node, "ada", "--role write")
            .resp(node)
            .run("THREE t")
            .int(),
        1
    );
    root.must(node, &format!("backup create {}", arg(&folder)));

    let (node, root) = (new.node(1), User::first(new.node(1)));
    root.must(node, &format!("backup restore {} --yes", arg(&folder)));
    root.must(node, "effects resume steps");
    await_problem(node, &root, "there is no user ada", true);
    root.add(node, "ada", "--role write");
    assert_eq!(outcome(node, &root, "t"), "completed");
    await_problem(node, &root, "workflows_blocked", false);
}
