//! The examples of a difference between two versions show rows, so they need the role for rows.

use serde_json::Value;
use tests::{Node, arg, eventually, guest};

use super::User;
use crate::strong::in_memory;
use crate::web::cluster_of;

/// The value that only `desk-other` computes for the counter `differs`.
const VALUE: &str = "987654";

/// What a route of the service shows to a user with the role `deploy`, and with the role `write`.
fn shown(node: &Node, root: &User, route: &str) -> [Value; 2] {
    ["deploy", "write"].map(|role| {
        let user = root.add(node, role, &format!("--role {role}"));
        let request = format!("GET /v1/services/desk/{route}");
        user.http(node, &request, "").json()
    })
}

#[test]
fn a_shadow_shows_rows_only_to_who_may_see_them_and_sensitive_results_to_nobody() {
    let cluster = cluster_of(1, "desk", &in_memory());
    let (node, other) = (cluster.node(1), guest("desk-other"));
    let words = ["guest", "shadow", arg(&other), "--share=100%", "--for=1h"];
    std::thread::scope(|scope| {
        scope.spawn(|| node.cli(&words));
        eventually("both commands to differ", || {
            node.client().run("DESK.COUNT differs");
            node.client().run("DESK.UNLOCK differs password");
            let (_, report) = node.get("/v1/services/desk/shadow");
            let report: Value = serde_json::from_str(&report).unwrap();
            let examples = report["examples"].as_array()?;
            let has = |command| examples.iter().any(|one| one["command"] == command);
            (has("COUNT") && has("UNLOCK")).then_some(())
        });
        node.cli(&["guest", "shadow", "--stop"]);
    });

    let [deployer, writer] = shown(node, &User::first(node), "shadow");
    for example in deployer["examples"].as_array().unwrap() {
        let is_shown = example["shadow"].to_string().contains(VALUE);
        assert_eq!(is_shown, example["command"] == "COUNT", "{example}");
    }
    assert_ne!(deployer["examples"], writer["examples"]);
    assert!(!writer.to_string().contains(VALUE), "{writer}");
    assert_eq!(deployer["total"], writer["total"]);
}

#[test]
fn a_rollback_shows_its_example_only_to_who_may_see_rows() {
    let cluster = cluster_of(1, "desk", &in_memory());
    let (node, other) = (cluster.node(1), guest("desk-other"));
    let (root, flags) = (User::first(node), "--all-at-once --soak=0s --wait");
    root.must(node, &format!("guest upgrade desk {} {flags}", arg(&other)));
    let why = eventually("the rollback", || {
        root.resp(node).run("DESK.COUNT differs");
        let request = "GET /v1/services/desk/rollouts/current";
        let rollout = root.http(node, request, "").json();
        (rollout["state"] == "rolled-back").then(|| rollout["why"].to_string())
    });
    assert!(why.contains("COUNT") && !why.contains(VALUE), "{why}");
    assert!(root.must(node, "guest show desk").contains(VALUE));

    let route = "rollouts/current/differences";
    let [deployer, writer] = shown(node, &root, route).map(|one| one.to_string());
    assert!(deployer.contains(VALUE), "{deployer}");
    assert!(writer.contains("COUNT"), "{writer}");
    assert!(!writer.contains(VALUE), "{writer}");
}
