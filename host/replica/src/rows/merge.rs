//! Stages existing objects, as opposed to new writes. Covers the merges and conditional removals
//! that other replicas request, rows restored from a backup, and undoing a write.

use vnode_protocol::descriptor::MergePolicy;
use vnode_ring::{FIRST_SCHEMA, Life, Merged, Object, ObjectRef, merge_encoded};
use vnode_store::{Liveness, RowKey};

use super::RowStore;
use crate::ReplicaError;
use crate::internal::{counted, counts, is_internal, is_live};

/// The schemas of the values in a received object. They are decoded only on request.
pub struct SchemasSeen<'a>(ObjectRef<'a>);

impl SchemasSeen<'_> {
    /// The oldest schema, or `None` if the object is a tombstone.
    pub fn oldest(&self) -> Option<u32> {
        let contents = self.0.versions().map(|version| version.content());
        let live = contents.filter(|content| content.value.is_some());
        live.map(|content| content.schema).min()
    }
}

impl RowStore {
    /// Stages the merge of a row with another replica's object.
    pub(crate) fn merge<'a>(
        &mut self,
        row: RowKey<'_>,
        object: &'a [u8],
        policy: MergePolicy,
    ) -> Result<SchemasSeen<'a>, ReplicaError> {
        let theirs = ObjectRef::parse(object)?;
        self.holdings.note_row(row.hash);
        self.writer.observe(&theirs, self.store.as_mut())?;
        let old = self.store.get(row)?.map(ObjectRef::parse).transpose()?;
        let mut merged = theirs;
        let mut bytes = object;
        if let Some(ours) = &old {
            self.scratch.clear();
            match merge_encoded(ours, &theirs, &mut self.scratch) {
                Merged::Ours => return Ok(SchemasSeen(theirs)),
                Merged::Theirs => {}
                Merged::Both => {
                    bytes = &self.scratch;
                    merged = ObjectRef::parse(bytes)?;
                }
            }
        }
        let before = old.as_ref().is_some_and(|old| counts(row.key, old));
        // Task rows keep their siblings even under last-write-wins. Otherwise the completion of an
        // old task could erase a new task that concurrently replaced it.
        let is_task = || is_internal(row.key, bytes);
        if policy == MergePolicy::LastWrite && merged.versions_len() != 1 && !is_task() {
            let mut latest = old.map(|ours| ours.to_object()).unwrap_or_default();
            latest.merge_latest(theirs.to_object());
            let after = !latest.is_deleted();
            let live = counted(row.key, Liveness { before, after });
            self.staged
                .put_with(row, live, |bytes| latest.encode(bytes))?;
        } else {
            let after = counts(row.key, &merged);
            self.staged.put(row, bytes, Liveness { before, after })?;
        }
        Ok(SchemasSeen(theirs))
    }

    /// Stages the removal of a row if it still has this digest. In that case, also switches the
    /// replica to a new actor id for later writes.
    pub(crate) fn forget(&mut self, row: RowKey<'_>, digest: u64) -> Result<(), ReplicaError> {
        if let Some(object) = self.store.get(row)? {
            let object = ObjectRef::parse(object)?;
            if object.digest() == digest {
                self.staged.remove(row, counts(row.key, &object))?;
                self.change_actor()?;
            }
        }
        Ok(())
    }

    /// Tombstone GC: stages the removal of a tombstone if it still has this digest.
    pub(crate) fn reap(&mut self, row: RowKey<'_>, digest: u64) -> Result<(), ReplicaError> {
        if let Some(object) = self.store.get(row)? {
            let object = ObjectRef::parse(object)?;
            // Also remove a value that has an expiry deadline. Another replica may already treat it
            // as a tombstone, although this replica has not freed it yet.
            let is_mortal = !matches!(object.life(0, true), Life::Until(None));
            if is_mortal && object.digest() == digest {
                self.staged.remove(row, counts(row.key, &object))?;
            }
        }
        Ok(())
    }

    /// Stages a write that restores the row's values from the encoded object `earlier`, if the row
    /// still has the digest `expected`. Returns whether the write was staged.
    pub(crate) fn restore(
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
            || current.is_none() && !self.is_strong
        {
            return Ok(false);
        }
        self.stage_values(row, earlier, now_ms).map(|()| true)
    }

    /// Like `restore`, without checking the row's current digest.
    fn stage_values(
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
        // Also restore the versions whose value has expired and been freed, because such a version
        // still hides older siblings.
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
            let (dot, hlc) = (self.next_dot()?, self.writer.tick(Some(latest), now_ms));
            object.put(&seen, dot, hlc, value)?;
        }
        let live = counted(row.key, Liveness { before, after });
        self.staged.put_with(row, live, |out| object.encode(out))?;
        Ok(())
    }

    /// Stages a row that is restored from a backup, keeping its causal history.
    pub(crate) fn stage_restored(
        &mut self,
        row: RowKey<'_>,
        object: Option<&[u8]>,
        policy: MergePolicy,
    ) -> Result<(), ReplicaError> {
        let old = self.store.get(row)?.map(<[u8]>::to_vec);
        let before = old.as_ref().is_some_and(|old| is_live(row.key, old));
        let Some(object) = object else {
            if self.is_strong && old.is_some() {
                self.staged.remove(row, before)?;
            }
            return Ok(());
        };
        self.store.check_room(row, object.len())?;
        if self.is_strong {
            let after = counts(row.key, &ObjectRef::parse(object)?);
            return Ok(self.staged.put(row, object, Liveness { before, after })?);
        }
        let staged = self.staged.len();
        self.merge(row, object, policy)?;
        if let Some(old) = old.filter(|_| self.staged.len() == staged) {
            // The merge changed nothing, but stage the row anyway so that it is replicated. An
            // earlier attempt may not have reached the other replicas.
            let after = before;
            self.staged.put(row, &old, Liveness { before, after })?;
        }
        Ok(())
    }

    /// Stages an imported row as a new write with the values of `object`.
    pub(crate) fn stage_imported(
        &mut self,
        row: RowKey<'_>,
        object: &[u8],
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        self.check_room(row, object.len())?;
        self.stage_values(row, Some(object), now_ms)
    }
}
