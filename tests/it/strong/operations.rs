//! Traces, metrics, rollouts and `host check` for strong services.

use tests::resp::Reply;
use tests::{arg, eventually, text};

use super::{Load, in_memory, vaults_with};

#[test]
fn traces_and_metrics_show_the_in_sync_sets() {
    let mut cluster = vaults_with(3, &in_memory());
    let trace = format!(
        "{:?}",
        cluster.node(1).client().run("VNODE.TRACE STORE v 1")
    );
    for node in cluster.nodes() {
        let name = format!("{:?}", Reply::from(node.name.as_str()));
        assert!(trace.contains(&name), "{trace}");
    }
    let ranges = |node: &tests::Node, state: &str| {
        node.metric(&format!(
            r#"vnode_strong_ranges_{state}{{service="vault"}}"#
        ))
    };
    assert_eq!(ranges(cluster.node(1), "degraded"), Some(0.0));
    cluster.kill(3);
    eventually("every range to serve with two copies", || {
        let states = ["degraded", "unavailable"].map(|state| ranges(cluster.node(1), state));
        (states == [Some(16.0), Some(0.0)]).then_some(())
    });
}

#[test]
fn no_command_fails_while_a_rollout_compares_two_versions_of_a_strong_service() {
    let cluster = vaults_with(3, &in_memory());
    let file = cluster.folder().join("vault.wasm");
    let first = std::fs::read(tests::guest("vault")).unwrap();
    std::fs::write(&file, [&first[..], b"\0\x05\x04demo"].concat()).unwrap();
    let load = Load::start(cluster.nodes(), true);
    cluster
        .node(1)
        .must(&["guest", "upgrade", arg(&file), "--soak", "200ms", "--wait"]);
    load.require_no_failure();
}

#[test]
fn host_check_warns_about_lost_updates_only_in_a_causal_guest() {
    let check = |guest| text(&tests::run(&["check", arg(&tests::guest(guest))]));
    let (causal, strong) = (check("vault"), check("wallet"));
    assert!(
        causal.contains("warn  MOVE, STORE: read-modify-write"),
        "{causal}"
    );
    assert!(
        strong.contains(" 0 failed") && !strong.contains("warn"),
        "{strong}"
    );
}

#[test]
fn check_subcommand_warns_if_a_command_accesses_a_key_with_a_different_hash_tag() {
    let said = text(&tests::run(&["check", arg(&tests::guest("vault-stray"))]));
    assert!(said.contains("MOVE: the command uses a key"), "{said}");
}
