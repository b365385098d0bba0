//! Procedures over RESP and HTTP: their calls, retries, limits and failures.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde_json::json;
use tests::resp::{Reply, line};
use tests::site::Site;
use tests::{Cluster, Node, eventually};

use super::{PASSWORD, assert_has, desk, host, host_with_input};
use crate::strong::{await_in_sync, deploy, in_memory, retry};

fn error(node: &Node, command: &str) -> String {
    match node.client().run(command) {
        Reply::Error(error) => error,
        other => panic!("{command} answered {other:?}"),
    }
}

fn await_count(node: &Node, name: &str, count: i64) {
    eventually("a count", || {
        (retry(node, &format!("desk.COUNT {name}")).int() == count).then_some(())
    });
}

#[test]
fn a_procedure_combines_entities_and_services_over_resp_and_http() {
    let (node, _) = desk(&[]);
    let mut client = node.client();
    client.run("ADD b 5");
    let counts = client.call(&["ADD_ALL", r#"["a", "b", "c"]"#]).items();
    assert_eq!(counts, [1, 6, 1].map(Reply::Int));
    let answer = node.post(
        "/v1/services/desk/commands/add_via",
        r#"{"args": ["a", 2]}"#,
    );
    assert_eq!(answer, (200, r#"{"value":3}"#.into()));
    client.run("kv.SET greeting hello");
    assert_eq!(client.run("RELAY kv GET greeting"), "hello".into());

    assert_has(&error(&node, "ADD_VIA a x"), "INVALID the argument amount");
    assert_has(&error(&node, "RELAY kv NOPE a"), "kv has no command");
    assert_has(&error(&node, "RELAY desk FAIL a"), "can only call commands");
    assert_eq!(
        node.post("/v1/services/desk/commands/fail", r#"{"args": ["GONE"]}"#)
            .0,
        410
    );
    let replies = client.pipeline(&["MULTI", "ADD a 1", "ADD_VIA a 1", "EXEC"].map(line));
    assert_has(&replies[2].text(), "is a procedure");
    assert_eq!(client.run("desk.COUNT a").int(), 3);
}

#[test]
fn an_internal_command_runs_for_timers_but_for_no_client() {
    let (node, site) = desk(&[]);
    let mut client = node.client();
    client.run("ADD a 1");
    for command in [
        "RESET a",
        "desk.RESET a",
        "VNODE.WITH TIMEOUT 900 -- RESET a",
        "desk.WEB.ME",
    ] {
        error(&node, command);
    }
    let replies = client.pipeline(&["MULTI", "RESET a", "EXEC"].map(line));
    assert!(replies[2].is_error("EXECABORT"), "{replies:?}");
    let (status, problem) = node.post("/v1/services/desk/commands/reset", r#"{"args": ["a"]}"#);
    assert_eq!(status, 404);
    assert_has(&format!("{problem:?}"), "is internal");
    let hidden = [
        "desk/RESET",
        "desk/COUNT",
        "desk/NOPE",
        "desk/WEB.ME",
        "kv/GET",
        "nope/GET",
    ];
    assert_eq!(
        hidden.map(|name| site.call(name, &json!(["a"])).status),
        [404; 6]
    );
    assert_eq!(client.run("desk.COUNT a").int(), 1);
    client.run("RESET_SOON a");
    await_count(&node, "a", 0);
}

#[test]
fn a_procedure_that_fails_does_not_fail_those_that_share_its_instance() {
    let (node, _) = desk(&["--executors", "1", "--command-budget", "500ms"]);
    let mut waiting = node.client();
    waiting.send(&line("HOLD held gate"));
    await_count(&node, "held", 1);

    assert_has(&error(&node, "FAIL trap"), "GUESTTRAP FAIL failed");
    assert_has(
        &error(&node, "FAIL loop"),
        "TIMEOUT FAIL exceeded its time limit (command_budget of 500ms); it has changed nothing",
    );
    assert_has(
        &host(&node, "logs desk"),
        "in FAIL (command_budget of 500ms)",
    );
    assert_has(&error(&node, "FAIL store"), "a procedure has no store");
    assert_has(
        &error(&node, "FAIL forever"),
        "can await only the SDK's calls",
    );
    assert_has(&host(&node, "logs desk"), "the combination is 1234");

    // It is replayed with the same random number, and repeats no write.
    node.client().run("ADD gate 1");
    assert_eq!(waiting.reply().int(), 1);
    await_count(&node, "held", 2);
}

#[test]
fn a_procedure_stops_at_the_timeout_of_its_request_and_a_retry_finishes_it() {
    let (node, _) = desk(&[]);
    let hold = |ms| format!("VNODE.WITH ID once TIMEOUT {ms} -- HOLD held gate");
    eventually("the first call to take effect", || {
        assert_eq!(
            error(&node, &hold(200)),
            "TIMEOUT no answer within 200ms (the request's timeout)"
        );
        (node.client().run("desk.COUNT held").int() == 1).then_some(())
    });
    node.client().run("ADD gate 1");
    assert_eq!(node.client().run(&hold(60_000)).int(), 1);
    assert_eq!(node.client().run("desk.COUNT held").int(), 2);
}

#[test]
fn rounds_and_calls_are_limited() {
    let (node, _) = desk(&[]);
    assert_has(
        &error(&node, "ADD_OFTEN a 257"),
        "TOOBIG ADD_OFTEN exceeds the limit",
    );
    assert_eq!(node.client().run("desk.COUNT a").int(), 256);
    let names = |count| json!(vec!["b"; count]).to_string();
    assert!(
        node.client()
            .call(&["ADD_ALL", &names(4097)])
            .is_error("TOOBIG")
    );
    assert_eq!(
        node.client().call(&["ADD_ALL", &names(4096)]).items().len(),
        4096
    );
    assert_eq!(node.client().run("desk.COUNT b").int(), 4096);
}

#[test]
fn a_retry_with_an_idempotency_key_repeats_no_write_and_belongs_to_its_user() {
    let (node, site) = desk(&[]);
    let token = |name| site.call("desk/TOKEN", &json!([name, 600])).json()["value"].clone();
    let as_user = |name| {
        site.signed_in(token(name).as_str().unwrap())
            .with("idempotency-key", "k")
    };
    let first = as_user("ada").send("POST /counters/a", "").json();
    assert_eq!(first["counts"], json!([1, 2]));
    assert_eq!(as_user("ada").send("POST /counters/a", "").json(), first);
    assert_eq!(as_user("ada").send("POST /counters/a", "other").status, 422);
    let other = as_user("bob").send("POST /counters/a", "").json();
    assert_eq!(other["counts"], json!([3, 4]));
    assert_ne!(other["random"], first["random"]);

    let public = || {
        site.with("idempotency-key", "p")
            .call("desk/ADD", &json!(["a", 1]))
            .text
    };
    assert_eq!([public(), public()], [r#"{"value":5}"#; 2]);
    let over_resp = || node.client().run("VNODE.WITH ID r -- ADD_VIA a 1").int();
    assert_eq!([over_resp(), over_resp()], [6; 2]);
}

#[test]
fn a_retry_after_a_restore_repeats_no_write_of_a_procedure_that_ran_during_the_backup() {
    let cluster = super::cluster_of(1, "desk", &in_memory());
    let (node, folder) = (cluster.node(1), cluster.folder().join("backup"));
    let (mut client, mut sent) = (node.client(), 0);
    let mut add = |nth: u32| {
        let command = format!("VNODE.WITH ID {nth} -- ADD_VIA k{nth} 1");
        assert_eq!(client.run(&command).int(), 1, "{command}");
    };
    add(0);
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| node.must(&["backup", "create", tests::arg(&folder)]));
        while !backup.is_finished() {
            sent += 1;
            add(sent);
        }
    });
    node.must(&["backup", "restore", tests::arg(&folder), "--yes"]);
    await_in_sync(&cluster);
    (0..=sent).for_each(add);
}

#[test]
fn a_retry_fails_rather_than_repeat_a_write() {
    let (node, _site) = desk(&[]);
    let mut client = node.client();
    client.run("ADD a 3");
    assert_eq!(client.run("VNODE.WITH ID r -- DOUBLE a").int(), 6);
    assert!(
        client
            .run("VNODE.WITH ID r -- DOUBLE a")
            .is_error("DIVERGED")
    );
    assert_eq!(client.run("desk.COUNT a").int(), 6);
    let causal = client.run("VNODE.WITH ID c -- RELAY counter INCR a");
    assert_has(&causal.text(), "counter is causal");
}

#[test]
fn every_call_applies_once_through_a_failover() {
    let mut cluster = Cluster::of(3, &in_memory());
    cluster.seated();
    deploy(cluster.node(1), "desk", &[]);
    await_in_sync(&cluster);
    let (site, is_over) = (Site::of(cluster.node(1)), AtomicBool::new(false));
    let count_up = |name: usize| {
        let mut count = 0;
        while !is_over.load(Relaxed) {
            let response = site.send(&format!("POST /counters/c{name}"), "");
            assert_eq!(
                response.json()["counts"],
                json!([count + 1, count + 2]),
                "{response:?}"
            );
            count += 2;
        }
    };
    std::thread::scope(|scope| {
        let clients = Vec::from_iter((0..12).map(|name| scope.spawn(move || count_up(name))));
        let progress = |cluster: &Cluster| {
            for (name, client) in clients.iter().enumerate() {
                let count = || retry(cluster.node(1), &format!("desk.COUNT c{name}")).int();
                let (before, has_failed) = (count(), || client.is_finished());
                eventually("progress", || {
                    (count() > before + 8 || has_failed()).then_some(())
                });
            }
        };
        progress(&cluster);
        cluster.kill(2);
        progress(&cluster);
        is_over.store(true, Relaxed);
    });
}

#[test]
fn a_stopping_node_finishes_its_procedures() {
    let (node, _) = desk(&[]);
    let mut client = node.client();
    client.send(&line("ADD_OFTEN a 250"));
    let mut watcher = node.client();
    eventually("the first round", || {
        (watcher.run("desk.COUNT a").int() > 0).then_some(())
    });
    node.ask_to_end();
    assert!(!matches!(client.reply(), Reply::Error(_)));
}

#[test]
fn a_procedure_does_not_widen_its_callers_rights() {
    let (node, site) = desk(&[]);
    node.client().run("kv.SET greeting hello");
    let add_admin = "user add root --role admin --password-stdin";
    assert!(host_with_input(&node, add_admin, PASSWORD).status.success());
    let as_root = |line: &str| {
        let output = host_with_input(&node, line, PASSWORD);
        assert!(output.status.success(), "{}", tests::text(&output));
    };
    as_root("service set desk --may-call none");
    let relay = || site.call("desk/RELAY", &json!(["kv", "GET", "greeting"]));
    assert_eq!(relay().status, 500);
    as_root("service set desk --may-call kv");
    assert_eq!(relay().json()["value"], "hello");

    as_root("user add reader --role read --service desk --password-stdin");
    let mut reader = node.client();
    assert_eq!(reader.call(&["AUTH", "reader", PASSWORD]), Reply::ok());
    assert_eq!(reader.run("COUNT_VIA a").int(), 0);
    assert!(reader.run("ADD_VIA a 1").is_error("NOPERM"));
    assert!(reader.run("RELAY kv GET greeting").is_error("NOPERM"));
}

#[test]
fn waiting_procedures_do_not_keep_others_from_the_private_instances() {
    let (node, _) = desk(&[]);
    let mut clients = [(); 12].map(|()| node.client());
    for (count, client) in (1..).zip(&mut clients) {
        // A trap sends the next calls of its procedure to private instances, of which there are 8.
        assert_has(&error(&node, "FAIL trap"), "GUESTTRAP");
        client.send(&line("FAIL late"));
        await_count(&node, "late", count);
    }
    node.client().run("ADD late-gate 1");
    assert!(
        clients
            .iter_mut()
            .all(|client| client.reply().is_error("CONFLICT"))
    );
    await_count(&node, "late", 12);
}
