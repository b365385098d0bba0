//! The limits and timeouts of the data plane.

use std::time::Duration;

use vnode_config::Config;
use vnode_protocol::resp::codec;
use vnode_ring::rollout::gate::Thresholds;

use crate::transfer;

/// Limits and timeouts that the data plane enforces. They come from the node's settings.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum commands queued for one vnode. Further ones get `BUSY`.
    pub mailbox_commands_max: usize,
    /// Maximum commands in flight on one connection. At the limit, reading from it pauses.
    pub pipeline_commands_max: usize,
    /// Maximum bytes of unsent replies on one connection. At the limit, reading from it pauses.
    pub output_buffer_bytes_max: usize,
    /// How long a client may take to complete a partial request, or to read its replies.
    pub request_read_timeout: Duration,
    /// Timeout for a command's reply.
    pub request_timeout: Duration,
    /// Timeout for a coverage command's reply.
    pub coverage_timeout: Duration,
    /// Maximum items in a coverage reply. A larger reply fails with `TOOBIG`.
    pub coverage_items_max: usize,
    /// Maximum bytes in a coverage reply. A larger reply fails with `TOOBIG`.
    pub coverage_bytes_max: usize,
    /// Concurrency and bandwidth limits of transfers.
    pub transfers: transfer::Limits,
    /// How long a node keeps the rows of a partition after handing it off to a new owner.
    pub retention: Duration,
    /// Minimum time that a tombstone is kept.
    pub tombstone_grace: Duration,
    /// The thresholds at which a rollout rejects a new guest version.
    pub gate: Thresholds,
    /// How many commands per thousand may give different results in the old and new guest versions
    /// during a rollout. In a guarded rollout, both 0 and 1 (the default) allow none.
    pub divergence_per_mille: u64,
    /// Limit on a new guest version's time per command, as a percentage of the old version's.
    pub time_percent: u64,
    /// Size limits for parsing requests.
    pub requests: codec::Limits,
}

pub(crate) fn requests(limits: &vnode_config::Limits) -> codec::Limits {
    codec::Limits {
        arg_bytes_max: limits.value_bytes_max,
        args_max: limits.args_max,
        request_bytes_max: codec::REQUEST_BYTES_MAX.max(2 * limits.value_bytes_max),
        ..codec::Limits::default()
    }
}

impl From<&Config> for Limits {
    fn from(config: &Config) -> Limits {
        let limits = &config.limits;
        Limits {
            mailbox_commands_max: limits.mailbox_commands_max,
            pipeline_commands_max: limits.pipeline_commands_max,
            output_buffer_bytes_max: limits.output_buffer_bytes_max,
            request_read_timeout: limits.request_read_timeout,
            request_timeout: limits.request_timeout,
            coverage_timeout: limits.coverage_timeout,
            coverage_items_max: limits.coverage_items_max,
            coverage_bytes_max: limits.coverage_bytes_max,
            transfers: transfer::Limits {
                out_max: u16::try_from(limits.transfers_out_max).unwrap_or(u16::MAX),
                in_max: u16::try_from(limits.transfers_in_max).unwrap_or(u16::MAX),
                bytes_per_second: limits.transfers_bytes_per_second as u64,
            },
            retention: limits.transfers_retention,
            tombstone_grace: config.tombstone_grace,
            gate: Thresholds {
                commands_min: limits.rollout_commands_min as u64,
                traps_per_mille: limits.rollout_traps_per_mille as u64,
                errors_per_mille: limits.rollout_errors_per_mille as u64,
                p99_percent: limits.rollout_p99_percent as u64,
                memory_percent: limits.rollout_memory_percent as u64,
            },
            divergence_per_mille: limits.rollout_divergence_per_mille as u64,
            time_percent: limits.rollout_time_percent as u64,
            requests: requests(limits),
        }
    }
}
