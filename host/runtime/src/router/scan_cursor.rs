//! The cursor of a client's `SCAN`: the hash at which the next page starts, as a number.
//!
//! Many clients keep a cursor in a float or a signed integer, so the *short form* has only the top
//! 48 bits of the hash. Release 0.1.0 sends and expects the *long form*, which has all 64 bits. The
//! forms are told apart by the magnitude of the number.

use vnode_replica::cursor::PAGE_ALIGNMENT;

/// Cursors below this value are in the short form, which holds only the top 48 bits of the hash.
const LONG_MIN: u64 = u64::MAX / PAGE_ALIGNMENT + 1;

/// Converts a cursor to the hash at which its page starts.
pub(super) fn decode(cursor: u64) -> u64 {
    if cursor < LONG_MIN {
        cursor * PAGE_ALIGNMENT
    } else {
        cursor
    }
}

/// Encodes `hash` as a scan cursor. Returns `None` if no cursor can represent it. `short` is true
/// if all members support short cursors. Hash 0 stands for the end of the ring.
pub(super) fn encode(hash: u64, short: bool) -> Option<u64> {
    if hash == 0 || short && hash.is_multiple_of(PAGE_ALIGNMENT) {
        Some(hash / PAGE_ALIGNMENT)
    } else {
        (hash >= LONG_MIN).then_some(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_cursor_decodes_to_the_original_hash_for_every_encodable_hash() {
        for (hash, short, long) in [
            (0, Some(0), Some(0)),
            (7, None, None),
            (7 << 16, Some(7), None),
            (1 << 48, Some(1 << 32), Some(1 << 48)),
            (u64::MAX << 16, Some((1 << 48) - 1), Some(u64::MAX << 16)),
            (u64::MAX, Some(u64::MAX), Some(u64::MAX)),
        ] {
            assert_eq!([encode(hash, true), encode(hash, false)], [short, long]);
            for cursor in short.into_iter().chain(long) {
                assert_eq!(decode(cursor), hash);
            }
        }
    }
}
