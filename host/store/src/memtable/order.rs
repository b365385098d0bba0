//! The order of a memtable's oldest rows, as a sorted list of their numbers.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use crate::RowKey;
use crate::row::Row;

/// The list is split into chunks of at most this length, so that an insert moves few entries.
const CHUNK_ROWS: usize = if cfg!(test) { 8 } else { 128 };

#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    chunks: Vec<Vec<Entry>>,
    /// The first entry of each chunk but the first, kept together for the search.
    separators: Vec<Entry>,
    len: usize,
}

/// A row's number, with its hash, which decides most comparisons.
#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: u64,
    number: usize,
}

impl Entry {
    fn key(self, rows: &[Row]) -> &[u8] {
        rows.get(self.number).map_or(&[], |row| row.parts().0)
    }

    fn compare(self, rows: &[Row], row: RowKey<'_>) -> Ordering {
        (self.hash.cmp(&row.hash)).then_with(|| self.key(rows).cmp(row.key))
    }

    fn compare_entry(self, rows: &[Row], other: Entry) -> Ordering {
        (self.hash.cmp(&other.hash)).then_with(|| self.key(rows).cmp(other.key(rows)))
    }
}

impl Order {
    /// Adds those of `rows` that the order lacks.
    pub(super) fn extend(order: &mut Arc<Order>, rows: &[Row]) {
        if order.len >= rows.len() {
            return;
        }
        let order = Arc::make_mut(order);
        let entries_from = |first| {
            let rows = rows.iter().enumerate().skip(first);
            rows.map(|(number, row)| Entry {
                hash: row.hash(),
                number,
            })
        };
        // Sorting all rows again is quicker than inserting most of them one by one.
        if order.len <= rows.len() / 2 {
            let mut all = Vec::from_iter(entries_from(0));
            // The rows of one hash often arrive in order, and then take one comparison each.
            all.sort_unstable_by_key(|entry| (entry.hash, entry.number));
            for of_hash in all.chunk_by_mut(|one, other| one.hash == other.hash) {
                of_hash.sort_by_key(|entry| entry.key(rows));
            }
            order.chunks = all.chunks(CHUNK_ROWS).map(Vec::from).collect();
            order.separators = all.iter().step_by(CHUNK_ROWS).skip(1).copied().collect();
        } else {
            entries_from(order.len).for_each(|entry| order.insert(rows, entry));
        }
        order.len = rows.len();
    }

    /// The rows from a bound on.
    pub(super) fn ascend<'r>(
        self: Arc<Self>,
        rows: &'r [Row],
        from: Bound<RowKey<'_>>,
    ) -> impl Iterator<Item = &'r Row> + use<'r> {
        let (mut chunk, mut at) = self.partition_point(|entry| match from {
            Bound::Unbounded => false,
            Bound::Included(row) => entry.compare(rows, row).is_lt(),
            Bound::Excluded(row) => entry.compare(rows, row).is_le(),
        });
        std::iter::from_fn(move || {
            if at == self.chunks.get(chunk)?.len() {
                (chunk, at) = (chunk + 1, 0);
            }
            let entry = self.chunks.get(chunk)?.get(at)?;
            at += 1;
            rows.get(entry.number)
        })
    }

    /// The rows below `before`, highest first.
    pub(super) fn descend<'r>(
        self: Arc<Self>,
        rows: &'r [Row],
        before: RowKey<'_>,
    ) -> impl Iterator<Item = &'r Row> + use<'r> {
        let (mut chunk, mut at) = self.partition_point(|entry| entry.compare(rows, before).is_lt());
        std::iter::from_fn(move || {
            if at == 0 {
                chunk = chunk.checked_sub(1)?;
                at = self.chunks.get(chunk)?.len();
            }
            at -= 1;
            rows.get(self.chunks.get(chunk)?.get(at)?.number)
        })
    }

    /// The chunk and the index right after the last entry that `is_before`.
    fn partition_point(&self, is_before: impl Fn(&Entry) -> bool) -> (usize, usize) {
        let chunk = self.separators.partition_point(&is_before);
        let entries = self.chunks.get(chunk);
        (
            chunk,
            entries.map_or(0, |all| all.partition_point(is_before)),
        )
    }

    fn insert(&mut self, rows: &[Row], entry: Entry) {
        let (chunk, at) = self.partition_point(|other| other.compare_entry(rows, entry).is_lt());
        let Some(entries) = self.chunks.get_mut(chunk) else {
            return;
        };
        if entries.len() < CHUNK_ROWS {
            return entries.insert(at, entry);
        }
        let upper = entries.split_off(CHUNK_ROWS / 2);
        self.separators.splice(chunk..chunk, upper.first().copied());
        self.chunks.insert(chunk + 1, upper);
        self.insert(rows, entry);
    }
}
