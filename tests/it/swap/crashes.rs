//! Nodes crash, as with `kill -9`, during a rollout. The rollout continues or is rolled back, and a
//! restarted node runs the version that the cluster chose.

use tests::resp::Reply;
use tests::{Cluster, eventually};

use super::schemas::all_store;
use super::{
    LoadClient, NO_LATENCY_GATES, assert_total, await_version, cluster, done, guest, rollout,
    upgrade_to_second_version,
};

const FLAGS: &[&str] = &["--sync", "always"];

#[test]
fn a_rollout_continues_when_the_raft_leader_dies() {
    let mut cluster = cluster(3, FLAGS);
    let claimant = cluster.claimant();
    let other = claimant % 3 + 1;
    let node = cluster.node(other);
    node.must(&["guest", "upgrade", &guest("clerk-two"), "--soak", "1s"]);
    eventually("the rollout to reach the canary stage", || {
        (rollout(node)["stage"] == "canary").then_some(())
    });
    cluster.kill(claimant);
    let node = cluster.node(other);
    done(node);
    cluster.restart(claimant);
    cluster.agree();
    await_version(cluster.nodes(), "2.0.0");
}

#[test]
fn a_node_that_missed_a_rollout_serves_only_the_new_version() {
    let mut cluster = cluster(3, FLAGS);
    let mut client = cluster.node(1).client();
    for n in 0..200 {
        assert_eq!(client.run(&format!("ADD k{n} 1")), Reply::Int(1));
    }
    cluster.kill(3);
    eventually("the other nodes to see the killed node as down", || {
        let view = cluster.node(1).json("/v1/cluster");
        (tests::up(&view).len() == 2).then_some(())
    });
    let shown = upgrade_to_second_version(cluster.node(1));
    assert!(shown.contains("without node3@test"), "{shown}");
    cluster.restart(3);
    // Even the restarted node's first successful reply must come from the new version.
    let who = eventually("the restarted node to answer without an error", || {
        let reply = cluster.node(3).client().run("WHO k1");
        (!matches!(reply, Reply::Error(_))).then_some(reply)
    });
    assert_eq!(who, "2.0.0".into());
    cluster.agree();
    await_version(cluster.nodes(), "2.0.0");
    for n in 0..200 {
        assert_eq!(client.run(&format!("ADD k{n} 1")), Reply::Int(2));
    }
}

#[test]
fn other_nodes_keep_serving_when_a_node_dies_during_a_rollout() {
    let mut cluster = cluster(3, FLAGS);
    let claimant = cluster.claimant();
    let (victim, node) = match claimant {
        1 => (2, 3),
        2 => (1, 3),
        _ => (1, 2),
    };
    cluster
        .node(node)
        .must(&["guest", "upgrade", &guest("clerk-two"), "--soak", "1s"]);
    eventually("the rollout to reach the canary stage", || {
        (rollout(cluster.node(node))["stage"] == "canary").then_some(())
    });
    cluster.kill(victim);
    eventually("the other nodes to see the killed node as down", || {
        let view = cluster.node(node).json("/v1/cluster");
        (tests::up(&view).len() == 2).then_some(())
    });
    let load_client = LoadClient::at(cluster.node(node).resp, "late".into());
    done(cluster.node(node));
    load_client.await_progress(100);
    cluster.restart(victim);
    cluster.agree();
    await_version(cluster.nodes(), "2.0.0");
    assert_total(&cluster, vec![load_client]);
}

/// Starts three nodes, creates accounts, and arms the failpoint `place` on one node, the victim.
/// The victim is the claimant (which drives rollouts) if `driver` is true, and another node
/// otherwise.
///
/// Returns the cluster, the victim's node number and the number of one other node.
fn cluster_with_failpoint(place: &str, passes: usize, driver: bool) -> (Cluster, usize, usize) {
    let one = guest("clerk");
    let flags = [
        &["--vnode", &one, "--ring-size", "8"],
        NO_LATENCY_GATES,
        FLAGS,
    ]
    .concat();
    let cluster = Cluster::faulty(3, &flags);
    for number in 2..=3 {
        cluster.join(number);
    }
    cluster.commit();
    cluster.seated();
    let mut client = cluster.node(1).client();
    for n in 0..100 {
        assert_eq!(client.run(&format!("ADD k{n} 1")), Reply::Int(1));
    }
    let claimant = cluster.claimant();
    let victim = if driver { claimant } else { claimant % 3 + 1 };
    let other = victim % 3 + 1;
    cluster.end_at(victim, place, passes);
    (cluster, victim, other)
}

