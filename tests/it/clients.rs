//! Behaviour that client libraries rely on: safe retries, `WAIT`, timeouts and enforced limits.

use tests::resp::Client;
use tests::{Cluster, Node, eventually, signal, up};

mod connections;
mod memory;
mod read_back;
mod retries;
mod wait;

const MEMORY: &[&str] = &["--storage", "memory"];

/// Finds a key of `service` whose preference list satisfies `fits`. `fits` receives the node number
/// of each replica, starting with the coordinating replica.
fn key_on(client: &mut Client, service: &str, fits: impl Fn(&[usize]) -> bool) -> String {
    let mut nodes = |key: &String| -> Vec<usize> {
        let replicas = client.call(&["VNODE.PREFLIST", key, "SERVICE", service]);
        let names = replicas
            .items()
            .into_iter()
            .map(|one| one.items()[1].text());
        names.map(|name| name[4..5].parse().unwrap()).collect()
    };
    let mut keys = (0..10_000).map(|n| format!("k{n}"));
    keys.find(|key| fits(&nodes(key)))
        .expect("some key has a matching preflist")
}

/// Returns a predicate for preference lists. It accepts a list that has one replica on each of
/// three nodes and starts with node `first`.
fn led_by(first: usize) -> impl Fn(&[usize]) -> bool {
    move |nodes| nodes[0] == first && (1..=3).all(|node| nodes.contains(&node))
}

fn send_signal(name: &str, node: &Node) {
    signal(name, &node.pid().to_string());
}

/// Kills a node and waits until the other nodes see it as down.
fn take_down(cluster: &mut Cluster, number: usize) {
    cluster.kill(number);
    let left = cluster.alive().count();
    eventually("the other nodes to see the killed node as down", || {
        let noticed = |node: &Node| up(&node.json("/v1/cluster")).len() == left;
        cluster.alive().all(noticed).then_some(())
    });
}

fn kv_route(command: &str) -> String {
    format!("/v1/services/kv/commands/{command}")
}
