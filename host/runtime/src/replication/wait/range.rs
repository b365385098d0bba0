//! Tracks which replicas are known to have one connection's writes to one range. No I/O.

use std::collections::BTreeSet;

use smallvec::SmallVec;
use vnode_ring::{Holder, NodeName, PartitionId};

/// The vnode that ran a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An owner ran the write. The owner is identified by partition, not by node, because a handoff
    /// moves the rows to the partition's new owner.
    Owner(PartitionId),
    /// A fallback ran the write, because no owner was up.
    Fallback(Box<(NodeName, PartitionId)>),
    /// The vnode that ran the write is not part of the current ring, because the ring has been
    /// resized since.
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RangeWrites {
    /// Each vnode that coordinated a write, with the number of owners that are guaranteed to store
    /// each of its acknowledged writes.
    origins: SmallVec<(Origin, usize), 1>,
    /// The partitions whose owners are known to have all of the connection's writes to this range.
    confirmed: SmallVec<PartitionId, 4>,
}

impl RangeWrites {
    /// Records a write. Once the write is acknowledged, at least `copies` owners store it.
    pub(crate) fn add(&mut self, origin: Origin, copies: usize) {
        self.confirmed.clear();
        match self.origins.iter_mut().find(|(known, _)| *known == origin) {
            Some((_, least)) => *least = copies.min(*least),
            None => self.origins.push((origin, copies)),
        }
    }

    /// Adds the writes in `earlier`, which were recorded for a range of the ring before it was
    /// resized.
    pub(crate) fn inherit(&mut self, earlier: &RangeWrites) {
        for (_, copies) in &earlier.origins {
            self.add(Origin::Unknown, *copies);
        }
    }

    /// Records that the replica `owner` has all of the connection's writes to this range.
    pub(crate) fn confirm(&mut self, owner: &Holder) {
        if !self.is_confirmed(owner) {
            self.confirmed.push(owner.partition);
        }
        let before = self.origins.drain(..).map(|(_, copies)| copies).min();
        let copies = before.unwrap_or(0).max(self.confirmed.len());
        let first = self.confirmed.first().copied().unwrap_or(owner.partition);
        self.origins.push((Origin::Owner(first), copies));
    }

    pub(crate) fn is_confirmed(&self, owner: &Holder) -> bool {
        self.confirmed.contains(&owner.partition)
    }

    /// The count that `WAIT` reports: the number of distinct nodes in `up` that have all the
    /// writes, minus one.
    pub(crate) fn replicas(&self, up: &[Holder]) -> usize {
        let confirmed = up.iter().filter(|owner| self.is_confirmed(owner));
        let nodes: BTreeSet<u16> = confirmed.map(|owner| owner.node).collect();
        nodes.len().saturating_sub(1)
    }

    /// The fallbacks that may still hold some of the writes.
    pub(crate) fn fallbacks(&self) -> impl Iterator<Item = &(NodeName, PartitionId)> {
        self.origins.iter().filter_map(|(origin, _)| match origin {
            Origin::Fallback(fallback) => Some(&**fallback),
            Origin::Owner(_) | Origin::Unknown => None,
        })
    }

    /// Returns a set of owners that, together with the fallbacks, have all the writes. Returns
    /// `None` if some write may exist only on owners that are down. The range has `n` owners, and
    /// `up` lists the reachable ones.
    pub(crate) fn sources(&self, up: &[Holder], n: usize) -> Option<Vec<Holder>> {
        if let Some(owner) = up.iter().find(|owner| self.is_confirmed(owner)) {
            return Some(vec![*owner]);
        }
        let down = n.saturating_sub(up.len());
        let mut sources = Vec::new();
        for (origin, copies) in &self.origins {
            let is_origin = |owner: &&Holder| *origin == Origin::Owner(owner.partition);
            match up.iter().find(is_origin) {
                Some(owner) => sources.push(*owner),
                None if down == 0 || down < *copies => sources.extend(up),
                None => return None,
            }
        }
        sources.sort_by_key(|owner| owner.partition);
        sources.dedup();
        Some(sources)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owners(nodes: [u16; 3]) -> [Holder; 3] {
        [0, 1, 2].map(|nth| Holder {
            partition: PartitionId::from_id(nth),
            node: nodes[usize::from(nth)],
            role: vnode_ring::Role::Primary,
        })
    }

    #[test]
    fn wait_command_copies_a_write_from_live_replicas_only_if_one_is_known_to_have_it() {
        let [a, b, c] = owners([0, 1, 2]);
        let mut writes = RangeWrites::default();
        writes.add(Origin::Owner(a.partition), 2);
        assert_eq!(writes.sources(&[a, b], 3), Some(vec![a]));
        assert_eq!(writes.sources(&[b, c], 3), Some(vec![b, c]));
        assert_eq!(writes.sources(&[c], 3), None);
        writes.add(Origin::Owner(a.partition), 1);
        assert_eq!(writes.sources(&[b, c], 3), None);
    }

    #[test]
    fn wait_command_counts_each_node_once_and_resets_its_replica_count_on_a_new_write() {
        let all = owners([0, 1, 0]);
        let mut writes = RangeWrites::default();
        all.iter().for_each(|owner| writes.confirm(owner));
        assert_eq!(writes.replicas(&all), 1);
        writes.add(Origin::Owner(all[0].partition), 2);
        assert_eq!(writes.replicas(&all), 0);
    }
}
