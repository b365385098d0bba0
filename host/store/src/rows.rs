//! The rows of the `memory` backend, ordered by (hash, key).
//!
//! They form one sorted list, split into chunks of at most [`CHUNK_ROWS`]. A row is its hash and
//! one allocation with key and object, so a small row has little overhead, and most comparisons
//! need only the hash.

mod recent;

use std::cmp::Ordering;
use std::ops::Bound;

use self::recent::Recent;
use super::prefetch::prefetch;
use super::row::{Row, sketch};
use super::sealed::checksum;
use super::{Ahead, RowKey};

/// The maximum number of rows in a chunk. Larger chunks make inserts move more rows, and smaller
/// chunks use more memory.
const CHUNK_ROWS: usize = 128;
/// The number of rows prefetched on each side of a row's estimated position.
const AROUND: usize = 3;
/// The most rows by which a chunk's capacity grows at once. Doubling would leave about half of all
/// capacity unused.
const GROWTH_ROWS: usize = 32;
/// How many rows a search scans linearly from the estimated position before it switches to binary
/// search. The estimate is poor if many rows in the chunk share a tag, and so a hash.
const WALK_MAX: usize = 12;
/// The size of a CPU cache line, in bytes.
const CACHE_LINE: usize = 64;
/// The maximum number of cache lines that are prefetched for one row. They cover the start of a
/// large row, which is parsed before the rest is copied.
const LINES_MAX: usize = 4;

/// A row's chunk, and its index or insertion point in that chunk.
type Place = (usize, Result<usize, usize>);

/// Estimates the index of `hash` in a chunk whose hashes lie in `bounds`. Hashes are uniform, so
/// the estimate is within a few rows.
fn interpolate(rows: usize, bounds: (u64, u64), hash: u64) -> usize {
    let (from, to) = bounds;
    // Drop the lowest bits of the difference between two hashes, so that multiplying it by a
    // chunk's length cannot overflow.
    let distance = |hash: u64| hash.saturating_sub(from) >> (CHUNK_ROWS.ilog2() + 1);
    let guess = distance(hash) * rows as u64 / distance(to).max(1);
    let last = rows.saturating_sub(1);
    usize::try_from(guess).unwrap_or(last).min(last)
}

/// Finds the first row with `hash` in a chunk, or its insertion point, starting at the index
/// `near`.
///
/// A walk from a good estimate touches one or two cache lines, whereas binary search touches a new
/// one at each step.
#[inline]
fn place_of_hash(rows: &[Row], near: usize, hash: u64) -> usize {
    let is_before = |at: usize| rows.get(at).is_some_and(|row| row.hash() < hash);
    let mut at = near.min(rows.len());
    for _ in 0..WALK_MAX {
        if is_before(at) {
            at += 1;
        } else if at > 0 && !is_before(at - 1) {
            at -= 1;
        } else {
            return at;
        }
    }
    rows.partition_point(|row| row.hash() < hash)
}

/// Whether the row after the index `at` has this hash.
fn is_followed_by(rows: &[Row], at: usize, hash: u64) -> bool {
    rows.get(at + 1).is_some_and(|next| next.hash() == hash)
}

/// In-memory rows, sorted by hash and key.
#[derive(Debug, Default)]
pub(super) struct Rows {
    /// The hash of each chunk's first row, stored separately so that a search touches few cache
    /// lines.
    firsts: Vec<u64>,
    /// The rows in order, split into chunks. No chunk is empty.
    chunks: Vec<Vec<Row>>,
    len: usize,
    bytes: usize,
    recent: Recent,
}

impl Rows {
    /// Bytes of keys and objects.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate memory use of the rows.
    pub(super) fn footprint(&self) -> usize {
        self.bytes + self.len * 48
    }

    /// The row's object.
    pub(super) fn get(&self, row: RowKey<'_>) -> Option<&[u8]> {
        let (chunk, at) = self.find(row);
        self.chunks.get(chunk)?.get(at.ok()?)?.parts().1
    }

