//! API types for guest logs, slow commands, hot keys and the log level.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The query parameters for reading a service's log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct LogsQuery {
    /// The maximum number of entries: 100 by default, 1000 at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// The `next` value of an earlier response, to continue from that position. If it is omitted,
    /// the newest entries are returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// Log lines and traps of a service, from all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Logs {
    /// The entries, oldest first by the clocks of their nodes.
    pub entries: Vec<LogEntry>,
    /// The value to pass as `after` in the next request.
    pub next: String,
    /// Number of entries since `after` that were dropped from a node's buffer before they were
    /// read.
    pub missed: u64,
    /// The members that did not answer.
    pub silent: Vec<String>,
}

/// A log line or a trap.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LogEntry {
    /// When the entry was written.
    pub time: String,
    /// The node that ran the guest.
    pub node: String,
    /// The partition; null if one guest call served several partitions.
    pub partition: Option<u16>,
    /// `error`, `warn`, `info`, `debug` or `trace`.
    pub level: String,
    /// The kind of entry: `log` or `trap`.
    pub kind: String,
    /// The text of the entry. A trap has an additional line for each stack frame.
    pub message: String,
}

/// A query that limits the length of a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct LimitQuery {
    /// The maximum number of items: 100 by default, 1000 at most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// The keys that the clients of all nodes have used most in the last 10 to 20 seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HotKeys {
    /// The keys, most used first.
    pub keys: Vec<HotKey>,
    /// The members that did not answer.
    pub silent: Vec<String>,
}

/// A frequently used key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HotKey {
    /// The service that the key belongs to.
    pub service: String,
    /// The first 256 bytes of the key. Bytes that are not UTF-8 are written as `\xNN`.
    pub key: String,
    /// Commands per second, estimated from a sample.
    pub per_second: f64,
}

/// The most recent slow commands sent by one node's clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SlowLog {
    /// The slow commands, newest first.
    pub entries: Vec<SlowCommand>,
}

/// One entry of the slow log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SlowCommand {
    /// A sequence number that starts at 0 when the node starts.
    pub id: u64,
    /// When the command was answered.
    pub time: String,
    /// The time from the command's arrival to its reply.
    pub duration_us: u64,
    /// The command's name and arguments, truncated. Bytes that are not UTF-8 are written as `\xNN`.
    pub arguments: Vec<String>,
    /// The address of a RESP client, `http` or `web`.
    pub client: String,
}

/// A [`SlowLog`] that says where each command's time went.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ExplainedLog {
    /// The slow commands, newest first.
    pub entries: Vec<ExplainedCommand>,
}

/// One entry of the slow log, with its stages.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ExplainedCommand {
    /// The entry.
    #[serde(flatten)]
    pub command: SlowCommand,
    /// Where its time went.
    pub stages: StageTimes,
}

/// The time that a command spent in each stage, summed over its calls. What is missing from its
/// duration went to the network, to finding a primary, or to calls that were not slow themselves.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct StageTimes {
    /// Taking the steps of a procedure.
    pub procedure_us: u64,
    /// Waiting for the vnode.
    pub queue_us: u64,
    /// Running the guest, together with the commands that shared the commit.
    pub guest_us: u64,
    /// Waiting for the disk of a strong range's primary.
    pub sync_us: u64,
    /// Waiting for the range's followers, at the same time.
    pub replication_us: u64,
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
