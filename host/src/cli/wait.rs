//! Waiting for the cluster: until no partition moves, or until the node is ready.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vnode_api::cluster::{Cluster, Member, MemberStatus};
use vnode_api::transfers::{Transfer, TransferKind, Transfers};
use vnode_cluster::raft::voters::VOTERS_MAX;

use super::args::Goal;
use super::client::{Client, ClientError};
use super::output::{ANSWER, Session};
use super::progress::Bar;
use super::report::{Exit, Failure};

/// How often the node is asked.
const EVERY: Duration = Duration::from_millis(100);
/// How long `cluster wait` waits when nobody says.
const LIMIT: Duration = Duration::from_secs(60);
/// What the node gets for an answer even if less time is left.
const ANSWER_LEAST: Duration = Duration::from_secs(1);
/// What has the same words as before and other numbers is written again after this time, unless it is drawn over.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// What was found at one look.
enum Look {
    /// It is as it should be; the node's answer.
    Done(Value),
    /// Not yet: why, how many partitions still move, and who else may be asked when the node is gone because it leaves.
    Open {
        why: String,
        moving: usize,
        others: Vec<String>,
    },
}

/// `host cluster wait`.
pub(super) fn wait(session: &mut Session<'_>, goal: Goal) -> anyhow::Result<Exit> {
    let limit = session.timeout().unwrap_or(LIMIT);
    let client = session.client_within(limit.clamp(ANSWER_LEAST, ANSWER))?;
    let body = until(session, client, goal, limit)?;
    if session.wants_json() {
        session.print_json(&body)?;
    } else {
        session.print(&format!("{}\n", goal.word()))?;
    }
    Ok(Exit::Ok)
}

/// Asks again and again until the goal is reached. Shows how far it is, unless JSON is wanted.
pub(super) fn until(
    session: &mut Session<'_>,
    mut client: Client,
    goal: Goal,
    limit: Duration,
) -> anyhow::Result<Value> {
    let begin = Instant::now();
    let mut progress = Progress::new(session);
    let mut others = Vec::new();
    loop {
        let (why, moving) = match look(&client, goal) {
            Ok(Look::Done(body)) => return Ok(body),
            Ok(Look::Open {
                why,
                moving,
                others: more,
            }) => {
                others = more;
                (why, moving)
            }
            Err(error) if error.is_passing() => match others.pop() {
                Some(other) => {
                    client = client.elsewhere(&other)?;
                    (format!("the node has left; asking {other} instead"), 0)
                }
                None => (first_line(&error), 0),
            },
            Err(error) => return Err(error.into()),
        };
        progress.step(session, &why, moving)?;
        let left = limit.saturating_sub(begin.elapsed());
        if left.is_zero() {
            let limit = humantime::format_duration(limit);
            return Err(
                Failure::ran_out(format!("not {} within {limit}: {why}", goal.word()))
                    .next(goal.next())
                    .into(),
            );
        }
        std::thread::sleep(EVERY.min(left));
    }
}

/// Waits until so many nodes are members, which they are when their joins are committed.
pub(super) fn members(client: &Client, count: usize, limit: Duration) -> anyhow::Result<()> {
    let begin = Instant::now();
    loop {
        let view = match client.fetch("/v1/cluster") {
            Ok(view) => view,
            Err(error) if error.is_passing() => Cluster::default(),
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
            let what = format!("{found} of {count} nodes are members after {limit}");
            let next = "`host cluster status` and `host cluster plan` tell what is staged";
            return Err(Failure::ran_out(what).next(next).into());
        }
        std::thread::sleep(EVERY);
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
            Goal::Ready => "`host status` says what is wrong with the node",
            Goal::Settled => {
                "`host transfers` shows what delays the transfers; `host cluster wait` waits again"
            }
        }
    }
}

fn look(client: &Client, goal: Goal) -> Result<Look, ClientError> {
    match goal {
        Goal::Ready => ready(client),
        Goal::Settled => settled(client),
    }
}

fn ready(client: &Client) -> Result<Look, ClientError> {
    let (ready, words) = client.readiness()?;
    if ready {
        return Ok(Look::Done(json!({ "ready": true })));
    }
    let failed: Vec<&str> = words
        .lines()
        .filter_map(|line| line.strip_prefix("[-]"))
        .collect();
    let why = if failed.is_empty() {
        "the node reports that it is not ready".into()
    } else {
        failed.join(", ")
    };
    Ok(Look::Open {
        why,
        moving: 0,
        others: Vec::new(),
    })
}

