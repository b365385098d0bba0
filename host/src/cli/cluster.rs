//! `host cluster`: dispatches its subcommands, and prints the member table in riak_core's layout.

use std::collections::BTreeMap;

use vnode_api::cluster::{Cluster, Member, MemberStatus};
use vnode_api::routes;
use vnode_api::text::count;

use super::output::Session;
use super::report::Exit;
use super::table::{banner, percent};
use super::{args, changes, plan, wait};

/// Width of the member table, in characters.
const WIDTH: usize = 79;
/// The default ring weight of a member. The member table shows only weights that differ from it.
const DEFAULT_WEIGHT: u16 = 100;

/// Runs one subcommand of `host cluster`.
pub(super) fn run(session: &mut Session<'_>, command: &args::Cluster) -> anyhow::Result<Exit> {
    if let Some(request) = changes::request(command) {
        return changes::stage(session, &request);
    }
    match command {
        args::Cluster::Plan => plan::show(session),
        args::Cluster::Commit(commit) if commit.dry_run => plan::show(session),
        args::Cluster::Commit(commit) => plan::commit(session, commit),
        args::Cluster::Clear => changes::clear(session),
        args::Cluster::Wait { goal } => wait::wait(session, *goal),
        _ => session.show(routes::cluster(), |_, view| text(&view)),
    }
}

fn text(view: &Cluster) -> String {
    let mut text = heading(view);
    text.push_str(&banner("Membership", WIDTH));
    text.push_str("Status     Ring    Pending    Node\n");
    text.push_str(&format!("{}\n", "-".repeat(WIDTH)));
    for member in &view.members {
        let moves = member
            .pending_share
            .filter(|pending| (pending - member.ring_share).abs() > 1e-9);
        let pending = moves.map_or_else(
            || "  --  ".to_owned(),
            |share| format!("{}%", percent(share)),
        );
        let notes = notes(view, member);
        let ring = percent(member.ring_share);
        text.push_str(&format!(
            "{:<8}  {ring}%    {pending}    '{}'{notes}\n",
            member.status, member.name
        ));
    }
    text.push_str(&format!("{}\n", "-".repeat(WIDTH)));
    let of = |status| {
        view.members
            .iter()
            .filter(|member| member.status == status)
            .count()
    };
    text.push_str(&format!(
        "Valid:{} / Leaving:{} / Exiting:{} / Joining:{} / Down:{}\n",
        of(MemberStatus::Valid),
        of(MemberStatus::Leaving),
        of(MemberStatus::Exiting),
        of(MemberStatus::Joining),
        of(MemberStatus::Down)
    ));
    text.push_str(&versions(view));
    if !view.staged.is_empty() {
        let changes = count(view.staged.len(), "staged change");
        text.push_str(&format!("{changes}, not committed:\n"));
        for change in &view.staged {
            text.push_str(&format!("  {}\n", changes::describe(change)));
        }
        text.push_str("Review the staged changes with:  host cluster plan\n");
    }
    text
}

/// Formats the members' host versions and the cluster's feature level. Returns an empty string if
/// the node is too old to report them.
fn versions(view: &Cluster) -> String {
    let Some(level) = view.feature_level else {
        return String::new();
    };
    let mut by_version: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in &view.members {
        let version = member.host_version.as_deref().unwrap_or("unknown");
        by_version.entry(version).or_default().push(&member.name);
    }
    let mut text = String::new();
    for (version, names) in &by_version {
        let names = match by_version.len() {
            1 => "all members".to_owned(),
            _ => names.join(", "),
        };
        text.push_str(&format!("Host version {version}: {names}\n"));
    }
    text.push_str(&format!("Feature level {level}"));
    let next = view.feature_level_supported.unwrap_or(level);
    if level < next {
        text.push_str(&format!(
            "; the feature level will rise to {next} once all members are upgraded and running"
        ));
    }
    text + "\n"
}

/// Formats a heading with the name of the queried node and the epoch of its cluster map. Returns an
/// empty string if the node does not report its name.
fn heading(view: &Cluster) -> String {
    let Some(node) = &view.as_seen_by else {
        return String::new();
    };
    let ready = match view.ready {
        Some(true) => ", ready",
        Some(false) => ", not ready",
        None => "",
    };
    format!("as seen by {node}, ring v{}{ready}\n", view.epoch)
}

