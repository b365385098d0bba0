//! Compares and merges two encoded copies of an object.
//!
//! Implements [`Object::merge`](super::Object::merge) on bytes, and the digest by which replicas
//! compare objects. Only the output is allocated.

use std::cmp::Ordering;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::encoded::{Entries, FORMAT, Seen};
use super::{Dot, ObjectRef, VersionRef, codec};

/// The outcome of [`merge_encoded`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merged {
    /// The merge result equals our copy: their copy adds nothing, or the two copies are equal.
    Ours,
    /// The merge result equals their copy: our copy adds nothing.
    Theirs,
    /// Each copy has changes that the other copy lacks. The merged object was written to the output
    /// buffer.
    Both,
}

/// Merges two encoded copies of a key's object without decoding them into `Object`s.
///
/// The result equals [`Object::merge`](super::Object::merge) followed by
/// [`Object::encode`](super::Object::encode). It is appended to `out` only for [`Merged::Both`];
/// otherwise it equals one of the inputs.
pub fn merge_encoded(ours: &ObjectRef<'_>, theirs: &ObjectRef<'_>, out: &mut Vec<u8>) -> Merged {
    if ours.has_bytes_of(theirs) || ours.supersedes(theirs) {
        return Merged::Ours;
    }
    if theirs.supersedes(ours) {
        return Merged::Theirs;
    }
    out.reserve(ours.len() + theirs.len());
    codec::put_format(out, FORMAT);
    codec::put_count(out, joined(ours.context, theirs.context).count());
    for entry in joined(ours.context, theirs.context) {
        codec::put_dot(out, entry);
    }
    codec::put_count(out, kept(ours, theirs).count());
    for version in kept(ours, theirs) {
        codec::put_version(out, version);
    }
    Merged::Both
}

impl ObjectRef<'_> {
    /// Whether merging `other` into this object would change nothing.
    ///
    /// A replica uses this to keep or replace stored bytes without decoding them, and a read uses
    /// it to detect stale replicas.
    #[must_use]
    pub fn supersedes(&self, other: &ObjectRef<'_>) -> bool {
        let mut ours = Seen::new(self.context);
        if !other.context.into_iter().all(|entry| ours.covers(entry)) {
            return false;
        }
        // This object's causal context covers all versions of `other`. A merge would still change
        // this object if `other` has superseded one of this object's versions.
        let mut seen_there = Seen::new(other.context);
        let mut theirs = other.versions.peekable();
        self.versions.into_iter().all(|our| {
            while theirs.next_if(|version| version.dot < our.dot).is_some() {}
            match theirs.next_if(|version| version.dot == our.dot) {
                Some(their) => their.strength() <= our.strength(),
                None => !seen_there.covers(our.dot),
            }
        })
    }

    /// A hash by which replicas compare objects.
    ///
    /// Objects with the same context and the same dots and timestamps have equal digests; others
    /// collide with probability 2^-64. Values are excluded because a dot identifies its write, so
    /// replicas that store one write in different schemas have the same digest. Nodes exchange
    /// digests, so the function is frozen and platform-independent.
    #[must_use]
    pub fn digest(&self) -> u64 {
        // Hash each context entry and each version with XXH3, seeded with the previous hash. XXH3
        // includes the input length, so an entry cannot be confused with a version.
        let of_context = self.context.fold(0, |before, entry| {
            let words = [entry.actor.0, entry.seq].map(u64::to_le_bytes);
            xxh3_64_with_seed(words.as_flattened(), before)
        });
        self.versions
            .fold(of_context, |before, VersionRef { dot, hlc, .. }| {
                let words = [dot.actor.0, dot.seq, hlc.0].map(u64::to_le_bytes);
                xxh3_64_with_seed(words.as_flattened(), before)
            })
    }

    fn has_bytes_of(&self, other: &ObjectRef<'_>) -> bool {
        self.context.bytes == other.context.bytes && self.versions.bytes == other.versions.bytes
    }

    /// The encoded size of the context entries and versions, in bytes.
    fn len(&self) -> usize {
        self.context.bytes.len() + self.versions.bytes.len()
    }
}

/// The pointwise maximum of two contexts, ascending by actor.
fn joined<'a>(ours: Entries<'a>, theirs: Entries<'a>) -> impl Iterator<Item = Dot> + use<'a> {
    let (mut ours, mut theirs) = (ours.peekable(), theirs.peekable());
    std::iter::from_fn(move || {
        let order = order(ours.peek(), theirs.peek(), |entry| entry.actor)?;
        let our = ours.next_if(|_| order.is_le());
        let their = theirs.next_if(|_| order.is_ge());
        our.max(their)
    })
}

