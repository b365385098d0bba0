//! Tracks which rows change while a resize or a backup copies them.

use std::collections::BTreeMap;
use std::mem;

use vnode_store::{Batch, StoreError};

use crate::cursor;
use crate::rows::RowStore;

/// Limits on the number of tracked rows and on the total size of their cursors. Tracking stops if
/// either is exceeded.
const ROWS_MAX: usize = 64 * 1024;
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// A set of rows, in the order of their scan cursors. Each may have its last tombstone.
#[derive(Default)]
pub(crate) struct ChangedRows {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

impl ChangedRows {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The total size of the cursors and tombstones.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a row, and returns whether it is new. Only another tombstone replaces a tombstone.
    pub(crate) fn insert(&mut self, at: Vec<u8>, tombstone: Option<&[u8]>) -> bool {
        let before = self.len();
        let kept = self.rows.entry(at).or_insert_with_key(|at| {
            self.bytes += at.len();
            Vec::new()
        });
        if let Some(tombstone) = tombstone {
            self.bytes = self.bytes + tombstone.len() - kept.len();
            tombstone.clone_into(kept);
        }
        self.len() > before
    }

    /// Removes the first row. Returns its cursor, and its tombstone or nothing.
    pub(crate) fn pop_first(&mut self) -> Option<(Vec<u8>, Vec<u8>)> {
        let (at, tombstone) = self.rows.pop_first()?;
        self.bytes -= at.len() + tombstone.len();
        Some((at, tombstone))
    }

    /// Removes the rows at or after a cursor.
    pub(crate) fn truncate(&mut self, from: &[u8]) {
        for (at, tombstone) in self.rows.split_off(from) {
            self.bytes -= at.len() + tombstone.len();
        }
    }
}

/// The rows that have changed since a resize began to track them.
#[derive(Default)]
pub(crate) struct ChangeTracker {
    /// The rows that the resize has not yet taken for copying. `None` if tracking is off or has
    /// overflowed, so that any row may have changed.
    waiting: Option<ChangedRows>,
    /// The cursors of the rows that it is copying, and that the target has not yet confirmed.
    taken: Vec<Vec<u8>>,
}

impl ChangeTracker {
    pub(crate) fn watch() -> ChangeTracker {
        ChangeTracker {
            waiting: Some(ChangedRows::default()),
            taken: Vec::new(),
        }
    }

    /// Records the rows that a batch changes.
    pub(crate) fn record_batch(&mut self, batch: &Batch) {
        let rows = batch.changes().map(|change| change.row);
        self.record(rows.map(|row| cursor::encode(row.hash, row.key)));
    }

    fn record(&mut self, cursors: impl Iterator<Item = Vec<u8>>) {
        let Some(waiting) = &mut self.waiting else {
            return;
        };
        for at in cursors {
            waiting.insert(at, None);
        }
        if waiting.len() > ROWS_MAX || waiting.bytes() > BYTES_MAX {
            *self = ChangeTracker::default();
        }
    }

    /// Takes changed rows for copying, until `wants` returns false. Rows that were taken earlier
    /// but not confirmed are offered to `wants` again. Returns whether all changed rows were taken,
    /// or `None` if change tracking is off or has overflowed.
    ///
    /// # Errors
    /// Propagates errors from `wants`. In that case no row is taken.
    fn take<E>(
        &mut self,
        mut wants: impl FnMut(&[u8]) -> Result<bool, E>,
    ) -> Result<Option<bool>, E> {
        let again = mem::take(&mut self.taken);
        self.record(again.into_iter());
        let Some(waiting) = &mut self.waiting else {
            return Ok(None);
        };
        let mut wanted = 0;
        for at in waiting.rows.keys() {
            if !wants(at)? {
                break;
            }
            wanted += 1;
        }
        let wanted = std::iter::from_fn(|| waiting.pop_first()).take(wanted);
        self.taken.extend(wanted.map(|(at, _)| at));
        Ok(Some(waiting.rows.is_empty()))
    }

    pub(crate) fn confirm(&mut self) {
        self.taken.clear();
    }

