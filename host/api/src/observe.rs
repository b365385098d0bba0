//! Guest logs, slow commands, hot keys and the log level.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The query of a service's log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct LogsQuery {
    /// The most entries: 100 by default, 1000 at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(nullable = false)]
    pub limit: Option<u32>,
    /// The `next` of an earlier response, to continue from there. Without it, the newest entries.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(nullable = false)]
    pub after: Option<String>,
}

/// Log lines and traps of a service, from all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Logs {
    /// Oldest first, by the clocks of their nodes.
    pub entries: Vec<LogEntry>,
    /// The `after` of the next request.
    pub next: String,
    /// Entries since `after` that were dropped from a node's buffer before they were read.
    pub missed: u64,
    /// The members that did not answer.
    pub silent: Vec<String>,
}

/// A log line or a trap.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LogEntry {
    /// When it was written.
    pub time: String,
    /// The node that ran the guest.
    pub node: String,
    /// Null if one call into the guest served several partitions.
    pub partition: Option<u16>,
    /// `error`, `warn`, `info`, `debug` or `trace`.
    pub level: String,
    /// `log` or `trap`.
    pub kind: String,
    /// The text. That of a trap has a further line for each stack frame.
    pub message: String,
}

/// The query of a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct LimitQuery {
    /// The most items: 100 by default, 1000 at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[param(nullable = false)]
    pub limit: Option<u32>,
}

/// The keys that the clients of all nodes have used most in the last 10 to 20 seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HotKeys {
    /// Hottest first.
    pub keys: Vec<HotKey>,
    /// The members that did not answer.
    pub silent: Vec<String>,
}

/// One of them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HotKey {
    /// Its service.
    pub service: String,
    /// Its first 256 bytes. Bytes that are not UTF-8 are written as `\xNN`.
    pub key: String,
    /// Commands per second, estimated from a sample.
    pub per_second: f64,
}

/// The latest slow commands of one node's clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SlowLog {
    /// Newest first.
    pub entries: Vec<SlowCommand>,
}

/// One of them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SlowCommand {
    /// Counts up from 0 while the node runs.
    pub id: u64,
    /// When it was answered.
    pub time: String,
    /// The time from its arrival to its reply.
    pub duration_us: u64,
    /// Its name and arguments, shortened. Bytes that are not UTF-8 are written as `\xNN`.
    pub arguments: Vec<String>,
    /// The address of a RESP client, or `http`.
    pub client: String,
}

/// The log filter of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LogLevel {
    /// The filter in effect.
    pub level: String,
    /// The `log` setting, which applies again after a restart.
    pub configured: String,
}

/// A new log filter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetLogLevel {
    /// A level such as `debug`, or a filter such as `info,guest=debug`.
    pub level: String,
}