/// Formats the notes on a member's row: whether it is the claimant (Raft leader) or unreachable,
/// its location, and any non-default weight.
fn notes(view: &Cluster, member: &Member) -> String {
    let mut notes = String::new();
    if view.claimant.as_ref() == Some(&member.name) {
        notes.push_str(" (C)");
    }
    if member.up == Some(false) && member.status != MemberStatus::Down {
        notes.push_str(" unreachable");
    }
    if let Some(location) = &member.location {
        notes.push_str(&format!(" in {location}"));
    }
    if let Some(weight) = member.weight.filter(|weight| *weight != DEFAULT_WEIGHT) {
        notes.push_str(&format!(" weight {weight}"));
    }
    notes
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::testing::FakeNode;
    use super::*;

    fn member(name: &str, ring_share: f64, pending_share: Option<f64>) -> Member {
        Member {
            name: name.into(),
            status: "valid".into(),
            up: Some(true),
            ring_share,
            pending_share,
            ..Member::default()
        }
    }

    #[test]
    fn member_table_matches_the_riak_core_layout() {
        let members = vec![
            member("node1@127.0.0.1", 0.375, None),
            member("node2@127.0.0.1", 0.3125, Some(0.3125)),
            member("node3@127.0.0.1", 0.3125, None),
        ];
        let view = Cluster {
            members,
            ..Cluster::default()
        };
        assert_eq!(
            text(&view),
            "\
================================= Membership ==================================
Status     Ring    Pending    Node
-------------------------------------------------------------------------------
valid      37.5%      --      'node1@127.0.0.1'
valid      31.3%      --      'node2@127.0.0.1'
valid      31.3%      --      'node3@127.0.0.1'
-------------------------------------------------------------------------------
Valid:3 / Leaving:0 / Exiting:0 / Joining:0 / Down:0
"
        );
    }

    #[test]
    fn member_table_shows_pending_ring_shares_and_unreachable_members() {
        let away = Member {
            up: Some(false),
            ..member("b", 1.0, Some(0.5))
        };
        let view = Cluster {
            claimant: Some("b".into()),
            members: vec![away],
            ..Cluster::default()
        };
        let text = text(&view);
        assert!(
            text.contains("valid     100.0%     50.0%    'b' (C) unreachable\n"),
            "{text}"
        );
    }

    #[test]
    fn cluster_status_groups_members_by_host_version_during_an_upgrade() {
        let view = json!({
            "feature_level": 1,
            "feature_level_supported": 2,
            "members": [
                {"name": "a", "host_version": "0.1.1"},
                {"name": "b", "host_version": "0.1.0"},
                {"name": "c", "host_version": "0.1.1"},
                {"name": "d", "host_version": null},
            ],
        });
        assert_eq!(
            versions(&serde_json::from_value(view).unwrap()),
            "\
Host version 0.1.0: b
Host version 0.1.1: a, c
Host version unknown: d
Feature level 1; the feature level will rise to 2 once all members are upgraded and running
"
        );
    }

    #[test]
    fn cluster_status_lists_staged_changes_below_the_member_table() {
        let body = json!({
            "as_seen_by": "a", "cluster": "c1", "epoch": 7, "claimant": "a", "ring_size": 64, "n": 3, "ready": true,
            "members": [
                {"name": "a", "status": "valid", "up": true, "ring_share": 1.0, "pending_share": null, "partitions": 64,
                 "next_partitions": 64, "location": "rack1", "weight": 100, "addresses": {}, "guests": []},
                {"name": "b", "status": "joining", "up": true, "ring_share": 0.0, "pending_share": null, "partitions": 0,
                 "next_partitions": 0, "location": null, "weight": 200, "addresses": {}, "guests": []},
            ],
            "staged": [{"action": "join", "node": "b"}, {"action": "location", "node": "a", "location": null}],
        });
        let node = FakeNode::with(std::slice::from_ref(&body));
        let (exit, output, requests) = node.run("host cluster status");
        assert_eq!(exit.unwrap(), Exit::Ok);
        assert_eq!(requests, [("GET /v1/cluster".into(), String::new())]);
        assert_eq!(
            output,
            "\
as seen by a, ring v7, ready
================================= Membership ==================================
Status     Ring    Pending    Node
-------------------------------------------------------------------------------
valid     100.0%      --      'a' (C) in rack1
joining     0.0%      --      'b' weight 200
-------------------------------------------------------------------------------
Valid:1 / Leaving:0 / Exiting:0 / Joining:1 / Down:0
2 staged changes, not committed:
  + join b
  ~ location a none
Review the staged changes with:  host cluster plan
"
        );
        let node = FakeNode::with(std::slice::from_ref(&body));
        let (_, output, _) = node.run("host cluster status --format json");
        assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), body);
    }
}
