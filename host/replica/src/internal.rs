//! Internal rows, which the host stores among a service's rows. Guests neither see nor count them.

use vnode_ring::{Dot, Hlc, ObjectRef, VersionRef, encode_successor, is_private};
use vnode_store::{Batch, Change, Liveness, RowKey, StoreError};

use crate::{Replica, ReplicaError};

/// The key prefix of the host's internal rows. A guest may use the same prefix, so internal rows
/// are also marked with the schema number `SCHEMA`.
pub(crate) const PREFIX: &[u8] = b"\xffhost:";
const SCHEMA: u32 = u32::MAX;

/// The non-tombstone versions of an internal row; empty if the row is not internal. Only task rows
/// in a causal service can have more than one.
pub(crate) fn versions<'a>(
    key: &[u8],
    object: &'a [u8],
) -> impl Iterator<Item = VersionRef<'a>> + use<'a> {
    let object = is_internal_key(key).then(|| ObjectRef::parse(object).ok());
    let versions = object
        .flatten()
        .into_iter()
        .flat_map(|object| object.versions());
    versions.filter(|version| version.schema == SCHEMA && version.value.is_some())
}

/// The first non-tombstone version of an internal row.
pub(crate) fn version<'a>(key: &[u8], object: &'a [u8]) -> Option<VersionRef<'a>> {
    versions(key, object).next()
}

/// Whether a key has the prefix of internal rows. For a removed row this is the only possible
/// check, because there is no object whose schema could be read.
#[inline]
pub fn is_internal_key(key: &[u8]) -> bool {
    key.starts_with(PREFIX)
}

/// Whether a row is one of the host's internal rows rather than a guest's row.
#[inline]
pub fn is_internal(key: &[u8], object: &[u8]) -> bool {
    is_internal_key(key) && version(key, object).is_some()
}

/// Whether a row counts as a key of the guest.
pub(crate) fn is_live(key: &[u8], object: &[u8]) -> bool {
    ObjectRef::parse(object).is_ok_and(|object| counts(key, &object))
}

/// Like `is_live`, for an object that is already parsed.
#[inline]
pub(crate) fn counts(key: &[u8], object: &ObjectRef<'_>) -> bool {
    let is_own = |version: VersionRef<'_>| version.schema == SCHEMA;
    object.is_live() && !is_private(key) && !(is_internal_key(key) && object.versions().any(is_own))
}

/// Returns the change in liveness to report to the store's key count. A private row is not counted,
/// so its changes are reported as no change.
#[inline]
pub(crate) fn counted(key: &[u8], live: Liveness) -> Liveness {
    if is_private(key) { UNCOUNTED } else { live }
}

/// Whether a row has a value but is excluded from the key count, because it is internal or private.
pub(crate) fn is_uncounted_value(key: &[u8], object: &[u8]) -> bool {
    is_internal(key, object)
        || is_private(key) && ObjectRef::parse(object).is_ok_and(|object| object.is_live())
}

#[inline]
pub(crate) fn deletes_private(batch: &Batch) -> bool {
    let mut private = batch.changes().filter(|change| is_private(change.row.key));
    private.any(|Change { row, object, .. }| {
        object.is_none_or(|one| !is_uncounted_value(row.key, one))
    })
}

const UNCOUNTED: Liveness = Liveness {
    before: false,
    after: false,
};

impl Replica {
    /// The value of an internal row.
    pub(crate) fn get_internal(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError> {
        let object = self.store.get(row)?;
        Ok(object.and_then(|object| version(row.key, object)?.value))
    }

    pub(crate) fn stage_internal(
        &mut self,
        row: RowKey<'_>,
        (dot, hlc): (Dot, Hlc),
        value: &[u8],
    ) -> Result<(), StoreError> {
        let version = VersionRef {
            dot,
            hlc,
            schema: SCHEMA,
            value: Some(value),
        };
        self.staged
            .put_with(row, UNCOUNTED, |out| encode_successor(None, version, out))
    }

    /// Stages a new version of an internal row. The write is replicated in both causal and strong
    /// mode. A `value` of `None` deletes the row.
    ///
    /// The version's timestamp is exactly `now_ms`, even if the previous version has a later one.
    /// Timestamps do not order the versions of internal rows. The task index uses them to recognise
    /// rows that were written while a clock was ahead.
    pub(crate) fn update_internal(
        &mut self,
        row: RowKey<'_>,
        value: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        let version = VersionRef {
            dot: self.next_dot()?,
            hlc: Hlc::next(Hlc::default(), now_ms),
            schema: SCHEMA,
            value,
        };
        let old = self.store.get(row)?.map(ObjectRef::parse).transpose()?;
        let (is_new, mut object) = (!old.is_some_and(|old| old.is_live()), Vec::new());
        if is_new && value.is_none() {
            return Ok(());
        }
        encode_successor(old.as_ref(), version, &mut object);
        if is_new {
            self.store.check_room(row, object.len())?;
        }
        Ok(self.staged.put(row, &object, UNCOUNTED)?)
    }
}
