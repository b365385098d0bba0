//! Tests of the requests and output of `host cluster wait`.

use super::super::testing::FakeNode;
use super::super::{exit_of, render};
use super::*;

fn cluster(ready: bool, statuses: &[(&str, &str)]) -> Value {
    let members: Vec<Value> = statuses
        .iter()
        .map(|(name, status)| json!({"name": name, "status": status, "up": *status != "down"}))
        .collect();
    json!({"as_seen_by": "a", "epoch": 9, "ring_size": 64, "ready": ready, "members": members, "staged": []})
}

fn moves(pairs: &[(&str, &str, usize)]) -> Value {
    let one = |(from, to, count): &(&str, &str, usize)| {
        vec![json!({"id": 1, "kind": "ownership", "from": from, "to": to}); *count]
    };
    json!({"running": 0, "transfers": pairs.iter().flat_map(one).collect::<Vec<_>>()})
}

const VALID: &[(&str, &str)] = &[("a", "valid"), ("b", "valid")];

#[test]
fn cluster_wait_blocks_until_all_eligible_members_are_raft_voters() {
    let view = |voters: usize, members: usize, up: bool| {
        let member = |n| json!({"name": format!("n{n}"), "status": "valid", "up": up || n < voters, "votes": n < voters});
        let members: Vec<Value> = (0..members).map(member).collect();
        json!({"ring_size": 64, "ready": true, "members": members})
    };
    let views = [view(1, 3, true), moves(&[]), view(3, 3, true), moves(&[])];
    let node = FakeNode::with(&views);
    let (exit, output, _) = node.run("host cluster wait");
    assert_eq!(exit.unwrap(), Exit::Ok);
    assert_eq!(output, "n1, n2 are not Raft voters yet\nsettled\n");
    // `cluster wait` must not wait for all seven members to become voters, because a cluster has at
    // most five voters.
    let (_, output, _) = FakeNode::with(&[view(5, 7, true), moves(&[])]).run("host cluster wait");
    assert_eq!(output, "settled\n");
    // `cluster wait` blocks while a member is unreachable, because it would be unsafe to stop
    // another node.
    let views = [view(2, 3, false), moves(&[]), view(3, 3, true), moves(&[])];
    let (_, output, _) = FakeNode::with(&views).run("host cluster wait");
    assert_eq!(output, "n2 is not up\nsettled\n");
}

#[test]
fn cluster_wait_blocks_until_transfers_finish_and_leaving_members_are_gone() {
    let staged = cluster(true, &[("a", "valid"), ("b", "joining"), ("c", "down")]);
    let node = FakeNode::with(&[staged, moves(&[])]);
    let (exit, output, requests) = node.run("host cluster wait");
    assert_eq!(exit.unwrap(), Exit::Ok);
    assert_eq!(output, "settled\n");
    let requests: Vec<&str> = requests.iter().map(|(head, _)| head.as_str()).collect();
    assert_eq!(requests, ["GET /v1/cluster", "GET /v1/transfers"]);

    let node = FakeNode::with(&[
        cluster(false, &[("a", "valid"), ("b", "leaving")]),
        moves(&[("b", "a", 2), ("b", "c", 1)]),
        cluster(false, &[("a", "valid"), ("b", "leaving")]),
        moves(&[("b", "a", 2), ("b", "c", 1)]),
        cluster(true, &[("a", "valid"), ("b", "exiting")]),
        moves(&[]),
        cluster(true, VALID),
        moves(&[]),
    ]);
    let (exit, output, _) = node.run("host cluster wait --for settled --timeout 1m");
    assert_eq!(exit.unwrap(), Exit::Ok);
    assert_eq!(
        output,
        "3 of 64 partitions are still moving: b -> a 2, b -> c 1; b is leaving\nb is \
         exiting\nsettled\n"
    );
}

#[test]
fn cluster_wait_blocks_on_hinted_handoff_only_if_the_target_node_is_up() {
    let member = |name: &str, up: bool| json!({"name": name, "status": "valid", "up": up});
    let down = json!({"name": "c", "status": "down", "up": false});
    let view = json!({"ready": true, "members": [member("a", true), member("b", true), down]});
    let hinted =
        |to: &str| json!({"transfers": [{"id": 1, "kind": "hinted", "from": "a", "to": to}]});
    let node = FakeNode::with(&[view.clone(), hinted("b"), view, hinted("c")]);
    let (_, output, _) = node.run("host cluster wait");
    assert_eq!(
        output,
        "hinted handoff is still running: a -> b 1\nsettled\n"
    );
}

#[test]
fn cluster_wait_blocks_while_a_node_does_not_report_its_transfers() {
    let silent = json!({"transfers": [], "silent": ["b"]});
    let node = FakeNode::with(&[
        cluster(true, VALID),
        silent,
        cluster(true, VALID),
        moves(&[]),
    ]);
    let (_, output, _) = node.run("host cluster wait");
    assert_eq!(output, "b does not answer\nsettled\n");
}

