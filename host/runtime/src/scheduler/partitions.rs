//! Moves and deletes stored partitions that have no vnode.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::time::Duration;

use vnode_cluster::{failpoint, worker};
use vnode_replica::salvage;
use vnode_ring::{PartitionId, RingSize};
use vnode_store::{Engine, Page, RowKey, Scan, Store, StoreError};

use crate::blocking::run_blocking;

/// The number of rows that one batch copies or removes.
const BATCH_ROWS: usize = 1024;
/// The number of bytes that a copy reads at a time.
const PAGE_BYTES: usize = 1 << 20;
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
        retry_while_busy(engine, move |engine| delete_blocking(engine, &name, &ids)).await?;
    }
    Ok(())
}

/// Moves a service's rows between two rings of the same size, and removes the first ring.
pub(super) async fn move_ring(
    engine: &Arc<Engine>,
    name: &str,
    (from, to): (RingSize, RingSize),
) -> Result<(), String> {
    // Start with the highest partition, from which a stored ring's size is derived.
    for number in (0..from.get()).rev() {
        let (name, ids) = (name.to_owned(), [from, to].map(|ring| ring.at(number).id()));
        retry_while_busy(engine, move |engine| move_blocking(engine, &name, ids)).await?;
        failpoint("partition-set-aside");
    }
    delete(engine, |stored, one| stored == name && from.contains(one)).await
}

async fn retry_while_busy(
    engine: &Arc<Engine>,
    work: impl FnOnce(&Engine) -> Result<(), StoreError> + Clone + Send + 'static,
) -> Result<(), String> {
    loop {
        let (engine, work) = (Arc::clone(engine), work.clone());
        let done = worker::unmonitored(run_blocking(move || work(&engine))).await;
        match done.map_err(|error| error.to_string())? {
            Err(StoreError::Busy { .. }) => tokio::time::sleep(BUSY_PAUSE).await,
            outcome => return outcome.map_err(|error| error.to_string()),
        }
    }
}

fn move_blocking(engine: &Engine, name: &str, [from, to]: [u16; 2]) -> Result<(), StoreError> {
    let (mut source, mut target) = (engine.open(name, from)?, engine.open(name, to)?);
    copy_rows(source.as_mut(), target.as_mut())?;
    // The journal records the copies before the deletions, so a crash loses no row.
    while source.drop_rows(BATCH_ROWS)? == Page::More {}
    Ok(())
}

fn copy_rows(source: &mut dyn Store, target: &mut dyn Store) -> Result<(), StoreError> {
    let mut last: Option<(u64, Vec<u8>)> = None;
    loop {
        let after = last.as_ref().map(|(hash, key)| RowKey { hash: *hash, key });
        let scan = Scan {
            from: after.map_or(Bound::Unbounded, Bound::Excluded),
            to_hash: u64::MAX,
            max_rows: BATCH_ROWS,
            max_bytes: PAGE_BYTES,
        };
        let mut rows = Vec::new();
        let page = source.scan(&scan, &mut |row, object| {
            rows.push((row.hash, row.key.to_vec(), object.to_vec()));
            ControlFlow::Continue(())
        })?;
        for (hash, key, object) in rows {
            salvage::keep_latest(target, RowKey { hash, key: &key }, &object)?;
            last = Some((hash, key));
        }
        if page == Page::Last {
            return Ok(());
        }
    }
}

fn delete_blocking(engine: &Engine, name: &str, ids: &[u16]) -> Result<(), StoreError> {
    let wanted = Vec::from_iter(ids.iter().map(|id| (name, *id)));
    for mut store in engine.open_all(&wanted)? {
        while store.drop_rows(BATCH_ROWS)? == Page::More {}
        failpoint("service-purging");
    }
    engine.forget_all(name, ids)
}
