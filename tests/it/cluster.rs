//! Forming a cluster: joins, plans and commits, and serving every key from any node.

use serde_json::Value;
use tests::resp::{Client, Reply};
use tests::{Cluster, eventually, up};

mod changes;
mod commands;
mod cuts;
mod discovery;
mod emptied;
mod failpoints;
mod faults;
mod joining;
mod kills;
mod moving;
mod plans;
mod recoveries;
mod registers;
mod resizing;
mod tls;
mod transfers;

const MEMORY: &[&str] = &["--storage", "memory"];
const DISK: &[&str] = &["--sync", "always"];

/// Sets `count` keys through node 1, and asserts that every node can read them all.
fn set_and_get_everywhere(cluster: &Cluster, prefix: &str, count: usize) {
    let mut first = cluster.node(1).client();
    for n in 0..count {
        assert_eq!(first.run(&format!("SET {prefix}{n} v{n}")), Reply::ok());
    }
    get_everywhere(cluster, prefix, count);
}

/// Asserts that every node can read all `count` keys.
fn get_everywhere(cluster: &Cluster, prefix: &str, count: usize) {
    for node in cluster.nodes() {
        let mut client = node.client();
        for n in 0..count {
            let value = retry_until_ok(&mut client, &format!("GET {prefix}{n}"));
            assert_eq!(value, format!("v{n}").as_str().into(), "{} {n}", node.name);
        }
    }
}

/// Retries a command until its reply is not an error.
fn retry_until_ok(client: &mut Client, words: &str) -> Reply {
    eventually(words, || {
        let reply = client.run(words);
        (!matches!(reply, Reply::Error(_))).then_some(reply)
    })
}

/// The number of partitions that each member owns, according to one node's `/v1/cluster`.
fn shares(view: &Value) -> Vec<(String, u64)> {
    let members = view["members"]
        .as_array()
        .expect("the JSON field is an array");
    let share = |member: &Value| {
        let name = member["name"]
            .as_str()
            .expect("the JSON field is a string")
            .to_owned();
        (
            name,
            member["partitions"]
                .as_u64()
                .expect("the JSON field is a number"),
        )
    };
    members.iter().map(share).collect()
}

/// Waits until the nodes in `by` see node `gone` as unreachable.
fn seen_unreachable(cluster: &Cluster, gone: usize, by: &[usize]) {
    let name = format!("node{gone}@test");
    eventually("the other nodes to see the node as unreachable", || {
        let seen = |number: &usize| {
            let view = cluster.node(*number).json("/v1/cluster");
            !up(&view).contains(&name.as_str())
        };
        by.iter().all(seen).then_some(())
    });
}