/// Settled is: nothing moves, nobody is on the way out, and all vote who are to. So whoever goes on with the next step, and be it to
/// stop a node, finds the majority and the replicas that he expects. Changes that are only staged do not matter, nor members that an
/// operator has called down.
fn settled(client: &Client) -> Result<Look, ClientError> {
    let body = client.get("/v1/cluster")?;
    let view: Cluster = client.view(&body)?;
    let all: Transfers = client.fetch("/v1/transfers")?;
    let of = |kind: TransferKind| all.transfers.iter().filter(move |one| one.kind == kind);
    let moves: Vec<&Transfer> = of(TransferKind::Ownership).collect();
    let resizes = of(TransferKind::Resize).count() > 0;
    let held = of(TransferKind::Hinted);
    let fills = of(TransferKind::Repair).count();
    // What is held for somebody who is down waits for as long as he is, and he is named himself.
    let held: Vec<&Transfer> = held.filter(|one| is_up(&view, &one.to)).collect();
    let mut open = Vec::new();
    if !moves.is_empty() {
        let (count, all) = (moves.len(), view.ring_size);
        open.push(format!(
            "{count} of {all} partitions still move: {}",
            pairs(&moves)
        ));
    }
    if fills > 0 {
        let all = view.ring_size;
        open.push(format!(
            "{fills} of {all} partitions are still filled from other replicas"
        ));
    }
    if view.moving_ranges > 0 {
        open.push(format!(
            "{} ranges of strong services are still being copied or handed over",
            view.moving_ranges
        ));
    }
    if resizes {
        open.push("the ring is being resized".into());
    }
    if !held.is_empty() {
        open.push(format!("hinted handoff is still running: {}", pairs(&held)));
    }
    open.extend(
        all.silent
            .iter()
            .map(|node| format!("{node} does not answer")),
    );
    open.extend(members_on_their_way(&view.members));
    open.extend(silent_voters(&view.members));
    if open.is_empty() {
        if view.ready == Some(true) {
            return Ok(Look::Done(body));
        }
        open.push("the last cluster change has not reached every member yet".into());
    }
    Ok(Look::Open {
        why: open.join("; "),
        moving: moves.len(),
        others: others(&view),
    })
}

/// Those who go, those who are gone, and those of whom that is not known.
fn members_on_their_way(members: &[Member]) -> impl Iterator<Item = String> {
    members.iter().filter_map(|member| {
        let (name, status) = (&member.name, &member.status);
        match status {
            _ if member.is_departing() => Some(format!("{name} is {status}")),
            _ if member.heard == Some(false) => Some(format!("{name} has not been heard from yet")),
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

/// The addresses of those who stay, if the node that was asked does not.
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

/// Who is still to vote: everybody who is valid and up, until the most vote that may. One that is lost keeps its vote for a while.
fn silent_voters(members: &[Member]) -> Option<String> {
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
        1 => Some(format!("{names} does not vote on changes yet")),
        _ => Some(format!("{names} do not vote on changes yet")),
    }
}

/// `a -> b 12, a -> c 9`.
fn pairs(moves: &[&Transfer]) -> String {
    let mut pairs: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for transfer in moves {
        *pairs.entry((&transfer.from, &transfer.to)).or_default() += 1;
    }
    let pairs: Vec<String> = pairs
        .iter()
        .map(|((from, to), count)| format!("{from} -> {to} {count}"))
        .collect();
    pairs.join(", ")
}

/// What is wrong, without where and what next: the error of the wait has its own.
fn first_line(error: &ClientError) -> String {
    let text = error.to_string();
    text.lines().next().unwrap_or_default().to_owned()
}

/// Shows how far a wait is: as a bar on a terminal, else as a line whenever something has changed.
struct Progress {
    bar: Bar,
    /// The most partitions that moved at once.
    most: usize,
    /// The last line that was printed, and when.
    printed: Option<(String, Instant)>,
}

/// All but the numbers.
fn words(line: &str) -> String {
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

    /// Whether `line` adds too little to the last one: a log need not have every number.
    fn repeats(&self, line: &str) -> bool {
        self.printed.as_ref().is_some_and(|(last, when)| {
            line == last || (when.elapsed() < AGAIN_AFTER && words(line) == words(last))
        })
    }
}

#[cfg(test)]
mod tests;
