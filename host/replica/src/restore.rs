//! Puts a row back as it was before a write.

use vnode_ring::{FIRST_SCHEMA, Object, ObjectRef};
use vnode_store::{Liveness, RowKey};

use crate::{Replica, ReplicaError};

impl Replica {
    /// Stages a write that restores a row to the values of the object `earlier`, including
    /// siblings. If `earlier` has no values, the row is deleted. Returns false and stages nothing
    /// unless the row still has the digest `expected`.
    ///
    /// The values get new dots, so they replace the current ones on every replica.
    pub fn restore(
        &mut self,
        row: RowKey<'_>,
        expected: u64,
        earlier: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<bool, ReplicaError> {
        let current = self.store.get(row)?.map(ObjectRef::parse).transpose()?;
        // A missing row is acceptable only in a strong service, which keeps no tombstones for
        // deleted keys.
        if current.map_or(0, |object| object.digest()) != expected
            || current.is_none() && self.log.is_none()
        {
            return Ok(false);
        }
        self.stage_values(row, earlier, now_ms).map(|()| true)
    }

    /// Like `restore`, without checking the row's current digest.
    pub(crate) fn stage_values(
        &mut self,
        row: RowKey<'_>,
        earlier: Option<&[u8]>,
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        let current = self.store.get(row)?.map(ObjectRef::parse).transpose()?;
        let before = current.is_some_and(|object| object.is_live());
        let latest = current.map(|object| object.hlc()).unwrap_or_default();
        let mut object = current.map(|object| object.to_object()).unwrap_or_default();
        let earlier = earlier.map(Object::decode).transpose()?.unwrap_or_default();
        // Also restore versions whose expired value was freed, because they still hide older
        // siblings.
        let mut versions = earlier.versions().to_vec();
        versions.retain(|one| one.value.is_some());
        versions.sort_by_key(|one| (one.hlc, one.dot));
        let mut values = Vec::from_iter(versions.into_iter().map(|one| (one.schema, one.value)));
        let after = !earlier.is_deleted();
        if values.is_empty() {
            values.push((FIRST_SCHEMA, None));
        }
        let seen = object.context().clone();
        // Write the oldest value first, so that the siblings keep their order.
        for value in values {
            let (dot, hlc) = (self.next_dot()?, self.tick(Some(latest), now_ms));
            object.put(&seen, dot, hlc, value)?;
        }
        let live = crate::internal::counted(row.key, Liveness { before, after });
        self.staged.put_with(row, live, |out| object.encode(out))?;
        Ok(())
    }
}
