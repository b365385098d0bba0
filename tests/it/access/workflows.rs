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
    start(&root.add(node, "limited", wide), "w-wider");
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
        ("w-wider", "completed"),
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
fn a_run_that_starts_after_its_users_removal_waits_until_that_user_is_reinstated() {
    let cluster = cluster_of(1, "parity-rust", &in_memory());
    let (node, root) = (cluster.node(1), User::first(cluster.node(1)));
    let ada = root.add(node, "ada", "--role write");
    assert_eq!(ada.resp(node).run("TALLY t 0").int(), 1);
    root.must(node, "user remove ada");
    for vote in [1, 2, 0] {
        root.resp(node)
            .run(&format!("WORKFLOW.SIGNAL t vote {vote}"));
    }
    await_problem(node, &root, "the removed user ada", true);

    let added = root.cli(
        node,
        "user add ada --role admin --password-stdin",
        "a-newcomer\n",
    );
    assert_has(&text(&added), "that user's rights: role write");
    root.must(node, "user set ada --role write");
    assert_eq!(outcome(node, &root, "t"), "completed");
}

#[test]
fn children_inherit_the_rights_that_a_user_has_lost_but_loops_and_long_chains_wait() {
    let cluster = cluster_of(1, "steps", &in_memory());
    let (node, root) = (cluster.node(1), User::first(cluster.node(1)));
    let ada = root.add(node, "ada", "--role write");
    ada.resp(node).run("DESCEND w-early 2");
    ada.resp(node).run("DESCEND loop 1");
    root.must(node, "user set ada --role write --prefix w-");
    ada.resp(node).run("DESCEND w-late 1");
    let go = |id: &str| root.resp(node).call(&["WORKFLOW.SIGNAL", id, "go", "on"]);
    for id in ["w-early", "w-early+", "w-late"] {
        go(id);
        assert_eq!(outcome(node, &root, id), "completed");
    }
    assert_eq!(outcome(node, &root, "w-early++"), "completed");
    assert_eq!(outcome(node, &root, "w-late+"), "failed");

    go("loop");
    await_problem(node, &root, "the former rights of ada", true);
    root.must(node, "user set ada --role write");
    assert_eq!(outcome(node, &root, "loop"), "completed");

    let bob = root.add(node, "bob", "--role write");
    bob.resp(node).run("DESCEND w-chain 9");
    root.must(node, "user set bob --role write --prefix w-");
    let mut id = String::from("w-chain");
    for _ in 0..9 {
        go(&id);
        assert_eq!(outcome(node, &root, &id), "completed");
        id.push('+');
    }
    await_problem(node, &root, "the former rights of bob", true);
    root.must(node, "user set bob --role write");
    assert_eq!(outcome(node, &root, &id), "completed");
}

#[test]
fn a_step_waits_while_its_service_may_no_longer_call_another() {
    let cluster = cluster_of(1, "steps", &in_memory());
    let node = cluster.node(1);
    deploy(node, "wallet", &[]);
    User::ANONYMOUS.must(node, "effects pause steps");
    assert_eq!(node.client().run("PAY early").int(), 1);
    let root = User::first(node);
    let may_call = |names| root.must(node, &format!("service set steps --may-call {names}"));
    let await_report = |exists| await_problem(node, &root, "may no longer call wallet", exists);
    root.must(node, "effects resume steps");
    await_report(true);
    eventually("the step to show its reason", || {
        let shown = text(&root.cli(node, "workflow show steps early", ""));
        shown.contains("waits: steps may no longer").then_some(())
    });
    may_call("wallet");
    assert_eq!(outcome(node, &root, "early"), "completed");
    await_report(false);

    // The repetition forgets what adding the first user has suspended.
    may_call("wallet");
    may_call("none");
    for id in ["cancelled", "failed"] {
        assert_eq!(root.resp(node).call(&["PAY", id]).int(), 1);
    }
    await_report(true);
    root.must(node, "workflow cancel steps cancelled");
    assert_eq!(outcome(node, &root, "cancelled"), "cancelled");
    may_call("none");
    assert_eq!(outcome(node, &root, "failed"), "failed");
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
    await_problem(node, &root, "calls_blocked", false);
}
