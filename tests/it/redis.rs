//! Tests the `redis` guest on real nodes.

mod differential;
mod import;
mod libraries;
mod placement;
mod rollouts;
mod scripts;
mod server;
mod transactions;

use tests::Cluster;
use tests::resp::{Client, Reply};

use crate::strong::{await_in_sync, in_memory};

/// Starts an in-memory cluster whose `redis` service has all keys in one range.
pub(crate) fn single(nodes: usize) -> Cluster {
    serving(Cluster::of_redis(nodes, "single", &in_memory()))
}

/// Starts an in-memory cluster whose `redis` service has sharded placement.
pub(crate) fn sharded(nodes: usize) -> Cluster {
    serving(Cluster::of_redis(nodes, "sharded", &in_memory()))
}

fn serving(cluster: Cluster) -> Cluster {
    cluster.seated();
    await_in_sync(&cluster);
    cluster
}

/// The number of the node that is the primary of a key.
fn primary(cluster: &Cluster, key: &str) -> usize {
    let preflist = cluster.node(1).client().call(&["VNODE.PREFLIST", key]);
    let first = shown(preflist.items().remove(0));
    let is_first = |node: &tests::Node| first.contains(&node.name);
    cluster.nodes().position(is_first).unwrap() + 1
}

/// Formats a reply on one line: arrays in brackets, and errors as their error code.
pub(crate) fn shown(reply: Reply) -> String {
    match reply {
        Reply::Nil => "nil".into(),
        Reply::Int(number) => number.to_string(),
        Reply::Error(error) => error.split(' ').next().unwrap().into(),
        Reply::Array(items) => {
            let items: Vec<_> = items.into_iter().map(shown).collect();
            format!("[{}]", items.join(" "))
        }
        other => other.text(),
    }
}

/// Sends commands separated by `; `, and returns the last reply, formatted by [`shown`].
pub(crate) fn run(client: &mut Client, commands: &str) -> String {
    let commands: Vec<_> = commands.split("; ").map(tests::resp::line).collect();
    shown(client.pipeline(&commands).pop().unwrap())
}
