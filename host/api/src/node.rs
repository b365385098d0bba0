//! API types for one node's health, statistics and event feed.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::encoding::{ordered_map, present, string_enum};

/// The query of `GET /readyz`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ReadinessQuery {
    /// If present, the checks that pass are listed too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verbose: Option<String>,
}

/// The health of a node and its cluster, as that node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Status {
    /// The overall health.
    pub verdict: Verdict,
    /// The problems found, most severe first.
    pub problems: Vec<HealthProblem>,
    /// The name of the node that sent this response.
    pub as_seen_by: String,
    /// The version of the cluster map; 0 while the node is joining.
    pub epoch: u64,
    /// The version of the host.
    #[serde(default)]
    pub version: String,
    /// Time since the node started.
    #[serde(default)]
    pub uptime_seconds: u64,
    /// How the node stores data.
    #[serde(default)]
    pub storage: Storage,
    /// The size of the stored data; absent while the node is joining.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub storage_used_bytes: Option<u64>,
    /// The size limit of the memory backend in bytes. Null if there is no limit, and absent while
    /// the node is joining.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<u64>)]
    pub storage_max_bytes: Option<Option<u64>>,
}

string_enum! {
    /// The overall health. A node that is `degraded` still serves; one that is `down` does not.
    Verdict {
        Ok = "ok",
        Degraded = "degraded",
        Down = "down",
    }
}

/// Something that needs an operator's attention.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HealthProblem {
    /// A stable name for the kind of problem.
    pub code: String,
    /// A description of the problem.
    pub text: String,
    /// When the problem was first seen.
    #[schema(required = true, nullable = false)]
    #[schema(format = DateTime)]
    pub since: Option<String>,
    /// Advice on how to fix the problem.
    #[schema(required = true, nullable = false)]
    pub hint: Option<String>,
}

/// The storage settings of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Storage {
    /// Where rows are kept.
    pub backend: StorageBackend,
    /// When writes are flushed to disk; null for the memory backend.
    pub sync: Option<SyncMode>,
    /// The time between flushes; absent for the memory backend.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub sync_interval_milliseconds: Option<u64>,
}

string_enum! {
    /// Where a node keeps its rows.
    StorageBackend {
        Disk = "disk",
        Memory = "memory",
    }
}

string_enum! {
    /// When a write is flushed to disk: before it is acknowledged, periodically, or when the
    /// operating system decides.
    SyncMode {
        Always = "always",
        Interval = "interval",
        Never = "never",
    }
}

/// The response that confirms that a node has started to drain.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Draining {
    /// The name of the draining node.
    pub node: String,
    /// Whether the node is draining. Always true in this response.
    pub draining: bool,
}

/// The query of `GET /v1/stats`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StatsQuery {
    /// Return only the samples after this time (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(format = DateTime, example = "2026-01-31T12:00:00Z")]
    pub since: Option<String>,
}

/// The statistics of a node for the last 15 minutes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Stats {
    /// The node.
    pub node: String,
    /// The time between samples.
    pub interval_seconds: u64,
    /// The samples, oldest first.
    pub samples: Vec<Sample>,
    /// The upper bounds of the latency buckets, in microseconds. An additional last bucket counts
    /// all higher latencies.
    pub latency_bounds_us: Vec<u64>,
    /// The number of seconds that `commands` covers, at most 60. The `since` parameter does not
    /// affect it.
    pub commands_seconds: u64,
    /// The statistics of each command that ran in the last `commands_seconds` seconds.
    pub commands: Vec<CommandStats>,
}

/// Recent statistics of one command. The outcome counters count the replies sent to this node's
/// clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CommandStats {
    /// The service.
    pub service: String,
    /// The name of the command.
    pub command: String,
    /// Number of calls that succeeded.
    pub ok: u64,
    /// Number of calls that were refused or failed, other than by a trap, a timeout or overload.
    pub error: u64,
    /// Number of calls in which the guest trapped.
    pub trap: u64,
    /// Number of calls that timed out.
    pub timeout: u64,
    /// Number of calls that were rejected because of overload.
    pub busy: u64,
    /// Number of calls that this node's vnodes ran, for each latency bucket. Trailing zeros are
    /// omitted.
    pub latency_counts: Vec<u64>,
}

/// The statistics of a node for one sampling interval.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Sample {
    /// When the interval ended.
    #[schema(format = DateTime)]
    pub time: String,
    /// Number of clients connected at the end of the interval.
    pub clients: usize,
    /// The activity of each service, by name.
    #[serde(with = "ordered_map")]
    #[schema(value_type = std::collections::BTreeMap<String, ServiceSample>)]
    pub services: Vec<(String, ServiceSample)>,
}

/// The activity of one service in one interval.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ServiceSample {
    /// Number of commands that finished, with any outcome.
    pub commands: u64,
    /// Number of commands that were refused or failed.
    pub failed: u64,
    /// The median latency in microseconds, rounded up to a histogram bucket's bound. Null if no
    /// commands ran, or if the median exceeds the highest bound.
    pub latency_p50_us: Option<u64>,
    /// The 99th percentile latency in microseconds, rounded like the median.
    pub latency_p99_us: Option<u64>,
    /// Number of commands that this node's vnodes ran, for each latency bucket. Trailing zeros are
    /// omitted.
    pub latency_counts: Vec<u64>,
}

/// The `data` of a server-sent event.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Event {
    /// The event's sequence number. Numbering starts over when the node restarts.
    pub id: u64,
    /// When the event happened.
    #[schema(format = DateTime)]
    pub at: String,
    /// The kind of event.
    pub kind: EventKind,
    /// A description of the event.
    pub text: String,
    /// The node concerned, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub node: Option<String>,
    /// The version of the cluster map after the event.
    pub epoch: u64,
}

string_enum! {
    /// What an event is about.
    EventKind {
        Member = "member",
        Claimant = "claimant",
        Plan = "plan",
        Transfer = "transfer",
        Rollout = "rollout",
        Trap = "trap",
    }
}
