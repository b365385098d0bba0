//! HTTP requests with a name, which can be cancelled and report their final failure.
//!
//! Such a request is stored like any other, but its queue derives from its name instead of its URL.

use std::ops::{Bound, ControlFlow};

use vnode_store::{RowKey, Scan};

use super::{Changes, Deferred, Kind, TaskId, digest};
use crate::ReplicaError;
use crate::rows::RowStore;

/// Marks the name in a [`Deferred::Cancel`] as that of a request.
const MARKER: &[u8] = b"\xffrequest:";
/// Marks the name in a [`Deferred::Cancel`] as the number of a queue.
const QUEUE_MARKER: &[u8] = b"\xffqueue:";

/// The queue of the requests to a URL that have no name.
pub fn queue_of_url(url: &str) -> u64 {
    digest(b"url", url.as_bytes())
}

/// The queue of the request with this name.
pub fn queue_of_name(name: &[u8]) -> u64 {
    digest(b"request", name)
}

/// Removes the request with this name.
pub fn cancellation(name: &[u8]) -> Deferred {
    Deferred::Cancel([MARKER, name].concat())
}

/// Removes the messages and requests in one queue of the command's tag.
#[doc(hidden)]
pub fn cancellation_of_queue(queue: u64) -> Deferred {
    Deferred::Cancel([QUEUE_MARKER, &queue.to_le_bytes()].concat())
}

/// Adds the removal of tasks to `changes`, if `name` is that of one of the cancellations above.
pub(super) fn cancel(
    store: &mut RowStore,
    (hash, name): (u64, &[u8]),
    changes: &mut Changes,
) -> Result<(), ReplicaError> {
    if let Some(name) = name.strip_prefix(MARKER) {
        empty_queue(store, (hash, Kind::Http, queue_of_name(name)), changes)?;
    }
    if let Some(Ok(number)) = name.strip_prefix(QUEUE_MARKER).map(<[u8; 8]>::try_from) {
        for kind in [Kind::Message, Kind::Http] {
            empty_queue(store, (hash, kind, u64::from_le_bytes(number)), changes)?;
        }
    }
    Ok(())
}

fn empty_queue(
    store: &mut RowStore,
    queue: (u64, Kind, u64),
    changes: &mut Changes,
) -> Result<(), ReplicaError> {
    changes
        .range_mut(first_of(queue).queue_bounds())
        .for_each(|(_, row)| *row = None);
    changes.extend(ids_in_queue(store, queue)?.into_iter().map(|id| (id, None)));
    Ok(())
}

fn first_of((hash, kind, queue): (u64, Kind, u64)) -> TaskId {
    TaskId {
        hash,
        kind,
        queue,
        ..TaskId::LOWEST
    }
}

/// The tasks that have a row in one queue.
pub(super) fn ids_in_queue(
    store: &mut RowStore,
    queue: (u64, Kind, u64),
) -> Result<Vec<TaskId>, ReplicaError> {
    let (first, mut ids) = (first_of(queue), Vec::new());
    let (hash, key) = (first.hash, &first.key());
    let scan = Scan {
        from: Bound::Included(RowKey { hash, key }),
        to_hash: hash,
        max_rows: usize::MAX,
        max_bytes: usize::MAX,
    };
    store.scan(&scan, &mut |row, _| {
        match TaskId::of_row(row).filter(|id| first.queue_bounds().contains(id)) {
            Some(id) => ids.push(id),
            None => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    })?;
    Ok(ids)
}
