//! The ID of a stream entry.

use std::fmt;

use guest_sdk::prelude::*;

use crate::number;
use crate::storage::codec::{Reader, put_number};

/// A time in milliseconds in the high half, and a sequence number in the low half.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(u128);

pub(super) fn invalid() -> Error {
    "Invalid stream ID specified as stream command argument".into()
}

impl Id {
    pub(super) const MIN: Self = Self(0);
    pub(super) const MAX: Self = Self(u128::MAX);

    pub(super) fn new(ms: u64, sequence: u64) -> Self {
        Self(u128::from(ms) << 64 | u128::from(sequence))
    }

    #[expect(clippy::cast_possible_truncation, reason = "it takes the low half")]
    pub(super) fn parts(self) -> (u64, u64) {
        ((self.0 >> 64) as u64, self.0 as u64)
    }

    pub(super) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    pub(super) fn previous(self) -> Option<Self> {
        self.0.checked_sub(1).map(Self)
    }

    /// Parses `ms-sequence`, or `ms` for sequence 0.
    pub(super) fn parse(word: &[u8]) -> Result<Self> {
        Self::parse_or(word, 0)
    }

    fn parse_or(word: &[u8], sequence: u64) -> Result<Self> {
        let mut parts = word.splitn(2, |byte| *byte == b'-').map(number::parse);
        let parts = parts.next().flatten().zip(parts.next().unwrap_or(Some(sequence)));
        parts.map(|(ms, sequence)| Self::new(ms, sequence)).ok_or_else(invalid)
    }

    /// Like [`parse`](Self::parse), with `-` and `+` and another default for the sequence.
    pub(super) fn parse_bound(word: &[u8], sequence: u64) -> Result<Self> {
        match word {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_or(word, sequence),
        }
    }

    /// Parses the start of an interval, which `(` makes exclusive.
    pub(super) fn parse_start(word: &[u8]) -> Result<Self> {
        match word.strip_prefix(b"(") {
            Some(rest) => {
                Ok(Self::parse(rest)?.next().ok_or("invalid start ID for the interval")?)
            }
            None => Self::parse_bound(word, 0),
        }
    }

    /// Parses the end of an interval, which `(` makes exclusive.
    pub(super) fn parse_end(word: &[u8]) -> Result<Self> {
        match word.strip_prefix(b"(") {
            Some(rest) => Ok(Self::parse_or(rest, u64::MAX)?
                .previous()
                .ok_or("invalid end ID for the interval")?),
            None => Self::parse_bound(word, u64::MAX),
        }
    }

    /// Bytes that sort like the ID.
    pub(super) fn key(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The ID at the end of a key.
    pub(super) fn from_key(key: &[u8]) -> Self {
        Self(key.last_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes)))
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        let (ms, sequence) = self.parts();
        put_number(out, ms);
        put_number(out, sequence);
    }

    pub(super) fn read(reader: &mut Reader) -> Option<Self> {
        Some(Self::new(reader.number()?, reader.number()?))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let (ms, sequence) = self.parts();
        write!(f, "{ms}-{sequence}")
    }
}

impl From<Id> for Reply {
    fn from(id: Id) -> Self {
        id.to_string().into()
    }
}
