//! Opens the storage engine that the settings describe.

use crate::config::{Config, StorageKind, SyncMode};
use crate::data_dir::DataDir;
use crate::store::{DiskSettings, Durability, Engine, StoreError};

pub(super) fn open_store(config: &Config, data_dir: &DataDir) -> Result<Engine, StoreError> {
    match config.storage {
        StorageKind::Memory => Ok(Engine::memory()),
        StorageKind::Disk => Engine::disk(
            &data_dir.store_path(),
            DiskSettings {
                durability: match config.sync {
                    SyncMode::Always => Durability::Always,
                    SyncMode::Interval => Durability::Interval(config.sync_interval),
                    SyncMode::Never => Durability::Never,
                },
                object_cache_bytes: config.cache_bytes as u64,
                ..DiskSettings::default()
            },
        ),
    }
}
