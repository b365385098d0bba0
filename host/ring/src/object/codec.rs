//! Encoding primitives shared by objects and context tokens.
//!
//! All integers, lengths and options use bincode 2 with its standard configuration (little endian,
//! variable-length integers). Only this file calls bincode. The decoder borrows from its input and
//! never allocates, so a forged length cannot cause a large allocation.

use bincode::BorrowDecode;
use bincode::config::{self, Configuration};
use bincode::enc::Encode;
use bincode::enc::write::Writer;
use bincode::error::EncodeError;

use super::encoded::VersionRef;
use super::{Actor, Dot, FIRST_SCHEMA, Hlc, ObjectError};

const CONFIG: Configuration = config::standard();
/// Tag of a two-byte integer. A smaller first byte is the integer itself.
const U16_FOLLOWS: u8 = 251;
/// Tag of a four-byte integer.
const U32_FOLLOWS: u8 = 252;
/// Tag of an eight-byte integer.
const U64_FOLLOWS: u8 = 253;
/// An option's tag when there is a value.
const VALUE_FOLLOWS: u8 = 1;
/// The tag of a value that is preceded by its schema number. Values in `FIRST_SCHEMA` use
/// `VALUE_FOLLOWS` and omit the number.
const SCHEMA_FOLLOWS: u8 = 2;

/// A cursor over encoded bytes.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Reader { rest: bytes }
    }

    /// The bytes not yet read.
    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The bytes read since `earlier`, an earlier copy of this reader.
    pub(super) fn since(&self, earlier: Reader<'a>) -> &'a [u8] {
        let read = earlier.rest.len().saturating_sub(self.rest.len());
        earlier.rest.get(..read).unwrap_or_default()
    }

    /// Reads the leading format number and refuses any but `expected`.
    pub(super) fn format(&mut self, what: &'static str, expected: u8) -> Result<(), ObjectError> {
        let found = self.take(what)?;
        if found == expected {
            Ok(())
        } else {
            Err(ObjectError::UnknownFormat {
                what,
                found,
                expected,
            })
        }
    }

    #[inline]
    pub(super) fn count(&mut self, what: &'static str) -> Result<usize, ObjectError> {
        // Saturate: a count beyond `usize` fails later, when the input runs out.
        Ok(usize::try_from(self.integer(what)?).unwrap_or(usize::MAX))
    }

    /// Reads a varint. Its four layouts are decoded inline because every object access reads
    /// several integers. Any other input goes to bincode, which produces the error.
    #[inline]
    fn integer(&mut self, what: &'static str) -> Result<u64, ObjectError> {
        let [mark, rest @ ..] = self.rest else {
            return self.take(what);
        };
        let read = match *mark {
            U16_FOLLOWS => rest
                .split_first_chunk()
                .map(|(number, rest)| (u16::from_le_bytes(*number).into(), rest)),
            U32_FOLLOWS => rest
                .split_first_chunk()
                .map(|(number, rest)| (u32::from_le_bytes(*number).into(), rest)),
            U64_FOLLOWS => rest
                .split_first_chunk()
                .map(|(number, rest)| (u64::from_le_bytes(*number), rest)),
            number if number < U16_FOLLOWS => Some((number.into(), rest)),
            _ => None,
        };
        let Some((number, rest)) = read else {
            return self.take(what);
        };
        self.rest = rest;
        Ok(number)
    }

    /// Reads a dot. This is always inlined, because a call would write the two fields separately
    /// and then load them together, which causes a store-forwarding stall.
    #[inline(always)]
    pub(super) fn dot(&mut self, what: &'static str) -> Result<Dot, ObjectError> {
        Ok(Dot {
            actor: Actor(self.integer(what)?),
            seq: self.integer(what)?,
        })
    }

    #[inline]
    pub(super) fn hlc(&mut self, what: &'static str) -> Result<Hlc, ObjectError> {
        self.integer(what).map(Hlc)
    }

    /// Reads a value and the schema of its bytes.
    #[inline]
    pub(super) fn value(
        &mut self,
        what: &'static str,
    ) -> Result<(u32, Option<&'a [u8]>), ObjectError> {
        if self.rest.first() == Some(&SCHEMA_FOLLOWS) {
            let (_, schema, value): (u8, u32, &[u8]) = self.take(what)?;
            return Ok((schema, Some(value)));
        }
        if let [VALUE_FOLLOWS, rest @ ..] = self.rest {
            let mut reader = Reader { rest };
            let length = reader.count(what)?;
            if let Some((value, rest)) = reader.rest.split_at_checked(length) {
                self.rest = rest;
                return Ok((FIRST_SCHEMA, Some(value)));
            }
        }
        Ok((FIRST_SCHEMA, self.take(what)?))
    }

    /// Checks that everything has been read.
    pub(super) fn finish(self, what: &'static str) -> Result<(), ObjectError> {
        match self.rest.len() {
            0 => Ok(()),
            count => Err(ObjectError::TrailingBytes { what, count }),
        }
    }

    fn take<T: BorrowDecode<'a, ()>>(&mut self, what: &'static str) -> Result<T, ObjectError> {
        let (taken, read) = bincode::borrow_decode_from_slice(self.rest, CONFIG)
            .map_err(|source| ObjectError::Malformed { what, source })?;
        self.rest = self.rest.get(read..).unwrap_or_default();
        Ok(taken)
    }
}

