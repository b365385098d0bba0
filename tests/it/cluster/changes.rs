//! Membership changes: joining, leaving, replacing a node, and changes that are refused.

use tests::{Cluster, eventually, text};

use super::{DISK, MEMORY, seen_unreachable, set_and_get_everywhere, shares};

#[test]
fn after_three_nodes_join_every_key_is_readable_through_each_node() {
    let cluster = Cluster::apart(3, MEMORY);
    cluster.join(2);
    cluster.join(3);
    let first = cluster.node(1);
    let staged = first.must(&["cluster", "status"]);
    assert!(staged.contains("joining     0.0%"), "{staged}");
    let plan = cluster.commit_on(1);
    for words in [
        "node2@test",
        "Transfers: 42",
        "62 of 64",
        "host cluster commit",
    ] {
        assert!(plan.contains(words), "{words:?} is not in {plan}");
    }
    cluster.agree();
    let table = first.must(&["cluster", "status"]);
    for words in [
        "valid      34.4%      --      'node1@test' (C)",
        "valid      32.8%      --      'node2@test'",
        "Valid:3 / Leaving:0 / Exiting:0 / Joining:0 / Down:0",
    ] {
        assert!(table.contains(words), "{words:?} is not in {table}");
    }
    let letters = first.must(&["ring", "show"]);
    assert!(
        letters.contains("Node c: 21 ( 32.8%) node3@test"),
        "{letters}"
    );
    set_and_get_everywhere(&cluster, "k", 200);
    let mut third = cluster.node(3).client();
    assert_eq!(third.run("DBSIZE").int(), 200);
    assert_eq!(third.run("KEYS *").items().len(), 200);
    assert_eq!(third.run("DEL k1 k2 k3 k10").int(), 4);
    assert_eq!(cluster.node(1).client().run("DBSIZE").int(), 196);
}

#[test]
fn five_nodes_join_concurrently_and_a_duplicate_join_is_refused() {
    let cluster = Cluster::apart(6, MEMORY);
    let first = cluster.node(1).http.to_string();
    let twice: Vec<_> = std::thread::scope(|scope| {
        let ask = |number| {
            let (cluster, first) = (&cluster, &first);
            scope.spawn(move || cluster.node(number).cli(&["cluster", "join", first]))
        };
        let others = [2, 3, 5, 6].map(ask);
        let twice = [4, 4].map(ask);
        for asked in others {
            let output = asked.join().expect("the join thread does not panic");
            assert!(output.status.success(), "{}", text(&output));
        }
        let asked = twice.map(|asked| asked.join().expect("the join thread does not panic"));
        asked.into()
    });
    let refused: Vec<_> = twice.iter().filter(|one| !one.status.success()).collect();
    let [refused] = refused[..] else {
        panic!("expected exactly one refused join, got {refused:?}");
    };
    let said = text(refused);
    let already = [
        "is already a member of the target cluster",
        "is already joining a cluster",
    ];
    assert!(already.iter().any(|words| said.contains(words)), "{said}");
    cluster.commit();
    let view = cluster.node(6).json("/v1/cluster");
    let owned: Vec<u64> = shares(&view).into_iter().map(|(_, owned)| owned).collect();
    assert_eq!((owned.len(), owned.iter().sum()), (6, 64));
    assert!(
        owned.iter().all(|owned| (10..=11).contains(owned)),
        "{owned:?}"
    );
    set_and_get_everywhere(&cluster, "k", 60);
}

#[test]
fn a_leaving_node_hands_off_its_partitions_and_exits() {
    let mut cluster = Cluster::of(4, MEMORY);
    cluster.node(2).must(&["cluster", "leave", "node4@test"]);
    cluster.commit_on(2);
    let ended = cluster.take(4).ended();
    assert_eq!(ended.status.code(), Some(0), "{}", ended.printed);
    cluster.agree();
    assert_eq!(shares(&cluster.node(1).json("/v1/cluster")).len(), 3);
    set_and_get_everywhere(&cluster, "k", 60);
}

#[test]
fn the_raft_leader_can_leave_the_cluster() {
    let mut cluster = Cluster::of(3, MEMORY);
    let number = cluster.claimant();
    let claimant = cluster.node(number);
    let name = claimant.name.clone();
    claimant.must(&["cluster", "leave"]);
    claimant.must(&["cluster", "plan"]);
    claimant.must(&["cluster", "commit"]);
    let ended = cluster.take(number).ended();
    assert_eq!(ended.status.code(), Some(0), "{}", ended.printed);
    cluster.agree();
    let other = cluster.nodes().next().expect("two nodes remain");
    let view = other.json("/v1/cluster");
    assert_eq!(shares(&view).len(), 2);
    assert_ne!(view["claimant"].as_str(), Some(name.as_str()));
}

