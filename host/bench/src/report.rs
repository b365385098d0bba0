//! The results of a run, as stored in report.json. Times are in seconds from the start, and
//! latencies in microseconds.

use serde::{Deserialize, Serialize};

use super::figures;
use super::machine::Machine;
use super::run::{Measured, Outcome, Settings};
use super::verify::Violation;
use super::windows::{Cell, Window};

/// The version of the report format. Increment it when older readers would misread a new report.
pub(crate) const FORMAT: u32 = 1;

/// The results and settings of one benchmark run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The format version; see [`FORMAT`].
    pub(crate) format: u32,
    /// The version of the program that generated the load.
    pub(crate) host_version: String,
    /// The start time, in RFC 3339 format.
    pub(crate) started: String,
    /// Whether the run was stopped before its planned duration.
    pub interrupted: bool,
    /// How long the measurement ran.
    pub elapsed_seconds: f64,
    /// The machine that generated the load. The nodes may run elsewhere.
    pub(crate) machine: Machine,
    pub(crate) settings: SettingsView,
    /// The cluster's state as reported by the node at `--endpoint`; `None` if that node did not
    /// respond.
    pub(crate) cluster: Option<ClusterView>,
    pub(crate) nodes: Vec<NodeView>,
    /// Statistics of the key preload, or `None` if the workload does not preload keys.
    pub(crate) filled: Option<Filled>,
    /// Number of operations that succeeded.
    pub successful: u64,
    pub(crate) failed: u64,
    pub(crate) rate_per_second: f64,
    /// Number of scheduled operations that were not sent because every connection was busy.
    pub not_sent: u64,
    pub(crate) connections_lost: u64,
    /// The results of each operation of the workload.
    pub operations: Vec<Operation>,
    /// Failed operations, grouped by operation and kind.
    pub failures: Vec<Failure>,
    pub(crate) marks: Vec<MarkView>,
}

/// The settings of the run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SettingsView {
    pub(crate) workload: String,
    /// The load mode: `open` for a fixed request rate, or `closed` for sending as replies arrive.
    pub(crate) r#loop: String,
    pub(crate) rate_per_second: Option<u64>,
    pub(crate) workers: u16,
    pub(crate) threads: u16,
    pub(crate) pipeline: usize,
    /// The number of the first key.
    #[serde(default)]
    pub(crate) first_key: u64,
    pub(crate) keys: u64,
    /// The Zipf exponent of the key distribution; `None` means uniform.
    #[serde(default)]
    pub(crate) zipf: Option<f64>,
    pub(crate) value_bytes: usize,
    pub(crate) duration_seconds: f64,
    pub(crate) timeout_seconds: f64,
    pub(crate) seed: u64,
}

/// The cluster as one node saw it before the run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterView {
    /// URL of the HTTP API that was queried.
    pub endpoint: String,
    /// Version of the cluster map.
    pub epoch: u64,
    /// Number of partitions.
    pub ring_size: u32,
    /// All members, including those that were down.
    pub members: Vec<Member>,
    /// The services that the cluster ran.
    pub services: Vec<Service>,
    /// The node's storage information, copied from its `/v1/status` response.
    pub storage: serde_json::Value,
}

/// A cluster member and its status.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    pub(crate) name: String,
    pub(crate) status: String,
    pub(crate) up: bool,
}

/// A service: its guest and its quorums.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The SHA-256 of the component.
    pub(crate) digest: String,
    pub(crate) n: u32,
    pub(crate) r: u32,
    pub(crate) w: u32,
}

/// A node that the benchmark sent load to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeView {
    pub(crate) address: String,
    pub(crate) name: Option<String>,
    pub(crate) version: Option<String>,
}

/// The number of keys that were written before the run, and how long that took.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Filled {
    pub(crate) keys: u64,
    pub(crate) seconds: f64,
}

/// The results of one operation, for the whole run and for each sampling window.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Operation {
    /// The operation's name in the workload, such as `put`.
    pub name: String,
    pub(crate) command: String,
    pub(crate) weight: u64,
    pub(crate) successful: u64,
    /// Number of failed attempts.
    pub failed: u64,
    /// Successful operations per second.
    pub rate_per_second: f64,
    /// Latency over the whole run.
    pub latency_microseconds: Latency,
    /// Pairs of percentile and latency in microseconds, in ascending order.
    pub(crate) percentiles: Vec<(f64, u64)>,
    pub(crate) windows: Vec<Row>,
}

