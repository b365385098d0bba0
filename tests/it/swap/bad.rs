//! Unguarded rollouts of bad versions: the canaries detect them, and the rollout is rolled back.

use tests::resp::{Reply, line};
use tests::{Cluster, Node, eventually};

use super::{NO_LATENCY_GATES, await_version, cluster, guest, rollout};

const MEMORY: &[&str] = &["--storage", "memory", "--rollout-commands-min", "200"];

/// Starts an unguarded rollout. Its one-hour soak time keeps it at the canary stage.
fn begin(node: &Node, variant: &str) {
    node.must(&[
        "guest",
        "upgrade",
        &guest(variant),
        "--soak",
        "1h",
        "--unguarded",
    ]);
}

/// Runs a command on keys in all partitions until the rollout is rolled back, and returns the
/// reason. Ignores the replies, because a canary may fail.
fn call_until_rollback(cluster: &Cluster, command: impl Fn(usize) -> String) -> String {
    let mut client = cluster.node(1).client();
    let mut n = 0;
    let node = cluster.node(2);
    eventually("the rollout to be rolled back", || {
        for _ in 0..50 {
            n += 1;
            client.run(&command(n));
        }
        let rollout = rollout(node);
        (rollout["state"] == "rolled-back")
            .then(|| rollout["why"].as_str().unwrap_or("").to_owned())
    })
}

fn serves_as_before(cluster: &Cluster) {
    await_version(cluster.nodes(), "1.0.0");
    for node in cluster.nodes() {
        let mut client = node.client();
        for n in 0..50 {
            assert_eq!(client.run(&format!("BALANCE bad-fresh-{n}")), Reply::Int(0));
        }
    }
}

#[test]
fn a_guest_version_that_always_traps_is_rolled_back_at_the_canary_stage() {
    let cluster = cluster(3, MEMORY);
    begin(cluster.node(1), "clerk-trap-all");
    let why = call_until_rollback(&cluster, |n| format!("ADD k{n} 1"));
    assert!(
        why.starts_with("canary:") && why.contains("trapped"),
        "{why}"
    );
    serves_as_before(&cluster);
}

#[test]
fn a_version_that_traps_on_some_keys_is_rolled_back_in_the_canary_stage() {
    let cluster = cluster(3, MEMORY);
    begin(cluster.node(1), "clerk-trap-key");
    let why = call_until_rollback(&cluster, |n| match n % 10 {
        0 => format!("ADD bad{n} 1"),
        _ => format!("ADD k{n} 1"),
    });
    assert!(why.contains("trapped"), "{why}");
    serves_as_before(&cluster);
}

#[test]
fn a_version_that_loops_forever_is_rolled_back_in_the_canary_stage() {
    let cluster = cluster(3, MEMORY);
    begin(cluster.node(1), "clerk-loop");
    let why = call_until_rollback(&cluster, |n| format!("BALANCE bad{n}"));
    assert!(why.contains("ran out of time"), "{why}");
    serves_as_before(&cluster);
}

#[test]
fn guest_version_that_rejects_valid_commands_is_rolled_back_in_the_canary_stage() {
    let cluster = cluster(3, MEMORY);
    begin(cluster.node(1), "clerk-refuse");
    let why = call_until_rollback(&cluster, |n| format!("ADD k{n} 1"));
    // The rollout may be stopped either by the higher error rate or by a reply that differs from
    // the old version's.
    let seen = [
        "commands failed in the new version",
        "answers ERR this make refuses",
    ];
    assert!(seen.iter().any(|words| why.contains(words)), "{why}");
    serves_as_before(&cluster);
}

#[test]
fn a_version_with_wrong_replies_is_rolled_back_in_the_canary_stage() {
    let cluster = cluster(3, MEMORY);
    begin(cluster.node(1), "clerk-wrong");
    let why = call_until_rollback(&cluster, |n| format!("BALANCE k{n}"));
    assert!(why.starts_with("canary:"), "{why}");
    assert!(
        why.contains("BALANCE results differed from the old version"),
        "{why}"
    );
    assert!(
        why.contains("7, the new version answers 1 and the old version answers 0)"),
        "{why}"
    );
    serves_as_before(&cluster);
}

#[test]
fn a_guest_version_that_writes_different_values_is_rolled_back_at_the_canary_stage() {
    let cluster = cluster(3, MEMORY);
    begin(cluster.node(1), "clerk-stray");
    let why = call_until_rollback(&cluster, |n| format!("ADD k{n} 1"));
    assert!(why.contains(" = 1001 and the old version "), "{why}");
    serves_as_before(&cluster);
}

#[test]
fn a_version_that_fails_to_start_on_existing_data_leaves_the_old_one_serving() {
    let cluster = cluster(3, MEMORY);
    let mut client = cluster.node(1).client();
    for n in 0..500 {
        assert_eq!(client.run(&format!("ADD k{n} 1")), Reply::Int(1));
    }
    let output = cluster
        .node(1)
        .cli(&["guest", "upgrade", &guest("clerk-trap-init"), "--wait"]);
    assert_eq!(output.status.code(), Some(1));
    let why = rollout(cluster.node(3))["why"]
        .as_str()
        .unwrap_or("")
        .to_owned();
    assert!(why.contains("cannot read what is there"), "{why}");
    for n in 0..500 {
        assert_eq!(client.run(&format!("ADD k{n} 1")), Reply::Int(2));
    }
    serves_as_before(&cluster);
}

