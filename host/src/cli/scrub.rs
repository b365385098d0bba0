//! `host scrub`: makes every member verify its files, or gives up a stopped node's damaged rows.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::bail;
use serde_json::json;
use vnode_api::routes;
use vnode_api::scrub::{NodeScrub, ScrubState, Scrubs};
use vnode_store::data_dir::DataDir;

use super::args::Scrub;
use super::client::Client;
use super::output::Session;
use super::report::{Exit, Failure};
use super::table::{Table, size};
use crate::text::entry;

const POLL: Duration = Duration::from_millis(200);
/// How long `--wait` waits for a node that has stopped answering, as it does during a repair.
const SILENCE_MAX: Duration = Duration::from_secs(600);

pub(super) fn run(session: &mut Session<'_>, options: &Scrub) -> anyhow::Result<Exit> {
    if let Some(path) = &options.accept_loss {
        return accept_loss(session, path);
    }
    let client = session.client()?;
    let mut scrubs = client.fetch(routes::start_scrub())?;
    if options.wait {
        await_results(&client, &mut scrubs, session.timeout())?;
    }
    session.print_either(&json!(scrubs), &text(&scrubs))?;
    let is_well = |one: &NodeScrub| {
        is_busy(one) || matches!(one.state, ScrubState::Clean | ScrubState::Repaired)
    };
    Ok(Exit::Unhealthy.unless(scrubs.nodes.iter().all(is_well)))
}

fn is_busy(scrub: &NodeScrub) -> bool {
    use ScrubState::{Pending, Repairing, Running};
    matches!(scrub.state, Pending | Running | Repairing)
}

/// Updates `scrubs` until every member that has begun has a result.
#[allow(clippy::disallowed_methods, reason = "not simulated")]
fn await_results(
    client: &Client,
    scrubs: &mut Scrubs,
    within: Option<Duration>,
) -> anyhow::Result<()> {
    let (begun, mut heard) = (Instant::now(), Instant::now());
    while let Some(busy) = scrubs.nodes.iter().find(|one| is_busy(one)) {
        if heard.elapsed() > SILENCE_MAX || within.is_some_and(|within| begun.elapsed() > within) {
            let failure = Failure::ran_out(format!("the scrub of {} has not finished", busy.node));
            bail!(failure.next("`host status` shows what it finds"));
        }
        std::thread::sleep(POLL);
        let latest = match client.fetch(routes::show_scrub()) {
            Err(error) if error.is_transient() => continue,
            latest => latest?,
        };
        for new in latest
            .nodes
            .into_iter()
            .filter(|one| one.state != ScrubState::Unknown)
        {
            let known = scrubs.nodes.iter_mut().find(|one| one.node == new.node);
            if let Some(known) = known.filter(|one| one.state != ScrubState::Unknown) {
                if is_busy(&new) {
                    heard = Instant::now();
                }
                // A node that has restarted for a repair no longer knows what it has verified.
                let verified_bytes = match new.verified_bytes {
                    0 => known.verified_bytes,
                    bytes => bytes,
                };
                *known = NodeScrub {
                    verified_bytes,
                    ..new
                };
            }
        }
    }
    Ok(())
}

fn text(scrubs: &Scrubs) -> String {
    let (mut table, mut findings) = (Table::new(&["NODE", "STATE", ">VERIFIED"]), String::new());
    for one in &scrubs.nodes {
        table.row([
            one.node.clone(),
            one.state.as_str().into(),
            size(one.verified_bytes),
        ]);
        for finding in &one.findings {
            findings.push_str(&format!("{}: {}\n", one.node, entry(finding)));
        }
    }
    format!("{table}{findings}")
}

fn accept_loss(session: &mut Session<'_>, path: &Path) -> anyhow::Result<Exit> {
    let name = DataDir::name_of(path)?.ok_or_else(|| {
        Failure::new(format!("{} is not a node's data directory", path.display()))
            .next("use the same --data directory that the node is started with")
    })?;
    // `DataDir::open` locks the directory, so it fails if the node is running.
    vnode_server::node::accept_loss(&DataDir::open(path, &name)?)?;
    let text = format!(
        "at its next start, {name} gives up the rows that it cannot read\nnext: start the node; \
         `host status` then names the ranges that have lost rows\n"
    );
    session.print_either(&json!({ "node": name }), &text)
}
