//! Messages between a primary and its followers. The order of fields and variants is part of the
//! wire format.
//!
//! A primary has at most one request in flight to each follower. Writes made meanwhile go into the
//! next request, so commands share round trips and disk syncs.

use std::sync::Arc;

use bincode::error::DecodeError;
use bincode::{Decode, Encode};

use super::Position;

/// The decoder's allocation limit, in bytes. It is far above the size of any real message, and
/// keeps a corrupt length field from allocating unbounded memory.
const BYTES_MAX: usize = 1 << 30;
/// The decoder's allocation limit for messages of up to [`SHORT_BYTES`] bytes. bincode needs a
/// constant limit, so the limit cannot scale with the message length.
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
    /// The log position after this entry is applied.
    pub position: Position,
    /// The rows, in the store's encoding.
    pub rows: Arc<[u8]>,
}

/// An interval of rows in scan order, bounded by two cursors.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Span {
    /// The inclusive lower bound of the span.
    pub from: Vec<u8>,
    /// The exclusive upper bound of the span; `None` if the span reaches the end of the ring.
    pub until: Option<Vec<u8>>,
}

/// A page of the primary's rows, which replace all of a follower's rows in `spans`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Page {
    /// The intervals of rows that this page replaces.
    pub spans: Vec<Span>,
    /// The rows, in the store's encoding.
    pub rows: Vec<u8>,
}

/// A request from a primary to a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Request {
    /// The primary's term. A follower in another term rejects the request.
    pub term: u64,
    /// The request's sequence number. It increases within a term, so that a follower never applies
    /// a delayed request after a newer one.
    pub seq: u64,
    /// The requested operation.
    pub body: Body,
}

/// The operation that a primary requests from a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Body {
    /// Asks the follower for a [`Report`] of its state.
    Probe,
    /// Asks the follower for its hash tree; see [`Rows::summarize`](super::Rows::summarize).
    Summarize,
    /// Asks the follower to apply log entries. A request without entries only confirms the term.
    Append {
        /// The log position that the follower must have in order to apply the entries.
        from: Position,
        /// All log entries after `from`.
        batches: Vec<Batch>,
        /// Every in-sync member has the log entries up to this number.
        settled: u64,
    },
    /// Replaces the follower's rows that may differ from the primary's (rule 8).
    Overwrite {
        /// The log entries that the primary has written since it sent the previous page.
        batches: Vec<Batch>,
        /// The next page.
        page: Page,
        /// Set only with the last page: the follower's log position once that page is applied.
        position: Option<Position>,
    },
}

/// The state that a copy of a range reports to its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Report {
    /// The copy's log position; `None` if the copy is new or partly overwritten.
    pub position: Option<Position>,
    /// Whether the copy has been in sync at any time since its node started. If so, its rows cannot
    /// come from an outdated disk image.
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
    /// The follower's hash tree is not complete yet. The primary must send [`Body::Summarize`]
    /// again.
    Again,
    /// The log entries or rows have been applied and are durable.
    Installed,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoder_rejects_a_huge_length_field_in_a_short_message_before_allocating() {
        let claim = encode(&(150_u64 << 20));
        let read = decode_prefix::<Vec<u8>>(&claim);
        assert!(matches!(read, Err(DecodeError::LimitExceeded)));
    }

    #[test]
    fn decoder_allocation_limits_accept_valid_messages_with_many_tiny_items() {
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
