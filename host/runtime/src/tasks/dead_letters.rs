//! Operator actions on dead letters: tasks that have failed too often. Any node can run these
//! actions for all ranges.

use vnode::failure::Failure;
use vnode::service::Service;
use vnode::tasks::TaskRequest;
pub use vnode_replica::tasks::{Settlement, StoredTask, TaskId};

use super::request_listing;
use crate::Runtime;

/// Lists up to `limit` dead letters in id order, starting after the given id.
pub async fn list(
    runtime: &Runtime,
    service: &Service,
    mut after: Option<TaskId>,
    limit: usize,
) -> Result<Vec<StoredTask>, Failure> {
    let size = runtime.ring_size();
    let mut ranges: Vec<_> = size.partitions().collect();
    ranges.sort_by_key(|range| size.hash_range(*range));
    ranges.retain(|range| after.is_none_or(|id| id.hash <= size.hash_range(*range).1));
    let mut found = Vec::new();
    for range in ranges {
        while found.len() < limit {
            let listing =
                request_listing(runtime, service, range, &TaskRequest::DeadLetters(after)).await?;
            after = listing.tasks.last().map(|last| last.version.id).or(after);
            found.extend(listing.tasks);
            if listing.more_at_ms.is_none() {
                break;
            }
        }
    }
    found.truncate(limit);
    Ok(found)
}

/// Requeues or discards a dead letter. Returns false if there is none with this id.
pub async fn settle(
    runtime: &Runtime,
    service: &Service,
    id: TaskId,
    settlement: Settlement,
) -> Result<bool, Failure> {
    let range = runtime.ring_size().range_of(id.hash);
    let found = request_listing(runtime, service, range, &TaskRequest::Get(id)).await?;
    let Some(dead) = found.tasks.iter().find(|one| one.task.due_ms.is_none()) else {
        return Ok(false);
    };
    let settle = TaskRequest::Settle(dead.version, settlement);
    request_listing(runtime, service, range, &settle)
        .await
        .map(|_| true)
}
