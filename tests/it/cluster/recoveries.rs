//! Tests `host recover`, which lets one node continue without a Raft majority. Also tests its
//! effect on the other nodes and their rows.

use tests::{Cluster, arg, eventually, run, text};

use super::{
    DISK, get_everywhere, retry_until_ok, seen_unreachable, set_and_get_everywhere, shares,
};

fn recover(cluster: &Cluster, number: usize) {
    let data = arg(&cluster.node(number).data);
    let recovered = run(&["recover", "--force", "--data", data]);
    assert!(recovered.status.success(), "{}", text(&recovered));
}

#[test]
fn host_recover_lets_one_node_continue_after_the_others_are_permanently_lost() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 60);
    let data = cluster.node(1).data.clone();
    let running = run(&["recover", "--force", "--data", arg(&data)]);
    assert!(!running.status.success());
    let said = text(&running);
    assert!(said.contains("another process"), "{said}");
    for number in 1..=3 {
        cluster.kill(number);
    }
    let asked = run(&["recover", "--data", arg(&data)]);
    assert_eq!(asked.status.code(), Some(5), "{}", text(&asked));
    let shown = run(&["recover", "--yes", "--dry-run", "--data", arg(&data)]);
    assert!(shown.status.success() && text(&shown).contains("nothing was changed"));
    recover(&cluster, 1);
    cluster.restart(1);
    drop((cluster.take(2), cluster.take(3)));
    let first = cluster.node(1);
    for lost in ["node2@test", "node3@test"] {
        let removed = eventually("the recovered node to accept a change on its own", || {
            let output = first.cli(&["cluster", "force-remove", lost]);
            output.status.success().then_some(output)
        });
        assert!(text(&removed).contains(lost));
    }
    cluster.commit_on(1);
    let view = first.json("/v1/cluster");
    assert_eq!(shares(&view), [("node1@test".to_owned(), 64)]);
    // All keys are still readable, because the surviving node's 22 of the 64 partitions included a
    // replica of every key.
    get_everywhere(&cluster, "k", 60);
}

/// After a recovery, the only remaining member owns all three replicas of each key. It must fill
/// the two new replicas, because two empty replicas would satisfy a read quorum.
#[test]
fn the_only_surviving_member_fills_its_new_partitions_from_its_own_replicas() {
    let mut cluster = Cluster::of(3, DISK);
    let mut client = cluster.node(3).client();
    let is_here = |n: &usize| {
        retry_until_ok(&mut client, &format!("VNODE.WITH W 3 -- SET k{n} v"));
        let replicas = client.run(&format!("VNODE.PREFLIST k{n}")).items();
        replicas
            .into_iter()
            .any(|replica| replica.items()[1].text() == "node3@test")
    };
    let held: Vec<usize> = (0..100).filter(is_here).collect();
    assert!(held.len() > 80, "{held:?}");
    for number in 1..=3 {
        cluster.kill(number);
    }
    recover(&cluster, 3);
    cluster.restart(3);
    for lost in ["node1@test", "node2@test"] {
        cluster.node(3).must(&["cluster", "force-remove", lost]);
    }
    cluster.commit_on(3);
    let mut client = cluster.node(3).client();
    for n in held {
        assert_eq!(client.run(&format!("GET k{n}")), "v".into(), "k{n}");
    }
}

#[test]
fn running_majority_adopts_the_cluster_map_of_a_node_recovered_by_force_without_data_loss() {
    let mut cluster = Cluster::of(3, DISK);
    set_and_get_everywhere(&cluster, "k", 60);
    cluster.kill(3);
    cluster
        .node(1)
        .must(&["cluster", "location", "node1@test", "given up"]);
    recover(&cluster, 3);
    cluster.restart_elsewhere(3);
    cluster.agree();
    cluster.seated();
    assert_eq!(
        cluster.node(1).json("/v1/cluster")["staged"],
        serde_json::json!([])
    );
    get_everywhere(&cluster, "k", 60);
}

#[test]
fn peers_exit_without_losing_rows_if_a_node_recovered_by_force_missed_a_ring_resize() {
    let mut cluster = Cluster::of(3, &[DISK, &["--ring-size", "16"]].concat());
    set_and_get_everywhere(&cluster, "k", 60);
    cluster.kill(3);
    seen_unreachable(&cluster, 3, &[1, 2]);
    let first = cluster.node(1);
    first.must(&["cluster", "resize", "32"]);
    first.must(&["cluster", "plan"]);
    first.must(&["cluster", "commit"]);
    first.must(&["cluster", "down", "node3@test"]);
    eventually("the resized ring to take effect", || {
        let mut nodes = cluster.alive();
        nodes
            .all(|node| node.json("/v1/ring")["size"] == 32)
            .then_some(())
    });
    recover(&cluster, 3);
    cluster.restart(3);
    for number in [1, 2] {
        eventually("the node to exit", || {
            cluster.node_mut(number).has_ended().then_some(())
        });
    }
    // Run the recovery on node 1, as the log messages of the stopped nodes advise.
    recover(&cluster, 1);
    cluster.restart(1);
    eventually("node3 to adopt the resized ring", || {
        (cluster.node(3).json("/v1/ring")["size"] == 32).then_some(())
    });
    cluster.restart(2);
    cluster
        .node(1)
        .must(&["cluster", "wait", "--timeout", "50s"]);
    cluster.agree();
    get_everywhere(&cluster, "k", 60);
}
