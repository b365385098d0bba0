//! Encoding primitives shared by objects and context tokens.
//!
//! All integers, lengths and options use bincode 2 with its standard configuration (little endian,
//! variable-length integers). Only this file calls bincode. The decoder borrows from its input and
//! never allocates, so a forged length cannot cause a large allocation.

use bincode::BorrowDecode;
use bincode::config::{self, Configuration};

use super::encoded::VersionRef;
use super::{Actor, Dot, FIRST_SCHEMA, Hlc, ObjectError};

const CONFIG: Configuration = config::standard();
/// Tag of a two-byte integer. A smaller first byte is the integer itself.
const U16_FOLLOWS: u8 = 251;
/// Tag of a four-byte integer.
const U32_FOLLOWS: u8 = 252;
/// Tag of an eight-byte integer.
const U64_FOLLOWS: u8 = 253;
/// The tag byte that marks an optional value as absent.
const NO_VALUE: u8 = 0;
/// The tag byte that marks an optional value as present.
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

    /// Fails if any input is left unread.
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

#[inline]
pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    put_integer(out, count as u64);
}

#[inline]
pub(super) fn put_dot(out: &mut Vec<u8>, dot: Dot) {
    put_integer(out, dot.actor.0);
    put_integer(out, dot.seq);
}

/// Appends one version's dot, timestamp and value.
#[inline]
pub(super) fn put_version(out: &mut Vec<u8>, version: VersionRef<'_>) {
    put_dot(out, version.dot);
    put_integer(out, version.hlc.0);
    let Some(value) = version.value else {
        return out.push(NO_VALUE);
    };
    if version.schema == FIRST_SCHEMA {
        out.push(VALUE_FOLLOWS);
    } else {
        out.push(SCHEMA_FOLLOWS);
        put_integer(out, version.schema.into());
    }
    put_count(out, value.len());
    out.extend_from_slice(value);
}

/// The number of bytes that [`put_dot`] appends.
#[inline]
pub(super) fn dot_len(dot: Dot) -> usize {
    integer_len(dot.actor.0) + integer_len(dot.seq)
}

/// The number of bytes that [`put_version`] appends.
#[inline]
pub(super) fn version_len(version: VersionRef<'_>) -> usize {
    let schema = match version.schema {
        FIRST_SCHEMA => 0,
        schema => integer_len(schema.into()),
    };
    let value = version.value.map_or(0, |value| {
        schema + integer_len(value.len() as u64) + value.len()
    });
    dot_len(version.dot) + integer_len(version.hlc.0) + 1 + value
}

#[inline]
fn integer_len(number: u64) -> usize {
    match number {
        _ if number < U16_FOLLOWS.into() => 1,
        ..=0xffff => 3,
        0x1_0000..=0xffff_ffff => 5,
        _ => 9,
    }
}

/// Appends a varint, as bincode would.
#[inline]
fn put_integer(out: &mut Vec<u8>, number: u64) {
    let [a, b, c, d, e, f, g, h] = number.to_le_bytes();
    match integer_len(number) {
        1 => out.push(a),
        3 => out.extend_from_slice(&[U16_FOLLOWS, a, b]),
        5 => out.extend_from_slice(&[U32_FOLLOWS, a, b, c, d]),
        _ => out.extend_from_slice(&[U64_FOLLOWS, a, b, c, d, e, f, g, h]),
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

    /// Generates integers of every encoded length, and integers near the boundaries between
    /// lengths.
    fn integer() -> impl Strategy<Value = u64> {
        let any_length = (any::<u64>(), 0..64_u32).prop_map(|(number, shift)| number >> shift);
        prop_oneof![
            any_length,
            249..253_u64,
            0xfffe..0x1_0002_u64,
            0xffff_fffe..0x1_0000_0002_u64
        ]
    }

    proptest! {
        #[test]
        fn inline_encoder_matches_bincode_and_predicts_its_length(
            (actor, seq, hlc) in (integer(), integer(), integer()),
            schema in prop_oneof![Just(FIRST_SCHEMA), 0..300_u32, any::<u32>()],
            value in prop::option::of(prop::collection::vec(any::<u8>(), 0..300)),
        ) {
            let (dot, value) = (Dot { actor: Actor(actor), seq }, value.as_deref());
            let version = VersionRef { dot, hlc: Hlc(hlc), schema, value };
            let expected = match value {
                Some(value) if schema != FIRST_SCHEMA => {
                    bincode::encode_to_vec((actor, seq, hlc, SCHEMA_FOLLOWS, schema, value), CONFIG)
                }
                _ => bincode::encode_to_vec((actor, seq, hlc, value), CONFIG),
            };
            let mut bytes = Vec::new();
            put_version(&mut bytes, version);
            prop_assert_eq!(version_len(version), bytes.len());
            prop_assert_eq!(bytes, expected.unwrap());
        }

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
