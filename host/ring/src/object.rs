//! Causal objects: a key's values, with the history needed to merge any two copies.
//!
//! Defines writes and merges (dotted version vectors with one context for all siblings) and the
//! encoding on disk and on the wire. The vnode, not this module, assigns dots, reads clocks and
//! runs tombstone GC. See `object/encoded.rs` for working on encoded objects without building an
//! [`Object`], `object/merging.rs` for merging them, and `object/context.rs` for dots and client
//! tokens.

mod clock;
mod codec;
mod context;
mod encoded;
mod expiry;
mod merging;

use std::borrow::Cow;
use std::cmp::Ordering;

pub use self::clock::Hlc;
pub use self::context::{Actor, CONTEXT_ACTORS_MAX, ClientContext, Context, Dot};
pub use self::encoded::{ObjectRef, VersionRef, encode_successor};
pub use self::expiry::{Content, Life};
pub use self::merging::{Merged, merge_encoded};

/// The maximum number of siblings that an object may have after a client's write.
pub const VERSIONS_MAX: usize = 100;

/// The default schema, for values that do not record one.
pub const FIRST_SCHEMA: u32 = 1;

/// Why an object or token could not be decoded, or a write would exceed an object's limits.
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    /// The input is truncated or holds an invalid integer, length or option.
    #[error(
        "cannot read the {what}: its bytes are damaged or truncated; fetch it from another replica"
    )]
    Malformed {
        /// The kind of item being decoded.
        what: &'static str,
        /// The decoder's error.
        #[source]
        source: bincode::error::DecodeError,
    },
    /// The input starts with a format version that this build does not support.
    #[error(
        "cannot read the {what}: it has format {found}, but this build reads format {expected}; \
         use a build that supports format {found}"
    )]
    UnknownFormat {
        /// The kind of item being decoded.
        what: &'static str,
        /// The format number in the input.
        found: u8,
        /// The format number that this build writes.
        expected: u8,
    },
    /// The input has bytes after the end of the item.
    #[error("cannot read the {what}: it has {count} trailing bytes; fetch it from another replica")]
    TrailingBytes {
        /// The kind of item being decoded.
        what: &'static str,
        /// The number of extra bytes.
        count: usize,
    },
    /// Context entries are not in strictly ascending order of actors.
    #[error(
        "the causal context's entry for actor {:016x} is out of order; fetch the object from \
         another replica",
        actor.0
    )]
    ContextOrder {
        /// The actor that is out of order.
        actor: Actor,
    },
    /// Versions are not in strictly ascending order of dots.
    #[error("the object's version {dot} is out of order; fetch the object from another replica")]
    VersionOrder {
        /// The dot that is out of order.
        dot: Dot,
    },
    /// A version's dot is not covered by the object's own context.
    #[error(
        "version {dot} is not covered by its object's causal context; fetch the object from \
         another replica"
    )]
    UncoveredVersion {
        /// The dot of the version that is missing from the object's causal context.
        dot: Dot,
    },
    /// A client's context token fails its checksum: it is damaged, or belongs to another key.
    #[error(
        "the context is damaged or belongs to another key; read the key again to get a new context"
    )]
    TokenChecksum,
    /// A causal context contains too many actors.
    #[error(
        "the context has {count} actors, but at most {CONTEXT_ACTORS_MAX} are allowed; read the \
         key again to get a new context"
    )]
    TooManyActors {
        /// The number of actors.
        count: usize,
    },
    /// An object has too many siblings.
    #[error(
        "object has {count} siblings, but at most {VERSIONS_MAX} are allowed; to resolve them, \
         read the key and write one value back with the returned context"
    )]
    TooManyVersions {
        /// The number of siblings.
        count: usize,
    },
}

/// One value or deletion, with the dot of the write that created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The write's unique id.
    pub dot: Dot,
    /// The write's timestamp, used only to order siblings.
    pub hlc: Hlc,
    /// The guest's version number for the format of the value; [`FIRST_SCHEMA`] for a tombstone.
    pub schema: u32,
    /// The value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

