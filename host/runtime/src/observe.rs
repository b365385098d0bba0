//! Diagnostics that the data plane records for operators: slow commands, traces, hot keys and
//! counters.

pub mod counters;
pub(crate) mod errors;
pub mod hot_keys;
#[doc(hidden)]
pub mod overloads;
pub mod slow_log;
#[doc(hidden)]
pub mod spans;

use std::sync::Arc;

use vnode::service::Service;

use self::counters::{Refusals, ReplicaRequests};
use self::hot_keys::HotKeys;
use self::slow_log::SlowLog;

/// A node's diagnostics. None of them affects how a command runs.
pub struct Observations {
    /// The most recent slow commands.
    pub slow_log: SlowLog,
    /// The keys that this node's clients use most.
    pub hot_keys: HotKeys,
    /// Requests that were malformed, or failed for lack of mailbox space or replicas.
    pub refusals: Refusals,
    /// Replica request counters, one set per executor to avoid contention.
    pub replica_requests: Vec<Arc<ReplicaRequests>>,
}

impl Observations {
    pub(crate) fn new(executors: usize) -> Observations {
        Observations {
            slow_log: SlowLog::default(),
            hot_keys: HotKeys::default(),
            refusals: Refusals::default(),
            replica_requests: (0..executors).map(|_| Arc::default()).collect(),
        }
    }
}

/// Writes a warning to the node's log and to that of `host logs`, which is only kept in memory.
pub(crate) fn warn(service: &Service, line: &str) {
    tracing::warn!(service = service.name(), "{line}");
    service.log.line(None, tracing::Level::WARN, line);
}
