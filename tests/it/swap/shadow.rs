//! Shadow runs: a new version runs beside the serving one on live commands. Differences are
//! reported, and clients are not affected.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use tests::resp::Reply;
use tests::{Node, eventually, text};

use super::{assert_total, await_version, cluster, done, guest, load_clients, rollout};

const MEMORY: &[&str] = &["--storage", "memory"];

/// The report of the `clerk` service's shadow run.
fn report(node: &Node) -> Value {
    node.json("/v1/services/clerk/shadow")
}

/// The report's row for one command.
fn row<'a>(report: &'a Value, command: &str) -> &'a Value {
    let mut rows = report["commands"]
        .as_array()
        .expect("the JSON field is an array")
        .iter();
    rows.find(|row| row["command"] == command)
        .unwrap_or_else(|| panic!("no {command}: {report}"))
}

fn count(row: &Value, of: &str) -> u64 {
    row[of].as_u64().unwrap_or_else(|| panic!("no {of}: {row}"))
}

/// Starts a shadow run of `variant` on all of a node's partitions, and stops it once `enough`
/// returns true for the report. Returns the CLI's output and the report.
fn run_shadow(node: &Node, variant: &str, enough: impl Fn(&Value) -> bool) -> (String, Value) {
    let file = guest(variant);
    let words = ["guest", "shadow", &file, "--share", "100%", "--for", "1h"];
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let shown = scope.spawn(|| {
            let output = node.cli(&words);
            over.store(true, Ordering::Relaxed);
            text(&output)
        });
        eventually("the shadow report to meet the test's condition", || {
            let (status, body) = node.get("/v1/services/clerk/shadow");
            // Require the state "running", so that an earlier run's report is not mistaken for this
            // one's.
            let report: Value = serde_json::from_str(&body).expect("the text is valid JSON");
            assert!(
                !over.load(Ordering::Relaxed),
                "the shadow run ended early: {report}"
            );
            (status == 200 && report["state"] == "running" && enough(&report)).then_some(())
        });
        node.cli(&["guest", "shadow", "--stop"]);
        let report = report(node);
        assert_eq!(report["state"], "ended");
        (shown.join().expect("the CLI thread does not panic"), report)
    })
}

fn compared(report: &Value) -> u64 {
    count(&report["total"], "compared")
}

#[test]
fn comparing_equivalent_guest_versions_on_live_commands_reports_no_difference() {
    let cluster = cluster(1, MEMORY);
    let load_clients = load_clients(&cluster, 4);
    let node = cluster.node(1);
    let (shown, report) = run_shadow(node, "clerk-two", |report| compared(report) > 500);
    assert!(
        shown.contains(" 0 differ (0 replies, 0 effects)"),
        "{shown}"
    );
    assert!(shown.contains("left out   DOUBLE: only the new"), "{shown}");
    for command in ["ADD", "BALANCE"] {
        let row = row(&report, command);
        assert!(count(row, "compared") > 0, "{row}");
        assert!(row["microseconds"]["shadow"]["p99"].is_f64(), "{row}");
    }
    let series = "service=\"clerk\",command=\"ADD\",outcome=\"equal\"";
    let series = format!("vnode_shadow_commands_total{{{series}}}");
    assert!(node.metric(&series).is_some_and(|count| count > 0.0));
    assert_total(&cluster, load_clients);
}

#[test]
fn version_comparison_treats_equivalent_writes_in_a_new_schema_as_equal() {
    let cluster = cluster(1, MEMORY);
    let load_clients = load_clients(&cluster, 4);
    let node = cluster.node(1);
    let (shown, _) = run_shadow(node, "clerk-migrates", |report| compared(report) > 500);
    assert!(
        shown.contains(" 0 differ (0 replies, 0 effects)"),
        "{shown}"
    );
    assert_total(&cluster, load_clients);
}

#[test]
fn trying_a_new_version_on_live_traffic_reports_its_wrong_replies_by_command_and_key() {
    let cluster = cluster(1, MEMORY);
    let load_clients = load_clients(&cluster, 4);
    let wrong = |report: &Value| count(&report["total"], "differ") > 5;
    let (shown, report) = run_shadow(cluster.node(1), "clerk-wrong", wrong);
    let balance = row(&report, "BALANCE");
    assert_eq!(balance["replies_differ"], balance["differ"]);
    assert_eq!(balance["effects_differ"], 0);
    assert_eq!(row(&report, "ADD")["differ"], 0, "{report}");
    let examples = report["examples"]
        .as_array()
        .expect("the JSON field is an array");
    assert!((1..=3).contains(&examples.len()), "{examples:?}");
    for example in examples {
        let key = example["key"].as_str().expect("the JSON field is a string");
        assert!(
            key.ends_with('7') && example["command"] == "BALANCE",
            "{example}"
        );
        let number = |side: &str| {
            example[side]
                .as_str()
                .and_then(|text| text.parse::<i64>().ok())
        };
        let right = number("running").expect("the serving version's reply is a number");
        assert_eq!(number("shadow"), Some(right + 1), "{example}");
    }
    assert!(shown.contains("differs    BALANCE "), "{shown}");
    assert_total(&cluster, load_clients);
}

