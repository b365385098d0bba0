//! The hash functions that place keys on the ring. Their output must never change.
//!
//! They hash explicitly specified bytes, never a language runtime's encoding of a value. A change
//! to such an encoding would silently move every key. A released hash id always refers to the same
//! function.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha1::block_api::compress;
use sha1::{Digest, Sha1};

use crate::etf::{self, Term};
use crate::index::IndexError;

/// The length of a SHA-1 hash, in bytes.
pub(crate) const HASH_BYTES: usize = 20;

/// The SHA-1 hash that determines a key's position on the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(pub [u8; HASH_BYTES]);

impl KeyHash {
    /// The first 8 bytes of the hash as a big-endian number. Rows are sorted by this prefix, and
    /// each range of the ring is an interval of prefixes.
    #[must_use]
    pub fn prefix(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The function that maps a bucket and a key to a [`KeyHash`]. It is part of the ring and is fixed
/// when the cluster is created.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum HashId {
    /// SHA-1 over bucket and tag, each prefixed with its 32-bit big-endian length.
    ///
    /// The tag is the content of the key's first pair of braces, if not empty, and otherwise the
    /// whole key. As in Redis Cluster, this lets clients colocate keys.
    #[default]
    #[serde(rename = "v1")]
    V1,
    /// SHA-1 over `{Bucket, Key}`, encoded as binaries in Erlang's external term format. This
    /// places keys exactly as riak_core does.
    #[serde(rename = "etf-sha1")]
    EtfSha1,
    /// Like [`V1`](Self::V1), but the first 12 bits depend only on the bucket, so all keys of a
    /// bucket fall into one range at any ring size. Services with single placement use this hash; a
    /// ring never does.
    #[serde(rename = "single")]
    Single,
    /// Like [`V1`](Self::V1), but the first 14 bits are the key's [`slot`], so each range consists
    /// of consecutive Redis Cluster slots.
    #[serde(rename = "slots")]
    Slots,
}

/// The number of low bits in a hash's [prefix](KeyHash::prefix) that are not part of the slot
/// number.
pub const BITS_BELOW_SLOT: u32 = 50;

/// The hash slot of a key in Redis Cluster, from 0 to 16383.
#[must_use]
pub fn slot(key: &[u8]) -> u16 {
    crc16::State::<crc16::XMODEM>::calculate(hash_tag(key)) & 0x3fff
}

impl HashId {
    /// Hashes a bucket name and a key to the key's position on the ring, without copying them.
    #[must_use]
    pub fn hash(self, bucket: &[u8], key: &[u8]) -> KeyHash {
        match self {
            HashId::V1 => {
                let tag = hash_tag(key);
                let [of_bucket, of_tag] =
                    [bucket, tag].map(|part| etf::length_u32(part).to_be_bytes());
                KeyHash(sha1(&[&of_bucket, bucket, &of_tag, tag]))
            }
            HashId::EtfSha1 => etf::hash_pair(Term::Binary(bucket), Term::Binary(key)),
            HashId::Single => {
                let KeyHash(mut hash) = HashId::V1.hash(bucket, key);
                let [first, second, ..] = sha1(&[bucket]);
                (hash[0], hash[1]) = (first, second & 0xf0 | hash[1] & 0x0f);
                KeyHash(hash)
            }
            HashId::Slots => {
                let KeyHash(mut hash) = HashId::V1.hash(bucket, key);
                let [first, second] = (slot(key) << 2).to_be_bytes();
                (hash[0], hash[1]) = (first, second | hash[1] & 0x03);
                KeyHash(hash)
            }
        }
    }

    /// The [prefix](KeyHash::prefix) of a key's hash, given that of any other key of the bucket.
    /// That spares [`Single`](Self::Single) hashing the bucket again.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn prefix_beside(self, bucket: &[u8], key: &[u8], other: u64) -> u64 {
        const OF_KEY: u64 = u64::MAX >> 12;
        match self {
            HashId::Single => other & !OF_KEY | HashId::V1.hash(bucket, key).prefix() & OF_KEY,
            _ => self.hash(bucket, key).prefix(),
        }
    }

    /// The part of `key` that its hash depends on: keys with equal tags have equal hashes.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn tag(self, key: &[u8]) -> &[u8] {
        match self {
            HashId::EtfSha1 => key,
            HashId::V1 | HashId::Single | HashId::Slots => hash_tag(key),
        }
    }

    /// Whether all keys that start with `prefix` have the same hash as `prefix`.
    #[must_use]
    pub fn keeps_together(self, prefix: &[u8]) -> bool {
        self.tag(prefix).len() < prefix.len()
    }

    fn name(self) -> &'static str {
        match self {
            HashId::V1 => "v1",
            HashId::EtfSha1 => "etf-sha1",
            HashId::Single => "single",
            HashId::Slots => "slots",
        }
    }
}

impl fmt::Display for HashId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for HashId {
    type Err = IndexError;

    fn from_str(text: &str) -> Result<HashId, IndexError> {
        [HashId::V1, HashId::EtfSha1, HashId::Slots]
            .into_iter()
            .find(|id| id.name() == text)
            .ok_or_else(|| IndexError::HashId {
                found: text.to_owned(),
            })
    }
}

