//! Tests of scenarios that have caused bugs in other databases, using one or two replicas.

use super::*;

const A: Actor = Actor(1);
const B: Actor = Actor(2);

fn dot(actor: Actor, seq: u64) -> Dot {
    Dot { actor, seq }
}

fn write(object: &mut Object, seen: &Context, by: (Actor, u64), value: &str) {
    let value = (FIRST_SCHEMA, Some(value.as_bytes().to_vec()));
    let dot = dot(by.0, by.1);
    object.put(seen, dot, Hlc(by.1), value).unwrap();
}

fn delete(object: &mut Object, seen: &Context, by: (Actor, u64)) {
    let dot = dot(by.0, by.1);
    object
        .put(seen, dot, Hlc(by.1), (FIRST_SCHEMA, None))
        .unwrap();
}

fn values(object: &Object) -> Vec<&str> {
    object
        .live()
        .map(|value| std::str::from_utf8(value).unwrap())
        .collect()
}

fn merged(a: &Object, b: &Object) -> Object {
    let mut merged = a.clone();
    merged.merge(b.clone());
    merged
}

#[test]
fn concurrent_writes_with_the_same_causal_context_are_both_kept_as_siblings() {
    let mut object = Object::default();
    write(&mut object, &Context::default(), (A, 1), "milk");
    let seen = object.context().clone();
    write(&mut object, &seen, (A, 2), "milk, eggs");
    write(&mut object, &seen, (A, 3), "milk, flour");
    assert_eq!(values(&object), ["milk, flour", "milk, eggs"]);
}

#[test]
fn client_that_writes_with_its_latest_causal_context_does_not_accumulate_siblings() {
    let mut object = Object::default();
    let mut slow = Context::default();
    for round in 0..50 {
        let seen = object.context().clone();
        write(&mut object, &seen, (A, 2 * round + 1), "quick");
        write(&mut object, &slow, (A, 2 * round + 2), "slow");
        slow = object.context().clone();
        assert_eq!(values(&object), ["slow", "quick"], "round {round}");
    }
    assert_eq!(object.context().len(), 1);
}

#[test]
fn a_write_without_context_on_an_existing_key_makes_a_sibling() {
    let mut object = Object::default();
    write(&mut object, &Context::default(), (A, 1), "x");
    write(&mut object, &Context::default(), (B, 2), "y");
    assert_eq!(values(&object), ["y", "x"]);
    object.keep_latest();
    assert_eq!(values(&object), ["y"]);
    assert!(object.context().covers(dot(A, 1)), "x stays superseded");
}

#[test]
fn deleting_and_recreating_a_key_does_not_resurrect_its_old_value() {
    let mut object = Object::default();
    write(&mut object, &Context::default(), (A, 1), "old");
    let hint = object.clone();
    let seen = object.context().clone();
    delete(&mut object, &seen, (A, 2));
    assert!(object.is_deleted());
    assert!(
        merged(&object, &hint).is_deleted(),
        "a late hint changes nothing"
    );
    let seen = object.context().clone();
    write(&mut object, &seen, (A, 3), "new");
    assert_eq!(values(&merged(&hint, &object)), ["new"]);
}

#[test]
fn a_deletion_concurrent_with_a_write_does_not_hide_the_value() {
    let mut object = Object::default();
    write(&mut object, &Context::default(), (A, 1), "v");
    let seen = object.context().clone();
    let mut elsewhere = object.clone();
    write(&mut object, &seen, (A, 2), "w");
    delete(&mut elsewhere, &seen, (B, 3));
    let both = merged(&object, &elsewhere);
    assert_eq!(both.versions().len(), 2);
    assert_eq!(values(&both), ["w"]);
    assert!(!both.is_deleted());
    let mut last_write = both;
    last_write.keep_latest();
    assert!(last_write.is_deleted(), "the deletion was later");
}

#[test]
fn last_write_wins_merge_never_loses_all_values_of_a_key_that_was_not_deleted() {
    let alone = |by: (Actor, u64), seen: &Context, stamp: u64, value: &str| {
        let mut object = Object::default();
        let value = (FIRST_SCHEMA, Some(value.as_bytes().to_vec()));
        object
            .put(seen, dot(by.0, by.1), Hlc(stamp), value)
            .unwrap();
        object
    };
    let latest = |a: &Object, b: &Object| {
        let mut merged = a.clone();
        merged.merge_latest(b.clone());
        merged
    };
    let first = alone((A, 1), &Context::default(), 100, "first");
    let apart = alone((B, 1), &Context::default(), 80, "apart");
    // A third actor overwrites `first`, but with an earlier timestamp because its clock is behind.
    let next = alone((Actor(3), 1), first.context(), 70, "next");
    let here = latest(&latest(&first, &apart), &next);
    let there = latest(&apart, &next);
    assert_eq!(
        (values(&here), values(&there)),
        (vec!["next"], vec!["apart"])
    );
    assert_eq!(values(&latest(&here, &there)), ["apart"]);
    assert_eq!(latest(&here, &there), latest(&there, &here));
}

