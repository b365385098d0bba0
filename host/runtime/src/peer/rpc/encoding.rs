//! The encoding of RPC requests and replies.

use serde::{Deserialize, Serialize};
use vnode::failure::Failure;

/// Encodes an RPC request or response.
pub fn to_bytes<T: Serialize>(value: &T) -> Vec<u8> {
    // An encoding failure yields an empty message, which the receiver rejects.
    bincode::serde::encode_to_vec(value, bincode::config::standard()).unwrap_or_default()
}

/// Decodes an RPC request or response.
pub fn from_bytes<T: for<'a> Deserialize<'a>>(bytes: &[u8]) -> Result<T, Failure> {
    /// A decoding limit far above the size of any real message. It keeps a bogus length in the
    /// input from causing a huge allocation.
    const BYTES_MAX: usize = 64 * 1024 * 1024;
    let config = bincode::config::standard().with_limit::<BYTES_MAX>();
    match bincode::serde::decode_from_slice(bytes, config) {
        Ok((value, read)) if read == bytes.len() => Ok(value),
        _ => Err(Failure::Unanswered(
            "cannot decode a message from another node; check that both run the same version"
                .into(),
        )),
    }
}
