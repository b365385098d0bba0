//! A *confirmation round* is one request that confirms the terms of many ranges before their reads
//! are answered (rule 5 of the strong protocol). The follower's node answers from its cluster map,
//! without running a vnode.
//!
//! A round is sent as a [`Work::Replicate`] with an empty first argument; in an ordinary
//! replication message, that argument is never empty. The second argument is a list of
//! `range:u16 term:u64` pairs, little-endian. The answer has one byte for each range: 1 if the term
//! is confirmed, and otherwise 0. Rounds need feature level 3.

use vnode::args::CommandArgs;
use vnode::replica::{DONE, is_done};
use vnode::request::{Request, Work};
use vnode::strong::Exchange;
use vnode_ring::PartitionId;

const ENTRY_BYTES: usize = 10;

/// Encodes the arguments of a request that asks a follower to confirm the terms of several ranges.
/// Each of `exchanges` supplies one range and its term.
pub(super) fn words(exchanges: &[Exchange]) -> CommandArgs {
    let mut entries = Vec::with_capacity(exchanges.len() * ENTRY_BYTES);
    for exchange in exchanges {
        entries.extend(exchange.range.id().to_le_bytes());
        entries.extend(exchange.term.to_le_bytes());
    }
    CommandArgs::copy([&[][..], &entries])
}

pub(crate) fn is_round(request: &Request) -> bool {
    request.work == Work::Replicate && request.words.get(0).is_empty()
}

/// Builds the response to a primary's batch of term confirmation requests. `confirms` returns
/// whether this node confirms the given term of a range.
pub(crate) fn answer(words: &CommandArgs, confirms: impl Fn(PartitionId, u64) -> bool) -> Vec<u8> {
    let (entries, _) = words.get(1).as_chunks::<ENTRY_BYTES>();
    let verdicts = entries.iter().map(|&[low, high, term @ ..]| {
        let range = PartitionId::from_id(u16::from_le_bytes([low, high]));
        u8::from(confirms(range, u64::from_le_bytes(term)))
    });
    DONE.iter().copied().chain(verdicts).collect()
}

/// Decodes a peer's response to a request to confirm the primary's terms. Yields whether the peer
/// confirmed each range's term, and then `false` indefinitely. An error response confirms nothing.
pub(super) fn verdicts(answer: &[u8]) -> impl Iterator<Item = bool> {
    let verdicts = is_done(answer).unwrap_or_default().iter();
    let verdicts = verdicts.map(|verdict| *verdict == 1);
    verdicts.chain(std::iter::repeat(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exchange(range: u16, term: u64) -> Exchange {
        Exchange {
            service: 0,
            range: PartitionId::from_id(range),
            member: 1,
            term,
            seq: 9,
        }
    }

    #[test]
    fn messages_that_confirm_primary_terms_are_encoded_as_documented_with_one_result_per_range() {
        let words = words(&[exchange(0x0102, 7), exchange(3, 8), exchange(4, 7)]);
        assert_eq!(words.get(0), b"");
        assert_eq!(words.get(1)[..ENTRY_BYTES], [2, 1, 7, 0, 0, 0, 0, 0, 0, 0]);
        let answer = answer(&words, |range, term| term == 7 && range.id() != 4);
        assert_eq!(answer, [DONE, &[1, 0, 0]].concat());
        assert!(verdicts(&answer).take(4).eq([true, false, false, false]));
    }

    #[test]
    fn an_error_or_empty_response_does_not_confirm_the_term_of_the_primary() {
        for answer in [&b"-\x01\x01\r\n"[..], b"", DONE] {
            assert!(verdicts(answer).take(3).all(|is_confirmed| !is_confirmed));
        }
    }
}
