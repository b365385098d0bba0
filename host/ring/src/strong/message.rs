//! What a primary and its followers send each other. Field and variant order is wire format.
//!
//! A primary has at most one request in flight to each follower. What is written meanwhile goes
//! into the next one, so commands share round trips and disk syncs.

use std::sync::Arc;

use bincode::error::DecodeError;
use bincode::{Decode, Encode};

use super::Position;

/// Far above any message; a length in damaged bytes must not allocate more.
const BYTES_MAX: usize = 1 << 30;
/// The same for a message of up to [`SHORT_BYTES`]. bincode's limit has to be a constant.
const SHORT_BYTES_MAX: usize = 16 << 20;
const SHORT_BYTES: usize = 64 << 10;

/// A message as it is sent.
#[must_use]
pub fn encode(message: &impl Encode) -> Vec<u8> {
    bincode::encode_to_vec(message, bincode::config::standard()).unwrap_or_default()
}

/// The inverse of [`encode`].
#[must_use]
pub fn decode<T: Decode<()>>(bytes: &[u8]) -> Option<T> {
    let (message, read) = decode_prefix(bytes).ok()?;
    (read == bytes.len()).then_some(message)
}

fn decode_prefix<T: Decode<()>>(bytes: &[u8]) -> Result<(T, usize), DecodeError> {
    let config = bincode::config::standard();
    match bytes.len() <= SHORT_BYTES {
        true => bincode::decode_from_slice(bytes, config.with_limit::<SHORT_BYTES_MAX>()),
        false => bincode::decode_from_slice(bytes, config.with_limit::<BYTES_MAX>()),
    }
}

/// The rows that one commit changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Batch {
    /// The position after it.
    pub position: Position,
    /// In the store's encoding.
    pub rows: Arc<[u8]>,
}

/// Consecutive rows, between two cursors.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Span {
    /// The first possible row.
    pub from: Vec<u8>,
    /// The first row after it; `None` at the end of the ring.
    pub until: Option<Vec<u8>>,
}

/// Rows that replace everything in some spans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Page {
    /// The spans.
    pub spans: Vec<Span>,
    /// In the store's encoding.
    pub rows: Vec<u8>,
}

/// From a primary to a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Request {
    /// The primary's term. A follower that knows another one refuses.
    pub term: u64,
    /// Rises within a term, so that a request which was given up cannot overtake a later one.
    pub seq: u64,
    /// What to do.
    pub body: Body,
}

/// What a follower is asked to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Body {
    /// Answer with a [`Report`].
    Probe,
    /// Answer with [`Rows::summarize`](super::Rows::summarize).
    Summarize,
    /// Install batches. Without any, this only confirms the term.
    Append {
        /// The position that the follower must be at.
        from: Position,
        /// All batches after it.
        batches: Vec<Batch>,
        /// Every member has the batches up to this number.
        settled: u64,
    },
    /// Replace rows that may differ (rule 8).
    Overwrite {
        /// What was written since the last page.
        batches: Vec<Batch>,
        /// The next page.
        page: Page,
        /// With the last page: the position that the follower is then at.
        position: Option<Position>,
    },
}

/// The state of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Report {
    /// `None` if the copy is new or partly overwritten.
    pub position: Option<Position>,
    /// It has been in sync since its node started, so its disk has not gone back in time.
    pub trusted: bool,
}

/// From a follower to a primary. It may be sent only when the follower's rows are durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Answer {
    /// The request failed, or no answer will come.
    Failed,
    /// To [`Body::Probe`].
    Report(Report),
    /// To [`Body::Summarize`].
    Summary(Vec<u8>),
    /// The follower has made progress, and needs another [`Body::Summarize`].
    Again,
    /// The rows are installed.
    Installed,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_message_that_claims_a_huge_length_is_refused_before_allocation() {
        let claim = encode(&(150_u64 << 20));
        let read = decode_prefix::<Vec<u8>>(&claim);
        assert!(matches!(read, Err(DecodeError::LimitExceeded)));
    }

    #[test]
    fn the_densest_messages_on_both_sides_of_the_limit_are_read() {
        let empty = Span {
            from: Vec::new(),
            until: None,
        };
        for count in [SHORT_BYTES / 2 - 2, SHORT_BYTES] {
            let spans = vec![empty.clone(); count];
            assert_eq!(decode(&encode(&spans)), Some(spans));
        }
    }
}