    /// Stores a row's object.
    pub(super) fn put(&mut self, row: RowKey<'_>, object: &[u8]) {
        let (chunk, found @ (Ok(at) | Err(at))) = self.find(row);
        self.bytes += row.key.len() + object.len();
        if self.chunks.is_empty() {
            self.chunks.push(Vec::with_capacity(4));
            self.firsts.push(row.hash);
        }
        let rows = self.chunks.get_mut(chunk);
        match rows.and_then(|rows| rows.get_mut(found.ok()?)) {
            Some(old) => {
                self.bytes -= old.size();
                old.set(row, Some(object));
            }
            None => self.insert((chunk, at), Row::new(row, Some(object))),
        }
    }

    /// Removes a row. Returns the combined size of its key and object.
    pub(super) fn remove(&mut self, row: RowKey<'_>) -> Option<usize> {
        let (chunk, at) = self.find(row);
        let at = at.ok()?;
        let rows = self.chunks.get_mut(chunk)?;
        let size = rows.remove(at).size();
        match rows.first() {
            Some(first) if at == 0 => {
                let hash = first.hash();
                if let Some(slot) = self.firsts.get_mut(chunk) {
                    *slot = hash;
                }
            }
            Some(_) => {}
            None => {
                self.chunks.remove(chunk);
                self.firsts.remove(chunk);
            }
        }
        self.len -= 1;
        self.bytes -= size;
        Some(size)
    }

