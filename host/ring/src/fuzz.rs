//! The fuzz target `objects`: causal objects and the context tokens that clients send.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "fuzz targets report bugs by panicking"
)]

#[path = "../../../tests/fuzz/seeds.rs"]
mod seeds;

use sha1::{Digest, Sha1};

use crate::{
    Actor, ClientContext, Content, Dot, Hlc, Merged, Object, ObjectRef, VersionRef,
    encode_successor, merge_encoded,
};

const KEY: &[u8] = b"key";
const CHECKSUM_BYTES: usize = 4;

/// Checks one fuzz input in two ways: as a context token without its checksum, and as two encoded
/// objects to merge. In the second case, the first byte gives the length of the first object.
pub fn check(input: &[u8]) {
    check_token(input);
    let Some((&length, rest)) = input.split_first() else {
        return;
    };
    let (first, second) = rest.split_at(rest.len().min(length.into()));
    let objects = [first, second].map(|bytes| ObjectRef::parse(bytes).ok());
    objects.iter().flatten().for_each(check_object);
    if let [Some(first), Some(second)] = &objects {
        assert_eq!(merge(first, second), merge(second, first));
    }
}

fn check_token(body: &[u8]) {
    let checksum = Sha1::new().chain_update(body).chain_update(KEY).finalize();
    let token = [body, &checksum[..CHECKSUM_BYTES]].concat();
    if let Ok(context) = ClientContext::from_token(&token, KEY) {
        let again = ClientContext::from_token(&context.to_token(KEY), KEY);
        assert_eq!(again.unwrap(), context);
    }
}

/// Checks that an `ObjectRef` agrees with the owned `Object`, and that the object survives an
/// encoding round trip.
fn check_object(view: &ObjectRef<'_>) {
    let object = view.to_object();
    assert_eq!(Object::decode(&encode(&object)).unwrap(), object);
    assert_eq!(view.versions_len(), object.versions().len());
    assert_eq!(view.is_deleted(), object.is_deleted());
    assert_eq!(view.dead_since_ms().is_some(), object.live().count() == 0);
    assert!(view.supersedes(view));

    let mut emptied = object.clone();
    emptied.empty_expired(u64::MAX);
    let emptied = encode(&emptied);
    let emptied = ObjectRef::parse(&emptied).unwrap();
    assert_eq!(emptied.digest(), view.digest());
    assert_eq!(emptied.deadlines().count(), 0);

    let (actor, hlc) = (Actor(7), Hlc::next(view.hlc(), 0));
    if let Some(seq) = view.seq(actor).unwrap_or(0).checked_add(1) {
        let version = VersionRef {
            dot: Dot { actor, seq },
            hlc,
            schema: 2,
            value: Some(b"new"),
        };
        let (mut written, mut expected) = (Vec::new(), object.clone());
        encode_successor(Some(view), version, &mut written);
        let value = (version.schema, version.value.map(Vec::from));
        expected
            .put(object.context(), version.dot, hlc, value)
            .unwrap();
        assert_eq!(written, encode(&expected));
    }
}

/// Merges two objects both in encoded form and as owned values, and asserts that the results are
/// equal.
fn merge(ours: &ObjectRef<'_>, theirs: &ObjectRef<'_>) -> Object {
    let mut bytes = Vec::new();
    let merged = match merge_encoded(ours, theirs, &mut bytes) {
        Merged::Ours => ours.to_object(),
        Merged::Theirs => theirs.to_object(),
        Merged::Both => Object::decode(&bytes).unwrap(),
    };
    let mut expected = ours.to_object();
    expected.merge(theirs.to_object());
    assert_eq!(merged, expected);
    merged
}

fn encode(object: &Object) -> Vec<u8> {
    let mut bytes = Vec::new();
    object.encode(&mut bytes);
    bytes
}

/// The fuzzer's seed inputs: the golden tokens, and all pairs of sample objects. The samples are
/// the golden objects plus one object with a deadline.
pub fn seeds() -> Vec<Vec<u8>> {
    const GOLDEN: &str = include_str!("../../../tests/golden/replicas.txt");
    let content = Content {
        schema: 1,
        value: Some(b"value"),
        deadline_ms: Some(1000),
    };
    let (schema, value) = content.encode();
    let version = VersionRef {
        dot: Dot::default(),
        hlc: Hlc(1),
        schema,
        value: value.as_deref(),
    };
    let mut expiring = Vec::new();
    encode_successor(None, version, &mut expiring);
    let mut objects = seeds::golden(GOLDEN, "object-");
    objects.push(expiring);

    let mut all = seeds::golden(GOLDEN, "token");
    for token in &mut all {
        token.truncate(token.len() - CHECKSUM_BYTES);
    }
    for first in &objects {
        let length = [u8::try_from(first.len()).unwrap()];
        all.extend(
            objects
                .iter()
                .map(|second| [&length[..], first, second].concat()),
        );
    }
    all
}

#[test]
fn fuzz_checks_pass_for_seed_inputs_and_corrupted_copies() {
    seeds::exercise(&seeds(), check);
}
