//! A write batch: changed rows, packed in the journal's format.
//!
//! A batch owns one flat buffer and is meant to be cleared and used again: adding a row allocates
//! nothing once the buffer has grown. The layout of one row, all numbers big-endian:
//!
//! ```text
//! hash u64 | flags u8 | key length u16 | object length u32 | key | object
//! ```

use super::{KEY_BYTES_MAX, OBJECT_BYTES_MAX, RowKey, StoreError};

/// The maximum buffer capacity that a batch keeps when it is cleared, so that the memory of one
/// large batch is freed.
const KEPT_BYTES_MAX: usize = 256 * 1024;

const WAS_LIVE: u8 = 1;
const IS_LIVE: u8 = 2;
const REMOVED: u8 = 4;

/// Whether a row counts as live before and after a change. A tombstone is a row that is not live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Liveness {
    /// Whether the row was live before the change.
    pub before: bool,
    /// Whether the row is live after the change.
    pub after: bool,
}

impl Liveness {
    /// The change in the number of live rows.
    #[inline]
    pub fn delta(self) -> i64 {
        i64::from(self.after) - i64::from(self.before)
    }
}

/// One change of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change<'a> {
    /// The row.
    pub row: RowKey<'a>,
    /// The row's new object; `None` removes the row without a tombstone.
    pub object: Option<&'a [u8]>,
    /// Whether the row is live before and after the change, for counting live rows.
    pub live: Liveness,
}

/// Changes that become visible and durable together or not at all. Later changes of a row replace
/// earlier ones.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    len: u32,
}

/// A position in a batch.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    bytes: usize,
    len: u32,
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Removes all changes, and keeps the buffer for reuse.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES_MAX);
        self.len = 0;
    }

    /// The current end of the batch, for [`Batch::truncate`].
    #[inline]
    pub fn mark(&self) -> Mark {
        Mark {
            bytes: self.bytes.len(),
            len: self.len,
        }
    }

    /// Removes the changes that were added after `mark`.
    #[inline]
    pub fn truncate(&mut self, mark: Mark) {
        self.bytes.truncate(mark.bytes);
        self.len = self.len.min(mark.len);
    }

    /// Removes the change to `row` that was added before the position `mark`, if there is one.
    /// Returns `mark` adjusted for the removal.
    pub fn forget(&mut self, row: RowKey<'_>, mark: Mark) -> Mark {
        let (mut start, mut changes) = (0, self.changes());
        let found = loop {
            let Some(change) = changes.next().filter(|_| start < mark.bytes) else {
                return mark;
            };
            let end = self.bytes.len() - changes.rest.len();
            if change.row == row {
                break start..end;
            }
            start = end;
        };
        let bytes = found.len();
        self.bytes.drain(found);
        self.len -= 1;
        Mark {
            bytes: mark.bytes - bytes,
            len: mark.len - 1,
        }
    }

    /// The number of changes in the write batch.
    #[inline]
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Whether the batch has no changes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Stores an encoded object, tombstones included.
    #[inline]
    pub fn put(
        &mut self,
        row: RowKey<'_>,
        object: &[u8],
        live: Liveness,
    ) -> Result<(), StoreError> {
        self.put_with(row, live, |out| out.extend_from_slice(object))
    }

    /// Like [`put`](Self::put), but `encode` appends the object directly to the buffer.
    pub fn put_with(
        &mut self,
        row: RowKey<'_>,
        live: Liveness,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), StoreError> {
        self.push(row, live, 0, encode)
    }

    /// Adds an object to a batch that is sent to another store. The receiving store determines
    /// whether the row is live. The object comes from a store, so it cannot be too large.
    pub fn pass_on(&mut self, row: RowKey<'_>, object: &[u8]) {
        let unknown = Liveness {
            before: false,
            after: false,
        };
        let fits = self.put(row, object, unknown);
        debug_assert!(fits.is_ok());
    }

    /// Permanently removes a row, for tombstone GC or after its partition has moved.
    pub fn remove(&mut self, row: RowKey<'_>, was_live: bool) -> Result<(), StoreError> {
        let live = Liveness {
            before: was_live,
            after: false,
        };
        self.push(row, live, REMOVED, |_| {})
    }

    /// The changes in the order they were added.
    #[inline]
    pub fn changes(&self) -> Changes<'_> {
        Changes { rest: &self.bytes }
    }

    /// The changes in the journal's encoding. [`Changes::new`] parses these bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn push(
        &mut self,
        row: RowKey<'_>,
        live: Liveness,
        mut flags: u8,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), StoreError> {
        let key_len = fits("a key", row.key.len(), KEY_BYTES_MAX)?;
        if live.before {
            flags |= WAS_LIVE;
        }
        if live.after {
            flags |= IS_LIVE;
        }
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&row.hash.to_be_bytes());
        self.bytes.push(flags);
        self.bytes.extend_from_slice(&key_len.to_be_bytes()[2..]);
        let length_at = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 4]);
        self.bytes.extend_from_slice(row.key);
        let object_at = self.bytes.len();
        encode(&mut self.bytes);
        let length = fits("an object", self.bytes.len() - object_at, OBJECT_BYTES_MAX)
            .inspect_err(|_| self.bytes.truncate(start))?;
        if let Some(place) = self.bytes.get_mut(length_at..length_at + 4) {
            place.copy_from_slice(&length.to_be_bytes());
        }
        self.len += 1;
        Ok(())
    }
}

