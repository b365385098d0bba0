//! Removes what jobs and shared indexes have recorded of an erased entity. No I/O.

use vnode_ring::strong::decode;
use vnode_store::RowKey;

use super::jobs::{JobList, ROW};
use super::shared::{is_update, source_of};
use crate::Replica;
use crate::history::{Call, Record, RowChange};
use crate::tasks::task_in;

/// Removes the traces of the entity with this hash from a record. Returns whether it had any.
pub fn redact(record: &mut Record, hash: u64, hash_of: &dyn Fn(&[u8]) -> u64) -> bool {
    let source = record.call.commands.first().and_then(source_of);
    if source.is_some_and(|entity| hash_of(entity) == hash) {
        // The receipt stays, so that a restored copy accepts the same messages.
        record.call = Call::default();
        record.rows.retain(RowChange::is_internal);
        return true;
    }
    let is_trace = |key: &[u8], object: &[u8]| match key == ROW {
        true => {
            let list: Option<JobList> = Replica::internal_value(key, object).and_then(decode);
            list.is_some_and(|mut list| list.forget(hash, hash_of))
        }
        false => {
            task_in(RowKey { hash, key }, object).is_some_and(|(_, task)| is_update(&task.action))
        }
    };
    let count = record.rows.len();
    record.rows.retain(|row| {
        !row.before
            .iter()
            .chain(&row.after)
            .any(|object| is_trace(&row.key, object))
    });
    record.rows.len() < count
}
