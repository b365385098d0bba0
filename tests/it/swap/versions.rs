//! During a rollout, traces and metrics report which guest version ran each command.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tests::resp::{Client, Reply};
use tests::{Cluster, Node, eventually};

use super::{await_version, cluster, guest, rollout};

const MEMORY: &[&str] = &["--storage", "memory"];
const KEYS: usize = 60;

/// The guest version that each vnode runs, by node and partition.
type Running = BTreeMap<(String, i64), String>;

/// Starts three nodes and holds a rollout at the canary stage, so that both versions run.
fn at_the_canaries() -> (Cluster, Running) {
    let cluster = cluster(3, MEMORY);
    let node = cluster.node(1);
    node.must(&[
        "guest",
        "upgrade",
        &guest("clerk-two"),
        "--soak",
        "1h",
        "--expect-divergence=WHO",
    ]);
    eventually("the rollout to reach the canary stage", || {
        let rollout = rollout(node);
        let reached = rollout["stage"] == "canary" && rollout["waits_for"] == json!([]);
        reached.then_some(())
    });
    let running = cluster.nodes().flat_map(vnodes).collect();
    (cluster, running)
}

fn vnodes(node: &Node) -> Vec<((String, i64), String)> {
    let view = node.json("/v1/vnodes");
    let vnodes = view["vnodes"]
        .as_array()
        .expect("the JSON field is an array")
        .iter();
    let vnodes = vnodes.filter(|vnode| vnode["service"] == "clerk");
    let of = |vnode: &Value| {
        let partition = vnode["partition"]
            .as_i64()
            .expect("the JSON field is a number");
        let version = vnode["version"]
            .as_str()
            .expect("the JSON field is a string");
        ((node.name.clone(), partition), version.to_owned())
    };
    vnodes.map(of).collect()
}

/// Maps the node and partition of each trace item to its last field, the guest version.
fn reported(items: Vec<Reply>) -> Running {
    let of = |item: Reply| {
        let parts = item.items();
        let version = parts
            .last()
            .expect("a trace item ends with a version")
            .text();
        ((parts[0].text(), parts[1].int()), version)
    };
    items.into_iter().map(of).collect()
}

/// Runs a traced command, and asserts that each step names the version that its vnode runs. Returns
/// the reply and the versions.
fn traced(client: &mut Client, words: &str, running: &Running) -> (Reply, BTreeSet<String>) {
    let mut parts = client.run(&format!("VNODE.TRACE {words}")).items();
    let reported = reported(
        parts
            .pop()
            .expect("a traced reply has a result and steps")
            .items(),
    );
    check(&reported, running, words);
    (parts.remove(0), reported.into_values().collect())
}

fn check(reported: &Running, running: &Running, words: &str) {
    assert!(!reported.is_empty(), "{words}");
    for (vnode, version) in reported {
        assert_eq!(running.get(vnode), Some(version), "{words} at {vnode:?}");
    }
}

#[test]
fn a_trace_through_any_node_names_the_guest_version_of_each_vnode() {
    let (cluster, running) = at_the_canaries();
    let both = BTreeSet::from(["1.0.0".to_owned(), "2.0.0".to_owned()]);
    let mut seen = BTreeSet::new();
    for (nth, node) in (1..).zip(cluster.nodes()) {
        let mut client = node.client();
        for n in 0..KEYS {
            let (reply, versions) = traced(&mut client, &format!("ADD k{n} 1"), &running);
            assert_eq!(reply, Reply::Int(nth));
            seen.insert(versions);
            traced(&mut client, &format!("BALANCE k{n}"), &running);
            traced(&mut client, &format!("EACH k{n}"), &running);
            // With `R 1` the trace has a single step, for the replica that ran the command.
            let (who, versions) = traced(
                &mut client,
                &format!("VNODE.WITH R 1 -- WHO k{n}"),
                &running,
            );
            assert_eq!(versions, BTreeSet::from([who.text()]));
            let refused = format!("VNODE.WITH R 1 -- ADD k{n} much");
            let (refused, _) = traced(&mut client, &refused, &running);
            assert!(refused.is_error("ERR"), "{refused:?}");
            let replicas = client.run(&format!("VNODE.REPLICAS k{n} SERVICE clerk"));
            let replicas = reported(replicas.items());
            assert_eq!(replicas.len(), 3);
            check(&replicas, &running, "VNODE.REPLICAS");
        }
        let (total, versions) = traced(&mut client, "TOTAL", &running);
        assert_eq!((total, &versions), (Reply::Int(nth * KEYS as i64), &both));
    }
    assert!(
        seen.contains(&both),
        "no write reached replicas of both versions: {seen:?}"
    );
}

