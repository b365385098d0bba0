//! Tests of tag digests, which summarize the writes to all rows of one hash tag.

use proptest::prelude::*;
use vnode_protocol::descriptor::MergePolicy::Siblings;
use vnode_ring::FIRST_SCHEMA;
use vnode_store::RowKey;

use super::{foreign, merge, replica, row, write};
use crate::Replica;

fn in_tag(key: &[u8]) -> RowKey<'_> {
    RowKey {
        hash: row(1).hash,
        key,
    }
}

fn digest(replica: &mut Replica) -> u64 {
    replica.tag_digest(row(1).hash, replica.actor()).unwrap()
}

#[test]
fn digest_of_rows_with_one_hash_tag_changes_only_for_writes_from_other_replicas() {
    let (mut replica, theirs) = (replica(), foreign(7, 1, FIRST_SCHEMA, Some("theirs")));
    write(&mut replica, in_tag(b"a"), Some("own"));
    merge(&mut replica, row(2), &theirs, Siblings);
    assert_eq!(digest(&mut replica), 0);

    merge(&mut replica, in_tag(b"b"), &theirs, Siblings);
    let with_theirs = digest(&mut replica);
    assert_ne!(with_theirs, 0);
    for value in [Some("own"), None] {
        write(&mut replica, in_tag(b"b"), value);
        assert_eq!(digest(&mut replica), with_theirs);
    }
    let deleted = foreign(7, 2, FIRST_SCHEMA, None);
    merge(&mut replica, in_tag(b"b"), &deleted, Siblings);
    assert_ne!(digest(&mut replica), with_theirs);
}

proptest! {
    #[test]
    fn cached_digest_of_the_rows_with_one_hash_tag_stays_correct_after_every_change(
        steps in prop::collection::vec((0..40_u8, 0..4_u64, 1..9_u64), 60..120),
    ) {
        let mut replica = replica();
        for (key, actor, seq) in steps {
            let key = [key];
            let row = in_tag(&key);
            match actor {
                0 => write(&mut replica, row, (seq > 2).then_some("own")),
                1 => {
                    let digest = replica.digest(row).unwrap();
                    replica.reap(row, digest).unwrap();
                    replica.commit().unwrap();
                }
                _ => {
                    let theirs = foreign(actor, seq, FIRST_SCHEMA, Some("theirs"));
                    merge(&mut replica, row, &theirs, Siblings);
                }
            }
            digest(&mut replica);
        }
        let cached = digest(&mut replica);
        replica.parts().1.tags.clear();
        prop_assert_eq!(digest(&mut replica), cached);
    }
}

#[test]
fn the_rows_of_a_tag_are_read_only_if_all_of_them_fit() {
    let (mut replica, first) = (replica(), row(1));
    let value = "x".repeat(1000);
    write(&mut replica, row(2), Some("another tag"));
    for (count, key) in [(1, b"a"), (2, b"b")] {
        write(&mut replica, RowKey { key, ..first }, Some(&value));
        let mut read = |max_bytes| Some(replica.tag_rows(first.hash, max_bytes).unwrap()?.len());
        assert_eq!([read(count * 900), read(count * 1100)], [None, Some(count)]);
    }
}
