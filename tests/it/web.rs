//! Web applications: procedures, the web listener, end users and their rollouts. Most tests use the
//! guest `desk`.

mod acme;
mod additions;
mod channels;
mod clients;
mod conduit;
mod deploys;
mod fetch;
mod files;
mod identity;
mod limits;
mod listener;
mod live;
mod operations;
mod presets;
mod procedures;
pub(crate) mod projects;
mod readable;
mod renames;
mod revocation;
mod rollouts;
mod secrets;
mod sign_in;
mod steps;
mod tables;

use std::io::Write;
use std::process::{Output, Stdio};

use serde_json::Value;
use tests::site::Site;
use tests::{Cluster, Node, Starter, arg, eventually, guest};

use crate::strong::{await_in_sync, deploy, in_memory};

pub(crate) const PASSWORD: &str = "a long password";

/// A node that serves `desk`, and its web listener.
fn desk(flags: &[&str]) -> (Node, Site) {
    let file = guest("desk");
    let node =
        Starter::three(&[&["--vnode", arg(&file)], &in_memory()[..], flags].concat()).start();
    let site = Site::of(&node);
    (node, site)
}

/// Starts a cluster that serves a strong guest, and waits until it tolerates a failure.
pub(crate) fn cluster_of(nodes: usize, name: &str, flags: &[&str]) -> Cluster {
    let cluster = Cluster::of(nodes, flags);
    cluster.seated();
    deploy(cluster.node(1), name, &[]);
    await_in_sync(&cluster);
    cluster
}

/// The number of the node that runs the commands of a key.
pub(crate) fn primary_of(cluster: &Cluster, service: &str, key: &str) -> usize {
    let preflist = cluster
        .node(1)
        .client()
        .call(&["VNODE.PREFLIST", key, "SERVICE", service]);
    let first = crate::redis::shown(preflist.items().remove(0));
    cluster
        .nodes()
        .position(|node| first.contains(&node.name))
        .unwrap()
        + 1
}

/// Runs a `host` command, given as one line.
pub(crate) fn host(node: &Node, line: &str) -> String {
    node.must(&Vec::from_iter(line.split(' ')))
}

/// Runs a `host` command with this input, as the user `root` if the cluster has users.
pub(crate) fn host_with_input(node: &Node, line: &str, input: &str) -> Output {
    let mut command = tests::command();
    command
        .args(["--endpoint", &format!("http://{}", node.http)])
        .args(line.split(' '));
    command
        .env("VNODE_USER", "root")
        .env("VNODE_PASSWORD", PASSWORD);
    let piped = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = piped.spawn().unwrap();
    // A command that reads nothing may have exited already.
    drop(child.stdin.take().unwrap().write_all(input.as_bytes()));
    child.wait_with_output().unwrap()
}

/// Sends a request until it succeeds, moving on to the next node after each failure.
pub(crate) fn persist(sites: &[Site], key: &str, request: &str, body: &Value) -> Value {
    let mut sites = sites.iter().cycle();
    eventually(request, || {
        let response = sites
            .next()?
            .with("idempotency-key", key)
            .try_send(request, &body.to_string())?;
        assert!(
            response.status < 300 || response.status > 502,
            "{request}: {response:?}"
        );
        (response.status < 300).then(|| response.json())
    })
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}