/// Waits until the victim has crashed, and restarts it.
fn restart_after_crash(cluster: &mut Cluster, victim: usize, place: &str) {
    eventually(&format!("the node to crash at {place}"), || {
        cluster.node_mut(victim).has_ended().then_some(())
    });
    cluster.restart(victim);
}

/// Crashes a node at a failpoint of a rollout. Asserts that the rollout completes, that all vnodes
/// run the new version, and that no data is lost.
fn crash_at(place: &str, passes: usize, driver: bool) {
    assert_rollout_completes(
        cluster_with_failpoint(place, passes, driver),
        place,
        "clerk-two",
    );
}

fn assert_rollout_completes(
    (mut cluster, victim, other): (Cluster, usize, usize),
    place: &str,
    variant: &str,
) {
    let words = ["guest", "upgrade", &guest(variant), "--soak", "300ms"];
    cluster.node(other).must(&words);
    restart_after_crash(&mut cluster, victim, place);
    eventually(&format!("the rollout to be done after {place}"), || {
        (rollout(cluster.node(other))["state"] == "done").then_some(())
    });
    cluster.agree();
    await_version(cluster.nodes(), "2.0.0");
    for node in cluster.nodes() {
        assert_eq!(node.client().run("TOTAL"), Reply::Int(100), "{place}");
    }
}

#[test]
fn rollout_survives_a_crash_after_a_node_fetches_the_new_version() {
    crash_at("version-fetched", 0, false);
    crash_at("version-here", 0, false);
}

#[test]
fn rollout_survives_a_crash_during_the_dry_run_of_a_schema_migration() {
    let place = "migration-tried";
    assert_rollout_completes(
        cluster_with_failpoint(place, 1, false),
        place,
        "clerk-migrates",
    );
}

#[test]
fn rollout_survives_a_crash_while_stored_values_are_migrated() {
    let place = "migration-half";
    let (mut cluster, victim, other) = cluster_with_failpoint(place, 2, false);
    let words = ["guest", "upgrade", &guest("clerk-migrates"), "--soak", "0s"];
    cluster.node(other).must(&words);
    done(cluster.node(other));
    cluster.node(other).must(&["guest", "finalize"]);
    restart_after_crash(&mut cluster, victim, place);
    cluster.agree();
    for n in 0..100 {
        all_store(&cluster, &format!("k{n}"), "n=1");
    }
    await_version(cluster.nodes(), "2.0.0");
    for node in cluster.nodes() {
        assert_eq!(node.client().run("TOTAL"), Reply::Int(100));
    }
}

#[test]
fn rollback_survives_a_crash_while_vnodes_switch_to_the_old_version() {
    let place = "swap-back";
    let (mut cluster, victim, other) = cluster_with_failpoint(place, 1, false);
    let words = ["guest", "upgrade", &guest("clerk-two"), "--soak", "0s"];
    cluster.node(other).must(&words);
    done(cluster.node(other));
    cluster.node(other).must(&["guest", "rollback"]);
    restart_after_crash(&mut cluster, victim, place);
    cluster.agree();
    await_version(cluster.nodes(), "1.0.0");
    for node in cluster.nodes() {
        assert_eq!(node.client().run("TOTAL"), Reply::Int(100));
    }
}

#[test]
fn rollout_survives_a_crash_before_during_and_after_a_vnode_swap() {
    crash_at("swap-next", 0, false);
    crash_at("swap-held", 1, false);
    crash_at("swapped", 0, false);
}

#[test]
fn rollout_survives_a_node_crash_between_switching_versions_and_reporting_the_switch() {
    crash_at("swap-done", 1, false);
}

#[test]
fn rollout_survives_a_raft_leader_crash_just_before_or_after_a_stage_change() {
    crash_at("rollout-distributed", 0, true);
    crash_at("rollout-advances", 1, true);
    crash_at("rollout-advanced", 0, true);
}