#[test]
fn writes_of_a_guest_version_on_trial_are_compared_but_never_visible_to_clients() {
    let cluster = cluster(3, MEMORY);
    let load_clients = load_clients(&cluster, 2);
    let (_, report) = run_shadow(cluster.node(2), "clerk-stray", |report| {
        compared(report) > 300
    });
    let add = row(&report, "ADD");
    assert_eq!(add["effects_differ"], add["compared"]);
    assert_eq!(add["replies_differ"], 0);
    assert_eq!(row(&report, "BALANCE")["differ"], 0, "{report}");
    assert_total(&cluster, load_clients);
}

#[test]
fn a_guest_version_that_traps_in_a_trial_run_is_abandoned_without_affecting_clients() {
    let cluster = cluster(1, MEMORY);
    let load_clients = load_clients(&cluster, 4);
    let given_up = |report: &Value| {
        let vnodes = report["vnodes"].as_array().into_iter().flatten();
        vnodes.filter(|vnode| vnode["state"] == "given up").count() > 3
    };
    let (shown, report) = run_shadow(cluster.node(1), "clerk-trap-all", given_up);
    assert!(shown.contains("this make fails"), "{shown}");
    assert!(count(&report["total"], "traps") >= 12, "{report}");
    assert_eq!(report["total"]["compared"], 0);
    let vnodes = cluster.node(1).json("/v1/vnodes");
    for vnode in vnodes["vnodes"]
        .as_array()
        .expect("the JSON field is an array")
    {
        assert_eq!(
            vnode["traps"], 0,
            "the serving guest must not trap: {vnode}"
        );
    }
    assert_total(&cluster, load_clients);
}

#[test]
fn a_candidate_version_that_hangs_on_mirrored_traffic_is_abandoned_without_affecting_clients() {
    let cluster = cluster(1, MEMORY);
    let load_clients = load_clients(&cluster, 2);
    let node = cluster.node(1);
    let over = AtomicBool::new(false);
    let report = std::thread::scope(|scope| {
        let asked = scope.spawn(|| {
            let mut client = node.client();
            while !over.load(Ordering::Relaxed) {
                for n in 0..50 {
                    assert_eq!(client.run(&format!("BALANCE bad{n}")), Reply::Int(0));
                }
            }
        });
        let (_, report) = run_shadow(node, "clerk-loop", |report| {
            let vnodes = report["vnodes"].as_array().into_iter().flatten();
            vnodes.filter(|vnode| vnode["state"] == "given up").count() > 3
        });
        over.store(true, Ordering::Relaxed);
        asked.join().expect("the client got only correct replies");
        report
    });
    assert!(count(&report["total"], "overruns") >= 12, "{report}");
    assert_total(&cluster, load_clients);
}

#[test]
fn a_slower_guest_version_is_still_compared_with_the_serving_version_on_live_commands() {
    let cluster = cluster(1, MEMORY);
    let load_clients = load_clients(&cluster, 4);
    let (_, report) = run_shadow(cluster.node(1), "clerk-slower", |report| {
        compared(report) > 200
    });
    assert_eq!(report["total"]["differ"], 0, "{report}");
    assert_total(&cluster, load_clients);
}

#[test]
fn a_guest_version_in_a_shadow_run_returns_the_same_causal_contexts_as_the_serving_version() {
    let cluster = cluster(1, &[]);
    let node = cluster.node(1);
    let path = "/v1/services/kv/shadow";
    let file = guest("kv");
    std::thread::scope(|scope| {
        let words = [
            "guest",
            "shadow",
            &file,
            "--service",
            "kv",
            "--share",
            "100",
            "--for",
            "1h",
        ];
        let shown = scope.spawn(move || text(&node.cli(&words)));
        let mut client = node.client();
        let mut n = 0;
        eventually("each command to be compared", || {
            for _ in 0..20 {
                n += 1;
                let key = format!("k{}", n % 40);
                client.run(&format!("SET {key} a{n}"));
                client.run(&format!("VPUT {key} b{n} \"\""));
                client.run(&format!("VGET {key}"));
                client.run(&format!("DELETE {key}"));
                client.run(&format!("DELETE {key}"));
            }
            let (status, body) = node.get(path);
            let report: Value = serde_json::from_str(&body).expect("the text is valid JSON");
            let rows = report["commands"].as_array().into_iter().flatten();
            let seen = rows.filter(|row| count(row, "compared") > 50).count();
            (status == 200 && seen >= 4).then_some(())
        });
        node.cli(&["guest", "shadow", "--stop", "--service", "kv"]);
        assert_eq!(node.json(path)["total"]["differ"], 0, "{}", node.json(path));
        shown.join().expect("the CLI thread does not panic");
    });
}