#[test]
fn cluster_wait_lists_the_members_that_have_not_sent_any_message_yet() {
    let view = |heard: bool| {
        let member = json!({"name": "b", "status": "valid", "up": heard, "heard": heard});
        json!({"ready": heard, "members": [member]})
    };
    let node = FakeNode::with(&[view(false), moves(&[]), view(true), moves(&[])]);
    let (_, output, _) = node.run("host cluster wait");
    assert_eq!(output, "no message has been received from b yet\nsettled\n");
}

#[test]
fn cluster_wait_polls_another_member_after_the_polled_node_leaves() {
    let leaving = |other: &str| {
        let member = |name: &str, status: &str, http: &str| json!({"name": name, "status": status, "up": true, "votes": true, "addresses": {"http": http}});
        let members = [member("a", "leaving", ""), member("b", "valid", other)];
        json!({"as_seen_by": "a", "ring_size": 64, "ready": false, "members": members})
    };
    let other = FakeNode::with(&[cluster(true, &[("b", "valid")]), moves(&[])]);
    let node = FakeNode::with(&[
        leaving(other.url()),
        moves(&[("a", "b", 1)]),
        cluster(false, &[("b", "valid")]),
        moves(&[]),
    ]);
    let (exit, output, _) = node.run("host cluster wait");
    assert_eq!(exit.unwrap(), Exit::Ok);
    let left = format!(
        "the polled node has left the cluster; polling {} instead",
        other.url()
    );
    assert_eq!(
        output,
        format!(
            "1 of 64 partitions are still moving: a -> b 1; a is leaving\n\
             the last cluster change has not reached every member yet\n{left}\nsettled\n"
        )
    );
    assert_eq!(other.requests().len(), 2);
}

#[test]
fn cluster_wait_with_format_json_prints_only_the_final_response() {
    let node = FakeNode::with(&[
        cluster(false, VALID),
        moves(&[("a", "b", 1)]),
        cluster(true, VALID),
        moves(&[]),
    ]);
    let (_, output, _) = node.run("host cluster wait --format json");
    assert_eq!(
        serde_json::from_str::<Value>(&output).unwrap(),
        cluster(true, VALID)
    );
    let node = FakeNode::answering(vec![(200, "ready\n".into())]);
    let (_, output, _) = node.run("host cluster wait --for ready --format json");
    assert_eq!(output, "{\n  \"ready\": true\n}\n");
}

#[test]
fn cluster_wait_timeout_error_names_the_unmet_conditions() {
    let node = FakeNode::with(&[cluster(false, VALID), moves(&[("a", "b", 12)])]);
    let error = node.run("host cluster wait --timeout 0s").0.unwrap_err();
    assert_eq!(exit_of(&error), Exit::WaitRanOut);
    assert_eq!(
        render(&error),
        "error: not settled within 0s: 12 of 64 partitions are still moving: a -> b 12\n  next: \
         see `host status` and `host transfers` for the cause, or run `host cluster wait` to keep \
         waiting"
    );
    let node = FakeNode::with(&[cluster(false, VALID), moves(&[])]);
    let error = node.run("host cluster wait --timeout 0s").0.unwrap_err();
    let text = render(&error);
    assert!(
        text.contains("within 0s: the last cluster change has not reached every member yet\n"),
        "{text}"
    );
}

#[test]
fn cluster_wait_for_ready_polls_the_readyz_endpoint() {
    let unready = (503, "[-]storage failed\nnot ready\n".to_owned());
    let node = FakeNode::answering(vec![unready.clone(), (200, "ready\n".into())]);
    let (exit, output, requests) = node.run("host cluster wait --for ready");
    assert_eq!(exit.unwrap(), Exit::Ok);
    assert_eq!(output, "the node's store has failed\nready\n");
    assert_eq!(requests[0].0, "GET /readyz");
    let node = FakeNode::answering(vec![unready]);
    let line = "host cluster wait --for ready --timeout 0s";
    let error = node.run(line).0.unwrap_err();
    assert_eq!(exit_of(&error), Exit::WaitRanOut);
    assert!(
        render(&error)
            .starts_with("error: not ready within 0s: the node's store has failed\n  next: ")
    );
}

#[test]
fn cluster_wait_retries_only_transient_errors() {
    let busy = json!({"detail": "no claimant"}).to_string();
    let settled = [cluster(true, VALID), moves(&[])].map(|body| (200, body.to_string()));
    let node = FakeNode::answering([vec![(503, busy)], settled.to_vec()].concat());
    let (exit, output, _) = node.run("host cluster wait");
    assert_eq!(exit.unwrap(), Exit::Ok);
    assert_eq!(output, "no claimant\nsettled\n");

    let (exit, _, _) = FakeNode::with(&[]).run("host cluster wait --timeout 0s");
    let error = exit.unwrap_err();
    assert_eq!(exit_of(&error), Exit::WaitRanOut);
    let text = render(&error);
    assert!(
        text.starts_with("error: not settled within 0s: no node answers\n  next: "),
        "{text}"
    );

    let node = FakeNode::answering(vec![(404, json!({"detail": "no such route"}).to_string())]);
    let error = node.run("host cluster wait").0.unwrap_err();
    assert_eq!(exit_of(&error), Exit::Failed);
    assert_eq!(render(&error), "error: no such route");
}
