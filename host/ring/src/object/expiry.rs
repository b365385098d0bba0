//! Values with a deadline, and what a reader sees of an object at a given time.
//!
//! The deadline of a write never changes, so merges and digests ignore it and never read a clock.
//! The deadline is stored in front of the value, and a reserved schema number marks this layout:
//!
//! ```text
//! deadline:u64  0:u8  schema:u32  value     (big-endian)
//! deadline:u64  1:u8                        (emptied after the deadline)
//! ```
//!
//! If two replicas store the same write with different bytes, a merge keeps the bytes that sort
//! higher. The emptied form therefore wins, and otherwise the later schema wins. An emptied version
//! acts as a tombstone, and still hides older siblings.

use std::borrow::Cow;

use super::{FIRST_SCHEMA, Object, ObjectRef, VersionRef};

/// The reserved schema number that marks a value with a deadline. It is arbitrary, and far from any
/// schema that a guest would choose.
const EXPIRING: u32 = 0xE791_7ED5;
const FULL: u8 = 0;
const EMPTIED: u8 = 1;

/// A version's decoded content: schema, value and deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content<'a> {
    /// The guest's version number for the format of the value.
    pub schema: u32,
    /// The value; `None` for a tombstone, or if the value has expired and its bytes were freed.
    pub value: Option<&'a [u8]>,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub deadline_ms: Option<u64>,
}

/// A key's state as a reader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// The key was deleted or never written.
    Absent,
    /// The key has no value because its deadline has passed.
    Expired,
    /// The key has a value. The field is its deadline, if it has one.
    Until(Option<u64>),
}

impl<'a> Content<'a> {
    /// Whether the deadline has passed. A version whose expired value was already freed counts as
    /// expired at any `now_ms`.
    #[inline]
    #[must_use]
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms
            .is_some_and(|deadline| deadline <= now_ms || self.value.is_none())
    }

    /// Encodes this content as the schema number and value bytes that a version stores.
    #[inline]
    #[must_use]
    pub fn encode(&self) -> (u32, Option<Cow<'a, [u8]>>) {
        let Some(deadline) = self.deadline_ms.map(u64::to_be_bytes) else {
            return (self.schema, self.value.map(Cow::Borrowed));
        };
        let bytes = match self.value {
            Some(value) => [&deadline, &[FULL][..], &self.schema.to_be_bytes(), value].concat(),
            None => [&deadline, &[EMPTIED][..]].concat(),
        };
        (EXPIRING, Some(Cow::Owned(bytes)))
    }

    fn decode(bytes: &'a [u8]) -> Option<Content<'a>> {
        let (deadline, rest) = bytes.split_first_chunk()?;
        let (schema, value) = match rest.split_first()? {
            (&FULL, rest) => {
                let (schema, value) = rest.split_first_chunk()?;
                (u32::from_be_bytes(*schema), Some(value))
            }
            (&EMPTIED, []) => (FIRST_SCHEMA, None),
            _ => return None,
        };
        Some(Content {
            schema,
            value,
            deadline_ms: Some(u64::from_be_bytes(*deadline)),
        })
    }
}

impl<'a> VersionRef<'a> {
    /// The version's value, schema and deadline.
    #[inline]
    #[must_use]
    pub fn content(&self) -> Content<'a> {
        let expiring = self.value.filter(|_| self.schema == EXPIRING);
        expiring.and_then(Content::decode).unwrap_or(Content {
            schema: self.schema,
            value: self.value,
            deadline_ms: None,
        })
    }
}

impl ObjectRef<'_> {
    /// Whether the key has a value at `now_ms`. If `merges` is true, the reader merges siblings, so
    /// the key exists until its last sibling expires. Otherwise only the latest sibling counts, so
    /// that an older value does not reappear when the latest one expires.
    #[must_use]
    pub fn life(&self, now_ms: u64, merges: bool) -> Life {
        let written = self.versions().filter(|version| version.value.is_some());
        let decisive = match merges {
            true => written.map(|version| version.content()).max_by_key(|one| {
                (
                    !one.has_expired(now_ms),
                    one.deadline_ms.unwrap_or(u64::MAX),
                )
            }),
            false => written
                .max_by_key(|version| (version.hlc, version.dot))
                .map(|version| version.content()),
        };
        match decisive {
            None => Life::Absent,
            Some(content) if content.has_expired(now_ms) => Life::Expired,
            Some(content) => Life::Until(content.deadline_ms),
        }
    }

    /// The deadlines of the values whose bytes have not been freed yet.
    #[inline]
    pub fn deadlines(&self) -> impl Iterator<Item = u64> {
        let contents = self.versions().map(|version| version.content());
        contents.filter_map(|content| content.value.and(content.deadline_ms))
    }

    /// The time at which the object's last value was deleted or expired, or `None` if it still
    /// stores a value.
    #[must_use]
    pub fn dead_since_ms(&self) -> Option<u64> {
        let deadlines = self.versions().filter_map(|one| one.content().deadline_ms);
        self.is_deleted()
            .then(|| deadlines.fold(self.hlc().millis(), u64::max))
    }
}

