//! The parts of Erlang's external term format that are needed to place keys as riak_core does.
//!
//! This module encodes binaries and atoms, and has no decoder. Atoms use the encoding of Erlang/OTP
//! 25 and earlier (tag 100, 16-bit length). OTP 26 changed that encoding, and with it the hash of
//! any key that contains an atom. Atoms are supported only to reproduce the output of Erlang
//! programs; [`crate::HashId::EtfSha1`] uses only binaries. The format is specified in the ERTS
//! user's guide, "External Term Format".

use sha1::{Digest, Sha1};

use crate::hash::KeyHash;

const VERSION: u8 = 131;
const SMALL_TUPLE: u8 = 104;
const BINARY: u8 = 109;
const ATOM: u8 = 100;

/// The kinds of Erlang term that are used as keys and buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Term<'a> {
    /// An atom. Erlang limits atoms to 255 characters.
    Atom(&'a str),
    /// An Erlang binary.
    Binary(&'a [u8]),
}

impl Term<'_> {
    /// Passes the term's encoding to `sink` in chunks.
    fn encode(self, mut sink: impl FnMut(&[u8])) {
        match self {
            Term::Atom(text) => {
                sink(&[ATOM]);
                let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
                sink(&length.to_be_bytes());
                sink(text.as_bytes());
            }
            Term::Binary(bytes) => {
                sink(&[BINARY]);
                sink(&length_u32(bytes).to_be_bytes());
                sink(bytes);
            }
        }
    }
}

/// Encodes `term` as Erlang's `term_to_binary` does.
#[must_use]
pub fn term_to_binary(term: Term<'_>) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    term.encode(|piece| bytes.extend_from_slice(piece));
    bytes
}

/// The hash of `{Bucket, Key}` as `chash:key_of` computes it.
#[must_use]
pub fn hash_pair(bucket: Term<'_>, key: Term<'_>) -> KeyHash {
    let mut sha1 = Sha1::new();
    sha1.update([VERSION, SMALL_TUPLE, 2]);
    for term in [bucket, key] {
        term.encode(|piece| sha1.update(piece));
    }
    KeyHash(sha1.finalize().into())
}

/// The length of `bytes`, saturated to 32 bits. Real keys and buckets are far below that limit.
pub(crate) fn length_u32(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::HashId;
    use crate::index::{PartitionId, RingSize};

    #[test]
    fn external_term_format_encoding_matches_term_to_binary_in_erlang() {
        assert_eq!(term_to_binary(Term::Atom("k1")), b"\x83\x64\x00\x02k1");
        assert_eq!(
            term_to_binary(Term::Binary(b"rkv")),
            b"\x83\x6d\x00\x00\x00\x03rkv"
        );
    }

    /// The expected partitions are those that riak_core tutorials print for atom keys.
    #[test]
    fn key_placement_matches_riak_core_tutorials() {
        let rkv = |key| hash_pair(Term::Binary(b"rkv"), Term::Atom(key));
        let example = |key| {
            let key = term_to_binary(Term::Atom(key));
            HashId::EtfSha1.hash(b"rc_example", &key)
        };
        let table = [
            // Columns: hash, ring size, expected partition.
            (rkv("k1"), 64, 28),
            (rkv("k2"), 64, 30),
            (rkv("k1"), 16, 7),
            (example("k1"), 64, 50),
            (example("k100"), 64, 59),
            (example("k101"), 64, 31),
            (example("k444"), 64, 39),
            (example("k4445"), 64, 43),
        ];
        for (hash, size, partition) in table {
            let found = RingSize::new(size).unwrap().first_replica(&hash);
            assert_eq!(found, PartitionId::from_id(partition), "{hash} on {size}");
        }
    }

    #[test]
    fn partition_indices_of_keys_match_riak_core_output() {
        let size = RingSize::new(64).unwrap();
        let index = |bucket: &[u8], key| {
            let hash = hash_pair(Term::Binary(bucket), key);
            size.index_decimal(size.first_replica(&hash))
        };
        assert_eq!(
            index(b"rkv", Term::Atom("k1")),
            "639406966332270026714112114313373821099470487552"
        );
        assert_eq!(
            index(b"rkv", Term::Atom("k2")),
            "685078892498860742907977265335757665463718379520"
        );
        let key = term_to_binary(Term::Atom("k1"));
        assert_eq!(
            index(b"rc_example", Term::Binary(&key)),
            "1141798154164767904846628775559596109106197299200"
        );
    }
}
