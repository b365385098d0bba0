//! Helpers for operator actions on a cluster's nodes, and bulk commands to check the outcome.

use std::ops::Range;
use std::path::{Path, PathBuf};

use tests::resp::{Reply, encode};
use tests::{Cluster, Node, eventually, snapshot};

/// Stops a node with SIGTERM.
pub(super) fn stop(cluster: &mut Cluster, number: usize) {
    cluster.node(number).ask_to_end();
    eventually("the node to stop", || {
        cluster.node_mut(number).has_ended().then_some(())
    });
}

pub(super) fn await_ready(node: &Node) {
    node.must(&["cluster", "wait", "--for", "ready", "--timeout", "90s"]);
}

/// Waits until no transfer is pending and every running node is ready.
pub(super) fn await_settled(cluster: &Cluster) {
    cluster.agree();
    cluster
        .node(1)
        .must(&["cluster", "wait", "--timeout", "90s"]);
    cluster.alive().for_each(await_ready);
}

/// Copies the data directory of a stopped node.
pub(super) fn back_up(node: &Node) -> PathBuf {
    let backup = node.data.with_extension("backup");
    replace(&backup, &node.data);
    backup
}

/// Replaces `directory` with a copy of `source`.
pub(super) fn replace(directory: &Path, source: &Path) {
    if directory.exists() {
        std::fs::remove_dir_all(directory).unwrap();
    }
    snapshot(source, directory);
}

/// Finds the problem with this `code` in a node's `/v1/status`, and returns its `hint` field (the
/// advice to the operator).
pub(super) fn problem(node: &Node, code: &str) -> Option<String> {
    let status = node.json("/v1/status");
    let found = status["problems"]
        .as_array()?
        .iter()
        .find(|one| one["code"] == code)?;
    Some(found["hint"].as_str()?.to_owned())
}

/// Runs `command` once for each of `numbers`, with `#` replaced by the number.
pub(super) fn for_each(node: &Node, command: &str, numbers: Range<usize>) -> Vec<Reply> {
    let request = |number: usize| {
        let line = command.replace('#', &number.to_string());
        encode(&line.split(' ').collect::<Vec<_>>())
    };
    let (requests, mut client): (Vec<_>, _) = (numbers.map(request).collect(), node.client());
    requests
        .chunks(100)
        .flat_map(|some| client.pipeline(some))
        .collect()
}

/// Like [`for_each`], but retries failed commands that are safe to repeat. Use it only while a
/// fault injected by the test is active, because a healthy cluster must not refuse commands.
pub(super) fn retrying(node: &Node, command: &str, numbers: Range<usize>) -> Vec<Reply> {
    let is_final = |reply: &Reply| {
        let refusals = ["NOREPLICAS", "TRYAGAIN", "CLUSTERDOWN"];
        let refused = refusals.iter().any(|word| reply.is_error(word));
        // In a pipeline that contains writes, the node reports the first refused command as
        // TIMEOUT. The error text shows that the command was only refused, and so is safe to
        // repeat.
        let may_repeat =
            || command.contains("SET ") || reply.text().contains("command was refused");
        !(refused || reply.is_error("TIMEOUT") && may_repeat())
    };
    let replies = for_each(node, command, numbers.clone())
        .into_iter()
        .zip(numbers);
    let retry_one = |(reply, number): (Reply, usize)| match is_final(&reply) {
        true => reply,
        false => eventually(&format!("{command} for {number}, after {reply:?}"), || {
            for_each(node, command, number..number + 1)
                .pop()
                .filter(is_final)
        }),
    };
    replies.map(retry_one).collect()
}

/// Runs `command` once for each number, without retries, and asserts that every reply is
/// `expected`.
#[track_caller]
pub(super) fn expect(
    node: &Node,
    command: &str,
    numbers: Range<usize>,
    expected: impl Into<Reply>,
) {
    let (expected, mut replies) = (expected.into(), for_each(node, command, numbers));
    replies.retain(|reply| *reply != expected);
    let (count, first) = (replies.len(), replies.first());
    assert!(
        first.is_none(),
        "{command} on {}: {count} unexpected replies, the first is {first:?}",
        node.name
    );
}

/// The number of live rows of a service, summed over all replicas.
pub(super) fn stored(cluster: &Cluster, service: &str) -> usize {
    let vnodes = cluster.nodes().flat_map(|node| {
        node.json("/v1/vnodes")["vnodes"]
            .as_array()
            .unwrap()
            .clone()
    });
    let objects = vnodes
        .filter(|one| one["service"] == service)
        .map(|one| one["objects"].as_u64().unwrap());
    objects.sum::<u64>().try_into().unwrap()
}

/// Asserts that `kv` has at least `copies` rows now, and waits until it has exactly that many.
#[track_caller]
pub(crate) fn assert_stored(cluster: &Cluster, copies: usize) {
    let found = stored(cluster, "kv");
    assert!(found >= copies, "{found} of {copies} rows");
    eventually("the redundant rows to be removed", || {
        (stored(cluster, "kv") == copies).then_some(())
    });
}