/// SHA-1 of the concatenated parts.
fn sha1(parts: &[&[u8]]) -> [u8; HASH_BYTES] {
    sha1_of_block(parts).unwrap_or_else(|| {
        let mut sha1 = Sha1::new();
        parts.iter().for_each(|part| sha1.update(part));
        sha1.finalize().into()
    })
}

/// Fast path of `sha1` for input that fits one block with its padding (FIPS 180-4, §5.1.1), as most
/// keys do. Every command is hashed, and the general path takes 50 % longer.
fn sha1_of_block(parts: &[&[u8]]) -> Option<[u8; HASH_BYTES]> {
    let mut block = [0; 64];
    let (message, length) = block.split_last_chunk_mut::<8>()?;
    let mut at = 0;
    for part in parts {
        message.get_mut(at..at + part.len())?.copy_from_slice(part);
        at += part.len();
    }
    *message.get_mut(at)? = 0x80;
    *length = (at as u64 * 8).to_be_bytes();
    // The initial hash value (§5.3.1).
    let mut state = [
        0x6745_2301,
        0xefcd_ab89,
        0x98ba_dcfe,
        0x1032_5476,
        0xc3d2_e1f0_u32,
    ];
    compress(&mut state, &[block]);
    state.map(u32::to_be_bytes).as_flattened().try_into().ok()
}

/// Returns the part of a key that determines its placement, by Redis Cluster's hash tag rule.
fn hash_tag(key: &[u8]) -> &[u8] {
    // Fast path for keys without a tag: `contains` is vectorised, whereas `position` scans byte by
    // byte.
    if !key.contains(&b'{') {
        return key;
    }
    let tag = key.iter().position(|&byte| byte == b'{').and_then(|open| {
        let after = key.get(open + 1..)?;
        let close = after.iter().position(|&byte| byte == b'}')?;
        after.get(..close).filter(|tag| !tag.is_empty())
    });
    tag.unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hash_tag_in_braces_is_hashed() {
        let table = [
            ("user:1", "user:1"),
            ("{user}:1", "user"),
            ("a{b}c{d}", "b"),
            ("a{}c{d}", "a{}c{d}"),
            ("a{{b}}", "{b"),
            ("a}b{c", "a}b{c"),
            ("", ""),
        ];
        for (key, tag) in table {
            assert_eq!(hash_tag(key.as_bytes()), tag.as_bytes(), "{key}");
        }
        let [one, two] = ["{user}:1", "{user}:2"].map(|key| HashId::V1.hash(b"kv", key.as_bytes()));
        assert_eq!(one, two);
    }

    #[test]
    fn v1_hash_matches_fixed_test_vectors() {
        // The expected hashes were computed independently of this code. The first is sha1(be32(2)
        // "kv" be32(2) "k1").
        let table = [
            ("kv", "k1", "e6756b99a1a504fb57d4649d6008c850e03bf6ce"),
            ("", "", "05fe405753166f125559e7c9ac558654f107c7e9"),
            ("kv", "a{user}b", "cc00367a06e0bdbfa59320f1f5f544fb06643a2c"),
        ];
        for (bucket, key, hash) in table {
            let found = HashId::V1.hash(bucket.as_bytes(), key.as_bytes());
            assert_eq!(found.to_string(), hash, "{bucket} {key}");
        }
        assert_ne!(HashId::V1.hash(b"a", b"bc"), HashId::V1.hash(b"ab", b"c"));
    }

    #[test]
    fn single_block_fast_path_matches_plain_sha1() {
        for length in 0..200 {
            let bytes: Vec<u8> = (0..length).collect();
            let (one, two) = bytes.split_at(bytes.len() / 3);
            assert_eq!(sha1(&[one, two]), *Sha1::digest(&bytes), "{length}");
            assert_eq!(sha1_of_block(&[one, two]).is_some(), length <= 55);
        }
    }

    #[test]
    fn unsharded_placement_puts_all_keys_in_one_range_but_hashes_each_key_tag_separately() {
        let size = crate::RingSize::new(4096).unwrap();
        let hash = |key: &str| HashId::Single.hash(b"redis", key.as_bytes()).prefix();
        for key in ["", "b", "{c}d"] {
            assert_eq!(size.range_of(hash(key)), size.range_of(hash("a")));
            assert_ne!(hash(key), hash("a"));
        }
        assert_eq!(hash("{a}b"), hash("a"));
    }

    #[test]
    fn slot_hash_assigns_keys_to_the_same_slots_as_redis_cluster() {
        let hash = |key: &str| HashId::Slots.hash(b"kv", key.as_bytes());
        for (key, expected) in [
            ("123456789", 12739),
            ("foo", 12182),
            ("a{foo}", 12182),
            ("", 0),
        ] {
            assert_eq!(slot(key.as_bytes()), expected);
            assert_eq!(hash(key).prefix() >> BITS_BELOW_SLOT, u64::from(expected));
        }
        assert_eq!(
            hash("k1").to_string(),
            "c6896b99a1a504fb57d4649d6008c850e03bf6ce"
        );
        assert_eq!(slot(b"\0"), 0);
        assert_ne!(hash("\0").prefix(), hash("").prefix());
    }

    #[test]
    fn hash_id_names_round_trip_and_are_case_sensitive() {
        for id in [HashId::V1, HashId::EtfSha1, HashId::Slots] {
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        assert_eq!(
            "V1".parse::<HashId>().unwrap_err().to_string(),
            "hash id \"V1\" is unknown; this build knows v1, etf-sha1 and slots"
        );
    }
}
