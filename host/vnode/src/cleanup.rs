//! Removal of rows that a vnode should not hold, without the guest and without tombstones.

use vnode_ring::ObjectRef;
use vnode_store::{Batch, RowKey};

use super::Vnode;
use super::failure::Failure;

impl Vnode {
    /// Removes those of these rows that are still as given.
    pub fn discard(&mut self, rows: &Batch) -> Result<(), Failure> {
        let (partition, actor) = (self.partition, self.actor());
        let state = self.state().ok_or(Failure::Draining)?;
        state.roll_back();
        let staged = rows.changes().try_for_each(|change| match change.object {
            Some(object) => state.forget(change.row, ObjectRef::parse(object)?.digest()),
            None => Ok(()),
        });
        let done = staged.map_err(Failure::from).and_then(|()| {
            state
                .commit()
                .map_err(|error| Failure::of_store(&error, partition))
        });
        state.roll_back();
        self.retell(actor);
        done.map(drop)
    }

    /// The digest of a row; 0 if there is none.
    pub fn digest(&mut self, row: RowKey<'_>) -> Result<u64, Failure> {
        Ok(self.state().ok_or(Failure::Draining)?.digest(row)?)
    }

    /// Whether it may hold rows of ranges that it does not replicate.
    pub fn has_surplus(&mut self) -> bool {
        self.state().is_some_and(|state| state.has_surplus())
    }

    /// Checks that again after a trim.
    pub fn check_surplus(&mut self) {
        if let Some(state) = self.state() {
            state.check_surplus();
        }
    }
}