    /// Iterates over the rows in order, starting at the bound `from`.
    pub(super) fn range(&self, from: Bound<RowKey<'_>>) -> Range<'_> {
        let (chunk, at) = match from {
            Bound::Unbounded => (0, 0),
            Bound::Included(row) => match self.find(row) {
                (chunk, Ok(at) | Err(at)) => (chunk, at),
            },
            Bound::Excluded(row) => match self.find(row) {
                (chunk, Ok(at)) => (chunk, at + 1),
                (chunk, Err(at)) => (chunk, at),
            },
        };
        Range {
            rows: self,
            chunk,
            at,
        }
    }

    /// The rows that have the same hash as `before` and a lower key, in descending order.
    pub(super) fn range_back(
        &self,
        before: RowKey<'_>,
    ) -> impl Iterator<Item = (RowKey<'_>, Option<&[u8]>)> + use<'_> {
        let (hash, (chunk, Ok(at) | Err(at))) = (before.hash, self.find(before));
        let earlier = self.chunks.iter().take(chunk).rev().map(Vec::as_slice);
        let own = self.chunks.get(chunk).and_then(|rows| rows.get(..at));
        own.into_iter()
            .chain(earlier)
            .flat_map(|rows| rows.iter().rev())
            .take_while(move |row| row.hash() == hash)
            .map(Row::entry)
    }

    /// A chunk's first hash, and an upper bound for its hashes.
    fn bounds(&self, chunk: usize) -> (u64, u64) {
        let from = self.firsts.get(chunk).copied().unwrap_or(0);
        // Use the next chunk's first hash as the upper bound if possible, because reading this
        // chunk's last row would touch another cache line.
        let to = self.firsts.get(chunk + 1).copied().or_else(|| {
            let last = self.chunks.get(chunk)?.last()?;
            Some(last.hash().saturating_add(1))
        });
        (from, to.unwrap_or(u64::MAX))
    }

    /// Returns the index of the chunk for `hash`, and the estimated position of the hash in that
    /// chunk.
    fn guess(&self, hash: u64) -> (usize, usize) {
        let after = self.firsts.partition_point(|first| *first <= hash);
        let chunk = after.saturating_sub(1);
        let rows = self.chunks.get(chunk).map_or(0, Vec::len);
        (chunk, interpolate(rows, self.bounds(chunk), hash))
    }

    /// Prefetches what [`find`](Rows::find) will read: first the entries around the estimated
    /// position, then the row's bytes.
    pub(super) fn expect(&self, hash: u64, ahead: Ahead) {
        let guessed = match ahead {
            Ahead::Far => None,
            Ahead::Near => self.recent.get(hash),
        };
        let (chunk, at) = guessed.unwrap_or_else(|| self.guess(hash));
        let Some(rows) = self.chunks.get(chunk) else {
            return;
        };
        match ahead {
            Ahead::Far => {
                self.recent.set(hash, (chunk, at));
                let around = [at.saturating_sub(AROUND), at, at + AROUND];
                around
                    .into_iter()
                    .filter_map(|at| rows.get(at))
                    .for_each(prefetch);
            }
            Ahead::Near => {
                let at = place_of_hash(rows, at, hash);
                self.recent.set(hash, (chunk, at));
                let row = rows.get(at);
                let lines = row
                    .filter(|row| row.hash() == hash)
                    .map(|row| row.bytes().chunks(CACHE_LINE));
                lines
                    .into_iter()
                    .flatten()
                    .take(LINES_MAX)
                    .filter_map(<[u8]>::first)
                    .for_each(prefetch);
            }
        }
    }

    /// Finds a row, trying the cheapest lookup methods first.
    fn find(&self, row: RowKey<'_>) -> Place {
        if self.chunks.is_empty() {
            return (0, Err(0));
        }
        // A prefetch caches the position of the first row with this hash. Use that position only if
        // no other row has the same hash.
        if let Some((chunk, at)) = self.recent.get(row.hash)
            && let Some(rows) = self.chunks.get(chunk)
            && !is_followed_by(rows, at, row.hash)
            && let Some(place) = self.verify((chunk, at), row)
        {
            return place;
        }
        let name = checksum(row.hash, row.key);
        if let Some(place) = self
            .recent
            .get(name)
            .and_then(|hint| self.verify(hint, row))
        {
            return place;
        }
        let sketch = sketch(row.key);
        let place = match self.search(row.hash, |probe| probe.likely_order(row, sketch)) {
            (chunk, Err(at)) => self.verify((chunk, at), row),
            found => Some(found),
        };
        let place = place.unwrap_or_else(|| self.search(row.hash, |probe| probe.order(row)));
        let (chunk, Ok(at) | Err(at)) = place;
        self.recent.set(name, (chunk, at));
        place
    }

    /// Checks a guessed position for `row`. Returns the row's place if the row is at that position,
    /// would be inserted there, or was shifted to the next position by an insert. Otherwise returns
    /// `None`.
    #[inline]
    fn verify(&self, (chunk, at): (usize, usize), row: RowKey<'_>) -> Option<Place> {
        let rows = self.chunks.get(chunk)?;
        let is_next_greater = match rows.get(at).map(|next| next.order(row)) {
            Some(Ordering::Equal) => return Some((chunk, Ok(at))),
            Some(Ordering::Less) => {
                let is_moved = rows.get(at + 1)?.order(row).is_eq();
                return is_moved.then_some((chunk, Ok(at + 1)));
            }
            Some(Ordering::Greater) => true,
            None => {
                let next = self.chunks.get(chunk + 1).and_then(|rows| rows.first());
                next.is_none_or(|next| next.order(row).is_gt())
            }
        };
        let is_previous_less = match at.checked_sub(1) {
            Some(previous) => rows.get(previous)?.order(row).is_lt(),
            None => chunk == 0,
        };
        (is_previous_less && is_next_greater).then_some((chunk, Err(at)))
    }

    /// Searches for a row with this hash. `order` compares a stored row with the wanted one.
    fn search(&self, hash: u64, order: impl Fn(&Row) -> Ordering) -> Place {
        let mut after = self.firsts.partition_point(|first| *first < hash);
        // Several chunks may start with this hash, so their first rows are compared.
        if let Some(firsts) = self.firsts.get(after..)
            && firsts.first() == Some(&hash)
        {
            let count = firsts.partition_point(|first| *first == hash);
            let same = self.chunks.get(after..after + count).unwrap_or_default();
            after +=
                same.partition_point(|rows| rows.first().is_some_and(|first| order(first).is_le()));
        }
        let chunk = after.saturating_sub(1);
        let rows = self.chunks.get(chunk).map_or(&[][..], Vec::as_slice);
        let from = place_of_hash(
            rows,
            interpolate(rows.len(), self.bounds(chunk), hash),
            hash,
        );
        // Keys with the same tag have the same hash, so find the row among them by binary search.
        let to = match is_followed_by(rows, from, hash) {
            true => rows.len(),
            false => rows.len().min(from + 1),
        };
        let found = rows
            .get(from..to)
            .unwrap_or_default()
            .binary_search_by(order);
        (chunk, found.map(|at| from + at).map_err(|at| from + at))
    }

    fn insert(&mut self, (mut chunk, mut at): (usize, usize), row: Row) {
        let is_append = at == CHUNK_ROWS && chunk + 1 == self.chunks.len();
        if let Some(rows) = self.chunks.get_mut(chunk)
            && rows.len() == CHUNK_ROWS
        {
            // An append starts a new chunk, so that ascending inserts fill their chunks. Any other
            // insert splits the chunk in half, even at the chunk's end. Otherwise each key of a
            // descending sequence would get its own chunk.
            let cut = if is_append { at } else { CHUNK_ROWS / 2 };
            let mut tail = Vec::with_capacity(CHUNK_ROWS - cut + GROWTH_ROWS);
            tail.extend(rows.drain(cut..));
            rows.shrink_to(cut + GROWTH_ROWS);
            self.firsts
                .insert(chunk + 1, tail.first().unwrap_or(&row).hash());
            self.chunks.insert(chunk + 1, tail);
            if at > cut || is_append {
                (chunk, at) = (chunk + 1, at - cut);
            }
        }
        let (Some(rows), Some(first)) = (self.chunks.get_mut(chunk), self.firsts.get_mut(chunk))
        else {
            return;
        };
        if at == 0 {
            *first = row.hash();
        }
        if rows.len() == rows.capacity() {
            rows.reserve_exact(rows.len().min(GROWTH_ROWS));
        }
        rows.insert(at, row);
        self.len += 1;
    }
}

/// An iterator over rows in order.
#[derive(Clone, Debug)]
pub(super) struct Range<'a> {
    rows: &'a Rows,
    chunk: usize,
    at: usize,
}

impl<'a> Iterator for Range<'a> {
    type Item = (RowKey<'a>, Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let rows = self.rows.chunks.get(self.chunk)?;
            if let Some(row) = rows.get(self.at) {
                self.at += 1;
                return Some(row.entry());
            }
            self.chunk += 1;
            self.at = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn hashes() -> impl Strategy<Value = u64> {
        prop_oneof![0_u64..5, any::<u64>()]
    }

    #[test]
    fn descending_inserts_after_a_full_chunk_do_not_create_a_chunk_per_row() {
        let mut rows = Rows::default();
        for hash in (0..CHUNK_ROWS as u64).chain((1000..2000).rev()) {
            rows.put(RowKey { hash, key: b"" }, b"");
        }
        assert!(rows.chunks.len() <= rows.len / (CHUNK_ROWS / 2) + 1);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn chunk_search_finds_the_first_row_with_a_hash_from_any_start_index(
            mut all in prop::collection::vec(0_u64..8, 0..CHUNK_ROWS),
            hash in 0_u64..9,
        ) {
            all.sort_unstable();
            let row = |hash: &u64| Row::new(RowKey { hash: *hash, key: b"" }, None);
            let rows: Vec<_> = all.iter().map(row).collect();
            let first = all.partition_point(|other| *other < hash);
            for near in 0..=CHUNK_ROWS {
                prop_assert_eq!(place_of_hash(&rows, near, hash), first);
            }
        }

        /// Row lookups speed up comparisons with a *sketch*: the eight bytes after a key's tag. If
        /// keys have text before their tag, the sketches may sort differently from the keys. The
        /// test looks up each row before changing it, so that the change starts from a cached
        /// position.
        #[test]
        fn row_lookup_works_for_many_keys_with_the_same_hash_tag_and_different_prefixes(
            steps in prop::collection::vec((0_u64..3, 0_u8..3, 0_u16..300, 0_u8..5), 1..1500),
            prefixes in 1_u8..4,
        ) {
            let (mut rows, mut model) = (Rows::default(), BTreeMap::new());
            for (hash, prefix, number, what) in steps {
                let key = format!("{}{{t}}{number}", prefix % prefixes).into_bytes();
                let row = RowKey { hash, key: &key };
                let expected = model.get(&(hash, key.clone())).map(|one: &[u8; 1]| &one[..]);
                prop_assert_eq!(rows.get(row), expected);
                if what == 0 {
                    rows.remove(row);
                    model.remove(&(hash, key));
                } else {
                    rows.put(row, &[what]);
                    model.insert((hash, key), [what]);
                }
            }
            let keys = rows.range(Bound::Unbounded).map(|(row, _)| (row.hash, row.key.to_vec()));
            prop_assert!(keys.eq(model.into_keys()));
            let firsts = rows.chunks.iter().map(|rows| rows[0].hash());
            prop_assert_eq!(&rows.firsts, &Vec::from_iter(firsts));
        }

        #[test]
        fn in_memory_row_chunks_have_little_unused_capacity(
            hashes in prop::collection::vec(any::<u64>(), 1..1000),
        ) {
            let mut rows = Rows::default();
            for hash in hashes {
                rows.put(RowKey { hash, key: b"" }, b"");
            }
            for chunk in &rows.chunks {
                prop_assert!(chunk.capacity() - chunk.len() <= GROWTH_ROWS);
            }
        }

        /// Some rows share a few hashes, to cover the hard case of several chunks that start with
        /// the same hash. The other hashes are uniformly random.
        #[test]
        fn in_memory_row_list_behaves_like_a_btree_map(
            steps in prop::collection::vec((hashes(), 0_u16..400, 0_u8..7), 1..1500),
            from in (hashes(), 0_u16..400),
        ) {
            let mut rows = Rows::default();
            let mut model = BTreeMap::new();
            for (hash, key, what) in steps {
                let key = key.to_be_bytes();
                let row = RowKey { hash, key: &key };
                let object = vec![what; usize::from(what)];
                match what {
                    0 => prop_assert_eq!(rows.remove(row).is_some(), model.remove(&(hash, key)).is_some()),
                    // A prefetch must not affect results, even if the row changes afterwards.
                    5 => rows.expect(hash, Ahead::Far),
                    6 => rows.expect(hash, Ahead::Near),
                    _ => {
                        rows.put(row, &object);
                        model.insert((hash, key), Some(object));
                    }
                }
            }
            prop_assert_eq!(rows.len, model.len());
            let bytes: usize = model.values().map(|object| 2 + object.as_ref().map_or(0, Vec::len)).sum();
            prop_assert_eq!(rows.bytes(), bytes);
            for ((hash, key), object) in &model {
                prop_assert_eq!(rows.get(RowKey { hash: *hash, key }), object.as_deref());
            }
            let start = (from.0, from.1.to_be_bytes());
            let row = RowKey { hash: start.0, key: &start.1 };
            for (bound, model_bound) in [
                (Bound::Included(row), Bound::Included(start)),
                (Bound::Excluded(row), Bound::Excluded(start)),
                (Bound::Unbounded, Bound::Unbounded),
            ] {
                let seen: Vec<_> = rows.range(bound).map(|(row, object)| (row.hash, row.key.to_vec(), object)).collect();
                let want: Vec<_> = model
                    .range((model_bound, Bound::Unbounded))
                    .map(|((hash, key), object)| (*hash, key.to_vec(), object.as_deref()))
                    .collect();
                prop_assert_eq!(seen, want);
            }
        }
    }
}
