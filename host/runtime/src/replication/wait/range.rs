//! Tracks which replicas are known to have one connection's writes to one range. No I/O.

use std::collections::BTreeSet;

use smallvec::SmallVec;
use tokio::time::Instant;
use vnode_ring::{Holder, NodeName, PartitionId};

use crate::peer::restarts::RestartWatch;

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
    /// The node that ran the write may have restarted and lost it. That node owned these replicas,
    /// and another node stored the write too.
    Restarted(Box<[PartitionId]>),
}

/// Another node that has run writes.
#[derive(Clone, Debug)]
struct Coordinator {
    watch: RestartWatch,
    /// The replicas of the range that the node owned.
    partitions: Box<[PartitionId]>,
    /// Whether one of its writes may be on no other node.
    has_only_copy: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RangeWrites {
    /// Each vnode that coordinated a write, with the number of owners that are guaranteed to store
    /// each of its acknowledged writes.
    origins: SmallVec<(Origin, usize), 1>,
    /// The partitions whose owners are known to have all of the connection's writes to this range.
    confirmed: SmallVec<PartitionId, 4>,
    /// The nodes that have run writes since the last successful `WAIT`.
    coordinators: Vec<Coordinator>,
    /// A node that may have restarted while it had the only copy of a write.
    lost_by: Option<NodeName>,
    /// When the first write since the last `WAIT` was sent.
    first_write: Option<Instant>,
    /// The same for the writes that are acknowledged with only one owner's copy.
    first_single_copy: Option<Instant>,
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

    /// Notes that a write is sent now. Only the first write of each kind reads the clock.
    pub(crate) fn note_time(&mut self, is_single_copy: bool) {
        self.first_write.get_or_insert_with(Instant::now);
        if is_single_copy {
            self.first_single_copy.get_or_insert_with(Instant::now);
        }
    }

    /// Treats every owner as the origin of the writes since the last call, if one of them was sent
    /// before the range's last reroute. `others` yields a new watch of each other node, with that
    /// node's replicas of the range.
    pub(crate) fn follow_reroute<I: Iterator<Item = (RestartWatch, Box<[PartitionId]>)>>(
        &mut self,
        rerouted: Option<Instant>,
        up: &[Holder],
        others: impl FnOnce() -> I,
    ) {
        let is_affected = |sent: &Instant| Some(*sent) <= rerouted;
        let single_copy = self.first_single_copy.take().filter(is_affected);
        let Some(first) = self.first_write.take().filter(is_affected) else {
            return;
        };
        let copies = if single_copy.is_some() { 1 } else { 2 };
        for owner in up {
            self.add(Origin::Owner(owner.partition), copies);
        }
        for (watch, owned) in others() {
            let node = watch.node().clone();
            // A node that owns no replica may have run the write as a fallback or a former owner.
            if single_copy.is_some_and(|sent| watch.has_outage_since(sent)) {
                self.lost_by = Some(node.clone());
            }
            if !owned.is_empty() && watch.has_outage_since(first) {
                self.add(Origin::Restarted(owned.clone()), copies);
            }
            if up.iter().any(|owner| owned.contains(&owner.partition)) {
                self.watch(&node, single_copy.is_some(), || (watch, owned));
            }
        }
    }

    /// Watches `node`, which is about to run a write. If the node is not watched yet, `start`
    /// returns a watch and the node's replicas of the range.
    pub(crate) fn watch(
        &mut self,
        node: &NodeName,
        has_only_copy: bool,
        start: impl FnOnce() -> (RestartWatch, Box<[PartitionId]>),
    ) {
        let mut known = self.coordinators.iter_mut();
        if let Some(known) = known.find(|one| one.watch.node() == node) {
            known.has_only_copy |= has_only_copy;
            return;
        }
        let (watch, partitions) = start();
        self.coordinators.push(Coordinator {
            watch,
            partitions,
            has_only_copy,
        });
    }

    pub(crate) fn stop_watching(&mut self) {
        self.coordinators.clear();
    }

    /// Stops relying on each watched node that may have restarted.
    pub(crate) fn follow_restarts(&mut self) {
        while let Some(at) = self.first_restarted() {
            let restarted = self.coordinators.swap_remove(at);
            if restarted.has_only_copy {
                self.lost_by = Some(restarted.watch.node().clone());
            }
            self.add(Origin::Restarted(restarted.partitions), self.copies());
        }
    }

    fn first_restarted(&self) -> Option<usize> {
        let mut coordinators = self.coordinators.iter();
        coordinators.position(|one| one.watch.may_have_restarted())
    }

    pub(crate) fn lost_by(&self) -> Option<&NodeName> {
        self.lost_by.as_ref()
    }

    /// The number of owners that are guaranteed to have stored every write.
    fn copies(&self) -> usize {
        let copies = self.origins.iter().map(|(_, copies)| *copies);
        copies.min().unwrap_or(0)
    }

    /// Adds the writes in `earlier`, which were recorded for a range of the ring before it was
    /// resized.
    pub(crate) fn inherit(&mut self, earlier: &RangeWrites) {
        for (_, copies) in &earlier.origins {
            self.add(Origin::Unknown, *copies);
        }
        for one in &earlier.coordinators {
            let start = || (one.watch.clone(), Box::default());
            self.watch(one.watch.node(), one.has_only_copy, start);
        }
        self.lost_by = self.lost_by.take().or_else(|| earlier.lost_by.clone());
        let earliest = |one: Option<Instant>, other| one.into_iter().chain(other).min();
        self.first_write = earliest(self.first_write, earlier.first_write);
        self.first_single_copy = earliest(self.first_single_copy, earlier.first_single_copy);
    }

    /// Records that the replica `owner` has all of the connection's writes to this range.
    pub(crate) fn confirm(&mut self, owner: &Holder, up: &[Holder]) {
        // An exchange with a node that has lost the writes proves nothing.
        if self.first_restarted().is_some() {
            return;
        }
        if !self.is_confirmed(owner) {
            self.confirmed.push(owner.partition);
        }
        let copies = self.copies().max(self.confirmed.len());
        self.origins.clear();
        let first = self.confirmed.first().copied().unwrap_or(owner.partition);
        self.origins.push((Origin::Owner(first), copies));
        if self.replicas(up) > 0 {
            for coordinator in &mut self.coordinators {
                coordinator.has_only_copy = false;
            }
        }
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
            Origin::Owner(_) | Origin::Unknown | Origin::Restarted(_) => None,
        })
    }

    /// Returns a set of owners that, together with the fallbacks, have all the writes. Returns
    /// `None` if some write may exist only on owners that are down. The range has `n` owners, and
    /// `up` lists the reachable ones.
    pub(crate) fn sources(&self, up: &[Holder], n: usize) -> Option<Vec<Holder>> {
        if let Some(owner) = up.iter().find(|owner| self.is_confirmed(owner)) {
            return Some(vec![*owner]);
        }
        let mut sources = Vec::new();
        for (origin, copies) in &self.origins {
            let (down, copies) = match origin {
                // Count only the owners and the copies on other nodes.
                Origin::Restarted(partitions) => {
                    let others = up.iter().filter(|one| !partitions.contains(&one.partition));
                    let known = others.count() + partitions.len();
                    (n.saturating_sub(known), copies.saturating_sub(1))
                }
                _ => (n.saturating_sub(up.len()), *copies),
            };
            let is_origin = |owner: &&Holder| *origin == Origin::Owner(owner.partition);
            match up.iter().find(is_origin) {
                Some(owner) => sources.push(*owner),
                None if down == 0 || down < copies => sources.extend(up),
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
    use vnode_cluster::peers::Disconnections;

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

    /// A write that `copies` owners store, and whose coordinator owns the replicas `owned`.
    fn watched_write(owned: &[Holder], copies: usize) -> (RangeWrites, Disconnections) {
        let (mut writes, link) = (RangeWrites::default(), Disconnections::default());
        let node: NodeName = "n2".parse().unwrap();
        writes.watch(&node, copies < 2, || {
            let partitions = owned.iter().map(|one| one.partition).collect();
            (RestartWatch::of(node.clone(), link.clone()), partitions)
        });
        writes.add(Origin::Owner(owned[0].partition), copies);
        (writes, link)
    }

    #[test]
    fn a_restart_may_lose_a_write_only_if_no_other_node_stored_it() {
        for copies in [1, 2] {
            let (mut writes, link) = watched_write(&owners([0, 1, 2])[..1], copies);
            writes.follow_restarts();
            assert_eq!(writes.lost_by(), None);
            link.increment();
            let mut resized = RangeWrites::default();
            resized.inherit(&writes);
            for mut writes in [writes, resized] {
                writes.follow_restarts();
                assert_eq!(writes.lost_by().is_some(), copies == 1);
            }
        }
    }

    #[test]
    fn after_a_restart_of_its_coordinator_a_write_is_copied_from_the_other_owners() {
        let [a, b, c] = owners([0, 1, 2]);
        let (mut writes, link) = watched_write(&[a], 2);
        link.increment();
        writes.follow_restarts();
        assert_eq!(writes.sources(&[a, b, c], 3), Some(vec![a, b, c]));
        assert_eq!(writes.sources(&[b, c], 3), Some(vec![b, c]));
        assert_eq!(writes.sources(&[a, c], 3), None);
    }

    #[test]
    fn only_another_node_that_confirms_before_the_restart_keeps_a_write_safe() {
        let all = owners([0, 0, 1]);
        for confirmed_before in 0..=3 {
            let (mut writes, link) = watched_write(&all[..2], 1);
            let (before, after) = all.split_at(confirmed_before);
            before.iter().for_each(|one| writes.confirm(one, &all));
            link.increment();
            after.iter().for_each(|one| writes.confirm(one, &all));
            writes.follow_restarts();
            assert_eq!(writes.replicas(&all), 0);
            assert_eq!(writes.lost_by().is_none(), confirmed_before == 3);
        }
    }

    /// Runs `events` one second apart, and then begins a `WAIT` on `a` with the owners `up`. The
    /// events are a write (`1` or `2` copies), a reroute (`r`), and an outage of `b`'s node
    /// (`d`). Returns whether a write may be lost, and the sources.
    async fn wait_after(events: &str, up: &[Holder]) -> (bool, Option<Vec<Holder>>) {
        let [a, b, _] = owners([0, 1, 2]);
        let (mut writes, link) = (RangeWrites::default(), Disconnections::default());
        let mut rerouted = None;
        for event in events.chars() {
            match event {
                'r' => rerouted = Some(Instant::now()),
                'd' => link.begin_outage(),
                _ => {
                    writes.add(Origin::Owner(a.partition), if event == '1' { 1 } else { 2 });
                    writes.note_time(event == '1');
                }
            }
            tokio::time::advance(std::time::Duration::from_secs(1)).await;
        }
        let mut resized = RangeWrites::default();
        resized.inherit(&writes);
        for writes in [&mut writes, &mut resized] {
            let watch = RestartWatch::of("n2".parse().unwrap(), link.clone());
            let others = [(watch, Box::from([b.partition]))];
            writes.follow_reroute(rerouted, up, || others.into_iter());
        }
        assert_eq!(resized.lost_by(), writes.lost_by());
        (writes.lost_by().is_some(), writes.sources(up, 3))
    }

    #[tokio::test(start_paused = true)]
    async fn any_owner_may_have_run_a_write_that_was_sent_before_a_reroute() {
        let all @ [a, _, c] = owners([0, 1, 2]);
        assert_eq!(wait_after("r1", &all).await, (false, Some(vec![a])));
        assert_eq!(wait_after("1r", &all).await, (false, Some(all.into())));
        // The second copy may be on `c`.
        assert_eq!(wait_after("2rd", &[a]).await, (false, None));
        // The loss of one owner does not block writes that it cannot have had alone.
        for events in ["2rd", "d1r", "2d1r", "2r1d"] {
            let expected = (false, Some(vec![a, c]));
            assert_eq!(wait_after(events, &[a, c]).await, expected, "{events}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_copy_may_be_lost_with_any_node_only_if_it_may_have_been_rerouted() {
        let all = owners([0, 1, 2]);
        for (events, is_lost) in [("1rd", true), ("1dr", true), ("1d", false), ("r1d", false)] {
            assert_eq!(wait_after(events, &all).await.0, is_lost, "{events}");
        }
    }

    #[test]
    fn wait_command_counts_each_node_once_and_resets_its_replica_count_on_a_new_write() {
        let all = owners([0, 1, 0]);
        let mut writes = RangeWrites::default();
        all.iter().for_each(|owner| writes.confirm(owner, &all));
        assert_eq!(writes.replicas(&all), 1);
        writes.add(Origin::Owner(all[0].partition), 2);
        assert_eq!(writes.replicas(&all), 0);
    }
}
