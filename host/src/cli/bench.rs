//! `host bench`: generates load, shows its progress and writes a report.

mod reports;

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use reports::Folder;
use serde_json::Value;
use tokio::signal::unix::SignalKind;
use vnode_api::cluster::{Member, MemberStatus};
use vnode_api::routes;
use vnode_api::text::count;
use vnode_bench::figures::{grouped, latency, rate};
use vnode_bench::report::{ClusterView, Report};
use vnode_bench::{Fault, Progress, Settings, Window, Workload};

use super::args::{Bench, BenchRun};
use super::client::{Client, ClientError};
use super::interrupt::Interrupt;
use super::output::{DEFAULT_TIMEOUT, Session};
use super::progress::Bar;
use super::report::{Exit, Failure};
use super::table::Table;

/// Runs one subcommand of `host bench`.
pub(super) fn run(session: &mut Session<'_>, command: &Bench) -> anyhow::Result<Exit> {
    match command {
        Bench::Run(args) => measure(session, args),
        Bench::Compare { a, b } => reports::compare(session, a, b),
        Bench::Plot { file, out } => reports::plot(session, file, out.as_deref()),
    }
}

/// Runs the benchmark and writes its report. Exits 1 if a reply was incorrect or no operation
/// succeeded.
fn measure(session: &mut Session<'_>, args: &BenchRun) -> anyhow::Result<Exit> {
    let (workload, faults) = (workload(args)?, faults(args)?);
    let (cluster, nodes) = targets(session, args)?;
    let client = session.client()?;
    let settings = Settings {
        workload,
        nodes,
        dialer: vnode_bench::Dialer {
            tls: super::resp_tls::config(&client)?,
            login: client.resp_login().map(|auth| auth.get_packed_command()),
        },
        workers: args.workers,
        threads: args.threads,
        pipeline: args.pipeline.into(),
        first_key: args.first_key,
        keys: args.keys,
        zipf: args.zipf,
        value_bytes: usize::try_from(args.value.as_u64()).unwrap_or(usize::MAX),
        rate: args.rate,
        duration: args.duration,
        window: args.window,
        timeout: session.timeout().unwrap_or(DEFAULT_TIMEOUT),
        seed: args.seed,
        faults,
    };
    let started = SystemTime::now();
    let folder = Folder::new(
        args.out
            .clone()
            .unwrap_or_else(|| default_report_dir(started)),
    )?;
    let stop =
        Interrupt::on(&[SignalKind::interrupt()], 130).context("cannot listen for Ctrl-C")?;
    let bar = Bar::new(session, "starting the run");
    let mut printed = Ok(());
    let outcome = vnode_bench::run(&settings, stop.flag(), |progress| {
        // Keep running if stdout is closed, so that the report is still written.
        if printed.is_ok() && !session.wants_json() {
            printed = show(session, &bar, settings.duration, &progress);
        }
    })?;
    drop(bar);
    let report = Report::new(&settings, outcome, cluster, started);
    reports::write_all(&folder.path, &report)?;
    let folder = folder.keep();
    if session.wants_json() {
        session.print_json(&report)?;
    } else {
        summary(session, &report, &folder)?;
    }
    printed?;
    Ok(Exit::Failed.unless(report.lies() == 0 && report.successful > 0))
}

fn workload(args: &BenchRun) -> anyhow::Result<Workload> {
    let workload = match args.command.as_slice() {
        [] => Workload::named(&args.workload),
        commands => Workload::of_commands(commands),
    };
    let workload = match &args.mix {
        Some(mix) => workload.and_then(|workload| workload.mixed(mix)),
        None => workload,
    };
    // Add no `next:` hint, because the workload's error already has one.
    workload.map_err(|error| Failure::usage(error.to_string()).into())
}

/// Returns the faults to inject. Fails if a fault is scheduled at or after the end of the run.
fn faults(args: &BenchRun) -> anyhow::Result<Vec<Fault>> {
    let end = args.duration;
    if let Some(late) = args.during.iter().find(|fault| fault.at >= end) {
        let (label, end) = (late.label(), humantime::format_duration(end));
        let failure = Failure::usage(format!(
            "the fault {label:?} is scheduled after the end of the run, which is at {end}"
        ));
        bail!(failure.next("schedule the fault earlier, or raise --duration"));
    }
    Ok(args.during.clone())
}

/// Returns the nodes to send load to. These are the nodes given with `--node`, if any; `--endpoint`
/// may then be unreachable. Otherwise they are the members that the node at `--endpoint` reports as
/// up.
fn targets(
    session: &Session<'_>,
    args: &BenchRun,
) -> anyhow::Result<(Option<ClusterView>, Vec<SocketAddr>)> {
    let known = fetch_cluster(&session.client()?);
    if !args.node.is_empty() {
        let nodes = args
            .node
            .iter()
            .map(|node| address(node))
            .collect::<anyhow::Result<_>>()?;
        return Ok((known.ok().map(|(view, _)| view), nodes));
    }
    let (view, members) = known?;
    let serves = |member: &&Member| {
        member.is_up() && matches!(member.status, MemberStatus::Valid | MemberStatus::Leaving)
    };
    let nodes: Vec<SocketAddr> = members
        .iter()
        .filter(serves)
        .map(|member| address(&member.addresses.resp))
        .collect::<anyhow::Result<_>>()?;
    if nodes.is_empty() {
        bail!(
            Failure::new("no cluster member is up")
                .next("check `host cluster status`, or name a node with --node ADDR")
        );
    }
    Ok((Some(view), nodes))
}

