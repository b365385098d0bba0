//! Checks the invariant on which strong replication rests: copies of a range that are at the same
//! log position have the same rows. Clients notice a violation only if the wrong copy later leads.

use std::collections::{BTreeMap, BTreeSet};

use vnode_ring::strong::{Position, decode};
use vnode_ring::{ObjectRef, PartitionId, RingSize};

use crate::disk::{self, Rows};

/// Compares all copies in a ring of this size.
pub(crate) fn assert_equal(size: RingSize, disks: &BTreeMap<&'static str, disk::Shared>) {
    let disks = Vec::from_iter(
        disks
            .iter()
            .map(|(node, disk)| (node, disk.lock().unwrap())),
    );
    let mut seen = BTreeMap::new();
    for (node, disk) in &disks {
        for (place, rows) in &disk.places {
            let range = PartitionId::from_id(place.1);
            if !size.contains(range) {
                continue;
            }
            let hashes = size.hash_range(range);
            let Some(position) = position(rows, size, range) else {
                continue;
            };
            let Some((other, theirs)) = seen.insert((place, position), (node, rows)) else {
                continue;
            };
            if !digests(rows, hashes).eq(digests(theirs, hashes)) {
                let [ours, theirs] =
                    [rows, theirs].map(|one| BTreeSet::from_iter(digests(one, hashes)));
                panic!(
                    "the copies of {place:?} differ at {position:?}\n\
                     only {node}: {:?}\nonly {other}: {:?}",
                    keys(&ours - &theirs),
                    keys(&theirs - &ours),
                );
            }
        }
    }
}

/// The cluster and log position of a copy, if it has one.
fn position(rows: &Rows, size: RingSize, range: PartitionId) -> Option<(u64, Position)> {
    let row = vnode_replica::salvage::position_row(size, range);
    let object = rows.rows.get(&(row.hash, row.key.to_vec()))?;
    let value = ObjectRef::parse(object).unwrap().single()?.value?;
    let (cluster, position) = decode::<(u64, Option<Position>)>(value).unwrap();
    Some((cluster, position?))
}

/// The key and digest of each row. Values may differ, since each copy migrates its own.
fn digests(rows: &Rows, (first, last): (u64, u64)) -> impl Iterator<Item = (&[u8], u64)> {
    let rows = rows.rows.range((first, Vec::new())..);
    rows.take_while(move |((hash, _), _)| *hash <= last)
        .map(|((_, key), object)| (key.as_slice(), ObjectRef::parse(object).unwrap().digest()))
}

fn keys(rows: BTreeSet<(&[u8], u64)>) -> Vec<String> {
    Vec::from_iter(rows.iter().map(|(key, _)| key.escape_ascii().to_string()))
}