#[test]
fn shadow_run_rejects_invalid_requests_and_ends_on_timeout_or_when_a_rollout_starts() {
    let cluster = cluster(1, MEMORY);
    let node = cluster.node(1);
    let two = guest("clerk-two");
    node.refuses(
        &["guest", "shadow", "--service", "clerk"],
        &["no shadow version of clerk has been run"],
    );
    let hostile = guest("hostile");
    let words = ["guest", "shadow", &hostile, "--service", "clerk"];
    node.refuses(&words, &["hostile"]);
    let words = ["guest", "shadow", &two, "--partitions", "64"];
    node.refuses(&words, &["there is no partition"]);
    // No client sends commands during this run.
    let words = [
        "guest",
        "shadow",
        &two,
        "--partitions",
        "3,7",
        "--for",
        "100ms",
    ];
    node.refuses(&words, &["no command was compared"]);
    let ended = report(node);
    assert_eq!(ended["why"], "the requested duration has elapsed");
    assert_eq!(ended["partitions"], serde_json::json!([3, 7]));
    std::thread::scope(|scope| {
        let words = ["guest", "shadow", &two, "--for", "1h"];
        let first = scope.spawn(move || node.cli(&words));
        eventually("the first shadow run to start", || {
            (report(node)["state"] == "running").then_some(())
        });
        node.refuses(
            &["guest", "shadow", &two],
            &["version 2.0.0 is already running as a shadow"],
        );
        node.must(&["guest", "upgrade", &two, "--soak", "1h"]);
        first.join().expect("the CLI thread does not panic");
    });
    assert_eq!(report(node)["why"], "a rollout has begun");
    node.refuses(
        &["guest", "shadow", &two],
        &["a rollout to version 2.0.0 is under way"],
    );
    node.must(&["guest", "rollback"]);
}

#[test]
fn canaries_report_no_differences_if_the_new_version_behaves_like_the_old_one() {
    let cluster = cluster(3, MEMORY);
    let load_clients = load_clients(&cluster, 4);
    let node = cluster.node(1);
    node.must(&["guest", "upgrade", &guest("clerk-two"), "--soak", "1h"]);
    eventually("the canaries to be compared", || {
        let rollout = rollout(node);
        assert_ne!(rollout["state"], "rolled-back", "{rollout}");
        // Wait for more comparisons than the three canary vnodes can make in one second, to show
        // that the count accumulates over time.
        (rollout["gate"]["compared"]["compared"].as_u64()? > 200).then_some(())
    });
    assert_eq!(rollout(node)["gate"]["compared"]["differ"], 0);
    node.must(&["guest", "rollback"]);
    await_version(cluster.nodes(), "1.0.0");
    assert_total(&cluster, load_clients);
}

#[test]
fn rollout_completes_despite_differing_replies_if_the_operator_declared_them_as_expected() {
    let cluster = cluster(3, MEMORY);
    let node = cluster.node(1);
    let wrong = guest("clerk-wrong");
    let expecting = |what: &str| {
        let option = format!("--expect-divergence={what}");
        node.cli(&[
            "guest",
            "upgrade",
            &wrong,
            "--soak",
            "1h",
            "--unguarded",
            &option,
        ])
    };
    let refused = text(&expecting("BALANCE,NONE"));
    assert!(refused.contains("no command \"NONE\""), "{refused}");
    let begun = expecting("balance");
    assert!(begun.status.success(), "{}", text(&begun));
    let expected = rollout(node)["expected_divergence"].clone();
    assert_eq!(expected, serde_json::json!(["BALANCE"]));
    let mut client = node.client();
    let mut n = 0;
    eventually("the canaries to differ", || {
        for _ in 0..50 {
            n += 1;
            client.run(&format!("BALANCE k{n}7"));
        }
        let rollout = rollout(node);
        assert_ne!(rollout["state"], "rolled-back", "{rollout}");
        (rollout["gate"]["compared"]["differ"].as_u64()? > 20).then_some(())
    });
    while rollout(node)["stage"] != "done" {
        eventually("all nodes to report the current stage as reached", || {
            (rollout(node)["waits_for"] == serde_json::json!([])).then_some(())
        });
        node.must(&["guest", "advance"]);
    }
    done(node);
    await_version(cluster.nodes(), "2.0.0");
    assert_eq!(client.run("BALANCE k7"), Reply::Int(1));
}
