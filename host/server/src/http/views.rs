//! What the HTTP door shows of a node, as JSON. The command line and the dashboard print nothing else.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::StatusCode;
use serde_json::{Value, json};
use vnode::service::Service;
use vnode_config::{Config, StorageKind};
use vnode_store::MemoryBudget;

use super::problem::Problem;
use super::rollouts;
use crate::health::verdict;
use crate::metrics::CommandTotals;
use crate::node::Shared;
use crate::stats::{EVERY, Sample};

/// `GET /v1/status`.
pub(super) fn status(node: &Shared) -> Value {
    let problems = node.health().problems();
    let verdict = verdict(&problems);
    let problems = problems.into_iter().map(|problem| {
        let since = rfc3339(UNIX_EPOCH + Duration::from_millis(problem.since_ms));
        json!({ "code": problem.code, "text": problem.text, "since": since, "hint": problem.hint })
    });
    let problems: Vec<Value> = problems.collect();
    json!({
        "verdict": verdict,
        "problems": problems,
        "as_seen_by": node.name,
        "epoch": node.runtime().view().map().epoch(),
        "version": env!("CARGO_PKG_VERSION"),
        "uptime_seconds": node.started.elapsed().as_secs(),
        "storage": storage(&node.config),
        "storage_used_bytes": node.engine.used_bytes(),
        "storage_max_bytes": node.engine.memory_budget().and_then(MemoryBudget::max),
    })
}

pub(super) fn storage(config: &Config) -> Value {
    match config.storage {
        StorageKind::Memory => json!({ "backend": "memory", "sync": null }),
        StorageKind::Disk => json!({
            "backend": "disk",
            "sync": config.sync,
            "sync_interval_milliseconds": config.sync_interval.as_millis(),
        }),
    }
}

/// `GET /v1/services`.
pub(super) fn services(node: &Shared) -> Value {
    let command_table = node.runtime().registry.command_table();
    let view = node.runtime().view();
    let one = |(position, service): (usize, &Arc<Service>)| {
        let guest_version = command_table
            .guest_version(position)
            .unwrap_or(service.first());
        let descriptor = guest_version.guest.descriptor();
        let commands: Vec<Value> = descriptor
            .commands
            .iter()
            .map(|spec| {
                let number = service.command_number(&spec.name).unwrap_or(u16::MAX);
                let totals = CommandTotals::of(service, number);
                let mut spec = serde_json::to_value(spec).unwrap_or_default();
                if let Value::Object(spec) = &mut spec {
                    spec.insert("calls".into(), totals.calls().into());
                    spec.insert("errors".into(), (totals.calls() - totals.ok).into());
                }
                spec
            })
            .collect();
        json!({
            "name": descriptor.name,
            "version": descriptor.version,
            "digest": guest_version.guest.digest(),
            "commands": commands,
            "n": service.replication.n,
            "r": service.replication.r,
            "w": service.replication.w,
            "demands": service.replication.demands,
            "merge": descriptor.merge,
            "schema_reads_from": descriptor.schema_reads_from,
            "schema_writes": descriptor.schema_writes,
            "partitions": view.ring().size(),
            "versions": rollouts::versions(&view, service),
        })
    };
    let services: Vec<Value> = node
        .runtime()
        .services()
        .iter()
        .enumerate()
        .map(one)
        .collect();
    json!({ "services": services })
}

/// The problem of a service that is not there.
pub(super) fn no_service(node: &Shared, name: Option<&str>) -> Problem {
    let names: Vec<&str> = node
        .runtime()
        .services()
        .iter()
        .map(|service| service.name())
        .collect();
    let detail = format!("there is no service {:?}", name.unwrap_or_default());
    Problem::new(StatusCode::NOT_FOUND, detail)
        .hint(format!("this node serves {}", names.join(", ")))
}

/// The last minutes, second by second.
pub(super) fn stats(node: &Shared, since_ms: u64) -> Value {
    let services = node.runtime().services();
    let sample = |sample: Sample| {
        let done = services
            .iter()
            .zip(&sample.services)
            .map(|(service, done)| {
                let done = json!({
                    "commands": done.commands,
                    "failed": done.failed,
                    "latency_p50_us": done.p50_us,
                    "latency_p99_us": done.p99_us,
                });
                (service.name().to_owned(), done)
            });
        let done: serde_json::Map<String, Value> = done.collect();
        json!({ "time": rfc3339(UNIX_EPOCH + Duration::from_millis(sample.at_ms)), "clients": sample.clients, "services": done })
    };
    let samples: Vec<Value> = node.stats.since(since_ms).into_iter().map(sample).collect();
    json!({ "node": node.name, "interval_seconds": EVERY.as_secs(), "samples": samples })
}

pub(super) fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}
