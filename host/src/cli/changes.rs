//! Stages, clears and describes cluster changes.

use vnode_api::changes::{Change, ChangeAction, ChangeOutcome, ChangeRequest};
use vnode_api::routes;

use super::args;
use super::output::Session;
use super::report::Exit;

/// The keyword for "no location".
const NO_LOCATION: &str = "none";

/// Describes a change in one line, marked `+` if it adds a member, `-` if it removes one, and `~`
/// otherwise.
pub(super) fn describe(change: &Change) -> String {
    let Change { action, node, .. } = change;
    let mark = match action {
        ChangeAction::Join => '+',
        ChangeAction::Leave | ChangeAction::ForceRemove => '-',
        _ => '~',
    };
    if let Some(partitions) = change.ring_size {
        return format!("{mark} {action} the ring to {partitions} partitions");
    }
    let parameter = match (&change.by, &change.location, change.weight) {
        (Some(by), _, _) => format!(" by {by}"),
        (_, Some(place), _) => format!(" {}", place.as_deref().unwrap_or(NO_LOCATION)),
        (_, _, Some(weight)) => format!(" {weight}"),
        _ => String::new(),
    };
    format!("{mark} {action} {node}{parameter}")
}

/// Returns the body of `POST /v1/changes` for a `host cluster` subcommand, or `None` if the
/// subcommand stages no change.
pub(super) fn request(command: &args::Cluster) -> Option<ChangeRequest> {
    use args::Cluster;
    let of = |action, node: Option<&String>| ChangeRequest {
        action,
        node: node.cloned(),
        ..ChangeRequest::default()
    };
    let replace = |action, pair: &args::Pair| ChangeRequest {
        by: Some(pair.new.clone()),
        ..of(action, Some(&pair.old))
    };
    Some(match command {
        Cluster::Join { address } => ChangeRequest {
            address: Some(address.clone()),
            ..of(ChangeAction::Join, None)
        },
        Cluster::Leave { node } => of(ChangeAction::Leave, node.as_ref()),
        Cluster::Replace(pair) => replace(ChangeAction::Replace, pair),
        Cluster::ForceReplace(pair) => replace(ChangeAction::ForceReplace, pair),
        Cluster::ForceRemove { node } => of(ChangeAction::ForceRemove, Some(node)),
        Cluster::Down { node } => of(ChangeAction::Down, Some(node)),
        Cluster::Location { node, place } => {
            let place = Some(place).filter(|place| !place.is_empty() && *place != NO_LOCATION);
            ChangeRequest {
                location: Some(place.cloned()),
                ..of(ChangeAction::Location, Some(node))
            }
        }
        Cluster::Weight { node, weight } => ChangeRequest {
            weight: Some(*weight),
            ..of(ChangeAction::Weight, Some(node))
        },
        Cluster::Resize { partitions } => ChangeRequest {
            ring_size: Some(*partitions),
            ..of(ChangeAction::Resize, None)
        },
        Cluster::Status
        | Cluster::Plan
        | Cluster::Commit(_)
        | Cluster::Clear
        | Cluster::Wait { .. } => return None,
    })
}

/// Stages one change and prints the outcome.
pub(super) fn stage(session: &mut Session<'_>, request: &ChangeRequest) -> anyhow::Result<Exit> {
    session.show(routes::stage_change(request), |_, outcome| {
        outcome_text(&outcome)
    })
}

fn outcome_text(outcome: &ChangeOutcome) -> String {
    let change = &outcome.change;
    let withdrawn = outcome.withdrawn == Some(true);
    match change.action {
        ChangeAction::Down => format!(
            "{} is down{}: it keeps its partitions, and only transfers to or from it are delayed\n",
            change.node,
            outcome
                .epoch
                .map(|epoch| format!(", ring v{epoch}"))
                .unwrap_or_default()
        ),
        _ if outcome.gives_up == Some(true) => {
            let node = &change.node;
            let listed = match withdrawn {
                true => String::new(),
                false => format!(
                    "The cluster that the node was joining did not respond. If that cluster still \
                     lists the node, run `host cluster leave {node}` on one of its members\n"
                ),
            };
            format!(
                "{node} cancels its join and shuts down; if restarted, it will form a new cluster \
                 with the data that it still has\n{listed}"
            )
        }
        _ if withdrawn => format!("{} is no longer joining and will shut down\n", change.node),
        ChangeAction::Join if outcome.returned == Some(true) => format!(
            "{} is a member again and is copying its data from other replicas\nWait for it with:  \
             host cluster wait\n",
            change.node
        ),
        ChangeAction::Join => format!(
            "staged: {}\nThe joining node's keys will move into the cluster; `host cluster wait` waits for the move\n\
             Review it with:  host cluster plan\n",
            describe(change)
        ),
        _ => format!(
            "staged: {}\nReview it with:  host cluster plan\n",
            describe(change)
        ),
    }
}

