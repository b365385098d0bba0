//! One row of the memory backend.

use std::cmp;

use crate::RowKey;

/// How many bytes of a key are searched for the end of its tag.
const TAG_BYTES_MAX: usize = 128;

#[derive(Debug)]
pub(super) struct Row {
    hash: u64,
    sketch: u64,
    /// The encoded row: the key's length as a `u16`, the key and the object.
    bytes: Box<[u8]>,
}

impl Row {
    #[expect(clippy::cast_possible_truncation, reason = "Batch refuses longer keys")]
    pub(super) fn new(row: RowKey<'_>, object: &[u8]) -> Self {
        let mut bytes = Vec::with_capacity(2 + row.key.len() + object.len());
        bytes.extend_from_slice(&(row.key.len() as u16).to_ne_bytes());
        bytes.extend_from_slice(row.key);
        bytes.extend_from_slice(object);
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
    pub(super) fn parts(&self) -> (&[u8], &[u8]) {
        let Some((head, rest)) = self.bytes.split_first_chunk() else {
            return (&[], &[]);
        };
        rest.split_at_checked(u16::from_ne_bytes(*head).into())
            .unwrap_or((rest, &[]))
    }

    pub(super) fn key(&self) -> RowKey<'_> {
        RowKey {
            hash: self.hash,
            key: self.parts().0,
        }
    }

    pub(super) fn entry(&self) -> (RowKey<'_>, &[u8]) {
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
    pub(super) fn set(&mut self, row: RowKey<'_>, object: &[u8]) {
        match self.bytes.get_mut(2 + row.key.len()..) {
            Some(old) if old.len() == object.len() => old.copy_from_slice(object),
            _ => *self = Self::new(row, object),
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
            let order = Row::new(one, b"").likely_order(other, sketch(other.key));
            prop_assert_eq!(order, one.cmp(&other));
        }
    }
}