#[test]
fn http_and_cli_traces_name_the_guest_version() {
    let (cluster, running) = at_the_canaries();
    let node = cluster.node(3);
    for n in 0..KEYS {
        let body = json!({"args": [format!("k{n}"), "1"], "trace": true});
        let path = "/v1/services/clerk/commands/add";
        let (status, body) = node.post(path, &body.to_string());
        let body: Value = serde_json::from_str(&body).expect("the text is valid JSON");
        assert_eq!(status, 200, "{body}");
        let steps = body["replicas"]
            .as_array()
            .expect("the JSON field is an array")
            .iter();
        let reported = steps.map(|step| {
            let partition = step["partition"]
                .as_i64()
                .expect("the JSON field is a number");
            let text = |name: &str| {
                step[name]
                    .as_str()
                    .expect("the JSON field is a string")
                    .to_owned()
            };
            ((text("node"), partition), text("version"))
        });
        check(&reported.collect(), &running, "by HTTP");
    }
    let shown = node.must(&["call", "--trace", "total"]);
    for words in ["VERSION", "1.0.0", "2.0.0"] {
        assert!(shown.contains(words), "{words}: {shown}");
    }
}

/// The number of successful runs of `command` by guest version, summed over all nodes' metrics.
fn counted(cluster: &Cluster, command: &str) -> BTreeMap<String, f64> {
    let mut counted = BTreeMap::new();
    for node in cluster.nodes() {
        let (_, text) = node.get("/metrics");
        for line in text.lines().filter(|line| {
            line.starts_with("vnode_version_commands_total{service=\"clerk\"")
                && line.contains(&format!("command=\"{command}\",outcome=\"ok\""))
        }) {
            let (_, rest) = line
                .split_once("version=\"")
                .expect("the sample has a version label");
            let (version, _) = rest
                .split_once('"')
                .expect("the sample has a version label");
            let (_, count) = line.rsplit_once(' ').expect("the sample has a value");
            *counted.entry(version.to_owned()).or_default() +=
                count.parse::<f64>().expect("the text is a number");
        }
    }
    counted
}

#[test]
fn command_metrics_are_counted_separately_for_each_guest_version() {
    let cluster = cluster(3, MEMORY);
    let mut client = cluster.node(2).client();
    let add = |client: &mut Client, count: usize| {
        (0..count)
            .for_each(|n| assert!(matches!(client.run(&format!("ADD k{n} 1")), Reply::Int(_))));
    };
    add(&mut client, 10);
    let one = BTreeMap::from([("1.0.0".to_owned(), 10.0)]);
    assert_eq!(counted(&cluster, "ADD"), one);
    let words = [
        "guest",
        "upgrade",
        &guest("clerk-two"),
        "--soak",
        "0s",
        "--wait",
    ];
    cluster.node(1).must(&words);
    await_version(cluster.nodes(), "2.0.0");
    add(&mut client, 7);
    let both = [("1.0.0".to_owned(), 10.0), ("2.0.0".to_owned(), 7.0)];
    assert_eq!(counted(&cluster, "ADD"), BTreeMap::from(both));
    // Only the second version has `DOUBLE`.
    assert_eq!(client.run("DOUBLE k1"), Reply::Int(4));
    let two = BTreeMap::from([("2.0.0".to_owned(), 1.0)]);
    assert_eq!(counted(&cluster, "DOUBLE"), two);
}
