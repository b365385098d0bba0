//! A memtable's rows, and the memory that they are in.
//!
//! Most new rows, such as the entries of a log, stay as they are until the flush frees them. They
//! are *packed* into shared chunks, because freeing each on its own takes nearly as long as writing
//! it to a table. Any other row gets its own allocation, which can be freed early.

use bytes::{BufMut, BytesMut};

use crate::RowKey;
use crate::layers::Layered;

/// A larger row is never packed.
const PACKED_BYTES_MAX: usize = 512;
const CHUNK_BYTES_MAX: usize = 16 << 10;

const HEAD_BYTES: usize = 3;
/// The flag of a row that hides the same row in older layers.
const REMOVED: u8 = 1;
const PACKED: u8 = 2;

#[derive(Debug, Default)]
pub(super) struct Row {
    hash: u64,
    /// The flags, the key's length as a `u16`, the key and the object.
    bytes: BytesMut,
}

impl Row {
    pub(super) fn new(entry: Layered<'_>) -> Row {
        Row::encode(entry, BytesMut::with_capacity(encoded_len(entry)), 0)
    }

    #[expect(clippy::cast_possible_truncation, reason = "Batch refuses longer keys")]
    fn encode((row, object): Layered<'_>, mut bytes: BytesMut, flags: u8) -> Row {
        bytes.put_u8(object.map_or(flags | REMOVED, |_| flags));
        bytes.put_u16_le(row.key.len() as u16);
        bytes.put_slice(row.key);
        bytes.put_slice(object.unwrap_or_default());
        Row {
            hash: row.hash,
            bytes,
        }
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn key(&self) -> RowKey<'_> {
        self.entry().0
    }

    #[inline]
    pub(super) fn entry(&self) -> Layered<'_> {
        let (&[flags, length @ ..], rest) = self
            .bytes
            .split_first_chunk()
            .unwrap_or((&[REMOVED, 0, 0], &[]));
        let parts = rest.split_at_checked(u16::from_le_bytes(length).into());
        let (hash, (key, object)) = (self.hash, parts.unwrap_or_default());
        (
            RowKey { hash, key },
            (flags & REMOVED == 0).then_some(object),
        )
    }

    /// The combined size of the key and the object, in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len().saturating_sub(HEAD_BYTES)
    }

    /// Replaces the object, in place if its length is unchanged. Returns the bytes that this leaves
    /// unused in a chunk.
    pub(super) fn set(&mut self, entry: Layered<'_>) -> usize {
        let mut old = std::mem::take(&mut self.bytes);
        let packed = old.first().map_or(0, |flags| flags & PACKED);
        if old.len() != encoded_len(entry) {
            *self = Row::new(entry);
            return if packed == 0 { 0 } else { old.len() };
        }
        old.clear();
        *self = Row::encode(entry, old, packed);
        0
    }
}

fn encoded_len((row, object): Layered<'_>) -> usize {
    HEAD_BYTES + row.key.len() + object.map_or(0, <[u8]>::len)
}

/// Allocates packed rows. A chunk is freed with its last row.
#[derive(Debug, Default)]
pub(super) struct Arena {
    /// The unused end of the newest chunk.
    free: BytesMut,
    allocated: usize,
}

impl Arena {
    pub(super) fn pack(&mut self, entry: Layered<'_>) -> Row {
        let len = encoded_len(entry);
        if len > PACKED_BYTES_MAX {
            return Row::new(entry);
        }
        if self.free.capacity() < len {
            // Chunks start small, because a node has thousands of memtables with few rows.
            self.free = BytesMut::with_capacity(
                (self.allocated / 4).clamp(PACKED_BYTES_MAX, CHUNK_BYTES_MAX),
            );
            self.allocated += self.free.capacity();
        }
        let rest = self.free.split_off(len);
        Row::encode(entry, std::mem::replace(&mut self.free, rest), PACKED)
    }
}