    /// Reads about `max_bytes` of changed rows, and marks them as taken for copying. Returns those
    /// rows, and whether they are all of the changed rows.
    pub(crate) fn take_rows(
        &mut self,
        store: &mut RowStore,
        max_bytes: usize,
    ) -> Result<Option<(Batch, bool)>, StoreError> {
        let mut rows = Batch::new();
        let all = self.take(|at| {
            if rows.as_bytes().len() >= max_bytes {
                return Ok(false);
            }
            store
                .copy_changed(cursor::row(at), &mut rows)
                .map(|()| true)
        })?;
        Ok(all.map(|all| (rows, all)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        /// Writes a new value to this row.
        Write(u8),
        /// Copies up to this many changed rows while the listed rows are written concurrently. The
        /// flag says whether the target stores the copied rows.
        Copy(usize, Vec<u8>, bool),
        /// Starts reading the changed rows, and simulates a read error after this many rows.
        Unread(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            any::<u8>().prop_map(Step::Write),
            (
                0_usize..9,
                prop::collection::vec(any::<u8>(), 0..4),
                any::<bool>()
            )
                .prop_map(|(most, writes, stored)| Step::Copy(most, writes, stored)),
            (0_usize..4).prop_map(Step::Unread),
        ]
    }

    /// A model of a source vnode and its resize target. Each maps a row to the number of its last
    /// write.
    struct Pair {
        changed: ChangeTracker,
        own: BTreeMap<Vec<u8>, u32>,
        target: BTreeMap<Vec<u8>, u32>,
        writes: u32,
    }

    impl Pair {
        fn write(&mut self, row: u8) {
            self.writes += 1;
            self.changed.record([vec![row]].into_iter());
            self.own.insert(vec![row], self.writes);
        }

        /// Copies up to `most` changed rows to the target, while the rows in `writes` are written
        /// concurrently. If `stored` is false, the target does not receive the rows, as in a failed
        /// transfer. Returns whether the change tracker returned all changed rows.
        fn copy(&mut self, most: usize, writes: &[u8], stored: bool) -> bool {
            let mut rows = BTreeMap::new();
            let all = self.changed.take(|place| {
                if rows.len() == most {
                    return Ok::<_, ()>(false);
                }
                rows.insert(place.to_vec(), self.own[place]);
                Ok(true)
            });
            writes.iter().for_each(|row| self.write(*row));
            if stored {
                self.target.extend(rows);
                self.changed.confirm();
            }
            all.unwrap().unwrap()
        }
    }

    proptest! {
        /// Despite failures and concurrent writes, the target ends up with the latest rows.
        #[test]
        fn change_tracker_returns_changed_rows_again_until_their_copy_is_confirmed(steps in prop::collection::vec(step(), 0..80)) {
            let mut pair = Pair {
                changed: ChangeTracker::watch(),
                own: BTreeMap::new(),
                target: BTreeMap::new(),
                writes: 0,
            };
            for step in steps {
                match step {
                    Step::Write(row) => pair.write(row),
                    Step::Copy(most, writes, stored) => {
                        pair.copy(most, &writes, stored);
                    }
                    Step::Unread(after) => {
                        let mut read = 0;
                        let failed = pair.changed.take(|_| {
                            read += 1;
                            if read > after { Err(()) } else { Ok(true) }
                        });
                        prop_assert!(failed.is_ok() || read == after + 1);
                    }
                }
            }
            while !pair.copy(3, &[], true) {}
            prop_assert_eq!(pair.target, pair.own);
        }
    }

    #[test]
    fn change_tracking_stops_once_its_row_or_byte_limit_is_exceeded() {
        let place = |n: usize| n.to_be_bytes().to_vec();
        let mut changed = ChangeTracker::watch();
        changed.record((0..ROWS_MAX).map(place));
        assert_eq!(changed.take(|_| Ok::<_, ()>(false)), Ok(Some(false)));
        changed.record((0..=ROWS_MAX).map(place));
        assert_eq!(changed.take(|_| Ok::<_, ()>(true)), Ok(None));

        let long = |n: u8| vec![n; BYTES_MAX / 4];
        let mut changed = ChangeTracker::watch();
        changed.record((0..4).map(long));
        // Rows that change again are not counted twice.
        changed.record((0..4).map(long));
        assert_eq!(changed.take(|_| Ok::<_, ()>(true)), Ok(Some(true)));
        changed.record((0..5).map(long));
        assert_eq!(changed.take(|_| Ok::<_, ()>(true)), Ok(None));
    }
}
