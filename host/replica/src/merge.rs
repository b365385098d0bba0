//! Stages the changes that other replicas request: merges and conditional removals.

use vnode_protocol::descriptor::MergePolicy;
use vnode_ring::{Life, Merged, ObjectRef, merge_encoded};
use vnode_store::{Liveness, RowKey};

use crate::internal::{counted, counts, is_internal};
use crate::{Replica, ReplicaError};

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

impl Replica {
    /// Stages the merge of a row with another replica's object. Concurrent versions are kept as
    /// siblings unless the policy is [`MergePolicy::LastWrite`].
    pub fn merge<'a>(
        &mut self,
        row: RowKey<'_>,
        object: &'a [u8],
        policy: MergePolicy,
    ) -> Result<SchemasSeen<'a>, ReplicaError> {
        self.trees.prefetch_leaf(row.hash);
        let theirs = ObjectRef::parse(object)?;
        self.surplus |= self.is_surplus(row.hash);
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

    /// Stages the removal of a row if it still has this digest, and switches to a new actor.
    ///
    /// Other replicas still hold the versions that the old actor wrote to the key. If that actor
    /// wrote the key again, its causal context would wrongly supersede those versions (riak_kv
    /// issue 679).
    pub fn forget(&mut self, row: RowKey<'_>, digest: u64) -> Result<(), ReplicaError> {
        if let Some(object) = self.store.get(row)? {
            let object = ObjectRef::parse(object)?;
            if object.digest() == digest {
                self.staged.remove(row, counts(row.key, &object))?;
                self.writer.change_actor(self.store.as_mut())?;
            }
        }
        Ok(())
    }

    /// Tombstone GC: stages the removal of a tombstone if it still has this digest.
    ///
    /// Unlike [`forget`](Self::forget) this keeps the actor: the caller has checked that no replica
    /// holds a version that the tombstone replaced.
    pub fn reap(&mut self, row: RowKey<'_>, digest: u64) -> Result<(), ReplicaError> {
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
}
