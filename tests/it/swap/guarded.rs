//! Guarded rollouts: a bad version is rolled back before any client or stored value sees it.

use tests::resp::{Reply, line};
use tests::{Cluster, Node, eventually};

use super::{
    NO_LATENCY_GATES, assert_total, await_version, cluster, done, guest, load_clients,
    replace_at_once, rollout,
};

const MEMORY: &[&str] = &["--storage", "memory", "--ring-size", "16"];

/// The number of accounts that the test uses directly. One name in ten starts with `bad`, one in
/// ten ends with 7, and one in a hundred ends with 42.
const KEYS: usize = 200;

fn key(n: usize) -> String {
    format!("{}{n}", if n % 10 == 3 { "bad" } else { "k" })
}

/// Adds 1 to every account and reads it back. Every reply must equal `round`.
fn add_to_all(node: &Node, round: i64) {
    let mut client = node.client();
    for command in [|key| format!("ADD {key} 1"), |key| format!("BALANCE {key}")] {
        let commands: Vec<_> = (0..KEYS).map(|n| line(&command(key(n)))).collect();
        for (n, reply) in client.pipeline(&commands).into_iter().enumerate() {
            assert_eq!(reply, Reply::Int(round), "{}", command(key(n)));
        }
    }
}

/// Rolls out a bad guest variant under load, asserts that no client or row is affected, and returns
/// the reason for the rollback.
fn rollback_reason(variant: &str, flags: &[&str]) -> String {
    let cluster = cluster(3, &[MEMORY, flags].concat());
    let (load_clients, node) = (load_clients(&cluster, 1), cluster.node(1));
    let mut round = 1;
    add_to_all(node, round);
    node.must(&[
        "guest",
        "upgrade",
        &guest(variant),
        "--all-at-once",
        "--soak",
        "1h",
    ]);
    let why = eventually("the rollout to be rolled back", || {
        round += 1;
        add_to_all(cluster.node(2), round);
        let rollout = rollout(node);
        (rollout["state"] == "rolled-back").then(|| rollout["why"].to_string())
    });
    await_version(cluster.nodes(), "1.0.0");
    add_to_all(cluster.node(3), round + 1);
    let reset: Vec<_> = (0..KEYS)
        .map(|n| line(&format!("ADD {} -{}", key(n), round + 1)))
        .collect();
    assert!(
        node.client()
            .pipeline(&reset)
            .iter()
            .all(|reply| *reply == Reply::Int(0))
    );
    assert_total(&cluster, load_clients);
    why
}

fn assert_contains(why: &str, words: &str) {
    assert!(why.contains(words), "{why}");
}

#[test]
fn a_rollout_that_compares_versions_rolls_back_if_the_new_version_traps() {
    assert_contains(&rollback_reason("clerk-trap-all", &[]), "trapped");
    assert_contains(&rollback_reason("clerk-trap-key", &[]), "trapped");
}

#[test]
fn rollout_that_compares_versions_rolls_back_a_version_with_an_infinite_loop() {
    assert_contains(
        &rollback_reason("clerk-loop", &["--command-budget", "200ms"]),
        "ran out of time",
    );
}

#[test]
fn rollout_that_compares_versions_rolls_back_a_version_with_wrong_replies() {
    assert_contains(&rollback_reason("clerk-wrong", &[]), "BALANCE");
    assert_contains(&rollback_reason("clerk-refuse", &[]), "this make refuses");
}

#[test]
fn a_rollout_that_compares_versions_rolls_back_if_the_new_version_writes_wrong_values() {
    assert_contains(&rollback_reason("clerk-stray", &[]), "ADD");
}

#[test]
fn a_rollout_that_compares_versions_rolls_back_if_one_percent_of_keys_get_wrong_results() {
    assert_contains(&rollback_reason("clerk-rare", &[]), "42");
}

#[test]
fn rollout_rolls_back_a_version_that_changes_its_value_format_without_declaring_it() {
    assert_contains(&rollback_reason("clerk-silent", &[]), "#");
}

#[test]
fn rollout_that_compares_old_and_new_results_rolls_back_a_faulty_migration() {
    assert_contains(
        &rollback_reason("clerk-migrates-wrong", &[]),
        "the old version",
    );
    assert_contains(&rollback_reason("clerk-migrates-lossy", &[]), "bad");
}

#[test]
fn rollout_without_traffic_keeps_comparing_versions_after_all_vnodes_are_upgraded() {
    let cluster = cluster(1, MEMORY);
    let node = cluster.node(1);
    assert_contains(&replace_at_once(node, "clerk-stray", "0s"), "still guarded");
    add_to_all(node, 1);
    eventually("the rollout to be rolled back", || {
        (rollout(node)["state"] == "rolled-back").then_some(())
    });
    add_to_all(node, 2);
}

