//! Encoded objects: the format, a borrowed view of it, and a write path that needs no [`Object`].
//!
//! Format 1 consists of:
//! - the number 1;
//! - the context: a count, then each entry's actor and sequence number, ascending by actor;
//! - the versions: a count, then each one's dot, timestamp and optional value, ascending by dot. A
//!   value whose schema is not the first is preceded by a tag and its schema.
//!
//! [`ObjectRef::parse`] validates everything once, so later accesses cannot fail. Only the output
//! is allocated.

use std::iter::Peekable;

use super::codec::{self, Reader};
use super::{Actor, Context, Dot, Hlc, Object, ObjectError, Version};

pub(super) const FORMAT: u8 = 1;
const WHAT: &str = "object";

/// A validated view of an encoded object.
#[derive(Clone, Copy, Debug)]
pub struct ObjectRef<'a> {
    pub(super) context: Entries<'a>,
    pub(super) versions: Versions<'a>,
    /// The only version, if there is exactly one. It is kept so that it is decoded only once.
    single: Option<VersionRef<'a>>,
}

/// One version inside an [`ObjectRef`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRef<'a> {
    /// The write's unique id.
    pub dot: Dot,
    /// The write's timestamp.
    pub hlc: Hlc,
    /// The schema of the value's bytes; [`FIRST_SCHEMA`](super::FIRST_SCHEMA) for a tombstone.
    pub schema: u32,
    /// The value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
}

impl<'a> VersionRef<'a> {
    /// The tie-break key for two versions with the same dot; owned objects use it too.
    pub(super) fn strength(&self) -> (Hlc, u32, Option<&'a [u8]>) {
        (self.hlc, self.schema, self.value)
    }
}

