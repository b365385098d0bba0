//! Operating workflows. `tests/conformance/parity.rs` has their steps in each language, and
//! `examples::checkout` has them under faults.

use serde_json::{Value, json};
use tests::endpoint::Endpoint;
use tests::resp::Reply;
use tests::site::Site;
use tests::{Cluster, Node, arg, eventually, guest};

use crate::dashboard::{scenario_at, succeeds};
use crate::strong::{SMALL, deploy, in_memory, retry};
use crate::web::{PASSWORD, assert_has, cluster_of, host, host_with_input};

fn parity() -> Cluster {
    cluster_of(1, "parity-rust", &in_memory())
}

/// Waits until the part of a workflow at a JSON pointer has a value, and returns the workflow.
fn await_part(node: &Node, id: &str, pointer: &str, wanted: &str) -> Value {
    eventually(&format!("{id}{pointer} to be {wanted}"), || {
        let (_, body) = node.get(&format!("/v1/services/parity/workflows/{id}"));
        let workflow: Value = serde_json::from_str(&body).unwrap();
        (workflow.pointer(pointer)? == wanted).then_some(workflow)
    })
}

fn await_report(node: &Node, words: &str) {
    eventually(words, || {
        let problems = node.json("/v1/status")["problems"].to_string();
        problems.contains(words).then_some(())
    });
}

#[test]
fn terminating_a_workflow_withdraws_its_attempts() {
    let cluster = parity();
    let node = cluster.node(1);
    retry(node, "ADJUST stock:tea 5");
    host(node, "effects pause parity");
    for id in ["forced", "cancelled", "other"] {
        retry(node, &format!("ORDER {{shop}}{id} tea http://localhost"));
    }
    host(node, "workflow cancel parity {shop}cancelled");
    for words in ["{shop}cancelled", "{shop}forced --force"] {
        let shown = host(node, &format!("workflow terminate parity {words}"));
        assert_has(&shown, "was terminated");
        assert_has(&shown, "abandoned");
    }
    host(node, "effects resume parity");
    await_part(node, "%7Bshop%7Dother", "/steps/0/state", "completed");
    assert_eq!(retry(node, "ADJUST stock:tea 0").int(), 4);
}

#[test]
fn cancelling_a_workflow_withdraws_a_call_that_has_not_been_applied() {
    let cluster = parity();
    let node = cluster.node(1);
    host(node, "effects pause parity");
    retry(node, "EVOLVE e");
    host(node, "workflow cancel parity e");
    host(node, "effects resume parity");
    await_part(node, "e", "/state", "cancelled");
    assert_eq!(retry(node, "ADJUST stock:e 0").int(), 0);
}

#[test]
fn a_removed_service_is_reported_even_if_its_workflow_only_awaits_an_event() {
    let cluster = parity();
    let node = cluster.node(1);
    retry(node, "FRAGILE f");
    host(node, "service remove parity");
    await_report(node, "effects_halted");
}

#[test]
fn a_rollback_that_strands_a_workflow_needs_force_and_is_then_reported() {
    let cluster = cluster_of(2, "parity-old", &in_memory());
    let (node, new) = (cluster.node(1), guest("parity-rust"));
    let upgrade = || {
        let flags = "--service parity --all-at-once --soak 0s --wait --expect-divergence=EVOLVE";
        host(node, &format!("guest upgrade {} {flags}", arg(&new)));
    };
    // This log is too large for a listing, and its code stays running between the steps.
    node.client()
        .call(&["JOT", "note:long", &"x".repeat(250_000)]);
    retry(node, "AGENT long 20");
    upgrade();
    retry(node, "EVOLVE e");
    await_part(node, "e", "/steps/2/name", "go");
    await_part(node, "long", "/steps/20/name", "go");

    node.refuses(&["guest", "rollback"], &["EVOLVE \"e\"", "--force"]);
    retry(node, "EVOLVE ended");
    await_part(node, "ended", "/steps/2/name", "go");
    host(node, "guest rollback --force");
    await_report(node, "host workflow terminate parity ID");
    await_part(node, "ended", "/state", "stuck");
    assert_has(
        &host(node, "workflow terminate parity ended"),
        "was terminated",
    );
    for id in ["e", "long"] {
        assert_eq!(
            retry(node, &format!("WORKFLOW.SIGNAL {id} go now")).int(),
            1
        );
    }
    await_part(node, "long", "/result", "5000000");
    upgrade();
    await_part(node, "e", "/result", "now true");
}

