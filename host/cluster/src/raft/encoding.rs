//! The encoding used on disk and between nodes: bincode, with trailing bytes rejected.

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

/// Size limit for a decoded value, far larger than any cluster map. It bounds the allocation that
/// an untrusted length field can cause.
const DECODED_BYTES_MAX: usize = 64 * 1024 * 1024;

const CONFIG: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<DECODED_BYTES_MAX>,
> = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();

/// Why a value could not be encoded or decoded.
#[derive(Debug, Error)]
pub enum EncodingError {
    /// The value could not be encoded. Nothing was written.
    #[error("cannot encode a {what}")]
    Encode {
        /// The kind of value.
        what: &'static str,
        /// The encoder's error.
        #[source]
        source: bincode::error::EncodeError,
    },
    /// The bytes do not encode a value of the expected kind, or were written by another host
    /// version.
    #[error("cannot decode a {what}; it may have been written by a different host version")]
    Decode {
        /// The expected kind of value.
        what: &'static str,
        /// The decoder's error.
        #[source]
        source: bincode::error::DecodeError,
    },
    /// Extra bytes follow the value.
    #[error(
        "found {extra} unexpected bytes after a {what}; check that both nodes run the same \
             version"
    )]
    Trailing {
        /// The expected kind of value.
        what: &'static str,
        /// The number of extra bytes.
        extra: usize,
    },
}

/// Encodes `value`; `what` names it in an error.
pub(crate) fn encode<T: Serialize>(
    what: &'static str,
    value: &T,
) -> Result<Vec<u8>, EncodingError> {
    bincode::serde::encode_to_vec(value, CONFIG)
        .map_err(|source| EncodingError::Encode { what, source })
}

/// Decodes a value that must fill all of `bytes`; `what` names it in an error.
pub(crate) fn decode<T: DeserializeOwned>(
    what: &'static str,
    bytes: &[u8],
) -> Result<T, EncodingError> {
    let (value, used) = bincode::serde::decode_from_slice(bytes, CONFIG)
        .map_err(|source| EncodingError::Decode { what, source })?;
    match bytes.len().saturating_sub(used) {
        0 => Ok(value),
        extra => Err(EncodingError::Trailing { what, extra }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoder_rejects_truncated_input_and_trailing_bytes() {
        let bytes = encode("pair", &(7_u64, String::from("x"))).unwrap();
        assert_eq!(
            decode::<(u64, String)>("pair", &bytes).unwrap(),
            (7, String::from("x"))
        );
        for len in 0..bytes.len() {
            assert!(decode::<(u64, String)>("pair", &bytes[..len]).is_err());
        }
        let longer = [bytes.as_slice(), &[0]].concat();
        assert!(matches!(
            decode::<(u64, String)>("pair", &longer),
            Err(EncodingError::Trailing { extra: 1, .. })
        ));
    }

    #[test]
    fn decoder_rejects_a_huge_length_prefix_without_allocating() {
        let mut bytes = vec![253];
        bytes.extend(u64::MAX.to_le_bytes());
        assert!(decode::<Vec<u8>>("bytes", &bytes).is_err());
        assert!(decode::<String>("text", &bytes).is_err());
    }
}