/// The results of one operation in one sampling window.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// When the window ended.
    pub(crate) elapsed_seconds: f64,
    /// The length of the window.
    pub(crate) window_seconds: f64,
    pub(crate) successful: u64,
    pub(crate) failed: u64,
    pub(crate) latency_microseconds: Latency,
}

/// Latency statistics of the successful operations, in microseconds. All are 0 if no operation
/// succeeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    pub(crate) min: u64,
    /// Arithmetic mean.
    pub mean: f64,
    /// 50th percentile.
    pub median: u64,
    /// 95th percentile.
    pub p95: u64,
    /// 99th percentile.
    pub p99: u64,
    /// 99.9th percentile.
    pub p99_9: u64,
    /// The latency of the slowest operation.
    pub max: u64,
}

/// The failure count for one combination of operation and failure kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failure {
    /// Name of the operation.
    pub operation: String,
    /// The kind of failure:
    /// - `missing`, `wrong`, `stale` or `unexpected` if the reply was incorrect;
    /// - `timeout`, `lost` (the connection closed) or `malformed` if there was no usable reply;
    /// - otherwise the first word of the node's error reply.
    pub kind: String,
    /// Number of failures of this kind.
    pub count: u64,
    /// Details of the first failure of this kind.
    pub first: String,
}

impl Failure {
    /// Returns the failure kind for display. The kind `lost` is shown as `disconnected`, because
    /// "lost" could be misread as data loss.
    pub fn label(&self) -> &str {
        match self.kind.as_str() {
            "lost" => "disconnected",
            kind => kind,
        }
    }
}

/// A fault that was injected during the run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MarkView {
    pub(crate) at_seconds: f64,
    pub(crate) label: String,
    /// The error, if the injection failed.
    pub(crate) error: Option<String>,
}

impl Report {
    /// Builds the report of a finished run.
    pub fn new(
        settings: &Settings,
        outcome: Outcome,
        cluster: Option<ClusterView>,
        started: std::time::SystemTime,
    ) -> Self {
        let elapsed = outcome.elapsed.as_secs_f64();
        let operations = settings.workload.operations.iter().zip(outcome.operations);
        let operations: Vec<Operation> = operations
            .map(|(operation, measured)| Operation::new(operation, measured, elapsed))
            .collect();
        let failures = outcome
            .failures
            .0
            .iter()
            .map(|((at, kind), (count, first))| Failure {
                operation: operations
                    .get(*at)
                    .map(|operation| operation.name.clone())
                    .unwrap_or_default(),
                kind: kind.clone(),
                count: *count,
                first: first.clone(),
            });
        let sum = |count: fn(&Operation) -> u64| operations.iter().map(count).sum::<u64>();
        let successful = sum(|operation| operation.successful);
        Self {
            format: FORMAT,
            host_version: env!("CARGO_PKG_VERSION").into(),
            started: humantime::format_rfc3339_seconds(started).to_string(),
            interrupted: outcome.interrupted,
            elapsed_seconds: rounded(elapsed),
            machine: Machine::this(),
            settings: SettingsView::new(settings),
            cluster,
            nodes: outcome
                .nodes
                .iter()
                .map(|node| NodeView {
                    address: node.address.to_string(),
                    name: node.name.clone(),
                    version: node.version.clone(),
                })
                .collect(),
            filled: outcome.filled.map(|took| Filled {
                keys: settings.keys,
                seconds: rounded(took.as_secs_f64()),
            }),
            successful,
            failed: sum(|operation| operation.failed),
            rate_per_second: rate(successful, elapsed),
            not_sent: outcome.not_sent,
            connections_lost: outcome.connections_lost,
            failures: failures.collect(),
            marks: outcome
                .marks
                .iter()
                .map(|mark| MarkView {
                    at_seconds: rounded(mark.at.as_secs_f64()),
                    label: mark.label.clone(),
                    error: mark.error.clone(),
                })
                .collect(),
            operations,
        }
    }

