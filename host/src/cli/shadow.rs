//! `host guest shadow`: runs a new version on copies of live commands, discards its writes and
//! reports the differences.

use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use serde_json::Value;
use vnode_api::routes;
use vnode_api::shadow::{
    ComparedCommand, Difference, PeakMemory, ShadowQuery, ShadowReport, ShadowState, Tally,
};

use super::args::{self, milliseconds};
use super::client::Client;
use super::output::Session;
use super::progress::spin_while;
use super::report::{Exit, Failure};
use super::rollout::{UPLOADING, component, service_of};
use super::table::{Table, listed, size};
use crate::text::entry;

/// How often the shadow report is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Starts a shadow run and waits for it to finish. If no component file is given, prints the report
/// of the latest run, or stops that run if `--stop` is set.
pub(super) fn shadow(session: &mut Session<'_>, options: &args::Shadow) -> anyhow::Result<Exit> {
    let client = session.long_timeout_client()?;
    let (service, file) = options.target().map_err(Failure::usage)?;
    let service = match (service, file) {
        (Some(service), _) => service,
        (None, Some(file)) => service_of(&client, file)?,
        (None, None) => shadowed_service(&client)?,
    };
    let (report, body) = match file {
        Some(file) => run_shadow(session, &client, &service, file, options)?,
        None if options.stop => client.call(routes::stop_shadow(&service))?,
        None => client.call(routes::shadow_report(&service))?,
    };
    session.print_either(&body, &text(session, &report))?;
    verdict(&report, file.is_some())
}

/// Uploads a component, starts a shadow run of it, and returns the run's final report.
fn run_shadow(
    session: &mut Session<'_>,
    client: &Client,
    service: &str,
    file: &Path,
    options: &args::Shadow,
) -> anyhow::Result<(ShadowReport, Value)> {
    let partitions = options.partitions.as_ref().map(|partitions| {
        let words: Vec<String> = partitions.iter().map(u16::to_string).collect();
        words.join(",")
    });
    let query = ShadowQuery {
        partitions,
        share: options.share,
        for_ms: options.within.map(milliseconds),
    };
    let bytes = component(file)?;
    let start = || client.call(routes::start_shadow(service, &query, &bytes));
    let (mut report, mut body) = spin_while(session, UPLOADING, start)?;
    if !session.wants_json() {
        session.print(&format!("{}\n", head(&report)))?;
    }
    while report.state == ShadowState::Running {
        std::thread::sleep(POLL_INTERVAL);
        (report, body) = client.call(routes::shadow_report(service))?;
    }
    Ok((report, body))
}

/// Chooses the service to use if the operator names none: the node's only service, or else the only
/// service that has a shadow run report.
fn shadowed_service(client: &Client) -> anyhow::Result<String> {
    let body = client.fetch(routes::list_services())?;
    let mut names: Vec<String> = body.services.into_iter().map(|one| one.name).collect();
    if names.len() > 1 {
        names.retain(|name| client.send(routes::shadow_report(name)).is_ok());
    }
    match names.as_slice() {
        [only] => Ok(only.clone()),
        [] => Err(
            Failure::new("this node has not run a shadow version of any service")
                .next("start a shadow run with `host guest shadow FILE`")
                .into(),
        ),
        several => Err(Failure::usage(format!(
            "several services have a shadow run: {}",
            several.join(", ")
        ))
        .next("name the service: `host guest shadow SERVICE --report`, or `--stop`")
        .into()),
    }
}

/// Returns the exit code for a shadow run's report. The run fails if the new version gave a
/// different result, trapped or exceeded its time limit. A finished run that compared no commands
/// also fails.
fn verdict(report: &ShadowReport, is_over: bool) -> anyhow::Result<Exit> {
    let total = &report.total;
    if total.differ + total.traps + total.overruns > 0 {
        return Ok(Exit::Failed);
    }
    if total.compared == 0 && is_over {
        // Fail if no command was compared, because a report of "0 differ" would look like success.
        bail!(
            Failure::new("no command was compared during the shadow run").next(
                "choose partitions that receive commands (--partitions, --share), \
                 or a longer time (--for)"
            )
        );
    }
    Ok(Exit::Ok)
}

fn head(report: &ShadowReport) -> String {
    let partitions = match report.partitions.len() {
        0..=8 => format!("partitions {}", listed(&report.partitions)),
        many => format!("{many} partitions"),
    };
    let (running, shadow) = (&report.running.version, &report.shadow.version);
    let service = &report.service;
    format!("{service} {running}, shadow {shadow}   {partitions}")
}

