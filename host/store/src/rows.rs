//! Rows in memory, ordered by (hash, key): all rows of the `memory` backend, and the unflushed rows
//! of the `disk` backend.
//!
//! They form one sorted list, split into chunks of at most [`CHUNK_ROWS`]. A row is its hash and
//! one allocation with key and object, so a small row has little overhead, and most comparisons
//! need only the hash.

use std::cmp;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use super::prefetch::prefetch;
use super::{Ahead, RowKey};

/// A chunk is split when it exceeds this many rows. Larger chunks make inserts move more rows, and
/// smaller chunks use more memory.
const CHUNK_ROWS: usize = 128;
/// The number of rows prefetched on each side of a row's estimated position.
const AROUND: usize = 3;
/// The number of recent lookups whose positions are cached.
const RECENT_ROWS: usize = 64;
/// The size of a CPU cache line, in bytes.
const CACHE_LINE: usize = 64;
/// The maximum number of cache lines that are prefetched for one row. They cover the start of a
/// large row, which is parsed before the rest is copied.
const LINES_MAX: usize = 4;
/// A flag in the key length: the row was removed, so it must hide the same row in older layers.
const REMOVED: u16 = 1 << 15;

#[derive(Debug)]
struct Row {
    hash: u64,
    /// The encoded row: the key's length (a u16 that includes the `REMOVED` bit), then the key,
    /// then the object.
    bytes: Box<[u8]>,
}

impl Row {
    fn new(row: RowKey<'_>, object: Option<&[u8]>) -> Self {
        let value = object.unwrap_or_default();
        let mut bytes = Vec::with_capacity(2 + row.key.len() + value.len());
        bytes.extend_from_slice(&head(row.key, object).to_ne_bytes());
        bytes.extend_from_slice(row.key);
        bytes.extend_from_slice(value);
        Self {
            hash: row.hash,
            bytes: bytes.into_boxed_slice(),
        }
    }

    /// The key and object. The fallback values are unreachable for rows built by `new`.
    fn parts(&self) -> (&[u8], Option<&[u8]>) {
        let Some((head, rest)) = self.bytes.split_first_chunk() else {
            return (&[], None);
        };
        let head = u16::from_ne_bytes(*head);
        let (key, object) = rest
            .split_at_checked(usize::from(head & !REMOVED))
            .unwrap_or((rest, &[]));
        (key, (head & REMOVED == 0).then_some(object))
    }

    fn key(&self) -> RowKey<'_> {
        RowKey {
            hash: self.hash,
            key: self.parts().0,
        }
    }

    fn order(&self, row: RowKey<'_>) -> cmp::Ordering {
        self.hash
            .cmp(&row.hash)
            .then_with(|| self.parts().0.cmp(row.key))
    }

    /// The combined size of the key and the object, in bytes.
    fn size(&self) -> usize {
        self.bytes.len().saturating_sub(2)
    }

    /// Replaces the row's object. If the length is unchanged, overwrites it in place to avoid an
    /// allocation.
    fn set(&mut self, row: RowKey<'_>, object: Option<&[u8]>) {
        let value = object.unwrap_or_default();
        if self.bytes.len() != 2 + row.key.len() + value.len() {
            *self = Self::new(row, object);
            return;
        }
        let (old_head, rest) = self.bytes.split_at_mut(2);
        old_head.copy_from_slice(&head(row.key, object).to_ne_bytes());
        if let Some(old) = rest.get_mut(row.key.len()..) {
            old.copy_from_slice(value);
        }
    }
}

/// Estimates the index of `hash` in a chunk whose hashes lie in `bounds`. Hashes are uniform, so
/// the estimate is within a few rows.
fn interpolate(rows: usize, bounds: (u64, u64), hash: u64) -> usize {
    let (from, to) = bounds;
    // The lowest bits of a hash distance are dropped, so that multiplying it by a chunk's length
    // cannot overflow.
    let distance = |hash: u64| hash.saturating_sub(from) >> (CHUNK_ROWS.ilog2() + 1);
    let guess = distance(hash) * rows as u64 / distance(to).max(1);
    let last = rows.saturating_sub(1);
    usize::try_from(guess).unwrap_or(last).min(last)
}

/// Finds a row's index, or its insertion point, in a chunk whose hashes lie in `bounds`.
///
/// Interpolation touches one or two cache lines, whereas binary search touches a new one at each
/// step.
fn place(rows: &[Row], bounds: (u64, u64), row: RowKey<'_>) -> Result<usize, usize> {
    let at = walk_to_hash(rows, interpolate(rows.len(), bounds, row.hash), row.hash);
    let Some(probe) = rows.get(at).filter(|probe| probe.hash == row.hash) else {
        return Err(at);
    };
    // Keys with the same tag have the same hash, so interpolation cannot tell their rows apart. A
    // binary search by key finds the row instead.
    let (from, to) = match probe.parts().0.cmp(row.key) {
        cmp::Ordering::Equal => return Ok(at),
        cmp::Ordering::Greater => (0, at),
        cmp::Ordering::Less => (at + 1, rows.len()),
    };
    let side = rows.get(from..to).unwrap_or_default();
    let found = side.binary_search_by(|probe| probe.order(row));
    found.map(|at| from + at).map_err(|at| from + at)
}

