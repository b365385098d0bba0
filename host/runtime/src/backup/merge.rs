//! Combines the pages of several replicas into one copy of each row.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use vnode_ring::{Object, ObjectError};
use vnode_store::{Batch, Change, Changes, RowKey};

/// The merged rows, in order. `None` means that the row was removed. Only the primary of a strong
/// range reports removals.
pub(super) type Merged<'a> = BTreeMap<RowKey<'a>, Option<Cow<'a, [u8]>>>;

/// Appends a row without checking its size. The row must come from a store or be validated already.
pub(super) fn append(batch: &mut Batch, row: RowKey<'_>, object: Option<&[u8]>) {
    match object {
        Some(object) => batch.pass_on(row, object),
        None => drop(batch.remove(row, false)),
    }
}

pub(super) fn merge<'a>(pages: impl Iterator<Item = &'a [u8]>) -> Result<Merged<'a>, ObjectError> {
    let mut pages = Vec::from_iter(pages);
    // Skip duplicate pages before merging. Replicas nearly always return identical pages.
    pages.dedup();
    let mut merged = Merged::new();
    for Change { row, object, .. } in pages.into_iter().flat_map(Changes::new) {
        match merged.entry(row) {
            Entry::Vacant(entry) => {
                entry.insert(object.map(Cow::Borrowed));
            }
            Entry::Occupied(mut entry) => {
                if let (Some(ours), Some(theirs)) = (entry.get_mut(), object)
                    && **ours != *theirs
                {
                    *ours = Cow::Owned(merge_objects(ours, theirs)?);
                }
            }
        }
    }
    Ok(merged)
}

/// Merges two objects and keeps concurrent values as siblings. The guest's conflict policy is
/// applied later, when the backup is restored.
fn merge_objects(ours: &[u8], theirs: &[u8]) -> Result<Vec<u8>, ObjectError> {
    let mut object = Object::decode(ours)?;
    object.merge(Object::decode(theirs)?);
    if object.versions().is_empty() {
        // The merge left no versions. Under last-write-wins, this happens when each replica has
        // discarded the version that the other one kept. Keep the later of the two versions.
        object = Object::decode(ours)?;
        object.merge_latest(Object::decode(theirs)?);
    }
    let mut bytes = Vec::new();
    object.encode(&mut bytes);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use vnode_ring::{Actor, Dot, Hlc};

    use super::*;

    fn written(mut object: Object, actor: u64, value: Option<&str>) -> Object {
        let (seen, actor) = (object.context().clone(), Actor(actor));
        let value = (1, value.map(Vec::from));
        object
            .put(&seen, Dot { actor, seq: 1 }, Hlc(actor.0), value)
            .unwrap();
        object
    }

    fn page(rows: &[(&str, &Object)]) -> Batch {
        let mut page = Batch::new();
        for (key, object) in rows {
            let (mut bytes, key) = (Vec::new(), key.as_bytes());
            object.encode(&mut bytes);
            page.pass_on(RowKey { hash: 1, key }, &bytes);
        }
        page
    }

    #[test]
    fn merged_rows_contain_the_writes_of_all_replicas() {
        let old = written(Object::default(), 1, Some("old"));
        let [new, other, deleted] = [(2, Some("new")), (3, Some("other")), (4, None)]
            .map(|(actor, value)| written(old.clone(), actor, value));
        let pages = [
            page(&[("a", &old), ("b", &new), ("c", &old)]),
            page(&[("a", &new), ("b", &other), ("c", &deleted), ("d", &old)]),
        ];
        let merged = merge(pages.iter().map(Batch::as_bytes)).unwrap();
        let values = merged.values().map(|object| {
            let object = Object::decode(object.as_ref().unwrap()).unwrap();
            String::from_utf8(Vec::from_iter(object.live()).join(&b'+')).unwrap()
        });
        assert_eq!(Vec::from_iter(values), ["new", "other+new", "", "old"]);
    }
}