fn text(session: &Session<'_>, report: &ShadowReport) -> String {
    let ran = Duration::from_secs(report.ran_milliseconds / 1000);
    let ran = humantime::format_duration(ran);
    let state = match &report.why {
        Some(why) => format!("{}: {}", report.state, entry(why)),
        None => report.state.to_string(),
    };
    let mut text = format!("{}   {ran}   {state}\n", session.strong(&head(report)));
    text.push_str(&commands(&report.commands).to_string());
    let mut line =
        |label: &str, words: String| text.push_str(&format!("{label:<10} {}\n", entry(&words)));
    for example in &report.examples {
        let Difference {
            command,
            key,
            what,
            running,
            shadow,
        } = example;
        line(
            "differs",
            format!("{command} {key}   {what} {running}, shadow {shadow}"),
        );
    }
    for vnode in report.vnodes.iter().filter(|vnode| vnode.why.is_some()) {
        let why = vnode.why.as_deref().unwrap_or_default();
        line(
            "failed",
            format!("partition {} {}: {why}", vnode.partition, vnode.state),
        );
    }
    for left_out in &report.not_compared {
        line(
            "left out",
            format!("{}: {}", left_out.command, left_out.why),
        );
    }
    let PeakMemory { running, shadow } = report.memory_bytes;
    line(
        "memory",
        format!(
            "largest guest instance: {} in the running version, {} in the shadow version",
            size(running),
            size(shadow)
        ),
    );
    let Tally {
        compared,
        differ,
        replies_differ,
        effects_differ,
        errors,
        traps,
        overruns,
    } = report.total;
    text.push_str(&format!(
        "{compared} compared, {differ} differ ({replies_differ} replies, {effects_differ} \
         effects), {errors} refused, {traps} trapped, {overruns} too slow\n"
    ));
    text
}

fn commands(commands: &[ComparedCommand]) -> Table<&ComparedCommand> {
    let us = |value: Option<f64>| value.map_or_else(String::new, |us| format!("{us:.1}us"));
    Table::of(commands)
        .column("COMMAND", |one| &one.command)
        .column(">COMPARED", |one| one.tally.compared)
        .column(">REPLIES", |one| one.tally.replies_differ)
        .column(">EFFECTS", |one| one.tally.effects_differ)
        .column(">REFUSED", |one| one.tally.errors)
        .column(">TRAPS", |one| one.tally.traps)
        .column(">SLOW", |one| one.tally.overruns)
        .column(">P50", |one| us(one.microseconds.running.p50))
        .column(">BESIDE", |one| us(one.microseconds.shadow.p50))
        .column(">P99", |one| us(one.microseconds.running.p99))
        .column(">BESIDE", |one| us(one.microseconds.shadow.p99))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::testing::FakeNode;
    use super::*;

    fn report(state: &str, differ: u64) -> Value {
        let total = json!({"compared": 40, "differ": differ, "replies_differ": differ});
        let mut row = total.clone();
        row["command"] = json!("GET");
        row["microseconds"] =
            json!({"running": {"p50": 1.25, "p99": 2.0}, "shadow": {"p50": 3.0, "p99": null}});
        json!({
            "service": "kv", "state": state, "running": {"version": "1"}, "shadow": {"version": "2"},
            "partitions": [3, 7], "ran_milliseconds": 30_100, "total": total, "commands": [row],
            "examples": [{"command": "GET", "key": "k7", "what": "reply", "running": "5", "shadow": "6"}],
            "not_compared": [{"command": "TTL", "why": "only the new version has the command"}],
            "memory_bytes": {"running": 1024, "shadow": 2048},
            "vnodes": [{"partition": 3, "state": "given up", "why": "GET: guest exceeded its time budget"}],
        })
    }

    #[test]
    fn cli_waits_for_the_version_comparison_report_and_fails_if_results_differ() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut ended = report("ended", 4);
        ended["why"] = json!("the requested duration has elapsed");
        let node = FakeNode::with(&[report("running", 0), report("running", 2), ended]);
        let line = format!(
            "host guest shadow {} --service kv --partitions 3,7 --for 30s",
            file.path().display()
        );
        let (exit, output, requests) = node.run(&line);
        assert_eq!(exit.unwrap(), Exit::Failed);
        assert_eq!(
            output,
            "\
kv 1, shadow 2   partitions 3, 7
kv 1, shadow 2   partitions 3, 7   30s   ended: the requested duration has elapsed
COMMAND  COMPARED  REPLIES  EFFECTS  REFUSED  TRAPS  SLOW    P50  BESIDE    P99  BESIDE
GET            40        4        0        0      0     0  1.2us   3.0us  2.0us       -
differs    GET k7   reply 5, shadow 6
failed     partition 3 given up: GET: guest exceeded its time budget
left out   TTL: only the new version has the command
memory     largest guest instance: 1.0 KiB in the running version, 2.0 KiB in the shadow version
40 compared, 4 differ (4 replies, 0 effects), 0 refused, 0 trapped, 0 too slow
"
        );
        let path = "/v1/services/kv/shadow?partitions=3%2C7&for_ms=30000";
        assert!(requests[0].0.contains(path), "{requests:?}");
    }

    #[test]
    fn guest_shadow_subcommand_fails_if_no_command_was_compared_between_the_two_versions() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let node = FakeNode::with(&[json!({"state": "ended"})]);
        let line = format!("host guest shadow {} --service kv", file.path().display());
        let error = node.run(&line).0.unwrap_err();
        assert!(
            error
                .to_string()
                .contains("no command was compared during the shadow run")
        );
    }
}
