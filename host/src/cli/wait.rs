//! Waits until the cluster is settled or the node is ready.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::bail;
use serde_json::{Value, json};
use vnode_api::cluster::{Cluster, Member, MemberStatus};
use vnode_api::routes;
use vnode_api::text::count_is;
use vnode_api::transfers::{Transfer, TransferKind};
use vnode_cluster::raft::voters::VOTERS_MAX;

use super::args::Goal;
use super::client::{Client, ClientError};
use super::output::{DEFAULT_TIMEOUT, Session};
use super::progress::Bar;
use super::report::{Exit, Failure};
use super::table::listed;

/// How often the node is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The default time limit of `cluster wait`.
const DEFAULT_WAIT: Duration = Duration::from_secs(60);
/// The minimum timeout of one polling request, even if the overall time limit is shorter.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Minimum interval between status lines that differ only in their numbers. It applies when there
/// is no progress bar.
const REPRINT_AFTER: Duration = Duration::from_secs(5);

/// The result of one poll.
enum Check {
    /// The awaited condition is met. Contains the node's response.
    Done(Value),
    /// The awaited condition is not met yet. Contains the reason and the number of partitions still
    /// moving. Also contains other members' addresses, to poll in case the polled node leaves the
    /// cluster.
    Open {
        why: String,
        moving: usize,
        others: Vec<String>,
    },
}

/// Runs `host cluster wait`.
pub(super) fn wait(session: &mut Session<'_>, goal: Goal) -> anyhow::Result<Exit> {
    let limit = session.timeout().unwrap_or(DEFAULT_WAIT);
    let client = session.client_within(limit.clamp(REQUEST_TIMEOUT_MIN, DEFAULT_TIMEOUT))?;
    let body = until(session, client, goal, limit)?;
    session.print_either(&body, &format!("{}\n", goal.word()))
}

/// Polls the node until the condition `goal` is met. Shows progress unless the output is JSON.
pub(super) fn until(
    session: &mut Session<'_>,
    mut client: Client,
    goal: Goal,
    limit: Duration,
) -> anyhow::Result<Value> {
    let begin = Instant::now();
    let mut progress = Progress::new(session);
    let mut others = Vec::new();
    let check = match goal {
        Goal::Ready => ready,
        Goal::Settled => settled,
    };
    loop {
        let (why, moving) = match check(&client) {
            Ok(Check::Done(body)) => return Ok(body),
            Ok(Check::Open {
                why,
                moving,
                others: more,
            }) => {
                // A node that has just left no longer lists itself as leaving.
                if !more.is_empty() {
                    others = more;
                }
                (why, moving)
            }
            Err(error) if error.is_transient() => match others.pop() {
                Some(other) => {
                    client = client.elsewhere(&other)?;
                    (
                        format!("the polled node has left the cluster; polling {other} instead"),
                        0,
                    )
                }
                None => (first_line(&error), 0),
            },
            Err(error) => return Err(error.into()),
        };
        progress.step(session, &why, moving)?;
        let left = limit.saturating_sub(begin.elapsed());
        if left.is_zero() {
            let limit = humantime::format_duration(limit);
            bail!(
                Failure::ran_out(format!("not {} within {limit}: {why}", goal.word()))
                    .next(goal.next())
            );
        }
        std::thread::sleep(POLL_INTERVAL.min(left));
    }
}

