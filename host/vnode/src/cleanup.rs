//! Removes rows that a vnode should not store. The guest is not called, and no tombstones are
//! written.

use std::sync::Arc;

use vnode_replica::Replica;
use vnode_ring::ObjectRef;
use vnode_store::{Batch, Commit, RowKey};
use vnode_wasm::Refusal;

use super::Vnode;
use super::failure::Failure;

impl Vnode {
    /// Removes each of these rows unless it has changed since it was read.
    pub fn discard(&mut self, rows: &Batch) -> Result<(), Failure> {
        if self.service.is_strong() {
            return Err(Failure::Moving {
                partition: self.partition,
            });
        }
        let actor = self.actor();
        let done = self.commit_staged(|replica| {
            rows.changes().try_for_each(|change| match change.object {
                Some(object) => Ok(replica.forget(change.row, ObjectRef::parse(object)?.digest())?),
                None => Ok(()),
            })
        });
        self.stop_if_actor_changed(actor);
        done.map(drop)
    }

    /// Calls `stage` to stage changes, then commits them. Rolls them back if `stage` fails.
    pub(crate) fn commit_staged(
        &mut self,
        stage: impl FnOnce(&mut Replica) -> Result<(), Refusal>,
    ) -> Result<Option<Commit>, Failure> {
        let partition = self.partition;
        let replica = self.replica().ok_or(Failure::Draining)?;
        replica.roll_back();
        stage(replica).inspect_err(|_| replica.roll_back())?;
        let commit = replica.commit();
        commit.map_err(|error| Failure::of_store(&error, partition))
    }

    /// The digest of a row; 0 if there is none.
    pub fn digest(&mut self, row: RowKey<'_>) -> Result<u64, Failure> {
        Ok(self.replica().ok_or(Failure::Draining)?.digest(row)?)
    }

    /// Whether the vnode may hold rows of ranges that it does not replicate.
    pub fn has_surplus(&mut self) -> bool {
        self.replica().is_some_and(|replica| replica.has_surplus())
    }

    /// Checks again whether the vnode has rows of ranges that it does not replicate. Call it after
    /// removing such rows, or after the service's aliases have changed.
    pub fn check_surplus(&mut self) {
        let (service, partition) = (Arc::clone(&self.service), self.partition);
        if let Some(replica) = self.replica() {
            replica.set_idle_positions(service.gaps.idle_positions(replica.ring_size(), partition));
            replica.check_surplus();
        }
    }

    /// A bit mask of the preference list positions for which this vnode stores no rows, because
    /// another replica on the same node has them. Updated by
    /// [`check_surplus`](Self::check_surplus).
    pub fn idle_positions(&mut self) -> u8 {
        self.replica().map_or(0, |replica| replica.idle_positions())
    }
}
