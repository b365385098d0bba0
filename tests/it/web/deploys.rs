//! What `host deploy` does with differences between versions, and the return to earlier ones.

use std::fs;
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::resp::Reply;
use tests::site::Site;
use tests::{Cluster, Node, Starter, arg, eventually, guest, text};

use super::{assert_has, host};
use crate::overload::problem;
use crate::strong::in_memory;

/// A project with a variant of a test guest. Its page has the variant's name.
pub(super) fn project(variant: &str, settings: &str) -> TempDir {
    let (folder, service) = (
        tempfile::tempdir().unwrap(),
        variant.split('-').next().unwrap(),
    );
    let source = guest(variant);
    let file =
        format!("service = '{service}'\nsource = {source:?}\n{settings}\npages.dir = 'dist'");
    fs::write(folder.path().join("vnode.toml"), file).unwrap();
    fs::create_dir(folder.path().join("dist")).unwrap();
    fs::write(folder.path().join("dist/page.txt"), variant).unwrap();
    folder
}

fn try_deploy(node: &Node, project: &TempDir, flags: &[&str]) -> Output {
    node.cli(&[&["deploy", arg(&project.path()), "--all-at-once"], flags].concat())
}

#[track_caller]
fn deploy(node: &Node, variant: &str, settings: &str) -> String {
    let output = try_deploy(node, &project(variant, settings), &["--soak=0s", "--force"]);
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}

/// Deploys under traffic that differs or fails, which ends the deploy long before its soak time.
fn deploy_under(node: &Node, variant: &str, command: &str) -> Output {
    let (has_ended, mut client) = (AtomicBool::new(false), node.client());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !has_ended.load(Ordering::Relaxed) {
                client.run(command);
            }
        });
        let output = try_deploy(node, &project(variant, ""), &["--soak=1h"]);
        has_ended.store(true, Ordering::Relaxed);
        output
    })
}

fn rollout(node: &Node, service: &str) -> Value {
    node.json(&format!("/v1/services/{service}/rollouts/current"))
}

#[test]
fn after_a_deploy_the_new_version_answers_on_every_node_until_it_traps() {
    let cluster = Cluster::of(3, &in_memory());
    cluster.seated();
    let node = cluster.node(1);
    deploy(node, "clerk", "");
    assert_has(
        &deploy(node, "clerk-stray", ""),
        "the new version answers now",
    );
    for (nth, node) in cluster.nodes().enumerate() {
        let mut client = node.client();
        assert_eq!(client.run(&format!("WHO k{nth}")), "2.0.0".into());
        assert_eq!(client.run(&format!("ADD k{nth} 1")), Reply::Int(1));
        assert_eq!(client.run(&format!("BALANCE k{nth}")), Reply::Int(1001));
    }
    eventually("the claimant to see the differences", || {
        let gate = rollout(node, "clerk")["gate"]["text"].to_string();
        gate.contains("commands that differed: ADD, WHO")
            .then_some(())
    });
    let log = host(node, "logs clerk");
    assert_eq!(
        log.matches("ADD gives different results").count(),
        1,
        "{log}"
    );
    assert_has(
        &host(node, "guest show clerk"),
        "ADD differs in what it writes",
    );
    assert_eq!(rollout(node, "clerk")["state"], "done");

    deploy(node, "clerk-trap-key", "");
    assert_eq!(node.client().run("ADD bad 1"), Reply::Int(1));
    let reverted = eventually("the rollback", || problem(node, "rollout_reverted"));
    assert_has(&reverted, "trapped");

    // A version that fixes a trap answers where the old one fails.
    deploy(node, "clerk-trap-key", "");
    host(node, "guest finalize clerk");
    deploy(node, "clerk", "");
    assert_eq!(node.client().run("ADD bad2 5"), Reply::Int(5));
}

