//! Renders a report as report.md.

use std::fmt::Write;

use super::figures::{grouped, latency, rate};
use super::report::Report;

/// Renders the report as Markdown, with links to the graphs in the same directory.
pub fn markdown(report: &Report) -> String {
    let mut out = String::new();
    // Ignore the result, because writing to a string cannot fail.
    let _ = write(&mut out, report);
    out
}

fn write(out: &mut String, report: &Report) -> std::fmt::Result {
    writeln!(out, "# {}\n", text(&report.title()))?;
    let early = if report.interrupted {
        ", ended early"
    } else {
        ""
    };
    writeln!(
        out,
        "{} in {:.1} s{early}: {} operations a second, {} failed.\n",
        grouped(report.successful),
        report.elapsed_seconds,
        rate(report.rate_per_second),
        grouped(report.failed)
    )?;
    if report.not_sent > 0 {
        writeln!(
            out,
            "**The requested rate was not reached**: {} operations were due but not sent, because every connection was busy. \
             Their latencies are missing from the results.\n",
            grouped(report.not_sent)
        )?;
    }
    operations(out, report)?;
    failures(out, report)?;
    if !report.marks.is_empty() {
        writeln!(out, "## Injected faults\n")?;
        for mark in &report.marks {
            let failed = mark
                .error
                .as_ref()
                .map(|error| format!(", which failed: {}", text(error)))
                .unwrap_or_default();
            writeln!(
                out,
                "- after {:.1} s: {}{failed}",
                mark.at_seconds,
                text(&mark.label)
            )?;
        }
        writeln!(out)?;
    }
    writeln!(
        out,
        "![Throughput over time](throughput.svg)\n\n![Latency over time](latency.svg)\n"
    )?;
    writeln!(out, "![Latency by percentile](percentiles.svg)\n")?;
    conditions(out, report)
}

fn operations(out: &mut String, report: &Report) -> std::fmt::Result {
    writeln!(
        out,
        "| operation | per second | failed | min | mean | p50 | p95 | p99 | p99.9 | max |"
    )?;
    writeln!(out, "|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|")?;
    for operation in &report.operations {
        let times = operation.latency_microseconds;
        let [min, p50, p95, p99, p99_9, max] = [
            times.min,
            times.median,
            times.p95,
            times.p99,
            times.p99_9,
            times.max,
        ]
        .map(|micros| latency(micros as f64));
        let (per_second, failed, mean) = (
            rate(operation.rate_per_second),
            grouped(operation.failed),
            latency(times.mean),
        );
        writeln!(
            out,
            "| {} | {per_second} | {failed} | {min} | {mean} | {p50} | {p95} | {p99} | {p99_9} | \
             {max} |",
            text(&operation.name)
        )?;
    }
    let from = match report.settings.rate_per_second {
        Some(_) => "the time at which the operation was scheduled to be sent",
        None => "the time at which the operation was sent",
    };
    writeln!(
        out,
        "\nLatency covers successful operations and is measured from {from}.\n"
    )
}

fn failures(out: &mut String, report: &Report) -> std::fmt::Result {
    if report.failures.is_empty() {
        return Ok(());
    }
    writeln!(
        out,
        "## Failures\n\n| operation | kind | count | first error |\n|---|---|--:|---|"
    )?;
    for failure in &report.failures {
        let first = text(&failure.first);
        writeln!(
            out,
            "| {} | {} | {} | {first} |",
            text(&failure.operation),
            text(failure.label()),
            grouped(failure.count)
        )?;
    }
    writeln!(
        out,
        "\n`missing`, `wrong`, `stale`, `unexpected`: the reply was incorrect. `timeout`, `disconnected` (`lost` in report.json), `malformed`: there was no usable reply, so it is unknown \
         whether the operation happened. Any other kind is the first word of the node's error.\n"
    )
}

fn conditions(out: &mut String, report: &Report) -> std::fmt::Result {
    let (machine, settings) = (&report.machine, &report.settings);
    writeln!(out, "## How it was measured\n")?;
    writeln!(
        out,
        "- machine: {}, {} cores, {:.1} GiB, {}",
        text(&machine.cpu),
        machine.cores,
        machine.memory_bytes as f64 / f64::from(1 << 30),
        text(&machine.kernel)
    )?;
    writeln!(
        out,
        "- host {}, started {}, seed {}",
        text(&report.host_version),
        text(&report.started),
        settings.seed
    )?;
    let mix: Vec<String> = report
        .operations
        .iter()
        .map(|operation| format!("{} x {}", operation.weight, code(&operation.command)))
        .collect();
    writeln!(out, "- operations: {}", mix.join(", "))?;
    writeln!(
        out,
        "- {} workers in {} threads, pipeline {}, {} loop, time limit {} s",
        settings.workers,
        settings.threads,
        settings.pipeline,
        settings.r#loop,
        settings.timeout_seconds
    )?;
    if let Some(filled) = &report.filled {
        writeln!(
            out,
            "- {} keys were preloaded before the run, in {:.2} s",
            grouped(filled.keys),
            filled.seconds
        )?;
    }
    for node in &report.nodes {
        let name = text(node.name.as_deref().unwrap_or("a server"));
        writeln!(
            out,
            "- {name} at {}, version {}",
            node.address,
            text(node.version.as_deref().unwrap_or("unknown"))
        )?;
    }
    if let Some(cluster) = &report.cluster {
        let up = cluster.members.iter().filter(|member| member.up).count();
        writeln!(
            out,
            "- ring of {} partitions, {} members, {up} up; storage {}",
            cluster.ring_size,
            cluster.members.len(),
            code(&cluster.storage.to_string())
        )?;
        for service in &cluster.services {
            let (name, version, digest) = (
                text(&service.name),
                text(&service.version),
                text(&service.digest),
            );
            writeln!(
                out,
                "- guest {name} {version}, sha256 {digest}, n={} r={} w={}",
                service.n, service.r, service.w
            )?;
        }
    }
    if report.connections_lost > 0 {
        writeln!(
            out,
            "- connections closed or refused: {}",
            report.connections_lost
        )?;
    }
    Ok(())
}

/// Escapes text from users and servers so that it renders literally, on one line.
fn text(raw: &str) -> String {
    let mut escaped = String::with_capacity(raw.len());
    for c in raw.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '\\' | '`' | '*' | '_' | '[' | ']' | '|' | '~' | '$' => escaped.extend(['\\', c]),
            c if c.is_control() => escaped.push(' '),
            c => escaped.push(c),
        }
    }
    escaped
}

/// Formats `raw` as a Markdown code span, using a delimiter that is longer than any run of
/// backticks in `raw`.
fn code(raw: &str) -> String {
    let longest = raw.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest + 1);
    let padding = if longest > 0 { " " } else { "" };
    let line = raw.replace(char::is_control, " ");
    format!("{fence}{padding}{line}{padding}{fence}")
}
