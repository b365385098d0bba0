//! What the repair of a damaged store needs to know about rows, before any vnode runs.

use vnode_ring::strong::Position;
use vnode_ring::{PartitionId, RingSize};
use vnode_store::{Store, StoreError};

use crate::rows::RowStore;
use crate::{internal, log};

/// Whether a row counts as one of its service's keys.
pub fn is_live(key: &[u8], object: &[u8]) -> bool {
    internal::is_live(key, object)
}

/// The log position that a strong copy has stored in `cluster`.
pub fn position(
    store: Box<dyn Store>,
    (size, partition): (RingSize, PartitionId),
    cluster: u64,
) -> Result<Option<Position>, StoreError> {
    let mut rows = RowStore::new(size, partition, 1, store)?;
    Ok(log::stored_position(&mut rows, cluster)?.flatten())
}

/// Records that a strong copy has no log position, so that it is overwritten by catch-up.
pub fn clear_position(
    store: Box<dyn Store>,
    (size, partition): (RingSize, PartitionId),
    cluster: u64,
) -> Result<(), StoreError> {
    let mut rows = RowStore::new(size, partition, 1, store)?;
    log::stage_position(&mut rows, cluster, None)?;
    let batch = std::mem::take(rows.staged_mut());
    rows.backend_mut().apply(&batch).map(drop)
}