/// Waits until `count` nodes are valid members, which means that their joins are committed.
pub(super) fn members(client: &Client, count: usize, limit: Duration) -> anyhow::Result<()> {
    let begin = Instant::now();
    loop {
        let view = match client.fetch(routes::cluster()) {
            Ok(view) => view,
            Err(error) if error.is_transient() => Cluster::default(),
            Err(error) => return Err(error.into()),
        };
        let valid = view
            .members
            .iter()
            .filter(|one| one.status == MemberStatus::Valid);
        let found = valid.count();
        if found >= count {
            return Ok(());
        }
        if begin.elapsed() >= limit {
            let limit = humantime::format_duration(limit);
            let what =
                format!("only {found} of {count} nodes are cluster members after waiting {limit}");
            let next = "`host cluster status` and `host cluster plan` show the staged changes";
            bail!(Failure::ran_out(what).next(next));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl Goal {
    fn word(self) -> &'static str {
        match self {
            Goal::Ready => "ready",
            Goal::Settled => "settled",
        }
    }

    fn next(self) -> &'static str {
        match self {
            Goal::Ready => "`host status` shows the node's problems",
            Goal::Settled => {
                "see `host status` and `host transfers` for the cause, or run `host cluster wait` \
                 to keep waiting"
            }
        }
    }
}

fn ready(client: &Client) -> Result<Check, ClientError> {
    let (ready, words) = client.readiness()?;
    if ready {
        return Ok(Check::Done(json!({ "ready": true })));
    }
    let failed: Vec<&str> = words
        .lines()
        .filter_map(|line| line.strip_prefix("[-]")?.split(' ').next())
        .map(explain_check)
        .collect();
    let why = if failed.is_empty() {
        "the node reports that it is not ready".into()
    } else {
        failed.join("; ")
    };
    Ok(Check::Open {
        why,
        moving: 0,
        others: Vec::new(),
    })
}

/// Explains the failure of the readiness check with this name.
fn explain_check(name: &str) -> &str {
    match name {
        "draining" => "the node is stopping",
        "cluster" => "the node has not found a cluster to join yet",
        "storage" => "the node's store has failed",
        "peers" => "the node is still connecting to the other members",
        "vnodes" => "a guest failed to start",
        "replicas" => "the node's replicas are still catching up",
        unknown => unknown,
    }
}

/// Checks whether the cluster is settled: no data is moving, no member is leaving, and every member
/// that should be a Raft voter is one. It is then safe to stop a node. Staged changes and members
/// marked as down are ignored.
fn settled(client: &Client) -> Result<Check, ClientError> {
    let (view, body) = client.call(routes::cluster())?;
    let all = client.fetch(routes::list_transfers())?;
    let of = |kind: TransferKind| all.transfers.iter().filter(move |one| one.kind == kind);
    let moves: Vec<&Transfer> = of(TransferKind::Ownership).collect();
    let resizes = of(TransferKind::Resize).count() > 0;
    let hinted = of(TransferKind::Hinted);
    let fills = of(TransferKind::Repair).count();
    // Ignore hinted handoff to a node that is down, since it cannot finish until the node returns.
    let hinted: Vec<&Transfer> = hinted.filter(|one| is_up(&view, &one.to)).collect();
    let mut open = Vec::new();
    if !moves.is_empty() {
        let (count, all) = (moves.len(), view.ring_size);
        open.push(format!(
            "{count} of {all} partitions are still moving: {}",
            pairs(&moves)
        ));
    }
    if fills > 0 {
        let all = view.ring_size;
        open.push(format!(
            "{fills} of {all} partitions are still being refilled from other replicas"
        ));
    }
    if view.moving_ranges > 0 {
        open.push(format!(
            "{} still being copied or handed over",
            count_is(view.moving_ranges, "strong range")
        ));
    }
    if resizes {
        open.push("the ring is being resized".into());
    }
    if !hinted.is_empty() {
        open.push(format!(
            "hinted handoff is still running: {}",
            pairs(&hinted)
        ));
    }
    open.extend(
        all.silent
            .iter()
            .map(|node| format!("{node} does not answer")),
    );
    open.extend(unsettled_members(&view.members));
    open.extend(pending_voters(&view.members));
    if open.is_empty() {
        if view.ready == Some(true) {
            return Ok(Check::Done(body));
        }
        open.push("the last cluster change has not reached every member yet".into());
    }
    Ok(Check::Open {
        why: open.join("; "),
        moving: moves.len(),
        others: others(&view),
    })
}

/// Describes the members that are leaving, unreachable, or not yet heard from.
fn unsettled_members(members: &[Member]) -> impl Iterator<Item = String> {
    members.iter().filter_map(|member| {
        let (name, status) = (&member.name, &member.status);
        match status {
            _ if member.is_departing() => Some(format!("{name} is {status}")),
            _ if member.heard == Some(false) => {
                Some(format!("no message has been received from {name} yet"))
            }
            MemberStatus::Valid if !member.is_up() => Some(format!("{name} is not up")),
            _ => None,
        }
    })
}

fn is_up(view: &Cluster, node: &str) -> bool {
    view.members
        .iter()
        .any(|one| one.name == node && one.is_up())
}

/// If the polled node is leaving the cluster, returns the HTTP addresses of the remaining members.
fn others(view: &Cluster) -> Vec<String> {
    let mut members = view.members.iter();
    if !members
        .any(|member| Some(&member.name) == view.as_seen_by.as_ref() && member.is_departing())
    {
        return Vec::new();
    }
    let others = view
        .members
        .iter()
        .filter(|member| member.is_up() && !member.is_departing());
    others.map(|member| member.addresses.http.clone()).collect()
}

/// Returns a message that names the reachable members that still have to become Raft voters.
/// Returns `None` if there are none, or if the cluster already has the maximum number of voters.
fn pending_voters(members: &[Member]) -> Option<String> {
    let valid = || {
        members
            .iter()
            .filter(|member| member.status == MemberStatus::Valid)
    };
    let votes = valid().filter(|member| member.votes == Some(true)).count();
    if votes >= VOTERS_MAX {
        return None;
    }
    let silent: Vec<&str> = valid()
        .filter(|member| member.is_up() && member.votes == Some(false))
        .map(|member| member.name.as_str())
        .collect();
    let names = silent.join(", ");
    match silent.len() {
        0 => None,
        1 => Some(format!("{names} is not a Raft voter yet")),
        _ => Some(format!("{names} are not Raft voters yet")),
    }
}

/// Formats transfer counts per pair of nodes, such as `a -> b 12, a -> c 9`.
fn pairs(moves: &[&Transfer]) -> String {
    let mut pairs: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for transfer in moves {
        *pairs.entry((&transfer.from, &transfer.to)).or_default() += 1;
    }
    let text = |((from, to), count)| format!("{from} -> {to} {count}");
    listed(pairs.into_iter().map(text))
}

/// Returns only the first line of an error. Its `in:` and `next:` lines are dropped, because the
/// text is embedded in a timeout error that adds its own hint.
fn first_line(error: &ClientError) -> String {
    let text = error.to_string();
    text.lines().next().unwrap_or_default().to_owned()
}

/// Shows progress while waiting. Uses a progress bar on a terminal, and otherwise prints a line
/// whenever the status changes.
struct Progress {
    bar: Bar,
    /// The highest number of moving partitions seen so far, used as the progress bar's total.
    most: usize,
    /// The last line that was printed, and when.
    printed: Option<(String, Instant)>,
}

/// Removes the digits from a line.
fn without_digits(line: &str) -> String {
    line.chars().filter(|one| !one.is_ascii_digit()).collect()
}

impl Progress {
    fn new(session: &Session<'_>) -> Self {
        Self {
            bar: Bar::new(session, "waiting for the node"),
            most: 0,
            printed: None,
        }
    }

    fn step(&mut self, session: &mut Session<'_>, why: &str, moving: usize) -> anyhow::Result<()> {
        self.most = self.most.max(moving);
        match moving {
            0 => self.bar.spin(why),
            _ => self.bar.count(self.most - moving, self.most, why),
        }
        if self.bar.is_visible() || session.wants_json() || self.repeats(why) {
            return Ok(());
        }
        self.printed = Some((why.to_owned(), Instant::now()));
        self.bar.println(session, why)
    }

    /// Whether to skip printing `line`. It is skipped if it equals the last printed line, or if it
    /// differs only in its numbers and `REPRINT_AFTER` has not passed.
    fn repeats(&self, line: &str) -> bool {
        self.printed.as_ref().is_some_and(|(last, when)| {
            line == last
                || (when.elapsed() < REPRINT_AFTER && without_digits(line) == without_digits(last))
        })
    }
}

#[cfg(test)]
mod tests;
