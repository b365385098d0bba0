//! Removes what jobs, shared indexes and anchors have recorded of an erased entity. No I/O.

use vnode_ring::strong::{decode, encode};
use vnode_ring::{VersionRef, encode_successor};
use vnode_store::RowKey;

use super::jobs::{JobList, ROW};
use super::shared::{is_update, source_of};
use crate::anchors::quoting_step;
use crate::history::{Call, Record, RowChange};
use crate::tasks::task_in;
use crate::{ERASED_REPLY, internal};

/// Removes the traces of the entity with this hash from a record. Returns whether it had any.
pub fn redact(record: &mut Record, hash: u64, hash_of: &dyn Fn(&[u8]) -> u64) -> bool {
    let source = record.call.commands.first().and_then(source_of);
    if source.is_some_and(|entity| hash_of(entity) == hash) {
        // The receipt stays, so that a restored copy accepts the same messages.
        record.call = Call::default();
        record.rows.retain(RowChange::is_internal);
        return true;
    }
    let count = record.rows.len();
    record.rows.retain(|row| {
        let task = row.object().and_then(|object| {
            task_in(
                RowKey {
                    hash,
                    key: &row.key,
                },
                object,
            )
        });
        task.is_none_or(|(_, task)| !is_update(&task.action))
    });
    let mut has_changed = record.rows.len() < count;
    // These changes stay, because a restore must still undo them.
    for RowChange { key, before, after } in &mut record.rows {
        for object in [before, after].into_iter().flatten() {
            if let Some(clean) = without_entity(key, object, hash, hash_of) {
                (*object, has_changed) = (clean, true);
            }
        }
    }
    has_changed
}

/// The object that replaces a list of jobs or a receipt, if that quotes the entity.
fn without_entity(
    key: &[u8],
    object: &[u8],
    hash: u64,
    hash_of: &dyn Fn(&[u8]) -> u64,
) -> Option<Vec<u8>> {
    let version = internal::version(key, object)?;
    let value = if key == ROW {
        let mut list: JobList = decode(version.value?)?;
        list.forget(hash, hash_of).then(|| encode(&list))?
    } else {
        let ticket = quoting_step(key, version.value?, hash)?;
        encode(&(ticket, Ok::<_, String>(ERASED_REPLY)))
    };
    let (value, mut clean) = (Some(value.as_slice()), Vec::new());
    encode_successor(None, VersionRef { value, ..version }, &mut clean);
    Some(clean)
}
