//! The alert rules and the Grafana dashboard in `host/deploy/monitoring`.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use tests::{Cluster, arg, eventually, finish, run, text, tool};

use super::items;
use crate::strong::{await_in_sync, deploy, retry};

/// The folder with the alert rules and the Grafana dashboard. The path is relative to the package's
/// folder, where Cargo runs tests.
const FOLDER: &str = "../host/deploy/monitoring";

fn read(name: &str) -> String {
    fs::read_to_string(format!("{FOLDER}/{name}")).expect(name)
}

fn promtool(args: &[&str]) {
    if let Some(mut promtool) = tool("promtool") {
        let output = finish(promtool.args(args));
        assert!(output.status.success(), "{}", text(&output));
    }
}

fn metric_names(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let names = words.filter(|word| word.starts_with("vnode_") || word.starts_with("process_"));
    names.map(str::to_owned).collect()
}

#[test]
fn every_alert_has_a_unit_test_that_passes() {
    let (rules, tests) = (read("alerts.yml"), read("alerts_test.yml"));
    for name in rules
        .lines()
        .filter_map(|line| line.split("- alert: ").nth(1))
    {
        assert!(tests.contains(&format!("alertname: {name}\n")), "{name}");
    }
    promtool(&["test", "rules", &format!("{FOLDER}/alerts_test.yml")]);
}

#[test]
fn the_queries_of_the_grafana_dashboard_are_valid() {
    let dashboard: Value = serde_json::from_str(&read("grafana.json")).unwrap();
    let panels = items(&dashboard["panels"]).iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array());
    let rules = targets.flatten().enumerate().map(|(nth, target)| {
        let query = target["expr"].as_str().unwrap();
        json!({"record": format!("query{nth}"), "expr": query.replace("$__rate_interval", "1m")})
    });
    let rules: Vec<_> = rules.collect();
    assert!(!rules.is_empty());
    let file = tempfile::NamedTempFile::new().unwrap();
    let groups = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    fs::write(file.path(), groups.to_string()).unwrap();
    promtool(&["check", "rules", arg(&file.path())]);
}

#[test]
fn a_node_exports_every_metric_used_by_the_alerts_and_the_grafana_dashboard() {
    // Some metrics are exported only if the node has a peer, a disk, TLS, a strong service or a
    // timer.
    let certificates = tempfile::tempdir().unwrap();
    let certificates = certificates.path();
    assert!(run(&["tls", "dev", arg(&certificates)]).status.success());
    let cluster = Cluster::of(2, &["--ring-size", "8", "--tls-dir", arg(&certificates)]);
    cluster.seated();
    let node = cluster.node(1);
    deploy(node, "courier", &["--consistency", "strong"]);
    await_in_sync(&cluster);
    for key in 0..20 {
        retry(node, &format!("TIMER {key} a 3600000 0 NOTE {key} never"));
    }

    let named = metric_names(&(read("alerts.yml") + &read("grafana.json")));
    assert!(named.len() > 30, "{named:?}");
    let exported = eventually("the first probe of the peer", || {
        let (_, text) = node.get("/metrics");
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        let names = metric_names(&samples.collect::<Vec<_>>().join("\n"));
        let late = ["vnode_peer_rtt_seconds", "vnode_dead_letters"];
        late.iter()
            .all(|name| names.contains(*name))
            .then_some(names)
    });
    let missing: Vec<_> = named.difference(&exported).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
