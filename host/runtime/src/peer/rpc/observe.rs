//! Monitoring RPCs. Variant and field order are part of the wire format.

use serde::{Deserialize, Serialize};

/// A monitoring request that one node sends to another on behalf of an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Observe {
    /// Requests the node's wall clock, in milliseconds since 1970.
    Clock,
    /// Requests the node's [`KeyRate`]s.
    HotKeys,
    /// Requests a service's [`LogLines`].
    Logs {
        /// The name of the service.
        service: String,
        /// The id of the last line that the reader already has. `None` requests the newest lines.
        after: Option<u64>,
        /// The maximum number of lines.
        limit: u32,
    },
}

/// The request rate for one key, counted over the clients of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyRate {
    /// The name of the service.
    pub service: String,
    /// The key, truncated if it is long.
    pub key: Vec<u8>,
    /// Commands per second.
    pub per_second: f64,
}

/// Consecutive lines of a service's log on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogLines {
    /// The id of the log line that precedes the first line in `lines`.
    pub after: u64,
    /// The number of requested lines that had already been dropped from the log.
    pub missed: u64,
    /// The lines, oldest first.
    pub lines: Vec<LogLine>,
}

/// A guest's log line or trap.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogLine {
    /// Milliseconds since 1970.
    pub time_ms: u64,
    /// The partition that logged the line. `None` if the guest call ran commands for several vnodes
    /// at once.
    pub partition: Option<u16>,
    /// `error`, `warn`, `info`, `debug` or `trace`.
    pub level: String,
    /// Whether the line reports a trap of the guest.
    pub is_trap: bool,
    /// The text of the log line.
    pub message: String,
}
