//! Scan cursors. A cursor encodes a row's position as its hash (8 bytes, big-endian) followed by
//! its key.
//!
//! Cursors sort like the rows that they name. They are sent to other nodes and given to guests, so
//! the encoding must not change.

use std::ops::Bound;

use vnode_store::RowKey;

/// Where possible, a page of a guest's scan ends at a hash that is a multiple of this value, so
/// that the cursor of the next page fits in 48 bits.
pub const PAGE_ALIGNMENT: u64 = 1 << 16;

/// The cursor of a row.
#[inline]
pub fn encode(hash: u64, key: &[u8]) -> Vec<u8> {
    [&hash.to_be_bytes(), key].concat()
}

/// Overwrites `cursor` with the position of `row`, reusing the cursor's buffer.
#[doc(hidden)]
#[inline]
pub fn set(cursor: &mut Vec<u8>, row: RowKey<'_>) {
    cursor.clear();
    cursor.extend_from_slice(&row.hash.to_be_bytes());
    cursor.extend_from_slice(row.key);
}

/// The row that a cursor names, or `None` if the cursor is shorter than a hash.
#[inline]
pub fn decode(cursor: &[u8]) -> Option<RowKey<'_>> {
    let (hash, key) = cursor.split_first_chunk()?;
    let hash = u64::from_be_bytes(*hash);
    Some(RowKey { hash, key })
}

/// Like [`decode`], but treats a cursor that is shorter than a hash as a key with hash 0.
#[inline]
pub fn row(cursor: &[u8]) -> RowKey<'_> {
    decode(cursor).unwrap_or(RowKey {
        hash: 0,
        key: cursor,
    })
}

/// Where a scan resumes: after `cursor`, or at `first_hash` if the cursor is empty.
pub(crate) fn resume(cursor: &[u8], first_hash: u64) -> Bound<RowKey<'_>> {
    match decode(cursor) {
        Some(row) => Bound::Excluded(row),
        None => Bound::Included(RowKey {
            hash: first_hash,
            key: b"",
        }),
    }
}