pub(super) fn put_format(out: &mut Vec<u8>, format: u8) {
    out.push(format);
}

pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    put(out, count);
}

pub(super) fn put_dot(out: &mut Vec<u8>, dot: Dot) {
    put(out, (dot.actor.0, dot.seq));
}

/// Appends one version's dot, timestamp and value.
pub(super) fn put_version(out: &mut Vec<u8>, version: VersionRef<'_>) {
    put_dot(out, version.dot);
    put(out, version.hlc.0);
    match version.value {
        Some(value) if version.schema != FIRST_SCHEMA => {
            put(out, (SCHEMA_FOLLOWS, version.schema, value));
        }
        value => put(out, value),
    }
}

fn put<T: Encode>(out: &mut Vec<u8>, item: T) {
    let written = bincode::encode_into_writer(item, Sink(out), CONFIG);
    assert!(written.is_ok(), "integers and byte strings always encode");
}

/// Lets bincode append to a vector.
struct Sink<'a>(&'a mut Vec<u8>);

impl Writer for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        let first = prop_oneof![0_u8..4, 248_u8..=255, any::<u8>()];
        let rest = prop::collection::vec(any::<u8>(), 0..20);
        (first, prop_oneof![0_u8..8, 248_u8..=255], rest)
            .prop_map(|(first, second, rest)| [&[first, second][..], &rest].concat())
    }

    proptest! {
        /// For any input, the inline decoder returns the same result as bincode and consumes the
        /// same bytes.
        #[test]
        fn inline_varint_decoder_matches_bincode(bytes in bytes()) {
            let mut reader = Reader::new(&bytes);
            let read = reader.integer("object").ok();
            let known = bincode::borrow_decode_from_slice::<u64, _>(&bytes, CONFIG).ok();
            prop_assert_eq!(read, known.map(|(number, _)| number));
            if let Some((_, length)) = known {
                prop_assert_eq!(reader.rest(), &bytes[length..]);
            }
            let mut reader = Reader::new(&bytes);
            let read = reader.value("object").ok();
            let known = bincode::borrow_decode_from_slice::<Option<&[u8]>, _>(&bytes, CONFIG).ok();
            if bytes[0] != SCHEMA_FOLLOWS {
                prop_assert_eq!(read, known.map(|(value, _)| (FIRST_SCHEMA, value)));
                if let Some((_, length)) = known {
                    prop_assert_eq!(reader.rest(), &bytes[length..]);
                }
            }
        }
    }
}
