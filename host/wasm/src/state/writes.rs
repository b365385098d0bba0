//! The buffer for the uncommitted writes of the typed interface.

use std::collections::BTreeMap;

use vnode_replica::Replica;
use vnode_store::{Batch, Liveness, RowKey, StoreError};

/// The buffer capacities that the undo log retains between commits.
const UNDO_KEPT: usize = 16;
const UNDO_BYTES_KEPT: usize = 1024;

/// A buffered write.
pub(crate) struct Write {
    /// The encoded object as it will be stored.
    pub(crate) object: Vec<u8>,
    /// Whether the row is live in the store, and whether it will be after the commit.
    pub(super) live: Liveness,
}

/// The uncommitted writes, with an undo log for those since the savepoint.
#[derive(Default)]
pub(super) struct Writes {
    /// The writes, keyed by [scan cursor](vnode_replica::cursor) so that they sort in scan order.
    rows: BTreeMap<Vec<u8>, Write>,
    /// The cursor of the last lookup. Reusing it spares each lookup an allocation.
    cursor: Vec<u8>,
    has_savepoint: bool,
    /// For each write since the savepoint: the offset of its cursor in `undo_cursors`, and the
    /// write that it replaced.
    undo: Vec<(usize, Option<Write>)>,
    undo_cursors: Vec<u8>,
}

impl Writes {
    pub(super) fn rows(&self) -> &BTreeMap<Vec<u8>, Write> {
        &self.rows
    }

    /// The uncommitted object of a row.
    pub(super) fn get(&mut self, row: RowKey<'_>) -> Option<&[u8]> {
        if self.rows.is_empty() {
            return None;
        }
        self.seek(row);
        self.rows.get(&self.cursor).map(|write| &*write.object)
    }

    /// The uncommitted object of a row, or else its committed one.
    #[inline]
    pub(super) fn get_or_stored<'a>(
        &'a mut self,
        row: RowKey<'_>,
        replica: &'a mut Replica,
    ) -> Result<Option<&'a [u8]>, StoreError> {
        self.get(row)
            .map_or_else(|| replica.get(row), |object| Ok(Some(object)))
    }

    pub(super) fn put(&mut self, row: RowKey<'_>, mut write: Write) {
        self.seek(row);
        let replaced = match self.rows.get_mut(&self.cursor) {
            Some(earlier) => {
                write.live.before = earlier.live.before;
                Some(std::mem::replace(earlier, write))
            }
            None => self.rows.insert(self.cursor.clone(), write),
        };
        if self.has_savepoint {
            self.undo.push((self.undo_cursors.len(), replaced));
            self.undo_cursors.extend_from_slice(&self.cursor);
        }
    }

    fn seek(&mut self, row: RowKey<'_>) {
        vnode_replica::cursor::set(&mut self.cursor, row);
    }

    pub(super) fn set_savepoint(&mut self) {
        self.forget_savepoint();
        self.has_savepoint = true;
    }

    pub(super) fn changed_since_savepoint(&self) -> bool {
        !self.undo.is_empty()
    }

    /// The rows that were written since the savepoint, as they are now. A row may occur twice.
    pub(super) fn since_savepoint(&self) -> Batch {
        let starts = self.undo.iter().map(|(start, _)| *start);
        let ends = starts.clone().skip(1).chain([self.undo_cursors.len()]);
        let cursors = starts
            .zip(ends)
            .filter_map(|(start, end)| self.undo_cursors.get(start..end));
        let mut rows = Batch::new();
        for (at, write) in cursors.filter_map(|at| self.rows.get_key_value(at)) {
            rows.pass_on(vnode_replica::cursor::row(at), &write.object);
        }
        rows
    }

    pub(super) fn roll_back_to_savepoint(&mut self) {
        while let Some((start, replaced)) = self.undo.pop() {
            let at = self.undo_cursors.split_off(start);
            match replaced {
                Some(write) => self.rows.insert(at, write),
                None => self.rows.remove(&at),
            };
        }
        self.has_savepoint = false;
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        if self.has_savepoint || !self.rows.is_empty() {
            self.rows.clear();
            self.forget_savepoint();
        }
    }

    fn forget_savepoint(&mut self) {
        self.has_savepoint = false;
        self.undo.clear();
        self.undo.shrink_to(UNDO_KEPT);
        self.undo_cursors.clear();
        self.undo_cursors.shrink_to(UNDO_BYTES_KEPT);
    }
}

#[cfg(test)]
mod tests {
    use vnode_replica::cursor;

    use super::*;

    fn put(writes: &mut Writes, key: &[u8], object: &[u8], before: bool) {
        let (object, after) = (object.to_vec(), true);
        let live = Liveness { before, after };
        writes.put(RowKey { hash: 7, key }, Write { object, live });
    }

    #[test]
    fn rollback_to_a_savepoint_keeps_only_the_writes_made_before_it() {
        let mut writes = Writes::default();
        put(&mut writes, b"a", b"kept", false);
        writes.set_savepoint();
        assert!(!writes.changed_since_savepoint());
        for (key, object) in [(b"a", b"2"), (b"b", b"3"), (b"a", b"4")] {
            put(&mut writes, key, object, true);
        }
        let (hash, key) = (7, b"a");
        assert_eq!(writes.get(RowKey { hash, key }), Some(&b"4"[..]));
        assert!(!writes.rows()[&cursor::encode(7, b"a")].live.before);
        writes.roll_back_to_savepoint();
        assert_eq!(writes.get(RowKey { hash, key }), Some(&b"kept"[..]));
        assert_eq!(writes.rows().len(), 1);
    }
}