#[test]
fn a_joining_node_can_replace_or_force_replace_a_member() {
    let mut cluster = Cluster::of(3, MEMORY);
    cluster.add(&[]);
    cluster.join(4);
    let first = cluster.node(1);
    first.must(&["cluster", "replace", "node2@test", "node4@test"]);
    cluster.commit_on(1);
    assert_eq!(cluster.take(2).ended().status.code(), Some(0));
    cluster.agree();
    // Force-replace a dead node, which abandons its data.
    cluster.kill(3);
    cluster.add(&[]);
    cluster.join(5);
    let first = cluster.node(1);
    first.must(&["cluster", "force-replace", "node3@test", "node5@test"]);
    let plan = cluster.commit_on(1);
    assert!(plan.contains('!'), "{plan}");
    // The commit returns once the node that ran it has applied the change. The other nodes learn of
    // the change a little later.
    eventually("node4 to list the remaining members", || {
        let view = cluster.node(4).json("/v1/cluster");
        let names: Vec<String> = shares(&view).into_iter().map(|(name, _)| name).collect();
        (names == ["node1@test", "node4@test", "node5@test"]).then_some(())
    });
}

#[test]
fn a_refused_join_reports_the_reason() {
    let mut cluster = Cluster::apart(2, MEMORY);
    let first = cluster.node(1).http.to_string();
    let join = ["cluster", "join", &first];
    cluster.node(1).refuses(&join, &["own address"]);
    let join_closed_port = ["cluster", "join", "127.0.0.1:1"];
    cluster.node(2).refuses(&join_closed_port, &["127.0.0.1:1"]);
    cluster.join(2);
    cluster.commit();
    // A node with a different ring size cannot join.
    let other = Cluster::apart(3, &["--storage", "memory", "--ring-size", "16"]);
    let sizes = ["64 partitions", "has 16", "new data directory"];
    other.node(3).refuses(&join, &sizes);
    // A member of one cluster cannot join another.
    let elsewhere = ["cluster", "join", &other.node(3).http.to_string()];
    cluster
        .node(2)
        .refuses(&elsewhere, &["leave that cluster first"]);
    // Two members cannot have the same name.
    other
        .node(2)
        .refuses(&join, &["another node named node2@test"]);
    let number = cluster.add(&["--join", &first, "--auto-commit"]);
    let view = cluster.node(number).json("/v1/cluster");
    assert_eq!(view["members"][2]["status"], "valid", "{view}");
    cluster.node(number).must(&["cluster", "wait"]);
    let shares = shares(&cluster.node(number).json("/v1/cluster"));
    assert!(shares.iter().all(|(_, share)| *share >= 21), "{shares:?}");
    cluster.agree();
}

#[test]
fn a_plan_shown_by_one_node_can_be_committed_on_another() {
    let cluster = Cluster::of(3, MEMORY);
    for round in 1..=5 {
        let rack = format!("rack-{round}");
        let first = cluster.node(1);
        first.must(&["cluster", "location", "node3@test", &rack]);
        let plan = first.json("/v1/plan");
        let id = plan["id"].as_str().expect("the plan has an id");
        cluster.node(2).must(&["cluster", "commit", id]);
    }
    cluster.agree();
}

#[test]
fn a_stale_plan_is_refused_and_staged_changes_can_be_cleared() {
    let cluster = Cluster::apart(3, MEMORY);
    let first = cluster.node(1);
    first.refuses(&["cluster", "plan"], &["nothing is staged"]);
    cluster.join(2);
    first.must(&["cluster", "plan"]);
    cluster.join(3);
    let stale = first.cli(&["cluster", "commit"]);
    assert_eq!(stale.status.code(), Some(5), "{}", text(&stale));
    first.must(&["cluster", "clear"]);
    assert_eq!(shares(&first.json("/v1/cluster")).len(), 1);
}

/// A removed node must refuse writes, because they would never reach the cluster.
#[test]
fn a_node_removed_while_down_refuses_writes_after_restart() {
    let mut cluster = Cluster::of(3, DISK);
    cluster.kill(3);
    let first = cluster.node(1);
    seen_unreachable(&cluster, 3, &[1, 2]);
    first.must(&["cluster", "down", "node3@test"]);
    first.must(&["cluster", "force-remove", "node3@test"]);
    cluster.commit_on(1);
    cluster.restart(3);
    let refused = cluster.node(3).client().run("SET k v");
    assert!(refused.is_error("TRYAGAIN"), "{refused:?}");
}