impl<'a> ObjectRef<'a> {
    /// Checks an object's bytes and borrows them.
    ///
    /// # Errors
    /// As [`Object::decode`].
    pub fn parse(bytes: &'a [u8]) -> Result<ObjectRef<'a>, ObjectError> {
        match Self::parse_plain(bytes) {
            Some(object) => Ok(object),
            None => Self::parse_any(bytes),
        }
    }

    /// Fast path that parses the most common kind of object: one version, with a causal context
    /// that holds only that version's dot. Returns `None` for any other input.
    #[inline]
    fn parse_plain(bytes: &'a [u8]) -> Option<ObjectRef<'a>> {
        let start = Reader::new(bytes.strip_prefix(&[FORMAT, 1])?);
        let mut reader = start;
        let seen = reader.dot(WHAT).ok()?;
        let context = Entries {
            bytes: reader.since(start),
            left: 1,
        };
        let versions = Versions {
            bytes: reader.rest().strip_prefix(&[1])?,
            left: 1,
        };
        let mut reader = Reader::new(versions.bytes);
        let version = read_version(&mut reader).ok()?;
        (version.dot == seen && reader.rest().is_empty()).then_some(ObjectRef {
            context,
            versions,
            single: Some(version),
        })
    }

    fn parse_any(bytes: &'a [u8]) -> Result<ObjectRef<'a>, ObjectError> {
        let mut reader = Reader::new(bytes);
        reader.format(WHAT, FORMAT)?;
        let context = Entries::parse(&mut reader)?;
        let (versions, last) = Versions::parse(&mut reader, context)?;
        reader.finish(WHAT)?;
        let single = last.filter(|_| versions.left == 1);
        Ok(ObjectRef {
            context,
            versions,
            single,
        })
    }

    /// How many versions there are, tombstones included.
    #[must_use]
    pub fn versions_len(&self) -> usize {
        self.versions.left
    }

    /// All versions, ascending by dot.
    #[inline]
    pub fn versions(&self) -> impl Iterator<Item = VersionRef<'a>> + use<'a> {
        let left = if self.single.is_some() {
            0
        } else {
            self.versions.left
        };
        let (mut single, mut several) = (
            self.single,
            Versions {
                left,
                ..self.versions
            },
        );
        std::iter::from_fn(move || single.take().or_else(|| several.next()))
    }

    /// The only version, which may be a tombstone, if the object has no siblings (the common case).
    #[must_use]
    pub fn single(&self) -> Option<VersionRef<'a>> {
        self.single
    }

    /// The timestamp of the latest version, tombstones included, or zero if the object has no
    /// versions. The next write's timestamp must exceed it.
    #[must_use]
    pub fn hlc(&self) -> Hlc {
        self.versions()
            .map(|version| version.hlc)
            .max()
            .unwrap_or_default()
    }

    /// Whether no live value is left. Equivalent to [`Object::is_deleted`].
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.versions()
            .all(|version| version.content().value.is_none())
    }

    /// Whether there is a live value.
    #[must_use]
    pub fn is_live(&self) -> bool {
        !self.is_deleted()
    }

    /// Whether the object has seen the write named by `dot`.
    #[must_use]
    pub fn covers(&self, dot: Dot) -> bool {
        self.seq(dot.actor).is_some_and(|seq| seq >= dot.seq)
    }

    /// The highest sequence number of `actor` the object has seen.
    #[must_use]
    pub fn seq(&self, actor: Actor) -> Option<u64> {
        let mut entries = self.context;
        entries
            .find(|entry| entry.actor >= actor)
            .filter(|entry| entry.actor == actor)
            .map(|entry| entry.seq)
    }

    /// A copy of the context.
    #[must_use]
    pub fn context(&self) -> Context {
        self.context.collect()
    }

    /// Decodes the encoded object into an owned `Object`.
    #[must_use]
    pub fn to_object(&self) -> Object {
        let versions = self.versions.map(|version| Version {
            dot: version.dot,
            hlc: version.hlc,
            schema: version.schema,
            value: version.value.map(<[u8]>::to_vec),
        });
        Object {
            context: self.context(),
            versions: versions.collect(),
        }
    }
}

/// Encodes into `out` the object that results when `version` overwrites all versions of `old`. The
/// result has one version, and the context of `old` plus the new dot.
///
/// This is equivalent to [`Object::put`] with the full context of `old`, but builds no [`Object`].
/// `old` is `None` for a key without an object; the value is `None` for a deletion. The version's
/// dot must be new, as for [`Object::put`].
pub fn encode_successor(old: Option<&ObjectRef<'_>>, version: VersionRef<'_>, out: &mut Vec<u8>) {
    let context = old.map_or(Entries::EMPTY, |object| object.context);
    // The common case: only this actor has written the key, so the new dot is the whole context.
    let is_superseded = |seen: Dot| seen.actor == version.dot.actor && seen.seq <= version.dot.seq;
    if context.left > 1 || !context.into_iter().all(is_superseded) {
        return encode_with_context(context, version, out);
    }
    out.reserve(3 + codec::dot_len(version.dot) + codec::version_len(version));
    out.extend_from_slice(&[FORMAT, 1]);
    codec::put_dot(out, version.dot);
    codec::put_count(out, 1);
    codec::put_version(out, version);
}

/// Encodes an object whose only version is `version`, and whose context is `context` plus its dot.
fn encode_with_context(context: Entries<'_>, version: VersionRef<'_>, out: &mut Vec<u8>) {
    let (dot, value) = (version.dot, version.value);
    let mut entries = context;
    let known = entries.any(|entry| entry.actor == dot.actor);
    out.reserve(context.bytes.len() + value.map_or(0, <[u8]>::len) + FRAME_BYTES);
    codec::put_format(out, FORMAT);
    codec::put_count(out, context.left + usize::from(!known));
    let mut pending = Some(dot);
    for entry in context {
        let mut entry = entry;
        if let Some(dot) = pending.take_if(|dot| dot.actor <= entry.actor) {
            if dot.actor == entry.actor {
                entry.seq = entry.seq.max(dot.seq);
            } else {
                codec::put_dot(out, dot);
            }
        }
        codec::put_dot(out, entry);
    }
    if let Some(dot) = pending {
        codec::put_dot(out, dot);
    }
    codec::put_count(out, 1);
    codec::put_version(out, version);
}

/// The encoding overhead of an object with one version, excluding its old causal context and its
/// value. It allows for ten integers and tag bytes, of at most 9 bytes each.
const FRAME_BYTES: usize = 90;

pub(super) fn encode(object: &Object, out: &mut Vec<u8>) {
    codec::put_format(out, FORMAT);
    object.context.encode(out);
    codec::put_count(out, object.versions.len());
    for version in &object.versions {
        codec::put_version(out, version.as_ref());
    }
}

/// An iterator over validated context entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entries<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) left: usize,
}

impl<'a> Entries<'a> {
    const EMPTY: Entries<'static> = Entries {
        bytes: &[],
        left: 0,
    };

    fn parse(reader: &mut Reader<'a>) -> Result<Self, ObjectError> {
        let left = reader.count(WHAT)?;
        let start = *reader;
        let mut last: Option<Actor> = None;
        for _ in 0..left {
            let actor = reader.dot(WHAT)?.actor;
            if last.is_some_and(|last| last >= actor) {
                return Err(ObjectError::ContextOrder { actor });
            }
            last = Some(actor);
        }
        let bytes = reader.since(start);
        Ok(Entries { bytes, left })
    }
}

impl Iterator for Entries<'_> {
    type Item = Dot;

    fn next(&mut self) -> Option<Dot> {
        self.left = self.left.checked_sub(1)?;
        let mut reader = Reader::new(self.bytes);
        let dot = reader.dot(WHAT).ok()?;
        self.bytes = reader.rest();
        Some(dot)
    }
}

