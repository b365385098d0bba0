//! Web applications: procedures, the web listener, end users and their rollouts. Most tests use the
//! guest `desk`.

mod conduit;
mod files;
mod identity;
mod listener;
mod procedures;
mod rollouts;

use std::io::Write;
use std::process::{Output, Stdio};

use tests::site::Site;
use tests::{Node, Starter, arg, guest};

use crate::strong::in_memory;

const PASSWORD: &str = "a long password";

/// A node that serves `desk`, and its web listener.
fn desk(flags: &[&str]) -> (Node, Site) {
    let file = guest("desk");
    let node =
        Starter::three(&[&["--vnode", arg(&file)], &in_memory()[..], flags].concat()).start();
    let site = Site::of(&node);
    (node, site)
}

/// Runs a `host` command, given as one line.
fn host(node: &Node, line: &str) -> String {
    node.must(&Vec::from_iter(line.split(' ')))
}

/// Runs a `host` command with this input, as the user `root` if the cluster has users.
fn host_with_input(node: &Node, line: &str, input: &str) -> Output {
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

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}