impl Version {
    /// Returns a borrowed view of this version.
    #[must_use]
    pub fn as_ref(&self) -> VersionRef<'_> {
        VersionRef {
            dot: self.dot,
            hlc: self.hlc,
            schema: self.schema,
            value: self.value.as_deref(),
        }
    }

    fn has_value(&self) -> bool {
        self.as_ref().content().value.is_some()
    }

    /// The sort key of siblings: the timestamp, with ties broken by the dot.
    fn age(&self) -> (Hlc, Dot) {
        (self.hlc, self.dot)
    }

    /// Picks one of two versions with the same dot.
    ///
    /// This happens when replicas store one write in different schemas (the later schema wins), or
    /// when an actor reused a sequence number. Any deterministic rule lets the replicas converge.
    fn resolve_same_dot(self, other: Version) -> Version {
        debug_assert_eq!(self.dot, other.dot);
        if other.as_ref().strength() > self.as_ref().strength() {
            other
        } else {
            self
        }
    }
}

/// A key's state: its causal context, and the versions that no later write has superseded.
///
/// The context covers every version's dot. A covered dot without a version was superseded, which is
/// how a merge distinguishes "overwritten" from "not yet received". The default object is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Object {
    context: Context,
    /// The versions, in strictly ascending dot order, so that equal objects have equal encodings.
    versions: Vec<Version>,
}

impl Object {
    /// The causal context, which a reader passes back with its next write.
    #[must_use]
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// All versions, tombstones included, ascending by dot.
    #[must_use]
    pub fn versions(&self) -> &[Version] {
        &self.versions
    }

    /// Applies one write. `value` is the new value in `schema`, or `None` for a deletion. `seen` is
    /// the causal context that the writer had read.
    ///
    /// Versions covered by `seen` are superseded; the others stay as siblings. Repeating the same
    /// write changes nothing.
    ///
    /// `dot` must be new: neither this object's context nor `seen` may cover it. Otherwise other
    /// replicas would treat the write as already superseded. A vnode that has lost its counter
    /// therefore needs a new [`Actor`].
    ///
    /// # Errors
    /// Fails, leaving the object unchanged, if more than [`VERSIONS_MAX`] siblings would remain, or
    /// if `seen` would grow the context beyond [`CONTEXT_ACTORS_MAX`] actors. These limits apply
    /// only to writes; a merge between replicas must never fail.
    pub fn put(
        &mut self,
        seen: &Context,
        dot: Dot,
        hlc: Hlc,
        (schema, value): (u32, Option<Vec<u8>>),
    ) -> Result<(), ObjectError> {
        let stays = |version: &Version| version.dot != dot && !seen.covers(version.dot);
        let count = self.versions.iter().filter(|v| stays(v)).count() + 1;
        if count > VERSIONS_MAX {
            return Err(ObjectError::TooManyVersions { count });
        }
        let mut context = self.context.clone();
        context.join(seen);
        let actors = context.len();
        if actors > CONTEXT_ACTORS_MAX && actors > self.context.len() {
            return Err(ObjectError::TooManyActors { count: actors });
        }
        context.insert(dot);
        self.context = context;
        self.versions.retain(stays);
        let at = self.versions.partition_point(|version| version.dot < dot);
        let version = Version {
            dot,
            hlc,
            schema: value.as_ref().map_or(FIRST_SCHEMA, |_| schema),
            value,
        };
        self.versions.insert(at, version);
        Ok(())
    }

    /// Removes the version with this dot, if present. The causal context still covers the dot, so a
    /// later merge cannot bring the version back.
    pub fn supersede(&mut self, dot: Dot) {
        self.versions.retain(|version| version.dot != dot);
    }