impl Object {
    /// Drops the bytes of the values that have expired by `now_ms`. The digest stays the same.
    pub fn empty_expired(&mut self, now_ms: u64) {
        for version in &mut self.versions {
            let content = version.as_ref().content();
            if content.has_expired(now_ms) {
                let emptied = Content {
                    value: None,
                    ..content
                };
                version.value = emptied.encode().1.map(Cow::into_owned);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Actor, Context, Dot, Hlc};
    use super::*;

    /// Builds an object with one concurrent value for each deadline, oldest first.
    fn siblings(deadlines: &[Option<u64>]) -> Object {
        let mut object = Object::default();
        for (nth, deadline_ms) in (1..).zip(deadlines.iter().copied()) {
            let content = Content {
                schema: 7,
                value: Some(b"v"),
                deadline_ms,
            };
            let (schema, value) = content.encode();
            let (actor, value) = (Actor(nth), value.map(Cow::into_owned));
            let dot = Dot { actor, seq: 1 };
            let written = object.put(&Context::default(), dot, Hlc(nth), (schema, value));
            written.unwrap();
        }
        object
    }

    fn view<T>(object: &Object, look: impl FnOnce(ObjectRef<'_>) -> T) -> T {
        let mut bytes = Vec::new();
        object.encode(&mut bytes);
        look(ObjectRef::parse(&bytes).unwrap())
    }

    #[test]
    fn encoding_of_expiring_values_matches_fixed_bytes() {
        let mut object = siblings(&[Some(0x0102)]);
        let stored = |object: &Object| {
            let version = &object.versions()[0];
            (version.schema, version.value.clone().unwrap())
        };
        let full = b"\0\0\0\0\0\0\x01\x02\0\0\0\0\x07v";
        assert_eq!(stored(&object), (0xE791_7ED5, full.to_vec()));
        object.empty_expired(0x0102);
        let emptied = b"\0\0\0\0\0\0\x01\x02\x01";
        assert_eq!(stored(&object), (0xE791_7ED5, emptied.to_vec()));
        assert_eq!(view(&object, |one| one.dead_since_ms()), Some(0x0102));
    }

    #[test]
    fn key_is_expired_once_its_newest_sibling_expires_unless_the_service_merges_siblings() {
        let object = siblings(&[None, Some(10)]);
        let life = |now_ms, merges| view(&object, |object| object.life(now_ms, merges));
        assert_eq!(life(9, false), Life::Until(Some(10)));
        assert_eq!(life(10, false), Life::Expired);
        assert_eq!(life(10, true), Life::Until(None));
    }

    #[test]
    fn a_migrated_value_keeps_its_expiry_time_and_wins_a_merge_with_the_original() {
        let mut object = siblings(&[Some(10)]);
        let migrated = object.clone().map_values(|schema, value| {
            assert_eq!((schema, &value[..]), (7, &b"v"[..]));
            (8, b"a".to_vec())
        });
        object.merge(migrated);
        let content = object.versions()[0].as_ref().content();
        assert_eq!((content.schema, content.deadline_ms), (8, Some(10)));
    }

    proptest! {
        #[test]
        fn freeing_expired_values_changes_no_digest_or_read_and_is_not_undone_by_a_merge(
            deadlines in prop::collection::vec(prop::option::of(0..9_u64), 0..4),
            swept_ms in 0..9_u64,
            later_ms in 0..9_u64,
            merges: bool,
        ) {
            let full = siblings(&deadlines);
            let mut emptied = full.clone();
            emptied.empty_expired(swept_ms);
            let seen = |one: ObjectRef<'_>| (one.digest(), one.life(swept_ms + later_ms, merges));
            prop_assert_eq!(view(&emptied, seen), view(&full, seen));
            let has_value = deadlines.iter().any(|one| one.is_none_or(|ms| ms > swept_ms));
            prop_assert_eq!(emptied.is_deleted(), !has_value);
            for (mut ours, theirs) in [(full.clone(), &emptied), (emptied.clone(), &full)] {
                ours.merge(theirs.clone());
                prop_assert_eq!(&ours, &emptied);
            }
        }
    }
}
