//! Network partitions: nodes keep running while the links between them are cut and healed.

use serde_json::Value;
use tests::resp::Reply;
use tests::{Cluster, Node, agree, eventually, up};

use super::{get_everywhere, retry_until_ok, set_and_get_everywhere};

/// Flags for a single replica per key, so that a trace shows which node stored a key.
const ONE_REPLICA: &[&str] = &["--storage", "memory", "--n", "1"];

/// Starts a cluster in a network that can be partitioned, waits until its Raft voters are in place,
/// and writes test keys. Returns `None` if this machine cannot create such a network.
fn settled(count: usize) -> Option<Cluster> {
    let cluster = Cluster::in_network(count, ONE_REPLICA)?;
    cluster.seated();
    set_and_get_everywhere(&cluster, "k", 60);
    Some(cluster)
}

/// The numbers of all nodes that are not in `some`.
fn others(cluster: &Cluster, some: &[usize]) -> Vec<usize> {
    let all = 1..=cluster.nodes().count();
    all.filter(|number| !some.contains(number)).collect()
}

fn nodes<'a>(cluster: &'a Cluster, numbers: &[usize]) -> Vec<&'a Node> {
    let node = |number: &usize| cluster.node(*number);
    numbers.iter().map(node).collect()
}

fn epoch(node: &Node) -> u64 {
    let view = node.json("/v1/cluster");
    view["epoch"].as_u64().expect("the JSON field is a number")
}

/// Waits until each node in `nodes` sees those nodes as up and all others as down.
fn await_only_these_up(nodes: &[&Node]) {
    eventually("the nodes across the partition to be seen as down", || {
        let await_only_these_up = |node: &&Node| {
            let view = node.json("/v1/cluster");
            let up = up(&view);
            up.len() == nodes.len() && nodes.iter().all(|node| up.contains(&node.name.as_str()))
        };
        nodes.iter().all(await_only_these_up).then_some(())
    });
}

/// Writes and reads keys through each of `nodes`; every command must succeed. Returns the keys that
/// were stored by their owner rather than by a fallback.
fn write_through_each(nodes: &[&Node], side: &str) -> Vec<String> {
    let mut with_owner = Vec::new();
    for node in nodes {
        let mut client = node.client();
        for n in 0..40 {
            let key = format!("{side}-{}-{n}", node.name);
            let traced = client.run(&format!("VNODE.TRACE SET {key} v")).items();
            assert_eq!(traced[0], Reply::ok(), "{key}");
            assert_eq!(client.run(&format!("GET {key}")), "v".into(), "{key}");
            let step = traced[1].clone().items()[0].clone().items();
            if step[2].text() == "primary" {
                with_owner.push(key);
            }
        }
    }
    with_owner
}

fn location(node: &Node, of: &str) -> Value {
    let view = node.json("/v1/cluster");
    let members = view["members"]
        .as_array()
        .expect("the JSON field is an array");
    let found = members.iter().find(|member| member["name"] == of);
    found.expect("the node is a member")["location"].clone()
}

/// The claimant is on the minority side of the network split, so the majority must elect a new
/// claimant.
#[test]
fn a_partitioned_minority_serves_clients_but_cannot_commit_and_catches_up_once_healed() {
    let Some(cluster) = settled(5) else { return };
    let claimant = cluster.claimant();
    let minority = [claimant, claimant % 5 + 1];
    let majority = others(&cluster, &minority);
    let (few, many) = (nodes(&cluster, &minority), nodes(&cluster, &majority));
    let about = cluster.node(majority[0]).name.as_str();
    few[0].must(&["cluster", "location", about, "rack 1"]);
    for node in [few[0], few[1], many[0]] {
        node.must(&["cluster", "plan"]);
    }
    let before = epoch(few[0]);
    cluster.network().cut(&minority, &majority);
    await_only_these_up(&few);
    await_only_these_up(&many);
    std::thread::scope(|scope| {
        for node in &few {
            // Run the commits in parallel, because each one waits for a majority until it times
            // out.
            scope.spawn(|| node.refuses(&["cluster", "commit"], &["majority of the voters"]));
        }
        scope.spawn(|| {
            let committed = || many[0].cli(&["cluster", "commit"]).status.success();
            eventually("the majority to commit under a new claimant", || {
                committed().then_some(())
            });
        });
    });
    let mut kept = write_through_each(&few, "few");
    kept.extend(write_through_each(&many, "many"));
    agree(&many);
    assert!(epoch(many[0]) > before);
    assert_eq!(location(many[0], about), "rack 1");
    for node in &few {
        assert_eq!(epoch(node), before);
        assert!(location(node, about).is_null());
    }
    cluster.network().heal();
    cluster.agree();
    assert_eq!(location(few[0], about), "rack 1");
    get_everywhere(&cluster, "k", 60);
    for node in cluster.nodes() {
        let mut client = node.client();
        for key in &kept {
            let value = retry_until_ok(&mut client, &format!("GET {key}"));
            assert_eq!(value, "v".into(), "{key} through {}", node.name);
        }
    }
}