#[test]
fn an_operator_sees_the_steps_and_signals_or_cancels() {
    let (cluster, provider) = (parity(), Endpoint::start(|_, _| 200));
    let (node, url) = (cluster.node(1), &provider.url);
    host(node, &format!("service set parity --allow-http {url}"));
    retry(node, "ADJUST stock:tea 2");
    for id in ["a", "b/\x1b[31m"] {
        assert_eq!(retry(node, &format!("ORDER {id} tea {url}")).int(), 1);
    }
    await_part(node, "a", "/steps/2/state", "waiting");
    let shown = host(node, "workflow show parity a");
    for part in [
        "ORDER a",
        "reserve  call ADJUST",
        "charge   http POST",
        "event paid",
    ] {
        assert_has(&shown, part);
    }
    let listed = host(node, "workflow list parity --state running");
    assert!(
        listed.contains("in all: 2 running") && !listed.contains('\x1b'),
        "{listed}"
    );

    host(node, "workflow signal parity a paid ada");
    await_part(node, "a", "/result", "200 pong ada");
    host(node, "workflow cancel parity b/\x1b[31m");
    await_part(node, "b%2F%1B%5B31m", "/state", "cancelled");
    assert_eq!(retry(node, "ADJUST stock:tea 0").int(), 1);
    node.refuses(
        &["workflow", "cancel", "parity", "a"],
        &["already finished"],
    );
    node.refuses(
        &["workflow", "show", "parity", "c"],
        &["host workflow list"],
    );
    assert_eq!(retry(node, &format!("ORDER a tea {url}")).int(), 0);
}

#[test]
fn a_bug_leaves_a_workflow_stuck_until_it_is_fixed() {
    let cluster = parity();
    let node = cluster.node(1);
    retry(node, "FRAGILE f");
    assert_eq!(retry(node, "WORKFLOW.SIGNAL f go crash").int(), 1);
    await_part(node, "f", "/state", "stuck");
    await_report(node, "workflows_stuck");
    retry(node, "FRAGILE hopeless");
    node.refuses(
        &["workflow", "terminate", "parity", "hopeless"],
        &["only a stuck"],
    );
    retry(node, "WORKFLOW.SIGNAL hopeless go crash");
    assert_has(
        &host(node, "workflow terminate parity hopeless"),
        "was terminated",
    );

    host(node, "service set parity --set fixed=yes");
    // It may have continued by itself already.
    node.cli(&["workflow", "retry", "parity", "f"]);
    await_part(node, "f", "/result", "crash");
}

#[test]
fn clients_cannot_forge_steps_or_reach_the_workflows_of_others() {
    let cluster = parity();
    let (node, site) = (cluster.node(1), Site::of(cluster.node(1)));
    retry(node, "EVOLVE e");
    for command in [
        "WORKFLOW.STEP e 0 1 x",
        "WORKFLOW.WAKE e",
        "WORKFLOW.SHOW e",
        "WORKFLOW.LIST",
    ] {
        assert!(retry(node, command).is_error("ERR"), "{command}");
    }
    let token = site.call("parity/LOGIN", &json!(["ada", "secret"])).json();
    let ada = site.signed_in(token["value"].as_str().unwrap());
    for name in ["WORKFLOW.STATUS", "WORKFLOW.CANCEL", "EVOLVE"] {
        assert_eq!(
            ada.call(&format!("parity/{name}"), &json!(["e"])).status,
            404
        );
    }
    assert_eq!(site.call("parity/GAMBLE", &json!(["g", 0])).status, 401);
    assert_eq!(
        ada.call("parity/GAMBLE", &json!(["g", 0])).json()["value"],
        true
    );
    await_part(node, "g", "/result", "slept DEADLINE true ada");
}

#[test]
fn steps_have_only_the_rights_of_the_user_who_started_the_workflow() {
    let cluster = parity();
    let node = cluster.node(1);
    retry(node, "ADJUST stock:tea 1");
    for user in ["root --role admin", "ada --role write --prefix ada"] {
        let added = host_with_input(node, &format!("user add {user} --password-stdin"), PASSWORD);
        assert!(added.status.success(), "{added:?}");
    }
    let mut ada = node.client();
    assert_eq!(ada.call(&["AUTH", "ada", PASSWORD]), Reply::ok());
    assert_eq!(ada.run("ORDER ada1 tea http://localhost").int(), 1);
    let error = eventually("the order to fail", || {
        ada.run("WORKFLOW.STATUS ada1")
            .at("error")
            .filter(|error| **error != Reply::Nil)
            .map(Reply::text)
    });
    assert_has(&error, "NOPERM");
}

