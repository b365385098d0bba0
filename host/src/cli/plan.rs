//! `host cluster plan` and `commit`: previews and applies the staged changes.

use std::time::Duration;

use vnode_api::plan::{Plan, PlanTotal, PlannedMember, PlannedResize, PlannedTransfer};
use vnode_api::routes;

use super::args::{Commit, Goal};
use super::output::Session;
use super::report::Exit;
use super::table::{Table, listed, percent, size};
use super::{changes, safety, wait};

/// A special plan id, which a node resolves to the plan that it showed most recently.
const LAST_SHOWN_PLAN: &str = "shown";
/// Number of `source -> destination` entries per line in the list of transfers.
const PAIRS_PER_LINE: usize = 6;

/// Prints the plan: each node's share of the ring before and after, the transfers, and whether
/// replicas stay on distinct nodes.
pub(super) fn show(session: &mut Session<'_>) -> anyhow::Result<Exit> {
    session.show(routes::plan(), |session, plan| text(session, &plan))
}

/// Commits a plan. With `--wait`, also waits until no transfer is running, no member is leaving and
/// the set of Raft voters is complete.
pub(super) fn commit(session: &mut Session<'_>, args: &Commit) -> anyhow::Result<Exit> {
    let plan = args.plan.as_deref().unwrap_or(LAST_SHOWN_PLAN);
    session.show(routes::commit_plan(plan), |_, done| {
        format!("committed plan {} at ring v{}\n", done.id, done.epoch)
    })?;
    session.out.flush()?;
    if let Some(limit) = args.wait {
        let client = session.client()?;
        wait::until(session, client, Goal::Settled, limit)?;
        if !session.wants_json() {
            session.print("settled\n")?;
        }
    }
    Ok(Exit::Ok)
}

fn text(session: &Session<'_>, plan: &Plan) -> String {
    let title = session.strong(&format!("Plan {}", plan.id));
    let mut text = format!(
        "{title} (ring v{}, expires when the ring changes)\n\n",
        plan.epoch
    );
    for change in &plan.changes {
        text.push_str(&format!("  {}\n", changes::describe(change)));
    }
    text.push_str(&format!("\n{}\n", members(&plan.members)));
    // Omit the empty transfer list for a ring resize, which copies data only within each node.
    if plan.resize.is_none() || !plan.transfers.is_empty() {
        text.push_str(&transfers(session, &plan.transfers));
    }
    text.push_str(&total_text(&plan.total));
    text.push_str(&plan.resize.as_ref().map(resize_text).unwrap_or_default());
    let all = plan.members.iter().map(|member| member.next_partitions);
    text.push_str(&safety::text(&plan.safety, session, all.sum()));
    for warning in &plan.warnings {
        text.push_str(&format!("{} {warning}\n", session.bad("note:")));
    }
    text.push_str(&format!(
        "\nCommit with:  host cluster commit {}\n",
        plan.id
    ));
    text
}

fn members(members: &[PlannedMember]) -> Table<&PlannedMember> {
    let most = members.iter().map(|member| member.partitions).max();
    let width = most.unwrap_or_default().to_string().len();
    Table::of(members)
        .column("NODE", |one| &one.name)
        .column(">NOW", |one| format!("{}%", percent(one.ring_share)))
        .column(">AFTER", |one| format!("{}%", percent(one.next_share)))
        .column("PARTITIONS", |one| {
            format!("{:>width$} -> {}", one.partitions, one.next_partitions)
        })
        .column("STATUS", |one| {
            one.status.as_ref().map_or("gone", |status| status.as_str())
        })
        .indented(2)
}

/// Formats a transfer, such as `a -> b 21 (1.2 MiB)`. Omits a size that is zero or unknown.
fn pair_text(pair: &PlannedTransfer) -> String {
    let text = format!("{} -> {} {}", pair.from, pair.to, pair.partitions);
    match pair.bytes {
        0 => text,
        bytes if pair.unknown_partitions > 0 => format!("{text} (over {})", size(bytes)),
        bytes => format!("{text} ({})", size(bytes)),
    }
}

fn resize_text(resize: &PlannedResize) -> String {
    format!(
        "  Copies:    each node copies {} ({} objects) locally, which takes about {:.0}s; commands are still served\n",
        size(resize.bytes),
        resize.objects,
        resize.estimated_seconds.max(1.0)
    )
}

