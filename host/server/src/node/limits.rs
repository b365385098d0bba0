//! Derives the limits of the coordinator and the executors from the settings.

use vnode_config::Config;
use vnode_ring::rollout::gate::Thresholds;
use vnode_runtime::Limits;
use vnode_runtime::replication::transfer;

pub(super) fn limits(config: &Config) -> Limits {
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
        requests: vnode_protocol::resp::codec::Limits {
            arg_bytes_max: limits.value_bytes_max,
            args_max: limits.args_max,
            ..vnode_protocol::resp::codec::Limits::default()
        },
    }
}
