//! Clusters of the last released host and this one. `make upgrade-test` runs the ignored tests.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use tests::resp::Reply;
use tests::{Cluster, Node, arg, eventually, finish, host, root, text};

use super::healing::judge;
use super::sessions::{Run, kept};

const RELEASED_VERSION: &str = "0.1.0";
const FLAGS: &[&str] = &["--ring-size", "16"];
/// Operations that must be acknowledged at each stage.
const OPERATIONS: usize = 300;

static RELEASED: LazyLock<PathBuf> = LazyLock::new(|| {
    let mut script = Command::new(root().join("tests/upgrade/released-host.sh"));
    let output = script.stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "cannot build the released host");
    text(&output).trim().into()
});

fn current_version() -> String {
    let printed = text(&tests::run(&["--version"]));
    printed.trim().strip_prefix("host ").unwrap().to_owned()
}

fn released_cluster(count: usize) -> Cluster {
    let mut cluster = Cluster::apart(0, FLAGS);
    cluster.use_program(&RELEASED);
    cluster.add(&[]);
    for _ in 1..count {
        let number = cluster.add(&[]);
        cluster.join(number);
    }
    cluster.commit();
    cluster.seated();
    cluster
}

fn stop(cluster: &mut Cluster, number: usize) {
    cluster.node(number).ask_to_end();
    eventually("the node to stop", || {
        cluster.node_mut(number).has_ended().then_some(())
    });
}

/// Restarts a stopped node, and checks that the cluster is in one piece and commits changes.
fn start(cluster: &mut Cluster, number: usize, program: &Path) {
    cluster.use_program(program);
    cluster.restart(number);
    let node = cluster.node(number);
    eventually("readiness", || (node.get("/readyz").0 == 200).then_some(()));
    let limit = (number + 1).to_string();
    eventually("a change to be committed", || {
        node.cli(&["transfers", "limit", &limit])
            .status
            .success()
            .then_some(())
    });
    cluster.agree();
}

fn level(node: &Node) -> u64 {
    // The released host reports none.
    node.json("/v1/cluster")["feature_level"]
        .as_u64()
        .unwrap_or(1)
}

fn await_level_2(cluster: &Cluster) {
    eventually("feature level 2", || {
        cluster.nodes().all(|node| level(node) == 2).then_some(())
    });
}

fn await_status_line(node: &Node, line: &str) {
    eventually(line, || {
        let status = node.must(&["cluster", "status"]);
        status.lines().any(|shown| shown == line).then_some(())
    });
}

/// Runs a released host that must refuse to start, and returns what it prints.
fn refusal_of_released(name: &str, data: &Path, flags: &[&str]) -> String {
    let mut command = Command::new(&*RELEASED);
    command.args([
        "--vnode",
        "kv",
        "--port",
        "0",
        "--name",
        name,
        "--data",
        arg(&data),
    ]);
    let output = finish(command.args(flags));
    assert!(!output.status.success(), "{}", text(&output));
    text(&output)
}

#[test]
fn a_new_cluster_shows_its_host_version_and_the_latest_level() {
    let cluster = Cluster::of(2, FLAGS);
    await_level_2(&cluster);
    for node in cluster.nodes() {
        await_status_line(
            node,
            &format!("Host version {}: all members", current_version()),
        );
        await_status_line(node, "Feature level 2");
        let identity = std::fs::read_to_string(node.data.join("node.toml")).unwrap();
        assert!(identity.contains("format = 2"), "{identity}");
    }
}

#[test]
#[ignore = "needs the released host: make upgrade-test"]
fn three_nodes_are_upgraded_one_by_one_under_load() {
    let mut cluster = released_cluster(3);
    let id = cluster.node(1).json("/v1/cluster")["cluster"].clone();
    let run = Run::new(cluster.nodes().map(|node| node.resp).collect(), kept(), 1);
    let history = run.meanwhile(2, "rolling upgrade".into(), || {
        let (old, new) = (&*RELEASED, &host());
        // Node 1 is also downgraded once, which is allowed until the last node is upgraded.
        for (number, program) in [(1, new), (2, new), (1, old), (1, new), (3, new)] {
            run.go_on(OPERATIONS);
            if number == 3 {
                let line = format!("Host version {RELEASED_VERSION}: node3@test");
                await_status_line(cluster.node(2), &line);
            }
            stop(&mut cluster, number);
            run.go_on(OPERATIONS);
            for other in (1..=3).filter(|other| *other != number) {
                assert_eq!(level(cluster.node(other)), 1);
            }
            start(&mut cluster, number, program);
        }
        await_level_2(&cluster);
        run.go_on(OPERATIONS);
    });
    judge(&cluster, &history);
    assert_eq!(cluster.node(1).json("/v1/cluster")["cluster"], id);

    let mut client = cluster.node(1).client();
    eventually("expiry to be available", || {
        (client.run("SET expiring v EX 100") == Reply::ok()).then_some(())
    });

    let join = ["--join", &cluster.node(1).peer.to_string()];
    let said = refusal_of_released("old@test", &cluster.folder().join("old"), &join);
    assert!(said.contains("requires feature level 2"), "{said}");
    stop(&mut cluster, 3);
    let said = refusal_of_released("node3@test", &cluster.node(3).data, &[]);
    assert!(said.contains("start the newer program"), "{said}");
    start(&mut cluster, 3, &host());
    assert_eq!(level(cluster.node(3)), 2);
}

#[test]
#[ignore = "needs the released host: make upgrade-test"]
fn nodes_of_both_versions_join_a_mixed_cluster_under_load() {
    let mut cluster = released_cluster(2);
    let run = Run::new(cluster.nodes().map(|node| node.resp).collect(), kept(), 2);
    let history = run.meanwhile(1, "mixed joins".into(), || {
        // Each joins through a member of the other version.
        for (program, contact) in [(&host(), 1), (&*RELEASED, 3)] {
            run.go_on(OPERATIONS);
            cluster.use_program(program);
            let address = cluster.node(contact).peer.to_string();
            cluster.add(&["--join", &address]);
            cluster.agree();
            cluster.commit();
        }
        run.go_on(OPERATIONS);
    });
    judge(&cluster, &history);
    assert_eq!(level(cluster.node(3)), 1);

    // The released host could not read a deadline, so the newer kv must not store one yet.
    let mut client = cluster.node(3).client();
    let replies = Vec::from_iter((0..50).map(|n| client.run(&format!("SET e{n} v EX 100"))));
    assert!(
        replies.iter().all(|reply| reply.is_error("ERR")),
        "{replies:?}"
    );
    let refusal = "expiry and effects are available once the cluster has adopted the service, which \
                   needs host 0.1.1 on every member";
    assert!(format!("{replies:?}").contains(refusal), "{replies:?}");

    assert_scan_crosses_versions([cluster.node(1), cluster.node(3)]);
}

/// Scans with each page from the other node, which must understand the cursor of the one before.
fn assert_scan_crosses_versions(nodes: [&Node; 2]) {
    let mut clients = nodes.map(Node::client);
    let keys = Vec::from_iter((0..500).map(|n| format!("scanned:{n:03}")));
    for key in &keys {
        assert_eq!(clients[0].run(&format!("SET {key} v")), Reply::ok());
    }
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    for page in 0..10_000 {
        let reply = clients[page % 2].run(&format!("SCAN {cursor} MATCH scanned:*"));
        let reply = reply.items();
        found.extend(reply[1].clone().items().iter().map(Reply::text));
        cursor = reply[0].text();
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    assert_eq!(found, keys);
}