#[test]
fn rollout_stops_running_both_versions_once_enough_writes_have_been_compared() {
    let cluster = cluster(3, &[MEMORY, &["--rollout-commands-min", "100"]].concat());
    let node = cluster.node(1);
    replace_at_once(node, "clerk-two", "0s");
    let reads: Vec<_> = (0..KEYS).map(|n| line(&format!("BALANCE k{n}"))).collect();
    node.client().pipeline(&reads);
    eventually("the gate to wait for writes", || {
        let text = rollout(node)["gate"]["text"].to_string();
        text.contains("0 of 50 writes").then_some(())
    });
    add_to_all(node, 1);
    eventually("the guard to lift", || {
        (rollout(node)["guard"] == "lifted").then_some(())
    });
    eventually("the new version to answer", || {
        (node.client().run("WHO k1") == "2.0.0".into()).then_some(())
    });
    add_to_all(node, 2);
}

#[test]
fn rollback_with_restore_undoes_writes_by_a_newly_added_command_unless_they_were_overwritten() {
    let cluster = cluster(3, MEMORY);
    let (node, mut client) = (cluster.node(1), cluster.node(2).client());
    replace_at_once(node, "clerk-two", "0s");
    for key in ["undone", "changed", "compared"] {
        assert_eq!(client.run(&format!("ADD {key} 5")), Reply::Int(5));
    }
    for (key, doubled) in [("undone", 10), ("undone", 20), ("changed", 10), ("new", 0)] {
        assert_eq!(client.run(&format!("DOUBLE {key}")), Reply::Int(doubled));
    }
    let listed = node.must(&["guest", "rollback"]);
    assert_contains(&listed, "3 keys written by the new version");
    assert!(!listed.contains("compared\""), "{listed}");
    assert_eq!(client.run("ADD changed 1"), Reply::Int(11));
    for _ in 0..2 {
        let restored = cluster.node(3).must(&["guest", "rollback", "--restore"]);
        assert_contains(
            &restored,
            "2 keys restored so far:\n  \"new\"\n  \"undone\"",
        );
        assert_contains(&restored, "another node:\n  \"changed\"");
        assert_eq!(client.run("BALANCE undone"), Reply::Int(5));
        assert_eq!(client.run("TOTAL"), Reply::Int(5 + 11 + 5));
    }
}

#[test]
fn rollback_with_restore_undoes_the_writes_of_a_command_whose_behaviour_was_meant_to_change() {
    let cluster = cluster(1, MEMORY);
    let (node, mut client) = (cluster.node(1), cluster.node(1).client());
    assert_eq!(client.run("ADD k 1"), Reply::Int(1));
    node.must(&[
        "guest",
        "upgrade",
        &guest("clerk-stray"),
        "--soak",
        "0s",
        "--expect-divergence=ADD",
        "--wait",
    ]);
    assert_eq!(client.run("ADD k 1"), Reply::Int(2));
    assert_eq!(client.run("BALANCE k"), Reply::Int(1002));
    node.must(&["guest", "rollback", "--restore"]);
    assert_eq!(client.run("BALANCE k"), Reply::Int(1));
}

#[test]
fn guest_that_depends_on_hash_map_order_gets_a_check_warning_but_is_not_rolled_back() {
    let quirks = guest("clerk-quirks");
    let flags = ["--vnode", &quirks, "--rollout-commands-min", "100"];
    let cluster = Cluster::apart(1, &[&flags, MEMORY, NO_LATENCY_GATES].concat());
    let (node, twin) = (cluster.node(1), cluster.folder().join("twin.wasm"));
    let bytes = [std::fs::read(&quirks).unwrap(), b"\0\x05\x04demo".to_vec()];
    std::fs::write(&twin, bytes.concat()).unwrap();
    // Make the serving instances create hash maps first, so that their hash map iteration order
    // differs from that of a new instance.
    let posts: Vec<_> = (0..KEYS)
        .map(|n| line(&format!("CLERK.POST map{n}")))
        .collect();
    node.client().pipeline(&posts);
    node.must(&[
        "guest",
        "upgrade",
        tests::arg(&twin),
        "--soak",
        "0s",
        "--wait",
    ]);
    assert!(
        node.client()
            .pipeline(&posts)
            .iter()
            .all(|reply| *reply == Reply::Int(1))
    );
    add_to_all(node, 1);
    eventually("the guard to lift", || {
        done(node);
        (rollout(node)["guard"] == "lifted").then_some(())
    });
    let report = tests::text(&tests::run(&["check", &quirks]));
    assert_contains(&report, "POST looks like an HTTP request");
    assert_contains(&report, "hash map iteration order");
}
