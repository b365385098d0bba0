//! The HTTP route that returns a node's recent statistics, for charts.

use std::time::UNIX_EPOCH;

use axum::Json;
use axum::extract::{Query, State};
use vnode::service::DURATION_BUCKETS_US;
use vnode_api::node::{CommandStats, Sample, ServiceSample, Stats, StatsQuery};

use super::Node;
use super::monitoring::milliseconds;
use super::problem::Problem;
use crate::shared::Shared;
use crate::stats::{EVERY, RecentCommands, Record, trimmed};

pub(super) async fn stats(
    State(node): Node,
    Query(query): Query<StatsQuery>,
) -> Result<Json<Stats>, Problem> {
    let since_ms = query.since.as_deref().map_or(Ok(0), parse_since)?;
    let records = node.stats.records_since(since_ms);
    let recent = node.stats.recent_commands();
    Ok(Json(Stats {
        node: node.name.to_string(),
        interval_seconds: EVERY.as_secs(),
        samples: records.iter().map(|record| sample(&node, record)).collect(),
        latency_bounds_us: DURATION_BUCKETS_US.to_vec(),
        commands_seconds: recent.seconds,
        commands: commands(&node, &recent),
    }))
}

/// Parses an RFC 3339 time into milliseconds since the Unix epoch.
fn parse_since(text: &str) -> Result<u64, Problem> {
    let time = humantime::parse_rfc3339_weak(text).map_err(|_| {
        let detail = format!("since: {text:?} is not a time");
        Problem::bad_request(detail)
            .hint("write the time as 2026-01-31T12:00:00Z, or omit it to get all samples")
    })?;
    Ok(milliseconds(
        time.duration_since(UNIX_EPOCH).unwrap_or_default(),
    ))
}

fn sample(node: &Shared, record: &Record) -> Sample {
    let figures = record.sample.services.iter().zip(&record.latencies);
    let services = node.runtime().registry.all().zip(figures);
    let services = services.filter(|(service, _)| !service.is_retired());
    let services = services.map(|(service, (counts, latencies))| {
        let counts = ServiceSample {
            commands: counts.commands,
            failed: counts.failed,
            latency_p50_us: counts.p50_us,
            latency_p99_us: counts.p99_us,
            latency_counts: latencies.clone(),
        };
        (service.name().to_owned(), counts)
    });
    Sample {
        time: vnode_api::time::format(record.sample.at_ms),
        clients: record.sample.clients,
        services: services.collect(),
    }
}

fn commands(node: &Shared, recent: &RecentCommands) -> Vec<CommandStats> {
    let mut found = Vec::new();
    for (index, service) in node.runtime().registry.all().enumerate() {
        if service.is_retired() {
            continue;
        }
        for (number, spec) in (0..).zip(service.commands()) {
            found.extend(
                recent
                    .totals
                    .get(&(index, number))
                    .map(|totals| CommandStats {
                        service: service.name().to_owned(),
                        command: spec.name.clone(),
                        ok: totals.ok,
                        error: totals.error,
                        trap: totals.trap,
                        timeout: totals.timeout,
                        busy: totals.busy,
                        latency_counts: trimmed(&totals.durations),
                    }),
            );
        }
    }
    found
}
