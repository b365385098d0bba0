//! Remembers the hash of the last tag. A command's rows nearly always share one tag, and SHA-1
//! costs more than the lookup of a row.

use vnode_ring::private_hash;

use crate::Placement;

/// The maximum length of a cached tag. The limit bounds the memory of an idle vnode.
const TAG_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct TagHash {
    tag: Vec<u8>,
    hash: Option<u64>,
}

impl TagHash {
    /// Returns the same hash as [`Placement::hash_of`], but caches the hash of the last tag. All
    /// calls must pass the same placement.
    pub(super) fn of(&mut self, placement: &Placement, key: &[u8]) -> u64 {
        let tag = placement.hash.tag(key);
        let known = private_hash(key).or_else(|| self.hash.filter(|_| self.tag == tag));
        known.unwrap_or_else(|| {
            let hash = match self.hash {
                Some(last) => placement.hash_beside(key, last),
                None => placement.hash_of(key),
            };
            self.remember(tag, hash);
            hash
        })
    }

    fn remember(&mut self, tag: &[u8], hash: u64) {
        if tag.len() <= TAG_BYTES_MAX {
            tag.clone_into(&mut self.tag);
            self.hash = Some(hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use vnode_ring::{HashId, private_prefix};

    use super::*;

    proptest! {
        #[test]
        fn cached_tag_hash_equals_the_computed_hash_for_every_hash_function(
            keys in prop::collection::vec(("[a{}]{0,4}", any::<bool>()), 0..30),
        ) {
            for hash in [HashId::V1, HashId::EtfSha1, HashId::Single, HashId::Slots] {
                let placement = Placement { service: "kv".into(), hash, n: 1 };
                let mut last = TagHash::default();
                for (key, is_private) in &keys {
                    let prefix = if *is_private { private_prefix(9) } else { Vec::new() };
                    let key = [&prefix, key.as_bytes()].concat();
                    prop_assert_eq!(last.of(&placement, &key), placement.hash_of(&key));
                }
            }
        }
    }
}
