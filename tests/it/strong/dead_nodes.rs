//! Nodes die one after another without operator action. The survivors restore the lost copies and
//! shrink the Raft voter set.

use tests::checkers::Verdict;
use tests::resp::Reply;
use tests::{Cluster, Node, eventually};

use super::{Load, SMALL, await_in_sync, vaults_with};

const KEYS: usize = 60;

fn voters(node: &Node) -> usize {
    let view = node.json("/v1/cluster");
    let members = view["members"].as_array().unwrap().iter();
    members.filter(|member| member["votes"] == true).count()
}

/// Waits until every node reports exactly `dead` members as dead, and no other problem.
fn await_replaced(cluster: &Cluster, dead: usize) {
    let is_replaced = |node: &Node| {
        let status = node.json("/v1/status");
        let problems = status["problems"].as_array().unwrap();
        let texts = problems.iter().map(|one| one["text"].as_str().unwrap());
        problems.len() == dead
            && texts.filter(|text| text.contains("counts as dead")).count() == dead
            && voters(node) == 5 - dead
    };
    eventually("the dead nodes to be replaced", || {
        cluster.alive().all(is_replaced).then_some(())
    });
}

#[allow(clippy::cast_possible_truncation, reason = "a small count")]
fn hinted_keys(cluster: &Cluster) -> usize {
    let counts = cluster.alive().map(|node| node.metric("vnode_hinted_keys"));
    counts.flatten().sum::<f64>() as usize
}

/// The number of fallback entries in the preference lists of all the test's `kv` keys.
fn fallbacks(node: &Node) -> usize {
    let mut client = node.client();
    let lists = (0..KEYS).map(|key| client.run(&format!("VNODE.PREFLIST k{key} SERVICE kv")));
    let replicas = lists.flat_map(|list| list.items());
    replicas
        .map(|replica| replica.items()[2].text())
        .filter(|kind| kind == "fallback")
        .count()
}

fn assert_keys(node: &Node, deleted: usize) {
    let mut client = node.client();
    for key in 0..KEYS {
        let reply = client.run(&format!("EXISTS k{key}"));
        assert_eq!(reply, Reply::Int((key >= deleted).into()), "k{key}");
    }
}

#[test]
fn all_keys_stay_available_when_three_of_five_nodes_die_in_turn_and_later_return() {
    let mut cluster = vaults_with(5, &[SMALL, &["--dead-node-timeout", "500ms"]].concat());
    let mut client = cluster.node(1).client();
    for key in 0..KEYS {
        let reply = client.run(&format!("VNODE.WITH W 3 DW 3 -- SET k{key} v"));
        assert_eq!(reply, Reply::ok());
    }
    let mut load = Load::start([cluster.node(1), cluster.node(2)], true);
    for (dead, number) in [(1, 5), (2, 4)] {
        cluster.kill(number);
        await_replaced(&cluster, dead);
        eventually("the fallbacks to be filled with the keys", || {
            (hinted_keys(&cluster) >= fallbacks(cluster.node(1))).then_some(())
        });
    }
    cluster.kill(3);
    load.await_progress();
    assert_keys(cluster.node(1), 0);
    assert_eq!(client.run("DEL k0 k1 k2"), 3.into());

    (3..=5).for_each(|number| cluster.restart(number));
    await_replaced(&cluster, 0);
    await_in_sync(&cluster);
    eventually("the fallbacks to hand their rows back", || {
        (hinted_keys(&cluster) == 0).then_some(())
    });
    cluster.nodes().for_each(|node| assert_keys(node, 3));
    load.verdict().require();
}