/// Finds the first row with `hash` in a chunk, or its insertion point, starting at the index
/// `near`.
fn place_of_hash(rows: &[Row], near: usize, hash: u64) -> usize {
    let at = walk_to_hash(rows, near, hash);
    let before = rows.get(..at).unwrap_or_default();
    match before.last().is_some_and(|row| row.hash == hash) {
        true => before.partition_point(|row| row.hash < hash),
        false => at,
    }
}

/// Walks from `at` to the nearest row with this hash, or to its insertion point.
#[inline]
fn walk_to_hash(rows: &[Row], mut at: usize, hash: u64) -> usize {
    at = at.min(rows.len().saturating_sub(1));
    while at > 0 && rows.get(at).is_some_and(|row| row.hash > hash) {
        at -= 1;
    }
    while rows.get(at).is_some_and(|row| row.hash < hash) {
        at += 1;
    }
    at
}

/// Encodes a key's length with the `REMOVED` flag. Keys are at most `KEY_BYTES_MAX` long, which
/// leaves the highest bit free.
#[expect(clippy::cast_possible_truncation, reason = "Batch refuses longer keys")]
fn head(key: &[u8], object: Option<&[u8]>) -> u16 {
    let len = key.len() as u16 & !REMOVED;
    if object.is_some() { len } else { len | REMOVED }
}

/// Caches the positions of recently looked-up rows, indexed by the lowest bits of the hash. This
/// helps because one command looks up the same row for its read, its write and the hash tree
/// update. Rows move, so a cached position must be verified.
#[derive(Debug)]
struct Recent([AtomicU64; RECENT_ROWS]);

impl Default for Recent {
    fn default() -> Self {
        Self([const { AtomicU64::new(u64::MAX) }; RECENT_ROWS])
    }
}

impl Recent {
    /// Returns the cached position (chunk and index) for `hash`; it may be stale or belong to
    /// another row. A cache entry packs three bytes of the hash, a four-byte chunk number and a
    /// one-byte index.
    fn get(&self, hash: u64) -> Option<(usize, usize)> {
        let entry = self.slot(hash)?.load(Ordering::Relaxed);
        let [place, a, b, c, d, ..] = entry.to_le_bytes();
        let chunk = u32::from_le_bytes([a, b, c, d]);
        (entry >> 40 == Self::tag(hash)).then_some((chunk as usize, place.into()))
    }

    fn set(&self, hash: u64, (chunk, at): (usize, usize)) {
        if let (Some(slot), Ok(chunk), Ok(at)) =
            (self.slot(hash), u32::try_from(chunk), u8::try_from(at))
        {
            let entry = Self::tag(hash) << 40 | u64::from(chunk) << 8 | u64::from(at);
            slot.store(entry, Ordering::Relaxed);
        }
    }

    fn tag(hash: u64) -> u64 {
        hash >> 8 & 0xff_ffff
    }

    fn slot(&self, hash: u64) -> Option<&AtomicU64> {
        let at = hash.to_le_bytes()[0];
        self.0.get(usize::from(at) % RECENT_ROWS)
    }
}

