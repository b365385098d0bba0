//! Opens the storage engine that the settings describe, within the node's memory budget.

mod cgroup;

use vnode_config::{Config, Origin, StorageKind, SyncMode};
use vnode_store::data_dir::DataDir;
use vnode_store::{DiskSettings, Durability, Engine, MemoryLimits, StoreError};

/// Minimum size of the write buffer. A smaller buffer would flush tiny tables, and a few large
/// values would stall writes.
const WRITE_BUFFER_BYTES_MIN: u64 = 8 << 20;

pub(super) fn open_store(config: &Config, data_dir: &DataDir) -> Result<Engine, StoreError> {
    let limits = memory_limits(config, cgroup::memory_limit());
    match config.storage {
        StorageKind::Memory => Ok(Engine::memory_within(limits)),
        StorageKind::Disk => Engine::disk(&data_dir.store_path(), settings_on_disk(config)),
    }
}

pub(super) fn settings_on_disk(config: &Config) -> DiskSettings {
    let limits = memory_limits(config, cgroup::memory_limit());
    disk_settings(config, limits.map(|limits| limits.commands))
}

/// The memory store's limit as the `maxmemory` entry that Redis tools read with `CONFIG GET`.
pub(super) fn redis_maxmemory(engine: &Engine) -> Option<(String, String)> {
    let max = engine.memory_budget()?.max()?;
    Some(("maxmemory".into(), max.to_string()))
}

/// Computes the memory limits for stored rows.
///
/// By default, client writes may fill half of the cgroup's limit. The rest is left for guests,
/// connections, hash trees and the allocator. Replicated writes have a higher limit. This lets a
/// restarted node recover its rows from other replicas even if they exceed a newly set limit.
fn memory_limits(config: &Config, cgroup_limit: Option<u64>) -> Option<MemoryLimits> {
    match config.memory_max.map(|bytes| bytes as u64) {
        None => cgroup_limit.map(|limit| MemoryLimits {
            commands: limit / 2,
            replicas: limit / 100 * 85,
        }),
        Some(0) => None,
        Some(max) => Some(MemoryLimits {
            commands: max,
            replicas: max + max / 8,
        }),
    }
}

fn disk_settings(config: &Config, budget: Option<u64>) -> DiskSettings {
    let defaults = DiskSettings::default();
    let budget = budget.unwrap_or(u64::MAX);
    let cache_bytes = config.cache_bytes as u64;
    DiskSettings {
        durability: match config.sync {
            SyncMode::Always => Durability::Always,
            SyncMode::Interval => Durability::Interval(config.sync_interval),
            SyncMode::Never => Durability::Never,
        },
        object_cache_bytes: match config.origin("cache_bytes") {
            Origin::Default => cache_bytes.min(budget / 3),
            _ => cache_bytes,
        },
        block_cache_bytes: defaults.block_cache_bytes.min(budget / 12),
        // Give each write buffer a twelfth of the memory budget, because up to six buffers are in
        // use when the disk falls behind.
        write_buffer_bytes: (budget / 12)
            .clamp(WRITE_BUFFER_BYTES_MIN, defaults.write_buffer_bytes),
        ..defaults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_max_setting_overrides_the_cgroup_limit() {
        let mut config = Config::default();
        assert_eq!(memory_limits(&config, None), None);
        let limits = |commands, replicas| Some(MemoryLimits { commands, replicas });
        for (setting, expected) in [
            (None, limits(500, 850)),
            (Some(0), None),
            (Some(80), limits(80, 90)),
        ] {
            config.memory_max = setting;
            assert_eq!(memory_limits(&config, Some(1000)), expected);
        }
    }

    #[test]
    fn disk_store_shrinks_its_caches_to_fit_the_memory_budget() {
        let mebibytes = |budget| {
            let disk = disk_settings(&Config::default(), budget);
            [
                disk.object_cache_bytes,
                disk.block_cache_bytes,
                disk.write_buffer_bytes,
            ]
            .map(|bytes| bytes >> 20)
        };
        assert_eq!(mebibytes(None), [256, 32, 64]);
        assert_eq!(mebibytes(Some(120 << 20)), [40, 10, 10]);
    }
}
