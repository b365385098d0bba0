//! A Bloom filter in memory that answers with one memory access.

/// With 16 bits for each key, about one absent key in 200 passes the filter.
const KEYS_PER_WORD: usize = 4;
const BITS_SET: u64 = 5;

/// A set of uniformly distributed hashes, with false positives. All bits of a hash are in one word.
#[derive(Debug)]
pub(super) struct KeyFilter(Box<[u64]>);

impl KeyFilter {
    /// An empty filter. Adding more keys than this only raises the rate of false positives.
    pub(super) fn with_capacity(keys: usize) -> KeyFilter {
        KeyFilter(vec![0; keys / KEYS_PER_WORD + 1].into())
    }

    pub(super) fn insert(&mut self, hash: u64) {
        if let Some(word) = self.0.get_mut(self.index(hash)) {
            *word |= bits(hash);
        }
    }

    #[inline]
    pub(super) fn may_contain(&self, hash: u64) -> bool {
        (self.0.get(self.index(hash))).is_none_or(|word| !word & bits(hash) == 0)
    }

    /// Selects a word by the high bits of a hash.
    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "it is below the length")]
    fn index(&self, hash: u64) -> usize {
        ((u128::from(hash) * self.0.len() as u128) >> 64) as usize
    }
}

/// Selects the bits within a word by the low bits of a hash.
#[inline]
fn bits(hash: u64) -> u64 {
    (0..BITS_SET).fold(0, |bits, nth| bits | 1 << (hash >> (6 * nth) & 63))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sealed::checksum;

    #[test]
    fn passes_every_inserted_key_and_few_others() {
        let hash = |number: u32| checksum(0, &number.to_be_bytes());
        let mut filter = KeyFilter::with_capacity(50_000);
        (0..50_000).for_each(|number| filter.insert(hash(number)));
        let passes = |number| filter.may_contain(hash(number));
        assert!((0..50_000).all(passes));
        assert!((50_000..100_000).filter(|number| passes(*number)).count() < 500);
    }
}