#[test]
fn a_changed_route_stays_unless_the_project_asks_for_the_strict_guard() {
    let node = Starter::new(&in_memory()).start();
    deploy(&node, "desk", "");
    let site = Site::of(&node);
    assert_has(
        &deploy(&node, "desk-other", "strict_guard = true"),
        "still guarded",
    );
    assert_eq!(site.get("/counters/a").json(), json!({"count": 0}));
    eventually("the rollback", || problem(&node, "rollout_reverted"));

    deploy(&node, "desk-other", "");
    assert_eq!(
        site.get("/counters/a").json(),
        json!({"count": 0, "unit": "pieces"})
    );
    let shown = host(&node, "guest show desk");
    assert_has(&shown, "call   GET /counters/a");
    assert_has(&shown, "field unit: pieces");

    // The log has the lines of the version that answers.
    assert_eq!(site.get("/counters/loud").status, 200);
    let log = host(&node, "logs desk");
    assert_has(&log, "route of version 2");
    assert_has(&log, "command of version 2");
    assert!(!log.contains("of version 1"), "{log}");

    assert_eq!(site.get("/counters/fatal").status, 500);
    eventually("the old version to answer again", || {
        (site.get("/counters/a").json() == json!({"count": 0})).then_some(())
    });
}

#[test]
fn after_a_deploy_the_new_version_runs_indexes_transactions_and_workflows() {
    let node = Starter::new(&in_memory()).start();
    deploy(&node, "planner", "");
    deploy(&node, "planner-other", "");
    let site = Site::of(&node);
    let call = |name: &str, args: Value| site.call(&format!("planner/{name}"), &args).json();
    let task = json!({"id": 1, "title": "one", "owner": "ada"});
    let holds_task = |name: &str, arg: &str| {
        eventually(arg, || {
            (call(name, json!([arg]))["value"] == json!([task])).then_some(())
        });
    };
    call("put", json!(["list:a", task]));
    holds_task("titled", "one");
    call("copy", json!(["a", 1]));
    call("postpone", json!(["one", task]));
    for list in ["list:left", "list:right", "list:later"] {
        holds_task("tasks", list);
    }
    let rollout = rollout(&node, "planner");
    assert_eq!([&rollout["state"], &rollout["guard"]], ["done", "on"]);
}

#[test]
fn a_deploy_that_differs_prints_its_flag_and_leaves_the_way_back_open() {
    let node = Starter::new(&in_memory()).start();
    let serves = |variant: &str, config: &str| {
        eventually(variant, || {
            let has_page = Site::of(&node).get("/page.txt").text == variant;
            (has_page && node.json("/v1/services/clerk")["config"]["A"] == config).then_some(())
        });
    };
    deploy(&node, "clerk", "config.A = 1");
    deploy(&node, "clerk-two", "config.A = 2");
    let second = rollout(&node, "clerk")["to"]["digest"].clone();
    let failed = deploy_under(&node, "clerk-wrong", "BALANCE k7");
    assert_eq!(failed.status.code(), Some(1));
    assert_has(
        &text(&failed),
        "call   BALANCE k7\n  - old  0\n  + new  1\n",
    );
    assert_has(&text(&failed), "deploy with --expect-divergence=BALANCE");

    assert_has(
        &host(&node, "guest rollback clerk"),
        "has returned to 1.0.0",
    );
    node.refuses(&["guest", "rollback", "clerk"], &["--to VERSION"]);
    serves("clerk", "1");
    assert_eq!(node.client().run("WHO k"), "1.0.0".into());
    node.refuses(&["guest", "rollback", "--to=7"], &["no version", "2.0.0 ("]);
    node.must(&["guest", "rollback", "--to", second.as_str().unwrap()]);
    serves("clerk-two", "2");

    // A change of schema is finalized only by an operator, and ends the way back.
    deploy(&node, "clerk-migrates", "");
    let next = try_deploy(&node, &project("clerk-migrates-lossy", ""), &["--force"]);
    assert_has(&text(&next), "first run `host guest finalize clerk`");
    host(&node, "guest finalize clerk");
    node.refuses(
        &["guest", "rollback", "--to=1.0.0"],
        &["stored values have schema 2"],
    );
}