    /// Parses report.json.
    ///
    /// # Errors
    /// Fails if the text is not a report, or has a newer format.
    pub fn parse(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let Format { format } = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if format > FORMAT {
            return Err(format!(
                "the report's format is {format}, but the newest supported format is {FORMAT}"
            ));
        }
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    /// Returns the number of incorrect replies: missing, wrong, stale or unexpected. Timeouts and
    /// error replies are not counted.
    pub fn lies(&self) -> u64 {
        let lies = [
            Violation::Missing,
            Violation::Wrong,
            Violation::Stale,
            Violation::Unexpected,
        ]
        .map(Violation::word);
        let failures = self
            .failures
            .iter()
            .filter(|failure| lies.contains(&failure.kind.as_str()));
        failures.map(|failure| failure.count).sum()
    }

    /// A one-line description of the run's workload and settings.
    pub fn title(&self) -> String {
        let settings = &self.settings;
        let loop_kind = match settings.rate_per_second {
            Some(rate) => format!("open loop at {}/s", figures::grouped(rate)),
            None => "closed loop".into(),
        };
        let pipeline = if settings.pipeline > 1 {
            format!(", pipeline {}", settings.pipeline)
        } else {
            String::new()
        };
        let zipf = settings
            .zipf
            .map(|exponent| format!(" (zipf {exponent})"))
            .unwrap_or_default();
        let nodes = if self.nodes.len() == 1 {
            "1 node".into()
        } else {
            format!("{} nodes", self.nodes.len())
        };
        format!(
            "{}: {} workers{pipeline}, {loop_kind}, {} keys{zipf}, {} B values, {nodes}",
            settings.workload,
            settings.workers,
            figures::grouped(settings.keys),
            settings.value_bytes
        )
    }
}

impl SettingsView {
    fn new(settings: &Settings) -> Self {
        Self {
            workload: settings.workload.name.clone(),
            r#loop: if settings.rate.is_some() {
                "open"
            } else {
                "closed"
            }
            .into(),
            rate_per_second: settings.rate,
            workers: settings.workers,
            threads: settings.threads,
            pipeline: settings.pipeline,
            first_key: settings.first_key,
            keys: settings.keys,
            zipf: settings.zipf,
            value_bytes: settings.value_bytes,
            duration_seconds: settings.duration.as_secs_f64(),
            timeout_seconds: settings.timeout.as_secs_f64(),
            seed: settings.seed,
        }
    }
}

impl Operation {
    fn new(operation: &super::workload::Operation, measured: Measured, elapsed: f64) -> Self {
        let Measured { all, rows } = measured;
        let quantiles = all.latency.iter_quantiles(4);
        Self {
            name: operation.name.clone(),
            command: operation.command.clone(),
            weight: operation.weight,
            successful: all.successful,
            failed: all.failed,
            rate_per_second: rate(all.successful, elapsed),
            latency_microseconds: Latency::of(&all),
            percentiles: quantiles
                .map(|step| (step.quantile() * 100.0, step.value_iterated_to()))
                .collect(),
            windows: rows,
        }
    }
}

impl Row {
    /// Summarizes one operation's results in one sampling window, without keeping the latency
    /// histogram.
    pub(super) fn new(window: &Window, cell: &Cell) -> Self {
        Self {
            elapsed_seconds: rounded(window.until.as_secs_f64()),
            window_seconds: rounded(window.until.saturating_sub(window.from).as_secs_f64()),
            successful: cell.successful,
            failed: cell.failed,
            latency_microseconds: Latency::of(cell),
        }
    }
}

impl Latency {
    /// Computes latency statistics from the histogram in `cell`.
    pub(super) fn of(cell: &Cell) -> Self {
        let latency = &cell.latency;
        if latency.is_empty() {
            return Self::default();
        }
        let at = |quantile| latency.value_at_quantile(quantile);
        Self {
            min: latency.min(),
            mean: (latency.mean() * 10.0).round() / 10.0,
            median: at(0.5),
            p95: at(0.95),
            p99: at(0.99),
            p99_9: at(0.999),
            max: latency.max(),
        }
    }
}

/// Converts `count` to a rate per second, using the length of `row`'s sampling window.
pub(super) fn per_second(count: u64, row: &Row) -> f64 {
    rate(count, row.window_seconds)
}

/// A rate per second, rounded to one decimal.
fn rate(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 {
        (count as f64 / seconds * 10.0).round() / 10.0
    } else {
        0.0
    }
}

/// Rounds seconds to the nearest millisecond.
fn rounded(seconds: f64) -> f64 {
    (seconds * 1000.0).round() / 1000.0
}

#[cfg(test)]
#[path = "report_tests.rs"]
pub(super) mod tests;