fn total_text(total: &PlanTotal) -> String {
    let mut text = match total.bytes {
        0 => String::new(),
        bytes => {
            // Round the estimate up to whole seconds.
            let seconds = Duration::from_secs_f64(total.estimated_seconds.clamp(0.0, 1e9));
            let seconds = seconds.as_millis().div_ceil(1000).max(1);
            let time = Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::MAX));
            format!(
                "  Data:      {} in {} objects, about {}\n",
                size(bytes),
                total.objects,
                humantime::format_duration(time)
            )
        }
    };
    if total.unknown_partitions > 0 {
        text.push_str(&format!(
            "  Unknown:   the size of {} partitions, because their owners did not respond\n",
            total.unknown_partitions
        ));
    }
    text
}

/// Formats a plan's transfers. Those that copy data come first, followed by those that reassign a
/// partition without its data.
fn transfers(session: &Session<'_>, pairs: &[PlannedTransfer]) -> String {
    let (lossy, copied): (Vec<_>, Vec<_>) = pairs.iter().partition(|pair| pair.lossy);
    let total: usize = copied.iter().map(|pair| pair.partitions).sum();
    let lines: Vec<String> = copied
        .chunks(PAIRS_PER_LINE)
        .map(|line| listed(line.iter().copied().map(pair_text)))
        .collect();
    let text = format!("  Transfers: {total}   {}", lines.join(",\n             "));
    let mut text = format!("{}\n", text.trim_end());
    for pair in lossy {
        text.push_str(&format!(
            "  {} {} -> {} {}: reassigned without copying data; the replicas on {} are discarded\n",
            session.bad("!"),
            pair.from,
            pair.to,
            pair.partitions,
            pair.from
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::testing::FakeNode;
    use super::super::{exit_of, render};
    use super::*;

    fn grown() -> Value {
        let member = |name: &str, now: u32, next: u32| {
            json!({"name": name, "status": "valid", "ring_share": f64::from(now) / 64.0, "next_share": f64::from(next) / 64.0,
                "partitions": now, "next_partitions": next})
        };
        let spread = json!({"wanted": 3, "bad": [62, 63], "unavoidable": 2, "bad_after_loss": 64});
        json!({
            "id": "1a2b3c4d", "epoch": 7,
            "changes": [{"action": "join", "node": "b"}, {"action": "join", "node": "c"}],
            "members": [member("a", 64, 22), member("b", 0, 21), member("c", 0, 21)],
            "transfers": [{"from": "a", "to": "b", "partitions": 21, "lossy": false, "bytes": 2_097_152},
                          {"from": "a", "to": "c", "partitions": 21, "lossy": false, "bytes": 2_097_152}],
            "total": {"partitions": 42, "unknown_partitions": 0, "objects": 9000, "bytes": 4_194_304,
                "estimated_seconds": 83.1, "rate_bytes_per_second": 50_000},
            "moves": [{"partition": 1, "from": "a", "to": "b", "lossy": false}],
            "safety": {"n": 3, "nodes": spread, "locations": spread, "cures": ["1 more node", "n=2"]},
        })
    }

    /// Applies `change` to the sample plan, and returns what `host cluster plan` prints for the
    /// result.
    fn changed(change: impl FnOnce(&mut Value)) -> String {
        let mut plan = grown();
        change(&mut plan);
        FakeNode::with(&[plan]).run("host cluster plan").1
    }

    #[test]
    fn cluster_plan_shows_ring_shares_transfers_and_partitions_with_colocated_replicas() {
        let (exit, output, requests) = FakeNode::with(&[grown()]).run("host cluster plan");
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(requests, [("GET /v1/plan".into(), String::new())]);
        assert_eq!(
            output,
            "\
Plan 1a2b3c4d (ring v7, expires when the ring changes)

  + join b
  + join c

  NODE     NOW   AFTER  PARTITIONS  STATUS
  a     100.0%   34.4%  64 -> 22    valid
  b       0.0%   32.8%   0 -> 21    valid
  c       0.0%   32.8%   0 -> 21    valid

  Transfers: 42   a -> b 21 (2.0 MiB), a -> c 21 (2.0 MiB)
  Data:      4.0 MiB in 9000 objects, about 1m 24s
  Replicas:  n=3 on distinct nodes for 62 of 64 partitions
  ! partitions 62, 63 keep two or more replicas on one node (the cluster's members allow no better placement); 1 more node or n=2 would fix this

Commit with:  host cluster commit 1a2b3c4d
"
        );
        let (_, output, _) = FakeNode::with(&[grown()]).run("host cluster plan --format json");
        assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), grown());
    }

    #[test]
    fn cluster_plan_warns_about_transfers_that_discard_replicas() {
        let text = changed(|plan| {
            plan["changes"] = json!([{"action": "force-replace", "node": "a", "by": "d"}]);
            plan["members"][0]["status"] = Value::Null;
            plan["transfers"] = json!([{"from": "a", "to": "d", "partitions": 64, "lossy": true}]);
            plan["total"] = json!({"bytes": 0});
        });
        assert!(text.contains("\n  ~ force-replace a by d\n"), "{text}");
        assert!(text.contains("  64 -> 22    gone\n"), "{text}");
        assert!(
            text.contains(
                "  Transfers: 0\n  ! a -> d 64: reassigned without copying data; the replicas on \
                 a are discarded\n"
            ),
            "{text}"
        );
    }

    #[test]
    fn cluster_plan_shows_unreported_partition_sizes_as_unknown() {
        let text = changed(|plan| {
            plan["transfers"][1]["unknown_partitions"] = json!(20);
            plan["total"]["unknown_partitions"] = json!(20);
        });
        assert!(
            text.contains("a -> b 21 (2.0 MiB), a -> c 21 (over 2.0 MiB)\n"),
            "{text}"
        );
        let unknown =
            "  Unknown:   the size of 20 partitions, because their owners did not respond\n";
        assert!(text.contains(unknown), "{text}");
        let none = changed(|plan| plan["total"] = json!({"bytes": 0, "unknown_partitions": 0}));
        assert!(
            !none.contains("Data:") && !none.contains("Unknown:"),
            "{none}"
        );
    }

    #[test]
    fn cluster_plan_wraps_a_long_transfer_list_over_several_lines() {
        let pairs = vec![json!({"from": "a", "to": "b", "partitions": 1}); 7];
        let text = changed(|plan| plan["transfers"] = json!(pairs));
        let line = "a -> b 1, ".repeat(6);
        let expected = format!(
            "  Transfers: 7   {},\n             a -> b 1\n",
            line.trim_end_matches(", ")
        );
        assert!(text.contains(&expected), "{text}");
    }

    #[test]
    fn cluster_commit_sends_the_plan_id_to_the_node() {
        let answer = json!({"id": "1a2b3c4d", "epoch": 8});
        for (line, path) in [("commit 1a2b3c4d", "1a2b3c4d"), ("commit", "shown")] {
            let node = FakeNode::with(std::slice::from_ref(&answer));
            let (exit, output, requests) = node.run(&format!("host cluster {line}"));
            assert_eq!(exit.unwrap(), Exit::Ok);
            assert_eq!(output, "committed plan 1a2b3c4d at ring v8\n");
            assert_eq!(
                requests,
                [(format!("POST /v1/plan/{path}/commit"), "{}".into())]
            );
        }
        let node = FakeNode::with(std::slice::from_ref(&answer));
        let (_, output, _) = node.run("host cluster commit --format json");
        assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), answer);
    }

    #[test]
    fn cluster_commit_with_wait_blocks_until_transfers_finish() {
        let answer = json!({"id": "1a2b3c4d", "epoch": 8});
        let cluster = |ready: bool| json!({"ring_size": 64, "ready": ready, "members": []});
        let moves = |count: usize| json!({"transfers": vec![json!({"kind": "ownership", "from": "a", "to": "b"}); count]});
        let all = [
            answer.clone(),
            cluster(false),
            moves(21),
            cluster(false),
            moves(3),
            cluster(true),
            moves(0),
        ];
        let (exit, output, _) = FakeNode::with(&all).run("host cluster commit --wait 1m");
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(
            output,
            "committed plan 1a2b3c4d at ring v8\n21 of 64 partitions are still moving: a -> b \
             21\nsettled\n"
        );
        let line = "host cluster commit --wait 1m --format json";
        let (_, output, _) = FakeNode::with(&all).run(line);
        assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), answer);

        let node = FakeNode::with(&[answer, cluster(false), moves(12)]);
        let (exit, output, _) = node.run("host cluster commit --wait 0s");
        assert!(output.starts_with("committed plan 1a2b3c4d"), "{output}");
        let error = exit.unwrap_err();
        assert_eq!(exit_of(&error), Exit::WaitRanOut);
        assert!(render(&error).contains("12 of 64 partitions are still moving: a -> b 12\n"));
    }

    #[test]
    fn cluster_plan_and_commit_exit_with_code_5_on_an_http_409_response() {
        for line in ["plan", "commit", "commit 1a2b3c4d --wait 1m"] {
            let problem = json!({"status": 409, "detail": "it is stale", "hint": null}).to_string();
            let node = FakeNode::answering(vec![(409, problem)]);
            let error = node.run(&format!("host cluster {line}")).0.unwrap_err();
            assert_eq!(render(&error), "error: it is stale");
            assert_eq!(exit_of(&error), Exit::Refused);
        }
    }
}
