//! Messages between a primary and its followers. Field and variant order is wire format.
//!
//! A primary has at most one request in flight to each follower. Writes made meanwhile go into the
//! next request, so commands share round trips and disk syncs.

use std::sync::Arc;

use bincode::error::DecodeError;
use bincode::{Decode, Encode};

use super::Position;

/// Decoding limit, far above any real message, so that a damaged length cannot allocate more.
const BYTES_MAX: usize = 1 << 30;
/// The decoding limit for messages of up to [`SHORT_BYTES`]. bincode's limit has to be a constant.
const SHORT_BYTES_MAX: usize = 16 << 20;
const SHORT_BYTES: usize = 64 << 10;

/// Encodes a message for the wire.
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

/// A log entry: the rows that one commit changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Batch {
    /// The position after this entry.
    pub position: Position,
    /// The rows, in the store's encoding.
    pub rows: Arc<[u8]>,
}

/// Consecutive rows, between two cursors.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Span {
    /// The first possible row.
    pub from: Vec<u8>,
    /// The first row after the span; `None` at the end of the ring.
    pub until: Option<Vec<u8>>,
}

/// Rows that replace everything in some spans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Page {
    /// The spans.
    pub spans: Vec<Span>,
    /// The rows, in the store's encoding.
    pub rows: Vec<u8>,
}

/// A request from a primary to a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Request {
    /// The primary's term. A follower in another term rejects the request.
    pub term: u64,
    /// Increases within a term, so that an abandoned request cannot overtake a later one.
    pub seq: u64,
    /// The requested operation.
    pub body: Body,
}

/// The operation that a primary requests from a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Body {
    /// Answer with a [`Report`].
    Probe,
    /// Answer with [`Rows::summarize`](super::Rows::summarize).
    Summarize,
    /// Install log entries. Without any, this only confirms the term.
    Append {
        /// The position that the follower must be at.
        from: Position,
        /// All log entries after `from`.
        batches: Vec<Batch>,
        /// Every member has the log entries up to this number.
        settled: u64,
    },
    /// Replace rows that may differ (rule 8).
    Overwrite {
        /// The log entries written since the last page.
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
    /// The copy has been in sync since its node started, so its disk was not rolled back.
    pub trusted: bool,
}

/// A follower's response to a primary. It may be sent only when the follower's rows are durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Answer {
    /// The request failed, or no answer will come.
    Failed,
    /// The response to [`Body::Probe`].
    Report(Report),
    /// The response to [`Body::Summarize`].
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