fn fetch_cluster(client: &Client) -> Result<(ClusterView, Vec<Member>), ClientError> {
    let (cluster, body) = client.call(routes::cluster())?;
    let services = client.send(routes::list_services())?;
    let status = client.send(routes::status())?;
    let part = |value: &Value, name: &str| value.get(name).cloned().unwrap_or_default();
    let view = ClusterView {
        endpoint: client.endpoint().to_owned(),
        epoch: cluster.epoch,
        ring_size: cluster.ring_size.into(),
        members: client.view(&part(&body, "members"))?,
        services: client.view(&part(&services, "services"))?,
        storage: part(&status, "storage"),
    };
    Ok((view, cluster.members))
}

fn address(text: &str) -> anyhow::Result<SocketAddr> {
    let found = text.to_socket_addrs().ok().and_then(|mut all| all.next());
    let next = "give the node's RESP address as HOST:PORT, such as 127.0.0.1:7379";
    found.ok_or_else(|| {
        Failure::usage(format!("{text:?} is not the address of a node"))
            .next(next)
            .into()
    })
}

/// The default report directory, such as `bench-20261122T024005Z`.
fn default_report_dir(time: SystemTime) -> PathBuf {
    let text = humantime::format_rfc3339_seconds(time).to_string();
    PathBuf::from(format!("bench-{}", text.replace(['-', ':'], "")))
}

/// Shows a benchmark progress event. Statistics of a sampling window go on the progress bar, or are
/// printed as a line if the bar is hidden.
fn show(
    session: &mut Session<'_>,
    bar: &Bar,
    duration: Duration,
    progress: &Progress<'_>,
) -> anyhow::Result<()> {
    let line = match progress {
        Progress::Filled(keys, took) => {
            bar.spin("measuring");
            let seconds = took.as_secs_f64();
            format!("preloaded {} keys in {seconds:.1} s", grouped(*keys))
        }
        Progress::Mark(mark) => {
            let failed = mark
                .error
                .as_ref()
                .map(|error| format!(", which failed: {error}"))
                .unwrap_or_default();
            format!("{:.1}s  {}{failed}", mark.at.as_secs_f64(), mark.label)
        }
        Progress::Window(window) if bar.is_visible() => {
            bar.time(window.until(), duration, &window_line(window, duration));
            return Ok(());
        }
        Progress::Window(window) => window_line(window, duration),
    };
    bar.println(session, &line)
}

/// Formats the progress line for one sampling window, such as
/// `12s of 60s  18 932/s  p50 94 µs  p99 320 µs  0 failed`.
fn window_line(window: &Window, duration: Duration) -> String {
    let Some(all) = window.whole() else {
        return String::new();
    };
    let (elapsed, length) = (window.until().as_secs_f64(), window.length().as_secs_f64());
    let per_second = if length > 0.0 {
        all.successful as f64 / length
    } else {
        0.0
    };
    let at = |quantile| latency(all.micros_at(quantile) as f64);
    format!(
        "{elapsed:>5.1}s of {}s  {:>10}/s  p50 {:>8}  p99 {:>8}  {} failed",
        duration.as_secs_f64(),
        rate(per_second),
        at(0.5),
        at(0.99),
        grouped(all.failed)
    )
}

/// Prints the results table and the failures at the end of a run.
fn summary(session: &mut Session<'_>, report: &Report, folder: &Path) -> anyhow::Result<()> {
    let time = |micros: u64| latency(micros as f64);
    let table = Table::of(&report.operations)
        .column("OPERATION", |one| &one.name)
        .column(">PER SECOND", |one| rate(one.rate_per_second))
        .column(">FAILED", |one| grouped(one.failed))
        .column(">MEAN", |one| latency(one.latency_microseconds.mean))
        .column(">P50", |one| time(one.latency_microseconds.median))
        .column(">P95", |one| time(one.latency_microseconds.p95))
        .column(">P99", |one| time(one.latency_microseconds.p99))
        .column(">P99.9", |one| time(one.latency_microseconds.p99_9))
        .column(">MAX", |one| time(one.latency_microseconds.max));
    session.print(&format!("{}\n{table}", session.strong(&report.title())))?;
    if report.interrupted {
        session.print(&format!(
            "ended early, after {:.1} s\n",
            report.elapsed_seconds
        ))?;
    }
    for failure in &report.failures {
        let line = format!(
            "{} {} {}: {}\n",
            grouped(failure.count),
            failure.operation,
            failure.label(),
            failure.first
        );
        session.print(&session.bad(&line))?;
    }
    if report.not_sent > 0 {
        let line = format!(
            "{} scheduled operations were not sent because every connection was busy\n",
            grouped(report.not_sent)
        );
        session.print(&session.bad(&line))?;
    }
    session.print(&format!(
        "wrote {0}/report.md, report.json, {1}, and three graphs\n",
        folder.display(),
        count(report.operations.len() + 1, "CSV file")
    ))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::super::parse;
    use super::super::report::{Exit, exit_of};

    #[test]
    fn fault_scheduled_after_the_end_of_the_benchmark_is_rejected() {
        for fault in ["5s:kill a", "1m:run true"] {
            let line = [
                "host",
                "bench",
                "run",
                "--duration",
                "5s",
                "--during",
                fault,
            ];
            let invocation = parse(line.map(OsString::from)).unwrap();
            let error = invocation.execute(&mut std::io::sink()).unwrap_err();
            assert_eq!(exit_of(&error), Exit::Usage, "{error}");
            assert!(error.to_string().contains("which is at 5s"), "{error}");
        }
    }
}
