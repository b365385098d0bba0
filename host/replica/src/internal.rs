//! Rows that the host keeps among those of a strong service. Guests neither see nor count them.

use vnode_ring::{Dot, Hlc, ObjectRef, VersionRef, encode_successor};
use vnode_store::{Liveness, RowKey, StoreError};

use crate::Replica;

/// Their keys begin with this. The schema tells them from a guest's rows with such keys.
pub(crate) const PREFIX: &[u8] = b"\xffhost:";
const SCHEMA: u32 = u32::MAX;

/// The only version of an internal row; `None` for any other row.
pub(crate) fn version<'a>(key: &[u8], object: &'a [u8]) -> Option<VersionRef<'a>> {
    key.strip_prefix(PREFIX)?;
    let version = ObjectRef::parse(object).ok()?.single()?;
    (version.schema == SCHEMA).then_some(version)
}

/// Whether a row belongs to the host.
#[inline]
pub fn is_internal(key: &[u8], object: &[u8]) -> bool {
    version(key, object).is_some()
}

/// Whether a row counts as a key of the guest.
pub(crate) fn is_live(key: &[u8], object: &[u8]) -> bool {
    ObjectRef::parse(object).is_ok_and(|parsed| parsed.is_live()) && !is_internal(key, object)
}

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
        let uncounted = Liveness {
            before: false,
            after: false,
        };
        self.staged
            .put_with(row, uncounted, |out| encode_successor(None, version, out))
    }
}
