//! The metrics of the disk. A node that stores its rows in memory has none.

use std::fmt;

use vnode_runtime::Runtime;
use vnode_store::Engine;

use super::family::{Exposition, Times};
use crate::erasures;

pub(super) fn encode(engine: &Engine, out: &mut Exposition<'_>) -> fmt::Result {
    if let Some(times) = engine.sync_times() {
        let help = "Duration of each sync of the journal to disk";
        out.histograms("storage_sync_duration_seconds", help)?
            .set(Times::from(&times))?;
    }
    if let Some(Ok(disk)) = engine.directory().map(rustix::fs::statvfs) {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let help = "Space that the node can still use on the file system of its store";
        out.gauge("disk_free_bytes", help, bytes(disk.f_bavail))?;
        let help = "Size of the file system that holds the store";
        out.gauge("disk_size_bytes", help, bytes(disk.f_blocks))?;
    }
    Ok(())
}

pub(super) fn encode_purge(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
    if runtime.engine.purges().is_none() {
        return Ok(());
    }
    let is_pending = erasures::pending(runtime, &runtime.view()).is_some();
    let help = "1 while the store's files may hold data of an erased entity";
    out.gauge("storage_erasure_pending", help, is_pending)
}
