//! `host logs` and the log level.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::Child;

use serde_json::Value;
use tests::{Cluster, Node, Starter, arg, command, eventually, guest, text};

use super::{SMALL, items, total};
use crate::strong::retry;

const LOGS: &str = "/v1/services/hostile/logs";

fn hostile() -> Node {
    let guest = guest("hostile");
    Starter::new(&[&["--vnode", arg(&guest)], SMALL].concat()).start()
}

/// A `host logs --follow` process, killed on drop.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn logs_follow_shows_each_line_of_every_node_once_across_a_restart() {
    let guest = guest("hostile");
    let mut cluster = Cluster::of(2, &["--vnode", arg(&guest), "--ring-size", "8"]);
    let output = cluster.folder().join("followed");
    let endpoint = format!("http://{}", cluster.node(1).http);
    let mut follow = command();
    follow.args(["-e", &endpoint, "--format", "json"]);
    follow.args(["logs", "hostile", "--follow", "--limit", "1000"]);
    let _follower = Follower(
        follow
            .stdout(File::create(&output).unwrap())
            .spawn()
            .unwrap(),
    );

    // The entries that node2 logged before its restart.
    let mut lost = Vec::new();
    for restarts in [true, false] {
        for key in 0..20 {
            retry(cluster.node(1), &format!("HOSTILE.PRINT {key}"));
        }
        let mut body = eventually("both nodes to answer", || {
            let body = cluster.node(1).json(&format!("{LOGS}?limit=1000"));
            items(&body["silent"]).is_empty().then_some(body)
        });
        let mut logged = std::mem::take(body["entries"].as_array_mut().unwrap());
        let nodes = logged.iter().map(|one| one["node"].as_str().unwrap());
        assert_eq!(nodes.collect::<BTreeSet<_>>().len(), 2, "{logged:?}");
        logged.append(&mut lost);
        let lines = eventually("`logs --follow` to print all entries", || {
            let text = std::fs::read_to_string(&output).unwrap();
            (text.matches('\n').count() >= logged.len()).then_some(text)
        });
        let followed = lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap());
        let mut followed: Vec<Value> = followed.collect();
        followed.sort_by_key(Value::to_string);
        logged.sort_by_key(Value::to_string);
        assert_eq!(followed, logged);

        if restarts {
            logged.retain(|one| one["node"] == "node2@test");
            lost = logged;
            cluster.stop(2);
            let partial = cluster.node(1).must(&["logs", "hostile"]);
            for words in ["node2@test did not respond", "INFO  first", "WARN  third"] {
                assert!(partial.contains(words), "{partial}");
            }
            cluster.restart(2);
            cluster.agree();
            cluster.node(1).must(&["cluster", "wait"]);
        }
    }
}

#[test]
fn a_guest_trap_is_logged_with_its_message_and_counted() {
    let node = hostile();
    assert!(node.client().run("PANIC k").is_error("GUESTTRAP"));
    let body = node.json(&format!("{LOGS}?limit=1"));
    let [trap] = items(&body["entries"]) else {
        panic!("{body}");
    };
    assert!(
        trap["kind"] == "trap" && trap["partition"].is_u64(),
        "{trap}"
    );
    assert!(
        trap["message"].as_str().unwrap().contains("panicked"),
        "{trap}"
    );
    assert!(node.must(&["logs", "hostile"]).contains(" TRAP "));
    assert!(total(&node, "vnode_guest_traps_total", r#"reason="trap""#) > 0.0);
    node.client().run("SET k v");
    assert!(total(&node, "vnode_guest_restarts_total", "hostile") > 0.0);
}

#[test]
fn the_log_buffer_stays_bounded_when_a_guest_floods_it_and_reports_the_dropped_lines() {
    let node = hostile();
    let start = node.json(LOGS)["next"].as_str().unwrap().to_owned();
    for _ in 0..4 {
        node.client().run("LOGFLOOD k");
    }
    let body = node.json(&format!("{LOGS}?limit=1000&after={start}"));
    let kept = items(&body["entries"]).len() as u64;
    // Each `LOGFLOOD` command logs at least 65 lines: 64 lines of 4 KiB, and a notice that further
    // lines were dropped. It logs more if the host runs it again.
    assert!(kept + body["missed"].as_u64().unwrap() >= 4 * 65);
    assert!((100..140).contains(&kept), "{kept}");

    assert_eq!(node.get(&format!("{LOGS}?after=x")).0, 400);
    node.refuses(&["logs", "nothing"], &["nothing"]);
    node.refuses(&["logs", "../status?"], &["not the name of a service"]);
}

#[test]
fn the_log_level_changes_while_the_node_runs() {
    let flags = [&["--vnode", "counter", "--log", "warn"], SMALL].concat();
    let node = Starter::new(&flags).start();
    let refuse_a_command = |node: &Node| {
        assert!(node.client().run("INCRBY k x").is_error("ERR"));
    };
    refuse_a_command(&node);
    assert_eq!(node.must(&["node", "log-level"]), "warn\n");
    let changed = node.must(&["node", "log-level", "warning,guest=debug"]);
    assert_eq!(changed, "warn,guest=debug (warn after a restart)\n");

    let refused = node.cli(&["node", "log-level", "dbeug"]);
    assert!(!refused.status.success() && text(&refused).contains("is not a valid log filter"));
    assert_eq!(node.json("/v1/log-level")["level"], "warn,guest=debug");
    refuse_a_command(&node);
    let answer = node.request("PUT", "/v1/log-level", Some(r#"{"level": "warn"}"#));
    assert_eq!(answer.status, 200, "{}", answer.body);
    refuse_a_command(&node);
    let printed = node.terminate().printed;
    assert_eq!(printed.matches("refused: ").count(), 1, "{printed}");
}