#[test]
fn the_writes_of_a_version_can_be_restored_after_later_deploys_have_failed() {
    let cluster = Cluster::of(3, &in_memory());
    cluster.seated();
    let (node, mut client) = (cluster.node(1), cluster.node(2).client());
    deploy(node, "clerk", "");
    deploy(node, "clerk-two", "");
    for key in ["undone", "changed"] {
        assert_eq!(client.run(&format!("ADD {key} 5")), Reply::Int(5));
        assert_eq!(client.run(&format!("DOUBLE {key}")), Reply::Int(10));
    }
    for _ in 0..2 {
        let failed = deploy_under(node, "clerk-wrong", "BALANCE k7");
        assert_eq!(failed.status.code(), Some(1), "{}", text(&failed));
    }
    assert_eq!(client.run("ADD changed 1"), Reply::Int(11));

    let listed = host(node, "guest rollback clerk");
    assert_has(&listed, "2 keys written by the replaced version");
    let command = listed.split("`host ").find(|one| one.contains("--restore"));
    let (command, _) = command.unwrap().split_once('`').unwrap();
    for node in cluster.nodes() {
        assert_has(&host(node, command), "1 key restored so far:\n  \"undone\"");
    }
    assert_eq!(client.run("BALANCE undone"), Reply::Int(5));
    assert_eq!(client.run("BALANCE changed"), Reply::Int(11));

    // Only a return takes writes back.
    deploy(node, "clerk-two", "");
    assert_eq!(client.run("DOUBLE changed"), Reply::Int(22));
    deploy(node, "clerk-two", "config.A = 1");
    let serving = rollout(node, "clerk")["to"]["digest"].clone();
    let stay = [
        "guest",
        "rollback",
        "clerk",
        "--restore",
        "--to",
        serving.as_str().unwrap(),
    ];
    node.refuses(&stay, &["only after a return"]);
    assert_eq!(client.run("BALANCE changed"), Reply::Int(22));

    // Finalizing gives up the record.
    assert_eq!(client.run("DOUBLE undone"), Reply::Int(10));
    host(node, "guest finalize clerk");
    node.refuses(
        &["guest", "rollback", "clerk", "--to=1.0.0", "--restore"],
        &["no node has a record"],
    );
    assert_eq!(client.run("BALANCE undone"), Reply::Int(10));
}

#[test]
fn recorded_commands_are_compared_with_the_serving_version_before_a_deploy() {
    let node = Starter::new(&in_memory()).start();
    crate::strong::deploy(&node, "clerk", &["--consistency", "strong"]);
    let history = "history.keep = '1h'";
    deploy(&node, "clerk", history);
    assert_eq!(node.client().run("ADD k 5"), Reply::Int(5));
    let (before, stray) = (rollout(&node, "clerk"), project("clerk-stray", history));
    let refused = try_deploy(&node, &stray, &["--format=json"]);
    assert_eq!(refused.status.code(), Some(5), "{}", text(&refused));
    let report: Value = serde_json::from_slice(&refused.stdout).unwrap();
    let difference = json!({
        "command": "ADD", "call": "ADD k 5", "what": "effects", "old": "k = 5", "new": "k = 1005",
    });
    assert_eq!(report["differences"], json!([difference]));
    assert_eq!(report["expect_divergence"], "ADD");
    assert_eq!(rollout(&node, "clerk")["id"], before["id"]);
    let accepted = try_deploy(&node, &stray, &["--soak=0s", "--expect-divergence=ADD"]);
    assert!(accepted.status.success(), "{}", text(&accepted));

    // The next version is compared with the serving one, although it repeats the recorded result.
    let old_record = try_deploy(&node, &project("clerk-rare", history), &["--dry-run"]);
    assert_has(&text(&old_record), "- old  k = 1005\n  + new  k = 5\n");
}
