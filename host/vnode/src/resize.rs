//! Copies a vnode's rows to its resize targets: the vnodes that own them in the resized ring.

use vnode_replica::Replica;
use vnode_store::{Batch, Changes, Commit, Page};

use super::Vnode;
use super::failure::Failure;

/// The maximum number of bytes of rows that one copy step reads before it yields.
const PAGE_BYTES: usize = 64 * 1024;
/// The maximum number of rows removed in one step.
const DROPPED_ROWS: usize = 1024;

impl Vnode {
    /// Starts tracking which rows change.
    pub fn watch_changes(&mut self) {
        if let Some(replica) = self.replica() {
            replica.watch_changes();
        }
    }

    /// Stops tracking which rows change.
    pub fn ignore_changes(&mut self) {
        if let Some(replica) = self.replica() {
            replica.ignore_changes();
        }
    }

    /// Returns the page of rows that starts at the cursor `place`, and the cursor of the next page.
    /// The returned cursor is empty after the last page.
    ///
    /// # Errors
    /// If the rows cannot be read.
    pub fn rows_from(&mut self, place: &[u8]) -> Result<(Batch, Vec<u8>), Failure> {
        Ok(self.rows_of()?.page(place, PAGE_BYTES)?)
    }

    /// Returns the next page of changed rows, and whether it is the last; `None` if the changed
    /// rows are unknown. The same rows are returned until they are
    /// [confirmed](Self::confirm_changed).
    ///
    /// # Errors
    /// If the rows cannot be read.
    pub fn rows_changed(&mut self) -> Result<Option<(Batch, bool)>, Failure> {
        Ok(self.rows_of()?.take_changed(PAGE_BYTES)?)
    }

    /// Confirms that the vnodes of the resized ring have stored the page that
    /// [`rows_changed`](Self::rows_changed) returned last.
    pub fn confirm_changed(&mut self) {
        if let Some(replica) = self.replica() {
            replica.confirm_changed();
        }
    }

    /// Merges rows from another vnode on this node. Returns the commit that makes the rows durable.
    /// If the rows were already stored, returns the vnode's last commit.
    ///
    /// # Errors
    /// If the rows cannot be read or written. Nothing is changed then.
    pub fn take_in(&mut self, rows: &Batch) -> Result<Option<Commit>, Failure> {
        let (partition, old_actor) = (self.partition, self.actor());
        let state = self.state().ok_or(Failure::Draining)?;
        state.roll_back();
        let merged = Changes::new(rows.as_bytes()).try_for_each(|change| match change.object {
            Some(object) => state.merge(change.row, object),
            None => Ok(()),
        });
        if let Err(refusal) = merged {
            state.roll_back();
            return Err(refusal.into());
        }
        let commit = state.commit();
        let commit = commit.map_err(|error| Failure::of_store(&error, partition))?;
        let commit = commit.or(state.replica().last_commit());
        self.stop_if_actor_changed(old_actor);
        Ok(commit)
    }

    /// Permanently removes a page of the vnode's rows. Returns true when none are left.
    ///
    /// # Errors
    /// If the store rejects the removal.
    pub fn drop_rows(&mut self) -> Result<bool, Failure> {
        let partition = self.partition;
        let dropped = self.rows_of()?.drop_rows(DROPPED_ROWS);
        let page = dropped.map_err(|error| Failure::of_store(&error, partition))?;
        Ok(page == Page::Last)
    }

    fn rows_of(&mut self) -> Result<&mut Replica, Failure> {
        self.replica().ok_or(Failure::Draining)
    }
}