/// Tests whether a context covers dots, in one pass. The dots must be given in ascending order.
pub(super) struct Seen<'a>(Peekable<Entries<'a>>);

impl<'a> Seen<'a> {
    pub(super) fn new(context: Entries<'a>) -> Seen<'a> {
        Seen(context.peekable())
    }

    pub(super) fn covers(&mut self, dot: Dot) -> bool {
        while self.0.next_if(|entry| entry.actor < dot.actor).is_some() {}
        let covers = |entry: &Dot| entry.actor == dot.actor && entry.seq >= dot.seq;
        self.0.peek().is_some_and(covers)
    }
}

/// An iterator over validated versions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Versions<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) left: usize,
}

impl<'a> Versions<'a> {
    /// Parses and validates an object's versions. Returns them together with the last version.
    fn parse(
        reader: &mut Reader<'a>,
        context: Entries<'a>,
    ) -> Result<(Self, Option<VersionRef<'a>>), ObjectError> {
        let left = reader.count(WHAT)?;
        let start = *reader;
        let mut seen = Seen::new(context);
        let mut last: Option<VersionRef<'a>> = None;
        for _ in 0..left {
            let version @ VersionRef { dot, .. } = read_version(reader)?;
            if last.is_some_and(|last| last.dot >= dot) {
                return Err(ObjectError::VersionOrder { dot });
            }
            last = Some(version);
            if !seen.covers(dot) {
                return Err(ObjectError::UncoveredVersion { dot });
            }
        }
        let bytes = reader.since(start);
        Ok((Versions { bytes, left }, last))
    }
}

impl<'a> Iterator for Versions<'a> {
    type Item = VersionRef<'a>;

    fn next(&mut self) -> Option<VersionRef<'a>> {
        self.left = self.left.checked_sub(1)?;
        let mut reader = Reader::new(self.bytes);
        let version = read_version(&mut reader).ok()?;
        self.bytes = reader.rest();
        Some(version)
    }
}