#[test]
fn another_guest_cannot_record_a_step() {
    let cluster = parity();
    let node = cluster.node(1);
    deploy(node, "courier", &["--delivery-attempts", "1"]);
    retry(node, "TELL k parity WORKFLOW.STEP e 0 1 +OK 0");
    eventually("the message to be refused", || {
        let letters = node.json("/v1/services/courier/dead-letters").to_string();
        letters
            .contains("only the host may run WORKFLOW.STEP")
            .then_some(())
    });
}

#[test]
fn a_workflow_waits_while_its_service_is_at_its_storage_quota() {
    let cluster = parity();
    let node = cluster.node(1);
    host(node, "service set parity --delivery-attempts 1");
    let provider = Endpoint::start(|_, _| 200);
    host(
        node,
        &format!("service set parity --allow-http {}", provider.url),
    );
    retry(node, "ADJUST stock:tea 2");
    for id in ["cancelled", "terminated"] {
        retry(node, &format!("ORDER {id} tea {}", provider.url));
        await_part(node, id, "/steps/2/state", "waiting");
    }
    host(node, "effects pause parity");
    // The pending call of this workflow creates a row.
    retry(node, "EVOLVE e");
    node.client().call(&["JOT", "note:a", &"x".repeat(100_000)]);
    retry(node, "GAMBLE g 1");
    host(node, "quota set parity --storage 1KiB");
    eventually("the quota to apply", || {
        retry(node, "JOT note:b text").is_error("OOM").then_some(())
    });
    let deferred = || {
        node.metric(
            r#"vnode_task_attempts_total{service="parity",kind="timer",outcome="deferred"}"#,
        )
    };
    let before = deferred().unwrap_or(0.0);
    host(node, "effects resume parity");
    eventually("several refusals", || {
        (deferred()? > before + 1.0).then_some(())
    });
    host(node, "workflow cancel parity cancelled");
    host(node, "workflow terminate parity terminated --force");
    host(node, "quota set parity --storage 0");
    await_part(node, "cancelled", "/state", "cancelled");
    assert_eq!(retry(node, "ADJUST stock:tea 0").int(), 1);
    await_part(node, "e", "/steps/1/state", "completed");
    await_part(node, "g", "/result", "slept DEADLINE true nobody");
}

#[test]
fn a_rollout_is_refused_while_the_new_version_cannot_continue_a_workflow() {
    let cluster = cluster_of(2, "parity-old", &in_memory());
    let (node, new) = (cluster.node(1), guest("parity-rust"));
    retry(node, "DRIFT d");
    let upgrade = [
        "guest",
        "upgrade",
        arg(&new),
        "--service",
        "parity",
        "--soak",
        "0s",
        "--wait",
    ];
    node.refuses(&upgrade, &["DRIFT \"d\"", "before"]);
    host(node, "workflow cancel parity d");
    await_part(node, "d", "/state", "cancelled");
    node.must(&upgrade);
}

#[test]
fn a_workflow_continues_after_all_nodes_were_killed() {
    let mut cluster = cluster_of(3, "parity-rust", SMALL);
    for id in 0..20 {
        retry(cluster.node(1), &format!("GAMBLE g{id} {}", id * 100));
    }
    (1..=3).for_each(|number| cluster.kill(number));
    (1..=3).for_each(|number| {
        let port = cluster.node(number).resp.port();
        cluster.spawn(number, port, &[]);
    });
    (1..=3).for_each(|number| cluster.node_mut(number).await_ready());
    for id in 0..20 {
        await_part(
            cluster.node(1),
            &format!("g{id}"),
            "/result",
            "slept DEADLINE true nobody",
        );
    }
}

#[test]
fn the_dashboard_shows_each_step_as_text_and_controls_a_workflow() {
    let cluster = parity();
    if let Some(mut command) = scenario_at("workflows", &format!("http://{}", cluster.node(1).http))
    {
        succeeds(&mut command);
    }
}
