//! The higher limits of guests that stand in for a data server.

use std::time::Duration;

use crate::{Config, Origin, VALUE_COPIES};

const VALUE_BYTES: usize = 32 << 20;
const REPLY_BYTES: usize = 64 << 20;
const MEMORY_BYTES: usize = 256 << 20;
const ARGS: usize = 65_535;
const HOST_CALLS: usize = 10_000_000;
/// Below the default `request_timeout`, so that the commands behind a stopped one still run.
const COMMAND_BUDGET: Duration = Duration::from_millis(800);

impl Config {
    /// This configuration as it applies to a guest that asks for large limits. A limit that the
    /// operator has set stays as it is.
    #[doc(hidden)]
    #[must_use]
    pub fn with_large_limits(&self) -> Config {
        let mut large = self.clone();
        let raised = |key: &str, limit: usize, to: usize| match self.origin(key) {
            Origin::Default => to.max(limit),
            _ => limit,
        };
        let limits = &mut large.limits;
        large.memory_per_vnode = raised("memory_per_vnode", large.memory_per_vnode, MEMORY_BYTES);
        limits.reply_bytes_max = raised(
            "limits.reply_bytes_max",
            limits.reply_bytes_max,
            REPLY_BYTES,
        );
        limits.args_max = raised("limits.args_max", limits.args_max, ARGS);
        limits.host_calls_max = raised("limits.host_calls_max", limits.host_calls_max, HOST_CALLS);
        let readable = (large.memory_per_vnode / VALUE_COPIES / 2).min(limits.reply_bytes_max / 2);
        limits.value_bytes_max = raised(
            "limits.value_bytes_max",
            limits.value_bytes_max,
            VALUE_BYTES.min(readable),
        );
        if self.origin("command_budget") == Origin::Default {
            large.command_budget = COMMAND_BUDGET;
        }
        large
    }
}
