//! One row in memory.

use std::cmp;

use crate::RowKey;

/// A flag in the key length: the row was removed, so it must hide the same row in older layers.
const REMOVED: u16 = 1 << 15;
/// How many bytes of a key are searched for the end of its tag.
const TAG_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Row {
    hash: u64,
    sketch: u64,
    /// The encoded row: the key's length (a u16 that includes the `REMOVED` bit), then the key,
    /// then the object.
    bytes: Box<[u8]>,
}

impl Row {
    pub(super) fn new(row: RowKey<'_>, object: Option<&[u8]>) -> Self {
        let value = object.unwrap_or_default();
        let mut bytes = Vec::with_capacity(2 + row.key.len() + value.len());
        bytes.extend_from_slice(&head(row.key, object).to_ne_bytes());
        bytes.extend_from_slice(row.key);
        bytes.extend_from_slice(value);
        Self {
            hash: row.hash,
            sketch: sketch(row.key),
            bytes: bytes.into_boxed_slice(),
        }
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    /// The encoded key and object, for prefetching.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the row's key and object. The code tolerates malformed bytes, but a row built by
    /// `new` is never malformed.
    pub(super) fn parts(&self) -> (&[u8], Option<&[u8]>) {
        let Some((head, rest)) = self.bytes.split_first_chunk() else {
            return (&[], None);
        };
        let head = u16::from_ne_bytes(*head);
        let (key, object) = rest
            .split_at_checked(usize::from(head & !REMOVED))
            .unwrap_or((rest, &[]));
        (key, (head & REMOVED == 0).then_some(object))
    }

    pub(super) fn key(&self) -> RowKey<'_> {
        RowKey {
            hash: self.hash,
            key: self.parts().0,
        }
    }

    pub(super) fn entry(&self) -> (RowKey<'_>, Option<&[u8]>) {
        (self.key(), self.parts().1)
    }

    pub(super) fn order(&self, row: RowKey<'_>) -> cmp::Ordering {
        self.hash
            .cmp(&row.hash)
            .then_with(|| self.parts().0.cmp(row.key))
    }

    /// Like [`order`](Self::order), but first compares the keys' 64-bit summaries, and reads the
    /// key only if those are equal. Returns `Equal` if and only if the rows are equal. Unequal rows
    /// may compare in the wrong order; see [`sketch`].
    #[inline]
    pub(super) fn likely_order(&self, row: RowKey<'_>, sketch: u64) -> cmp::Ordering {
        (self.hash, self.sketch)
            .cmp(&(row.hash, sketch))
            .then_with(|| self.parts().0.cmp(row.key))
    }

    /// The combined size of the key and the object, in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len().saturating_sub(2)
    }

    /// Replaces the row's object. If the length is unchanged, overwrites it in place to avoid an
    /// allocation.
    pub(super) fn set(&mut self, row: RowKey<'_>, object: Option<&[u8]>) {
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

/// Returns the key's *sketch*: the eight bytes after its tag, or its first eight bytes if it has no
/// tag, as a number.
///
/// Keys with the same hash are usually identical up to the end of their tag. Their sketches then
/// sort in key order, so a search can compare sketches instead of following a pointer to each key.
pub(super) fn sketch(key: &[u8]) -> u64 {
    let tag_end = key
        .iter()
        .take(TAG_BYTES_MAX)
        .position(|byte| *byte == b'}');
    let rest = key
        .get(tag_end.map_or(0, |at| at + 1)..)
        .unwrap_or_default();
    match rest.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => {
            let number = rest
                .iter()
                .fold(0, |number, byte| number << 8 | u64::from(*byte));
            number << 8 << (8 * (7 - rest.len()))
        }
    }
}

/// Encodes a key's length with the `REMOVED` flag. Keys are at most `KEY_BYTES_MAX` long, which
/// leaves the highest bit free.
#[expect(clippy::cast_possible_truncation, reason = "Batch refuses longer keys")]
fn head(key: &[u8], object: Option<&[u8]>) -> u16 {
    let len = key.len() as u16 & !REMOVED;
    if object.is_some() { len } else { len | REMOVED }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_with_the_same_hash_tag_sort_in_the_same_order_when_abbreviated(
            ends in prop::array::uniform2(prop::collection::vec(0_u8..3, 0..12)),
        ) {
            let [one, other] = ends.map(|end| [b"{tag}", &end[..]].concat());
            let [one, other] = [&one, &other].map(|key| RowKey { hash: 7, key });
            let order = Row::new(one, None).likely_order(other, sketch(other.key));
            prop_assert_eq!(order, one.cmp(&other));
        }
    }
}
