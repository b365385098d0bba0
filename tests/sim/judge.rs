//! Runs the checkers on the nodes' disks and on the clients' final reads.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use tests::checkers::{
    AckedSet, Convergence, Counter, Expected, History, Ledger, Lineage, NodeState, Replica,
    Verdict, require,
};
use tests::workload::commands::End;
use vnode_ring::{ClusterMap, ObjectRef, PartitionId, RingSize};

use crate::disk::Disk;
use crate::node::{COPIES, DesiredState, SERVICES};

const NO_ROWS: &str = "0 rows";

/// Every running node, with its map and its disk.
pub(crate) type NodeSnapshots<'a> = BTreeMap<&'static str, (&'a ClusterMap, &'a Disk)>;

/// Checks that the nodes' data has converged for the desired members and ring size.
pub(crate) fn converged(desired: &DesiredState, nodes: &NodeSnapshots<'_>) -> Convergence {
    let states: Vec<NodeState> = nodes
        .iter()
        .map(|(node, (map, disk))| state(node, map, disk))
        .collect();
    let expected = Expected {
        nodes: desired.members.len(),
        ranges: u32::from(desired.ring) * SERVICES.len() as u32,
        copies: COPIES.into(),
    };
    Convergence::check(expected, &states)
}

fn state(node: &str, map: &ClusterMap, disk: &Disk) -> NodeState {
    let size = map.ring().size();
    let owns = |partition| size.contains(partition) && map.ring().owner(partition).as_str() == node;
    let mut replicas = Vec::new();
    for (nth, service) in (0..).zip(SERVICES) {
        for range in size.partitions() {
            let holders = (0..COPIES).map(|behind| size.after(range, behind));
            let mut first: Option<String> = None;
            for partition in holders.filter(|partition| owns(*partition)) {
                let own = digest(disk, service, partition, (size, range));
                // A node that owns several replicas of a range stores the rows only in the first of
                // them. Its other replicas must be empty.
                let digest = match &first {
                    None => first.insert(own).clone(),
                    Some(first) if own == NO_ROWS => first.clone(),
                    Some(_) => format!("{own} in an alias"),
                };
                replicas.push(Replica {
                    range: nth * u32::from(size.get()) + u32::from(range.number()),
                    partition: partition.id().into(),
                    digest,
                });
            }
        }
    }
    let foreign = disk
        .places
        .iter()
        .filter(|(place, _)| !owns(PartitionId::from_id(place.1)));
    let bytes = foreign.flat_map(|(_, rows)| rows.rows.values().map(|object| object.len() as u64));
    NodeState {
        node: node.to_owned(),
        ring: map.epoch().to_string(),
        fallback_bytes: bytes.sum(),
        replicas,
    }
}

/// A digest of the keys and objects that a partition holds for a range.
fn digest(
    disk: &Disk,
    service: &str,
    partition: PartitionId,
    (size, range): (RingSize, PartitionId),
) -> String {
    let Some(rows) = disk.places.get(&(service.to_owned(), partition.id())) else {
        return NO_ROWS.into();
    };
    let (first, last) = size.hash_range(range);
    let rows = rows.rows.range((first, Vec::new())..);
    let rows = rows.take_while(|((hash, _), _)| *hash <= last);
    let row = |((_, key), object): (&(u64, Vec<u8>), &Vec<u8>)| {
        let object = ObjectRef::parse(object).unwrap();
        (key.clone(), object.digest())
    };
    let rows: Vec<_> = rows.map(row).collect();
    if rows.is_empty() {
        return NO_ROWS.into();
    }
    let mut hasher = DefaultHasher::new();
    rows.hash(&mut hasher);
    format!("{} rows {:016x}", rows.len(), hasher.finish())
}

/// Runs the checkers on the history and the ledger, and panics if one fails. Returns one summary
/// line per checker.
pub(crate) fn judge(history: &History, end: &End, ledger: &Ledger) -> Vec<String> {
    let verdicts: [&dyn Verdict; 5] = [
        &AckedSet::check(history, &end.sets),
        &Lineage::check(history, &end.registers),
        &Counter::check(history, &end.counters),
        &Ledger::check(&end.runs),
        ledger,
    ];
    require(history, &verdicts);
    verdicts.map(|verdict| verdict.to_string()).into()
}