#[inline]
fn fits(what: &'static str, size: usize, max: usize) -> Result<u32, StoreError> {
    match u32::try_from(size) {
        Ok(len) if size <= max => Ok(len),
        _ => Err(StoreError::TooLarge { what, size, max }),
    }
}

/// Iterates over packed changes. Stops early at malformed bytes, which [`Changes::is_whole`]
/// detects.
#[derive(Clone, Debug)]
pub struct Changes<'a> {
    rest: &'a [u8],
}

impl<'a> Changes<'a> {
    /// Creates an iterator over the changes that are encoded in `bytes`.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Whether all bytes were parsed as rows. Call it after the iterator has ended.
    #[inline]
    pub fn is_whole(&self) -> bool {
        self.rest.is_empty()
    }

    #[inline]
    fn decode(&self) -> Option<(Change<'a>, &'a [u8])> {
        let (hash, rest) = self.rest.split_first_chunk()?;
        let (flags, rest) = rest.split_first()?;
        let (key_len, rest) = rest.split_first_chunk()?;
        let (object_len, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*key_len).into())?;
        let object_len = usize::try_from(u32::from_be_bytes(*object_len)).ok()?;
        let (object, rest) = rest.split_at_checked(object_len)?;
        let change = Change {
            row: RowKey {
                hash: u64::from_be_bytes(*hash),
                key,
            },
            object: (flags & REMOVED == 0).then_some(object),
            live: Liveness {
                before: flags & WAS_LIVE != 0,
                after: flags & IS_LIVE != 0,
            },
        };
        Some((change, rest))
    }
}

impl<'a> Iterator for Changes<'a> {
    type Item = Change<'a>;

    #[inline]
    fn next(&mut self) -> Option<Change<'a>> {
        let (change, rest) = self.decode()?;
        self.rest = rest;
        Some(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDED: Liveness = Liveness {
        before: false,
        after: true,
    };

    #[test]
    fn write_batch_returns_its_changes_in_insertion_order() {
        let mut batch = Batch::new();
        let row = RowKey { hash: 7, key: b"k" };
        batch.put(row, b"object", ADDED).unwrap();
        batch.put(RowKey { hash: 9, key: b"" }, b"", ADDED).unwrap();
        batch.remove(row, true).unwrap();
        let changes: Vec<_> = batch.changes().collect();
        assert_eq!(changes.len(), batch.len());
        assert_eq!(changes[0].object, Some(b"object".as_slice()));
        assert_eq!(changes[1].object, Some(b"".as_slice()));
        assert_eq!(changes[2].object, None);
        assert_eq!(changes.iter().map(|c| c.live.delta()).sum::<i64>(), 1);
        batch.clear();
        assert_eq!(batch.changes().count(), 0);
    }

    #[test]
    fn write_batch_discards_a_change_to_a_row_only_if_it_precedes_the_given_position() {
        let mut batch = Batch::new();
        let [a, b, c] = [b"a", b"b", b"c"].map(|key| RowKey { hash: 7, key });
        for (row, object) in [(a, "a1"), (b, "b1"), (c, "c1")] {
            batch.put(row, object.as_bytes(), ADDED).unwrap();
        }
        let mark = batch.mark();
        batch.put(b, b"b2", ADDED).unwrap();
        batch.put(a, b"a2", ADDED).unwrap();
        let rows = |batch: &Batch| -> Vec<Vec<u8>> {
            let objects = batch
                .changes()
                .map(|change| change.object.unwrap().to_vec());
            objects.collect()
        };
        let mark = batch.forget(b, mark);
        assert_eq!(rows(&batch), [b"a1", b"c1", b"b2", b"a2"]);
        let mark = batch.forget(b, mark);
        let mark = batch.forget(a, mark);
        assert_eq!(rows(&batch), [b"c1", b"b2", b"a2"]);
        assert_eq!(batch.len(), 3);
        batch.truncate(mark);
        assert_eq!((rows(&batch), batch.len()), (vec![b"c1".to_vec()], 1));
    }

    #[test]
    fn truncated_write_batch_is_detected_when_parsed() {
        let mut batch = Batch::new();
        batch
            .put(
                RowKey {
                    hash: 7,
                    key: b"key",
                },
                b"object",
                ADDED,
            )
            .unwrap();
        for len in 1..batch.as_bytes().len() {
            let mut changes = Changes::new(&batch.as_bytes()[..len]);
            assert_eq!(changes.next(), None);
            assert!(!changes.is_whole());
        }
    }

    #[test]
    fn oversized_object_is_refused_and_leaves_the_batch_unchanged() {
        let mut batch = Batch::new();
        let row = RowKey { hash: 7, key: b"k" };
        let length = OBJECT_BYTES_MAX + 1;
        let refused = batch.put_with(row, ADDED, |out| out.resize(out.len() + length, 0));
        assert!(matches!(
            refused,
            Err(StoreError::TooLarge {
                what: "an object",
                ..
            })
        ));
        assert!(batch.is_empty() && batch.as_bytes().is_empty());
    }

    #[test]
    fn write_batch_refuses_a_key_over_the_size_limit() {
        let key = vec![0; KEY_BYTES_MAX + 1];
        let refused = Batch::new().put(RowKey { hash: 0, key: &key }, b"", ADDED);
        assert!(matches!(
            refused,
            Err(StoreError::TooLarge { what: "a key", .. })
        ));
    }
}
