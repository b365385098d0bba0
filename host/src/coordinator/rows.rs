//! Operations on the rows of local vnodes that background tasks share.

use std::collections::BTreeMap;
use std::sync::Arc;

use vnode_ring::{PartitionId, RingSize};

use super::Coordinator;
use super::replicas::To;
use crate::store::{Batch, Change};
use crate::vnode::failure::Failure;
use crate::vnode::service::Service;
use crate::vnode::words::Words;

pub(super) fn group_by_range<'a>(
    size: RingSize,
    rows: impl Iterator<Item = Change<'a>>,
) -> BTreeMap<PartitionId, Batch> {
    let mut ranges = BTreeMap::<_, Batch>::new();
    for Change { row, object, .. } in rows {
        if let Some(object) = object {
            ranges
                .entry(size.range_of(row.hash))
                .or_default()
                .pass_on(row, object);
        }
    }
    ranges
}

/// Removes those of these rows that have not changed since they were read.
pub(super) async fn discard(
    node: &Coordinator,
    service: &Service,
    partition: PartitionId,
    rows: &Batch,
) -> Result<(), Failure> {
    let seat = node.seat(service.index.into(), partition);
    node.with_vnode(seat, |vnode| vnode.discard(rows)).await?
}

/// Waits until everything that a vnode has written is on disk.
pub(super) async fn make_durable(
    node: &Coordinator,
    service: &Arc<Service>,
    partition: PartitionId,
) -> Result<(), Failure> {
    let confirmed = node.confirm(service, partition, To::Here(partition), Words::default());
    confirmed.await.map(drop)
}