/// Ordered rows.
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
    /// Number of rows, removed ones included.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Bytes of keys and objects.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate memory use of the rows.
    pub(super) fn footprint(&self) -> usize {
        self.bytes + self.len * 48
    }

    /// The row's object; `Some(None)` if it is marked as removed, `None` if it is absent.
    pub(super) fn get(&self, row: RowKey<'_>) -> Option<Option<&[u8]>> {
        let (chunk, at) = self.find(row);
        let at = at.ok()?;
        Some(self.chunks.get(chunk)?.get(at)?.parts().1)
    }

    /// Sets a row; `None` marks it as removed. Returns the previous size of key and object,
    /// `Some(None)` if it was marked as removed, or `None` if it was absent.
    pub(super) fn put(&mut self, row: RowKey<'_>, object: Option<&[u8]>) -> Option<Option<usize>> {
        let (chunk, at) = self.find(row);
        self.put_at(chunk, at, row, object)
    }

    /// Removes a row without leaving a marker. Returns the size of its key and object.
    pub(super) fn remove(&mut self, row: RowKey<'_>) -> Option<usize> {
        let (chunk, at) = self.find(row);
        let at = at.ok()?;
        let rows = self.chunks.get_mut(chunk)?;
        let size = rows.remove(at).size();
        match rows.first() {
            Some(first) if at == 0 => {
                let hash = first.hash;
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
            .take_while(move |row| row.hash == hash)
            .map(|row| (row.key(), row.parts().1))
    }

    /// A chunk's first hash, and an upper bound for its hashes.
    fn bounds(&self, chunk: usize) -> (u64, u64) {
        let from = self.firsts.get(chunk).copied().unwrap_or(0);
        // Prefers the next chunk's first hash as the bound, because reading this chunk's last row
        // would touch another cache line.
        let to = self.firsts.get(chunk + 1).copied().or_else(|| {
            let last = self.chunks.get(chunk)?.last()?;
            Some(last.hash.saturating_add(1))
        });
        (from, to.unwrap_or(u64::MAX))
    }

    /// The chunk for `hash`, and the estimated index in it.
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
                    .filter(|row| row.hash == hash)
                    .map(|row| row.bytes.chunks(CACHE_LINE));
                lines
                    .into_iter()
                    .flatten()
                    .take(LINES_MAX)
                    .filter_map(<[u8]>::first)
                    .for_each(prefetch);
            }
        }
    }

    /// The row's chunk, and its index or insertion point in that chunk.
    fn find(&self, row: RowKey<'_>) -> (usize, Result<usize, usize>) {
        if let Some((chunk, at)) = self.recent.get(row.hash)
            && let Some(found) = self.chunks.get(chunk).and_then(|rows| rows.get(at))
            && found.order(row).is_eq()
        {
            return (chunk, Ok(at));
        }
        let (chunk, at) = self.search(row);
        if let Ok(at) = at {
            self.recent.set(row.hash, (chunk, at));
        }
        (chunk, at)
    }

    fn search(&self, row: RowKey<'_>) -> (usize, Result<usize, usize>) {
        let mut after = self.firsts.partition_point(|first| *first < row.hash);
        // Several chunks may start with this hash, so their keys are compared.
        if self.firsts.get(after) == Some(&row.hash) {
            let same = self.chunks.get(after..).unwrap_or_default();
            after += same
                .partition_point(|rows| rows.first().is_some_and(|first| first.order(row).is_le()));
        }
        let chunk = after.saturating_sub(1);
        let at = match self.chunks.get(chunk) {
            Some(rows) => place(rows, self.bounds(chunk), row),
            None => Err(0),
        };
        (chunk, at)
    }

    fn put_at(
        &mut self,
        chunk: usize,
        at: Result<usize, usize>,
        row: RowKey<'_>,
        object: Option<&[u8]>,
    ) -> Option<Option<usize>> {
        let size = row.key.len() + object.map_or(0, <[u8]>::len);
        self.bytes += size;
        if self.chunks.is_empty() {
            self.chunks.push(Vec::with_capacity(4));
            self.firsts.push(row.hash);
        }
        let rows = self.chunks.get_mut(chunk)?;
        let at = match at {
            Ok(at) => {
                let old = rows.get_mut(at)?;
                let size = old.size();
                let known = old.parts().1.is_some().then_some(size);
                old.set(row, object);
                self.bytes -= size;
                return Some(known);
            }
            Err(at) => at,
        };
        rows.insert(at, Row::new(row, object));
        self.len += 1;
        if at == 0
            && let Some(first) = self.firsts.get_mut(chunk)
        {
            *first = row.hash;
        }
        if rows.len() > CHUNK_ROWS {
            // An append starts a new chunk, so that sorted inserts fill chunks. Other inserts split
            // in half.
            let cut = if at + 1 == rows.len() {
                at
            } else {
                CHUNK_ROWS / 2
            };
            let tail = rows.split_off(cut);
            let first = tail.first().map_or(row.hash, |first| first.hash);
            self.chunks.insert(chunk + 1, tail);
            self.firsts.insert(chunk + 1, first);
        }
        None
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
                return Some((row.key(), row.parts().1));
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
                    1 => prop_assert_eq!(rows.put(row, None).is_some(), model.insert((hash, key), None).is_some()),
                    _ => prop_assert_eq!(
                        rows.put(row, Some(&object)).is_some(),
                        model.insert((hash, key), Some(object)).is_some()
                    ),
                }
            }
            prop_assert_eq!(rows.len(), model.len());
            let bytes: usize = model.values().map(|object| 2 + object.as_ref().map_or(0, Vec::len)).sum();
            prop_assert_eq!(rows.bytes(), bytes);
            for ((hash, key), object) in &model {
                prop_assert_eq!(rows.get(RowKey { hash: *hash, key }), Some(object.as_deref()));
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