#[test]
fn write_by_a_vnode_that_lost_its_data_survives_a_merge_only_with_a_new_actor_id() {
    let mut here = Object::default();
    write(&mut here, &Context::default(), (A, 1), "one");
    let seen = here.context().clone();
    write(&mut here, &seen, (A, 2), "two");
    let replica = here;
    // The vnode loses its store. If it restarted its counter under actor A, it would reuse a dot
    // that the other replica has already superseded.
    let mut amnesiac = Object::default();
    write(&mut amnesiac, &Context::default(), (A, 1), "three");
    assert_eq!(
        values(&merged(&replica, &amnesiac)),
        ["two"],
        "a reused dot loses the write"
    );
    let mut reborn = Object::default();
    write(&mut reborn, &Context::default(), (B, 1), "three");
    assert_eq!(
        merged(&replica, &reborn).versions().len(),
        2,
        "a new actor's write must survive the merge"
    );
}

#[test]
fn tombstone_gc_on_one_replica_does_not_lose_later_writes() {
    let mut here = Object::default();
    write(&mut here, &Context::default(), (A, 7), "v");
    let seen = here.context().clone();
    delete(&mut here, &seen, (A, 8));
    let not_collected = here;
    // Sequence numbers are counted across the whole vnode, so a write after tombstone GC gets a dot
    // that the old tombstone does not cover.
    let mut fresh = Object::default();
    write(&mut fresh, &Context::default(), (A, 9), "again");
    for both in [
        merged(&not_collected, &fresh),
        merged(&fresh, &not_collected),
    ] {
        assert_eq!(values(&both), ["again"]);
    }
}

#[test]
fn replicas_converge_on_two_writes_with_the_same_dot() {
    let mut one = Object::default();
    let mut two = Object::default();
    write(&mut one, &Context::default(), (A, 1), "one");
    write(&mut two, &Context::default(), (A, 1), "two");
    assert_eq!(merged(&one, &two), merged(&two, &one));
    assert_eq!(values(&merged(&one, &two)), ["two"]);
}

#[test]
fn sibling_limit_applies_to_writes_but_not_to_merges() {
    let (mut object, mut elsewhere) = (Object::default(), Object::default());
    for seq in 1..=100 {
        write(&mut object, &Context::default(), (A, seq), "v");
        write(&mut elsewhere, &Context::default(), (B, seq), "v");
    }
    let full = object.clone();
    let refused = object.put(
        &Context::default(),
        dot(A, 101),
        Hlc(1),
        (FIRST_SCHEMA, None),
    );
    assert!(matches!(
        refused,
        Err(ObjectError::TooManyVersions { count: 101 })
    ));
    assert_eq!(object, full, "a rejected write changes nothing");

    object.merge(elsewhere);
    assert_eq!(object.versions().len(), 200);
    let mut bytes = Vec::new();
    object.encode(&mut bytes);
    assert_eq!(
        Object::decode(&bytes).unwrap(),
        object,
        "a merged object must decode even above the sibling limit"
    );
    let seen = object.context().clone();
    write(&mut object, &seen, (A, 101), "the way out");
    assert_eq!(values(&object), ["the way out"]);
}

#[test]
fn a_client_cannot_grow_a_causal_context_without_bound() {
    let crowd = |actors: std::ops::Range<u64>| -> Context {
        actors.map(|actor| dot(Actor(actor), 1)).collect()
    };
    let mut object = Object::default();
    write(&mut object, &crowd(0..1024), (A, 2), "v");
    let full = object.clone();
    let refused = object.put(&crowd(2000..2001), dot(A, 3), Hlc(1), (FIRST_SCHEMA, None));
    assert!(matches!(
        refused,
        Err(ObjectError::TooManyActors { count: 1025 })
    ));
    assert_eq!(object, full, "a rejected write changes nothing");
    // Even if the context has the maximum number of actors, a vnode with a new actor must be able
    // to write, and a client must be able to overwrite what it has read.
    let token = ClientContext::from(object.context().clone()).to_token(b"k");
    let seen = ClientContext::from_token(&token, b"k").unwrap().context;
    write(&mut object, &seen, (Actor(3000), 1), "w");
    let seen = object.context().clone();
    write(&mut object, &seen, (Actor(3000), 2), "x");
    assert_eq!(values(&object), ["x"]);
}

#[test]
fn applying_the_same_write_twice_leaves_the_object_unchanged() {
    let mut object = Object::default();
    write(&mut object, &Context::default(), (A, 1), "v");
    let once = object.clone();
    write(&mut object, &Context::default(), (A, 1), "v");
    assert_eq!(object, once);
}