    /// Merges another copy of the same key's object into this one.
    ///
    /// Keeps the versions both have, and those of either side that the other has not seen.
    /// Commutative, associative and idempotent, so copies may be merged in any order and any number
    /// of times (handoff, hints, read repair, retries).
    pub fn merge(&mut self, other: Object) {
        let mut kept = Vec::with_capacity(self.versions.len().max(other.versions.len()));
        let mut ours = std::mem::take(&mut self.versions).into_iter().peekable();
        let mut theirs = other.versions.into_iter().peekable();
        loop {
            let order = match (ours.peek(), theirs.peek()) {
                (Some(our), Some(their)) => our.dot.cmp(&their.dot),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => break,
            };
            match order {
                Ordering::Less => kept.extend(ours.next().filter(|v| !other.context.covers(v.dot))),
                Ordering::Greater => {
                    kept.extend(theirs.next().filter(|v| !self.context.covers(v.dot)));
                }
                Ordering::Equal => {
                    let both = ours.next().zip(theirs.next());
                    kept.extend(both.map(|(our, their)| our.resolve_same_dot(their)));
                }
            }
        }
        self.versions = kept;
        self.context.join(&other.context);
    }

    /// The values that are not tombstones, latest first. An expired value is included until its
    /// bytes have been freed.
    pub fn live(&self) -> impl Iterator<Item = &[u8]> {
        let live = self.live_versions();
        live.filter_map(|version| version.as_ref().content().value)
    }

    /// The versions that have a value, latest first.
    pub fn live_versions(&self) -> impl Iterator<Item = &Version> {
        let mut live: Vec<&Version> = self.versions.iter().filter(|v| v.has_value()).collect();
        live.sort_unstable_by_key(|version| std::cmp::Reverse(version.age()));
        live.into_iter()
    }

    /// Whether no live value is left (or there never was one).
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        !self.versions.iter().any(Version::has_value)
    }

    /// Drops all siblings except the latest, whether that is a value or a tombstone.
    ///
    /// This is the last-write policy. It loses concurrent writes on purpose; the context still
    /// covers them, so they do not come back from other replicas.
    pub fn keep_latest(&mut self) {
        if let Some(latest) = self.versions.iter().map(Version::age).max() {
            self.versions.retain(|version| version.age() == latest);
        }
    }

    /// Merges another copy under the last-write policy, keeping only the latest version of the
    /// result.
    ///
    /// If each copy has dropped the version that the other copy kept, a plain merge leaves no
    /// version, although the key was never deleted. In that case the latest version in the two
    /// copies is kept.
    pub fn merge_latest(&mut self, other: Object) {
        let versions = self.versions.iter().chain(&other.versions);
        let latest = versions.max_by_key(|version| version.age()).cloned();
        self.merge(other);
        if self.versions.is_empty() {
            self.versions.extend(latest);
        }
        self.keep_latest();
    }

    /// Migrates the object's values: `map` converts each schema and value to a new schema and
    /// value.
    #[must_use]
    pub fn map_values(mut self, mut map: impl FnMut(u32, Vec<u8>) -> (u32, Vec<u8>)) -> Object {
        for version in &mut self.versions {
            let content = version.as_ref().content();
            if let Some(value) = content.value {
                let (schema, value) = map(content.schema, value.to_vec());
                let mapped = Content {
                    schema,
                    value: Some(&value),
                    deadline_ms: content.deadline_ms,
                };
                let (schema, value) = mapped.encode();
                (version.schema, version.value) = (schema, value.map(Cow::into_owned));
            }
        }
        self
    }

    /// Appends the object's bytes to `out`. Equal objects give equal bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        encoded::encode(self, out);
    }

    /// Decodes bytes written by [`Object::encode`] or [`encode_successor`].
    ///
    /// # Errors
    /// Fails if the bytes are damaged, have another format, or violate an object's invariants.
    /// Decoding never allocates more than the size of `bytes`.
    pub fn decode(bytes: &[u8]) -> Result<Object, ObjectError> {
        ObjectRef::parse(bytes).map(|object| object.to_object())
    }
}

#[cfg(test)]
mod tests;