/// Discards the staged changes.
pub(super) fn clear(session: &mut Session<'_>) -> anyhow::Result<Exit> {
    session.show(routes::clear_changes(), |_, cleared| {
        let line = |node| format!("{node} is no longer joining and will shut down\n");
        String::from_iter(cleared.withdrawn.iter().map(line)) + "discarded all staged changes\n"
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::testing::FakeNode;
    use super::super::{exit_of, render};
    use super::*;

    /// Runs a command against a fake node that returns `answer`. Returns the request body and the
    /// output.
    fn staged(line: &str, answer: Value) -> (Value, String) {
        let (exit, output, requests) = FakeNode::with(&[answer]).run(line);
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(requests[0].0, "POST /v1/changes");
        (serde_json::from_str(&requests[0].1).unwrap(), output)
    }

    #[test]
    fn each_kind_of_cluster_change_is_sent_to_the_node_and_printed() {
        for (line, sent, description) in [
            (
                "join h:1",
                json!({"action": "join", "address": "h:1"}),
                "+ join b",
            ),
            ("leave", json!({"action": "leave"}), "- leave b"),
            (
                "leave b",
                json!({"action": "leave", "node": "b"}),
                "- leave b",
            ),
            (
                "replace b d",
                json!({"action": "replace", "node": "b", "by": "d"}),
                "~ replace b by d",
            ),
            (
                "force-replace b d",
                json!({"action": "force-replace", "node": "b", "by": "d"}),
                "~ force-replace b by d",
            ),
            (
                "force-remove b",
                json!({"action": "force-remove", "node": "b"}),
                "- force-remove b",
            ),
            (
                "location b rack1",
                json!({"action": "location", "node": "b", "location": "rack1"}),
                "~ location b rack1",
            ),
            (
                "location b none",
                json!({"action": "location", "node": "b", "location": null}),
                "~ location b none",
            ),
            (
                "weight b 0",
                json!({"action": "weight", "node": "b", "weight": 0}),
                "~ weight b 0",
            ),
            (
                "resize 32",
                json!({"action": "resize", "ring_size": 32}),
                "~ resize the ring to 32 partitions",
            ),
        ] {
            let mut answer = sent.clone();
            answer["node"] = json!("b");
            answer["staged"] = json!(true);
            let (requests, output) = staged(&format!("host cluster {line}"), answer.clone());
            assert_eq!(requests, sent, "{line}");
            let (first, rest) = output.split_once('\n').unwrap();
            assert_eq!(first, format!("staged: {description}"));
            assert!(rest.ends_with("Review it with:  host cluster plan\n"));
            let goes = rest.starts_with("The joining node's keys will move");
            assert_eq!(goes, line.starts_with("join"), "{rest}");
            let line = format!("host cluster {line} --format json");
            let (_, output) = staged(&line, answer.clone());
            assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), answer);
        }
    }

    #[test]
    fn setting_an_empty_location_clears_the_location_of_the_node() {
        let command = args::Cluster::Location {
            node: "b".into(),
            place: String::new(),
        };
        let expected = json!({"action": "location", "node": "b", "location": null});
        assert_eq!(json!(request(&command)), expected);
    }

    #[test]
    fn marking_a_node_down_takes_effect_without_a_plan() {
        let answer = json!({"action": "down", "node": "b", "epoch": 9});
        let (requests, output) = staged("host cluster down b", answer);
        assert_eq!(requests, json!({"action": "down", "node": "b"}));
        assert_eq!(
            output,
            "b is down, ring v9: it keeps its partitions, and only transfers to or from it are \
             delayed\n"
        );
    }

    #[test]
    fn cluster_leave_cancels_the_uncommitted_join_of_a_node() {
        let answer = json!({"action": "leave", "node": "b", "withdrawn": true, "epoch": 9});
        let (_, output) = staged("host cluster leave b", answer);
        assert_eq!(output, "b is no longer joining and will shut down\n");
        for (withdrawn, more) in [
            (true, ""),
            (
                false,
                "The cluster that the node was joining did not respond. If that cluster still \
                 lists the node, run `host cluster leave b` on one of its members\n",
            ),
        ] {
            let answer =
                json!({"action": "leave", "node": "b", "gives_up": true, "withdrawn": withdrawn});
            let (_, output) = staged("host cluster leave", answer);
            let ends = "b cancels its join and shuts down; if restarted, it will form a new \
                 cluster with the data that it still has\n";
            assert_eq!(output, format!("{ends}{more}"));
        }
    }

    #[test]
    fn cluster_clear_discards_all_staged_changes() {
        let answer = json!({"staged": [], "withdrawn": ["b"], "epoch": 9});
        let node = FakeNode::with(std::slice::from_ref(&answer));
        let (exit, output, requests) = node.run("host cluster clear");
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(
            output,
            "b is no longer joining and will shut down\ndiscarded all staged changes\n"
        );
        assert_eq!(requests, [("DELETE /v1/changes".into(), String::new())]);
        let node = FakeNode::with(std::slice::from_ref(&answer));
        let (_, output, _) = node.run("host cluster clear --format json");
        assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), answer);
    }

    #[test]
    fn rejected_cluster_change_prints_the_nodes_error_detail_and_hint() {
        for (status, exit) in [
            (404, Exit::Failed),
            (409, Exit::Refused),
            (502, Exit::Failed),
            (503, Exit::Failed),
        ] {
            let problem =
                json!({"title": "T", "status": status, "detail": "it cannot be", "hint": "try b"});
            for line in ["leave x", "join h:1", "down x", "clear"] {
                let node = FakeNode::answering(vec![(status, problem.to_string())]);
                let error = node.run(&format!("host cluster {line}")).0.unwrap_err();
                assert_eq!(render(&error), "error: it cannot be\n  next: try b");
                assert_eq!(exit_of(&error), exit, "{status}");
            }
        }
    }
}