#[test]
fn a_raft_leader_that_cannot_send_to_its_peers_is_replaced() {
    let Some(cluster) = settled(3) else { return };
    let claimant = cluster.claimant();
    let others = others(&cluster, &[claimant]);
    let (mute, rest) = (cluster.node(claimant), nodes(&cluster, &others));
    let before = epoch(mute);
    for other in &others {
        cluster.network().cut_way(claimant, *other);
    }
    await_only_these_up(&rest);
    await_only_these_up(&[mute]);
    agree(&rest);
    rest[0].must(&["cluster", "location", "node2@test", "rack 1"]);
    mute.refuses(
        &["cluster", "location", "node2@test", "rack 2"],
        &["majority of the voters"],
    );
    write_through_each(&rest, "rest");
    write_through_each(&[mute], "mute");
    assert_eq!(epoch(mute), before);
    cluster.network().heal();
    cluster.agree();
    for node in cluster.nodes() {
        let staged = node.json("/v1/cluster")["staged"].clone();
        assert_eq!(staged[0]["location"], "rack 1");
        assert_eq!(staged.as_array().map(Vec::len), Some(1), "{staged}");
    }
    get_everywhere(&cluster, "k", 60);
}

/// Waits until `node` sees `other` as down.
fn await_seen_down(cluster: &Cluster, node: usize, other: usize) {
    let (node, other) = (cluster.node(node), cluster.node(other));
    eventually("the unreachable node to be seen as down", || {
        (!up(&node.json("/v1/cluster")).contains(&other.name.as_str())).then_some(())
    });
}

/// Two nodes cannot reach each other, but a third node reaches both. The third node hosts fallbacks
/// for each of them, and forwards membership changes to the Raft leader.
#[test]
fn a_cut_link_between_two_nodes_leaves_all_keys_available() {
    let Some(cluster) = Cluster::in_network(3, &["--storage", "memory"]) else {
        return;
    };
    set_and_get_everywhere(&cluster, "k", 60);
    let claimant = cluster.claimant();
    let apart = others(&cluster, &[claimant])[0];
    cluster.network().cut(&[claimant], &[apart]);
    await_seen_down(&cluster, claimant, apart);
    await_seen_down(&cluster, apart, claimant);
    let all: Vec<_> = cluster.nodes().collect();
    write_through_each(&all, "cut");
    for node in &all {
        let mut client = node.client();
        eventually("all keys to be counted", || {
            (client.run("DBSIZE") == Reply::Int(180)).then_some(())
        });
        assert_eq!(client.run("KEYS *").items().len(), 180, "{}", node.name);
    }
    let change = ["cluster", "location", "node2@test", "rack 1"];
    cluster.node(apart).must(&change);
    cluster.network().heal();
    cluster.agree();
    get_everywhere(&cluster, "k", 60);
}

/// The link between two nodes fails in one direction. A third node can still reach both, so it
/// keeps serving its clients.
#[test]
fn a_one_way_link_failure_neither_splits_the_cluster_nor_causes_flapping() {
    let Some(cluster) = settled(3) else { return };
    let claimant = cluster.claimant();
    let [deaf, between] = others(&cluster, &[claimant])[..] else {
        panic!("expected two nodes besides the claimant");
    };
    cluster.network().cut_way(claimant, deaf);
    await_seen_down(&cluster, claimant, deaf);
    write_through_each(&[cluster.node(between)], "between");
    let before = epoch(cluster.node(between));
    let change = ["cluster", "location", "node2@test", "rack 1"];
    cluster.node(between).must(&change);
    assert!(epoch(cluster.node(between)) > before);
    cluster.network().heal();
    cluster.agree();
    get_everywhere(&cluster, "k", 60);
    // Commit a leave. Every node records an event for it, which serves as an end marker. Then read
    // each node's events up to that marker.
    let leaver = cluster.node(deaf).name.as_str();
    cluster.node(between).must(&["cluster", "leave", leaver]);
    cluster.node(between).must(&["cluster", "plan"]);
    cluster.node(between).must(&["cluster", "commit"]);
    let last = format!("{leaver} is leaving");
    for node in cluster.nodes() {
        let texts = node.events().map(|event| event["text"].to_string());
        let texts: Vec<_> = texts.take_while(|text| !text.contains(&last)).collect();
        let missed = texts.iter().filter(|text| text.contains("unreachable"));
        assert!(missed.count() <= 2, "{} flaps: {texts:?}", node.name);
    }
}
