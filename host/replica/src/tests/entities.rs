//! What a listing costs. A request makes a bounded number of scans, so these tests count requests.

use vnode_ring::strong::decode;
use vnode_store::RowKey;

use super::{NOW_MS, range, replica, ring, write};
use crate::Replica;
use crate::entities::{EntityPage, EntityRequest, Filter, Position};
use crate::tables::start_of_records;

/// The number of entities that start with `rare`, and of the requests that have found them.
fn list(replica: &mut Replica) -> (usize, usize) {
    let (hash, last) = ring().hash_range(range());
    let filter = Filter {
        prefixes: vec![b"rare".to_vec()],
        ..Filter::default()
    };
    let (mut from, mut found, mut requests) = (
        Position {
            hash,
            key: Vec::new(),
        },
        0,
        0,
    );
    while from.hash <= last {
        let request = EntityRequest::List(filter.clone(), from.key, 100);
        let answer = replica
            .entities()
            .serve((range(), from.hash), request, NOW_MS);
        let page: EntityPage = decode(&answer.unwrap()).unwrap();
        (from, found, requests) = (page.next.unwrap(), found + page.keys.len(), requests + 1);
    }
    (found, requests)
}

fn put(replica: &mut Replica, nth: u64, entity: &str, record: u16) {
    let hash = ring().hash_range(range()).0 + nth;
    let mut key = start_of_records(hash, entity.as_bytes(), "t");
    key.extend(format!("\x02{record}\0").bytes());
    write(replica, RowKey { hash, key: &key }, Some("{}"));
}

#[test]
fn a_listing_skips_large_tables_at_once_and_other_types_from_the_second_time() {
    let replica = &mut replica();
    (0..10_000).for_each(|record| put(replica, 5000, "rare", record));
    put(replica, 20_000, "rare too", 0);
    assert_eq!(list(replica), (2, 1));

    (0..10_000).for_each(|nth| put(replica, nth, "common", 0));
    assert!(matches!(list(replica), (2, 3..)));
    assert_eq!(list(replica), (2, 1));

    (0..10_000).for_each(|nth| put(replica, nth, "common", 1));
    for nth in [0, 4999, 7000] {
        put(replica, nth, "rare and new", 0);
    }
    assert_eq!(list(replica), (5, 1));
}
