//! Tests that a resize keeps the last writes to the old ring, even if no other copy has them.

use std::fs;

use tests::{Cluster, Node, eventually};

use super::{deploy, retry};

const FLAGS: &[&str] = &["--ring-size", "8", "--sync", "always"];
const VAULTS: usize = 32;

fn assert_version(node: &Node, command: &str, version: i64) {
    for vault in 0..VAULTS {
        let command = command.replace('#', &vault.to_string());
        assert_eq!(
            retry(node, &command).items()[0],
            version.into(),
            "{command}"
        );
    }
}

#[test]
fn a_resize_waits_for_a_service_whose_guest_is_missing_after_a_restart() {
    for consistency in ["strong", "causal"] {
        let mut cluster = Cluster::faulty(1, FLAGS);
        deploy(cluster.node(1), "vault", &["--consistency", consistency]);
        assert_version(cluster.node(1), "STORE v# 1", 1);
        cluster.fail_at(1, "resize-changes", usize::MAX);
        cluster.hold_resize(1, 16);
        assert_version(cluster.node(1), "STORE v# 2", 2);
        cluster.end_at(1, "resize-inherits", 0);
        cluster.stop_failing(1, "resize-reports");
        eventually("the crash", || {
            cluster.node_mut(1).has_ended().then_some(())
        });

        let (guests, aside) = (
            cluster.node(1).data.join("guests"),
            cluster.folder().join("aside"),
        );
        fs::rename(&guests, &aside).unwrap();
        cluster.stop_failing(1, "resize-changes");
        cluster.restart(1);
        let node = cluster.node(1);
        assert_eq!(retry(node, "DBSIZE"), 0.into(), "other services work");
        eventually("the status to name the obstacle", || {
            let problems = node.json("/v1/status")["problems"].to_string();
            problems
                .contains("cannot move its rows of vault")
                .then_some(())
        });
        for file in fs::read_dir(aside).unwrap().map(Result::unwrap) {
            fs::rename(file.path(), guests.join(file.file_name())).unwrap();
        }
        eventually("the service to be installed", || {
            (!retry(node, "PEEK v0").is_error("ERR")).then_some(())
        });
        assert_version(node, "PEEK v#", 2);
        cluster.await_resized(16);
    }
}

#[test]
fn a_resize_can_be_cancelled_while_a_guest_is_missing() {
    let mut cluster = Cluster::faulty(1, FLAGS);
    deploy(cluster.node(1), "vault", &["--consistency", "strong"]);
    assert_version(cluster.node(1), "STORE v# 1", 1);
    cluster.hold_resize(1, 16);
    cluster.stop(1);
    fs::remove_dir_all(cluster.node(1).data.join("guests")).unwrap();
    cluster.restart(1);
    cluster.begin_resize(8);
    cluster.await_resized(8);
    cluster.stop(1);
    cluster.restart_with(1, &["--vnode", tests::arg(&tests::guest("vault"))]);
    assert_version(cluster.node(1), "PEEK v#", 1);
}
