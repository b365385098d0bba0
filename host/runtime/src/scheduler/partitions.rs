//! Deletes stored partitions that have no vnode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vnode_cluster::{failpoint, worker};
use vnode_ring::PartitionId;
use vnode_store::{Engine, Page, StoreError};

use crate::blocking::run_blocking;

/// The number of rows that one batch removes.
const BATCH_ROWS: usize = 1024;
/// The pause while the store has a backlog of writes.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// Deletes the partitions that `is_obsolete` selects, given their service's storage name.
pub async fn delete(
    engine: &Arc<Engine>,
    is_obsolete: impl Fn(&str, PartitionId) -> bool,
) -> Result<(), String> {
    let mut obsolete = BTreeMap::<String, Vec<u16>>::new();
    for (name, id) in engine.partitions() {
        if is_obsolete(&name, PartitionId::from_id(id)) {
            obsolete.entry(name).or_default().push(id);
        }
    }
    for (name, ids) in obsolete {
        loop {
            let (engine, name, ids) = (Arc::clone(engine), name.clone(), ids.clone());
            let deleted = run_blocking(move || delete_blocking(&engine, &name, &ids));
            let deleted = worker::unmonitored(deleted).await;
            match deleted.map_err(|error| error.to_string())? {
                Err(StoreError::Busy { .. }) => tokio::time::sleep(BUSY_PAUSE).await,
                outcome => break outcome.map_err(|error| error.to_string())?,
            }
        }
    }
    Ok(())
}

fn delete_blocking(engine: &Engine, name: &str, ids: &[u16]) -> Result<(), StoreError> {
    let wanted = Vec::from_iter(ids.iter().map(|id| (name, *id)));
    for mut store in engine.open_all(&wanted)? {
        while store.drop_rows(BATCH_ROWS)? == Page::More {}
        failpoint("service-purging");
    }
    engine.forget_all(name, ids)
}