/// Reads one version. Always inlined to avoid a store-forwarding stall; see [`Reader::dot`].
#[inline(always)]
fn read_version<'a>(reader: &mut Reader<'a>) -> Result<VersionRef<'a>, ObjectError> {
    let (dot, hlc) = (reader.dot(WHAT)?, reader.hlc(WHAT)?);
    let (schema, value) = reader.value(WHAT)?;
    Ok(VersionRef {
        dot,
        hlc,
        schema,
        value,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::FIRST_SCHEMA;
    use super::*;

    fn dot(actor: u64, seq: u64) -> Dot {
        Dot {
            actor: Actor(actor),
            seq,
        }
    }

    fn object(seen: &[(u64, u64)], versions: &[(u64, u64, Option<&str>)]) -> Vec<u8> {
        let mut bytes = vec![FORMAT];
        codec::put_count(&mut bytes, seen.len());
        for &(actor, seq) in seen {
            codec::put_dot(&mut bytes, dot(actor, seq));
        }
        codec::put_count(&mut bytes, versions.len());
        for &(actor, seq, value) in versions {
            let value = value.map(str::as_bytes);
            let version = VersionRef {
                dot: dot(actor, seq),
                hlc: Hlc(seq),
                schema: FIRST_SCHEMA,
                value,
            };
            codec::put_version(&mut bytes, version);
        }
        bytes
    }

    proptest! {
        #[test]
        fn fast_paths_for_single_version_objects_agree_with_the_general_paths(
            seen in prop::collection::btree_map(0..3_u64, 249..254_u64, 0..3),
            old in prop::collection::vec((0..3_u64, 249..254_u64), 0..3),
            (actor, seq) in (0..3_u64, 249..254_u64),
            value in prop::option::of(prop::collection::vec(any::<u8>(), 0..300)),
            damage in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
        ) {
            let old = Vec::from_iter(old.into_iter().map(|(actor, seq)| (actor, seq, Some("v"))));
            let mut bytes = object(&Vec::from_iter(seen), &old);
            if let Some((at, byte)) = damage {
                *at.get_mut(&mut bytes) = byte;
            }
            let (old, general) = (ObjectRef::parse(&bytes), ObjectRef::parse_any(&bytes));
            prop_assert_eq!(format!("{old:?}"), format!("{general:?}"));

            let (old, dot, value) = (old.ok(), dot(actor, seq), value.as_deref());
            let version = VersionRef { dot, hlc: Hlc(u64::MAX), schema: FIRST_SCHEMA, value };
            let (mut fast, mut general) = (Vec::new(), Vec::new());
            encode_successor(old.as_ref(), version, &mut fast);
            let context = old.map_or(Entries::EMPTY, |old| old.context);
            encode_with_context(context, version, &mut general);
            prop_assert_eq!(&fast, &general);
            prop_assert!(old.is_some() || fast.capacity() == fast.len());
            let new = ObjectRef::parse(&fast).unwrap();
            prop_assert_eq!(Vec::from_iter(new.versions()), [version]);
        }
    }

    #[test]
    fn object_encoding_equals_the_bincode_encoding_of_equivalent_tuples() {
        let mut written = Object::default();
        let nothing = Context::default();
        let value = Some(b"v".to_vec());
        written
            .put(&nothing, dot(300, 1), Hlc(70_000), (FIRST_SCHEMA, value))
            .unwrap();
        let nothing_left = (FIRST_SCHEMA, None);
        written
            .put(&nothing, dot(7, 9), Hlc(5), nothing_left)
            .unwrap();
        let mut bytes = Vec::new();
        written.encode(&mut bytes);
        type Row = (u64, u64, u64, Option<Vec<u8>>);
        let plain: (u8, Vec<(u64, u64)>, Vec<Row>) = (
            1,
            vec![(7, 9), (300, 1)],
            vec![(7, 9, 5, None), (300, 1, 70_000, Some(b"v".to_vec()))],
        );
        let expected = bincode::encode_to_vec(plain, bincode::config::standard()).unwrap();
        assert_eq!(bytes, expected);
        assert_eq!(&bytes[..4], [1, 2, 7, 9]);
    }

    #[test]
    fn object_encoding_stores_a_schema_number_only_if_it_is_not_the_default() {
        let write = |schema, value: Option<&[u8]>| {
            let version = VersionRef {
                dot: dot(1, 1),
                hlc: Hlc(1),
                schema,
                value,
            };
            let mut bytes = Vec::new();
            encode_successor(None, version, &mut bytes);
            let read = ObjectRef::parse(&bytes).unwrap().single();
            assert_eq!(read, Some(version));
            let mut again = Vec::new();
            Object::decode(&bytes).unwrap().encode(&mut again);
            assert_eq!(again, bytes);
            bytes
        };
        let head = [1, 1, 1, 1, 1, 1, 1, 1];
        assert_eq!(write(1, Some(b"v")), [&head[..], &[1, 1, b'v']].concat());
        assert_eq!(write(1, None), [&head[..], &[0]].concat());
        assert_eq!(write(7, Some(b"v")), [&head[..], &[2, 7, 1, b'v']].concat());
    }

    #[test]
    fn decoding_rejects_objects_that_break_an_invariant() {
        let parse = |bytes: &[u8]| ObjectRef::parse(bytes).map(|_| ());
        assert!(matches!(
            parse(&[]),
            Err(ObjectError::Malformed { what: "object", .. })
        ));
        assert!(matches!(
            parse(&[2, 0, 0]),
            Err(ObjectError::UnknownFormat { found: 2, .. })
        ));
        assert!(matches!(
            parse(&[1, 0, 0, 0]),
            Err(ObjectError::TrailingBytes { count: 1, .. })
        ));
        assert!(matches!(
            parse(&object(&[(2, 1), (1, 1)], &[])),
            Err(ObjectError::ContextOrder { .. })
        ));
        assert!(matches!(
            parse(&object(&[(1, 4)], &[(1, 2, None), (1, 2, None)])),
            Err(ObjectError::VersionOrder { .. })
        ));
        for stranger in [(0, 1, None), (1, 5, None), (2, 1, None)] {
            assert!(matches!(
                parse(&object(&[(1, 4)], &[stranger])),
                Err(ObjectError::UncoveredVersion { .. })
            ));
        }
    }

    #[test]
    fn object_decoder_rejects_forged_lengths_without_allocating() {
        let huge = [253, 255, 255, 255, 255, 255, 255, 255, 127];
        let mut context = vec![FORMAT];
        context.extend_from_slice(&huge);
        let mut value = object(&[(1, 1)], &[(1, 1, Some(""))]);
        value.pop();
        value.extend_from_slice(&huge);
        for bytes in [context, value] {
            assert!(matches!(
                Object::decode(&bytes),
                Err(ObjectError::Malformed { .. })
            ));
        }
    }

    #[test]
    fn single_version_accessor_returns_none_for_an_object_with_siblings() {
        let single = |bytes: &[u8]| {
            let object = ObjectRef::parse(bytes).unwrap();
            let single = object.single();
            single.map(|version| version.value.map(<[u8]>::to_vec))
        };
        let seen = [(1, 4)];
        assert_eq!(single(&object(&seen, &[])), None);
        assert_eq!(
            single(&object(&seen, &[(1, 2, Some("v"))])),
            Some(Some(b"v".to_vec()))
        );
        assert_eq!(single(&object(&seen, &[(1, 2, None)])), Some(None));
        assert_eq!(single(&object(&seen, &[(1, 2, None), (1, 3, None)])), None);
    }
}