/// The versions that survive a merge, ascending by dot: those in both copies, and those in one copy
/// that the other copy has not seen.
fn kept<'a>(
    ours: &ObjectRef<'a>,
    theirs: &ObjectRef<'a>,
) -> impl Iterator<Item = VersionRef<'a>> + use<'a> {
    let (mut seen_here, mut seen_there) = (Seen::new(ours.context), Seen::new(theirs.context));
    let (mut ours, mut theirs) = (ours.versions.peekable(), theirs.versions.peekable());
    std::iter::from_fn(move || {
        loop {
            let order = order(ours.peek(), theirs.peek(), |version| version.dot)?;
            let our = ours.next_if(|_| order.is_le());
            let their = theirs.next_if(|_| order.is_ge());
            let kept = match order {
                Ordering::Less => our.filter(|version| !seen_there.covers(version.dot)),
                Ordering::Greater => their.filter(|version| !seen_here.covers(version.dot)),
                Ordering::Equal => our
                    .into_iter()
                    .chain(their)
                    .max_by_key(VersionRef::strength),
            };
            if kept.is_some() {
                return kept;
            }
        }
    })
}

/// Compares the next items of two ascending lists; `None` when both are exhausted.
fn order<T, K: Ord>(our: Option<&T>, their: Option<&T>, key: impl Fn(&T) -> K) -> Option<Ordering> {
    match (our, their) {
        (Some(our), Some(their)) => Some(key(our).cmp(&key(their))),
        (Some(_), None) => Some(Ordering::Less),
        (None, Some(_)) => Some(Ordering::Greater),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Actor, Context, FIRST_SCHEMA, Hlc, Object};
    use super::*;

    fn object(seen: &[(u64, u64)], versions: &[(u64, u64, Option<&str>)]) -> Vec<u8> {
        let dot = |(actor, seq)| Dot {
            actor: Actor(actor),
            seq,
        };
        let mut object = Object::default();
        let seen: Context = seen.iter().copied().map(dot).collect();
        for &(actor, seq, value) in versions {
            let value = value.map(|value| value.as_bytes().to_vec());
            object
                .put(&seen, dot((actor, seq)), Hlc(seq), (FIRST_SCHEMA, value))
                .unwrap();
        }
        let mut bytes = Vec::new();
        object.encode(&mut bytes);
        bytes
    }

    fn merge(ours: &[u8], theirs: &[u8]) -> (Merged, Vec<u8>) {
        let mut out = Vec::new();
        let ours = ObjectRef::parse(ours).unwrap();
        let theirs = ObjectRef::parse(theirs).unwrap();
        let merged = merge_encoded(&ours, &theirs, &mut out);
        // The merge may allocate only if the result combines both objects.
        assert_eq!(out.capacity() > 0, merged == Merged::Both);
        (merged, out)
    }

    #[test]
    fn merging_an_object_with_a_newer_version_of_itself_yields_the_newer_version() {
        let old = object(&[(1, 4), (2, 2)], &[(1, 5, Some("old"))]);
        let new = object(&[(1, 5), (2, 2)], &[(2, 3, Some("new"))]);
        assert_eq!(merge(&old, &new), (Merged::Theirs, Vec::new()));
        assert_eq!(merge(&new, &old), (Merged::Ours, Vec::new()));
        assert_eq!(merge(&new, &new), (Merged::Ours, Vec::new()));
    }

    #[test]
    fn merging_concurrent_writes_produces_siblings() {
        let ours = object(&[(1, 4)], &[(1, 5, Some("one"))]);
        let theirs = object(&[(1, 4)], &[(2, 3, None)]);
        let both = object(&[(1, 4)], &[(1, 5, Some("one")), (2, 3, None)]);
        assert_eq!(merge(&ours, &theirs), (Merged::Both, both.clone()));
        assert_eq!(merge(&theirs, &ours), (Merged::Both, both));
    }

    #[test]
    fn copies_of_one_write_in_two_schemas_have_equal_digests() {
        let write = |schema| {
            let version = VersionRef {
                dot: Dot {
                    actor: Actor(1),
                    seq: 1,
                },
                hlc: Hlc(1),
                schema,
                // Give the newer schema the value that sorts lower, to check that the merge picks
                // the winner by schema and not by value.
                value: Some(if schema == 1 { b"one" } else { b"int" }),
            };
            let mut bytes = Vec::new();
            super::super::encode_successor(None, version, &mut bytes);
            bytes
        };
        let (first, second) = (write(1), write(2));
        let digest = |bytes: &[u8]| ObjectRef::parse(bytes).unwrap().digest();
        assert_eq!(digest(&first), digest(&second));
        assert_eq!(merge(&first, &second), (Merged::Theirs, Vec::new()));
        assert_eq!(merge(&second, &first), (Merged::Ours, Vec::new()));
        let mut owned = Object::decode(&second).unwrap();
        owned.merge(Object::decode(&first).unwrap());
        assert_eq!(owned, Object::decode(&second).unwrap());
    }

    #[test]
    fn object_digests_match_fixed_test_vectors() {
        // Digests must not change, because nodes that run different builds compare them. The
        // expected values were computed independently.
        let table = [
            (object(&[], &[]), 0),
            (
                object(&[(1, 4)], &[(1, 5, Some("one"))]),
                0x404a_0332_19e2_62c5,
            ),
            (
                object(&[(1, 4)], &[(1, 5, None), (2, 3, Some("two"))]),
                0xa56a_da2e_ffff_3f2c,
            ),
        ];
        for (bytes, digest) in table {
            let object = ObjectRef::parse(&bytes).unwrap();
            assert_eq!(object.digest(), digest, "{:016x}", object.digest());
        }
    }
}
