//! The reply to a command, in pieces if it is long.

use vnode::failure::Failure;
use vnode_protocol::resp::write;

/// One RESP3 value, errors included.
pub enum Reply {
    /// One encoded value.
    Whole(Vec<u8>),
    /// A long array, stored in pieces. Each piece is converted and freed separately, so the whole
    /// array is never copied.
    Array(Vec<Items>),
}

/// Consecutive members of an array.
pub struct Items {
    /// RESP3 values back to back.
    pub bytes: Vec<u8>,
    /// The number of elements.
    pub count: usize,
}

impl Reply {
    /// The encoded error, if the reply is one.
    #[doc(hidden)]
    pub fn error(&self) -> Option<&[u8]> {
        match self {
            Reply::Whole(bytes) if bytes.starts_with(b"-") => Some(bytes),
            _ => None,
        }
    }

    /// Returns the encoded reply as a single buffer.
    #[doc(hidden)]
    pub fn into_bytes(self) -> Vec<u8> {
        let pieces = match self {
            Reply::Whole(bytes) => return bytes,
            Reply::Array(pieces) => pieces,
        };
        let mut out = Vec::new();
        write::array(&mut out, pieces.iter().map(|items| items.count).sum());
        out.reserve_exact(pieces.iter().map(|items| items.bytes.len()).sum());
        for items in pieces {
            out.extend(items.bytes);
        }
        out
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Reply {
        Reply::Whole(encode(&failure))
    }
}

/// Encodes a failure as a RESP error.
pub(crate) fn encode(failure: &Failure) -> Vec<u8> {
    let mut out = Vec::new();
    failure.write(&mut out);
    out
}
