//! `host recover`: one node goes on without the majority, and what becomes of the others and their rows.

use tests::{Cluster, arg, eventually, run, text};

use super::{DISK, get_everywhere, insist, seen_unreachable, set_and_get_everywhere, shares};

fn recover(cluster: &Cluster, number: usize) {
    let data = arg(&cluster.node(number).data);
    let recovered = run(&["recover", "--force", "--data", data]);
    assert!(recovered.status.success(), "{}", text(&recovered));
}

#[test]
fn one_node_goes_on_when_the_others_are_lost_for_good() {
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
    recover(&cluster, 1);
    cluster.restart(1);
    drop((cluster.take(2), cluster.take(3)));
    let first = cluster.node(1);
    for lost in ["node2@test", "node3@test"] {
        let removed = eventually("the node to decide alone", || {
            let output = first.cli(&["cluster", "force-remove", lost]);
            output.status.success().then_some(output)
        });
        assert!(text(&removed).contains(lost));
    }
    cluster.commit_on(1);
    let view = first.json("/v1/cluster");
    assert_eq!(shares(&view), [("node1@test".to_owned(), 64)]);
    // With 22 partitions it had a replica of every key.
    get_everywhere(&cluster, "k", 60);
}

/// It owns all replicas of each key from then on, and two that are empty would be enough for a read.
#[test]
fn the_last_member_fills_what_it_takes_over_from_what_it_has() {
    let mut cluster = Cluster::of(3, DISK);
    let mut client = cluster.node(3).client();
    let is_here = |n: &usize| {
        insist(&mut client, &format!("VNODE.WITH W 3 -- SET k{n} v"));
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
fn a_majority_that_was_not_lost_follows_to_another_address_with_its_rows() {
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
fn who_has_seen_a_resize_that_the_recovery_lacks_ends_and_keeps_its_rows() {
    let mut cluster = Cluster::of(3, &[DISK, &["--ring-size", "16"]].concat());
    set_and_get_everywhere(&cluster, "k", 60);
    cluster.kill(3);
    seen_unreachable(&cluster, 3, &[1, 2]);
    let first = cluster.node(1);
    first.must(&["cluster", "resize", "32"]);
    first.must(&["cluster", "plan"]);
    first.must(&["cluster", "commit"]);
    first.must(&["cluster", "down", "node3@test"]);
    eventually("the ring to flip", || {
        let mut nodes = cluster.alive();
        nodes
            .all(|node| node.json("/v1/ring")["size"] == 32)
            .then_some(())
    });
    recover(&cluster, 3);
    cluster.restart(3);
    for number in [1, 2] {
        eventually("the node to end", || {
            cluster.node_mut(number).has_ended().then_some(())
        });
    }
    // As their logs advise.
    recover(&cluster, 1);
    cluster.restart(1);
    eventually("the third node to follow", || {
        (cluster.node(3).json("/v1/ring")["size"] == 32).then_some(())
    });
    cluster.restart(2);
    cluster
        .node(1)
        .must(&["cluster", "wait", "--timeout", "50s"]);
    cluster.agree();
    get_everywhere(&cluster, "k", 60);
}