#[test]
fn a_vnode_that_cannot_restart_the_old_version_does_not_block_a_rollback() {
    let old = guest("clerk-trap-init");
    let cluster = Cluster::apart(1, &[&["--vnode", &old], MEMORY, NO_LATENCY_GATES].concat());
    let node = cluster.node(1);
    let how = ["--force", "--all-at-once", "--soak", "0s", "--wait"];
    node.must(&[&["guest", "upgrade", &guest("clerk")][..], &how].concat());
    await_version(cluster.nodes(), "1.0.0");
    assert_eq!(node.client().run("ADD k 1"), Reply::Int(1));
    node.must(&["guest", "rollback"]);
    eventually("the vnodes without rows to be rolled back", || {
        let vnodes = node.json("/v1/vnodes");
        let vnodes = vnodes["vnodes"].as_array()?.iter();
        let stay =
            vnodes.filter(|vnode| vnode["service"] == "clerk" && vnode["version"] == "1.0.0");
        // The three vnodes that store the key cannot restart the old version, so they keep running
        // the new one. All other vnodes must roll back.
        (stay.count() <= 3).then_some(())
    });
}

#[test]
fn a_version_with_a_higher_p99_latency_is_rolled_back() {
    let flags = "--storage memory --rollout-commands-min 20 --rollout-p99-percent 100 --rollout-time-percent 1000000";
    let flags: Vec<&str> = flags.split(' ').collect();
    let cluster = cluster(3, &flags);
    begin(cluster.node(1), "clerk-slow");
    let why = call_until_rollback(&cluster, |n| format!("ADD k{n} 1"));
    assert!(why.contains("p99 command duration"), "{why}");
    serves_as_before(&cluster);
}

#[test]
fn a_slower_guest_version_is_rolled_back_at_the_canary_stage() {
    let flags = "--storage memory --rollout-commands-min 20 --rollout-p99-percent 1000000";
    let flags: Vec<&str> = flags.split(' ').collect();
    let cluster = cluster(3, &flags);
    begin(cluster.node(1), "clerk-slower");
    // Send many commands, because only a few of them reach the canaries and the gate needs hundreds
    // of timings.
    let mut client = cluster.node(1).client();
    let all: Vec<_> = (0..1000).map(|n| line(&format!("ADD k{n} 1"))).collect();
    let why = eventually("the rollout to be rolled back", || {
        client.pipeline(&all);
        let rollout = rollout(cluster.node(2));
        (rollout["state"] == "rolled-back").then(|| rollout["why"].to_string())
    });
    let why = why.trim_matches('"');
    assert!(
        why.starts_with("canary:") && why.contains("us in the old version"),
        "{why}"
    );
    serves_as_before(&cluster);
}

#[test]
fn a_version_that_uses_nearly_all_its_memory_is_rolled_back_in_the_canary_stage() {
    let cluster = cluster(3, MEMORY);
    begin(cluster.node(1), "clerk-hoard");
    let why = call_until_rollback(&cluster, |n| format!("ADD k{n} 1"));
    assert!(
        why.starts_with("canary:") && why.contains("% of the memory"),
        "{why}"
    );
    serves_as_before(&cluster);
}

#[test]
fn an_oversized_component_is_refused_and_the_error_names_the_limit() {
    let cluster = cluster(1, MEMORY);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("large.wasm");
    std::fs::File::create(&file)
        .unwrap()
        .set_len(136 << 20)
        .unwrap();
    let file = file.display().to_string();
    for what in ["upgrade", "shadow"] {
        // The error must name the limit whether the CLI first reads the node's response or sees the
        // connection close.
        let said = cluster
            .node(1)
            .cli(&["guest", what, &file, "--service", "clerk"]);
        assert_eq!(said.status.code(), Some(1));
        let text = String::from_utf8_lossy(&said.stderr);
        assert!(text.contains("component_bytes_max"), "{text}");
    }
}

#[test]
fn a_rollout_stage_reports_when_it_has_too_little_traffic() {
    let cluster = cluster(1, &["--storage", "memory"]);
    let node = cluster.node(1);
    node.must(&["guest", "upgrade", &guest("clerk-two"), "--soak", "2s"]);
    eventually("the gate to report too little traffic", || {
        let gate = rollout(node)["gate"].clone();
        (gate["state"] == "too little traffic").then_some(())
    });
    node.must(&["guest", "pause"]);
    assert_eq!(rollout(node)["state"], "paused");
    node.must(&["guest", "rollback"]);
    await_version(cluster.nodes(), "1.0.0");
    let how = ["--all-at-once", "--soak", "1s", "--wait", "--unguarded"];
    let shown = node.must(&[&["guest", "upgrade", &guest("clerk-two")][..], &how].concat());
    assert!(shown.contains("which received too few commands"), "{shown}");
    await_version(cluster.nodes(), "2.0.0");
}
