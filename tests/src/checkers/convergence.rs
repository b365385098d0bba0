//! C6: checks that the cluster converges after the faults end. Replicas must be equal, all nodes
//! must have the same cluster map, and no fallback may hold data.
//!
//! The checker examines one snapshot of the cluster. Convergence takes time, so a test polls until
//! the check passes or times out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use super::{Judgement, Lines, Verdict};

/// One node's reported state. Digests are only compared for equality, so they may be any text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The node's name.
    pub node: String,
    /// The digest of the node's cluster map.
    pub ring: String,
    /// The bytes that the node holds as a fallback for other nodes.
    pub fallback_bytes: u64,
    /// The replicas that the node holds as an owner.
    pub replicas: Vec<Replica>,
}

/// One owner's copy of one range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The key range, identified by the first partition in its preference list.
    pub range: u32,
    /// The partition whose vnode holds the copy.
    pub partition: u32,
    /// Digest of the contents.
    pub digest: String,
}

/// The expected size of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected {
    /// The number of nodes that must report.
    pub nodes: usize,
    /// The ring size. Ranges are numbered from 0.
    pub ranges: u32,
    /// The expected number of copies of each range.
    pub copies: usize,
}

/// The result of checking that the cluster has converged, which examines the replicas, the cluster
/// maps and the fallback vnodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Convergence {
    /// The number of nodes that reported.
    pub nodes: usize,
    /// The number of ranges reported.
    pub ranges: usize,
    /// The number of range copies that the nodes reported.
    pub copies: usize,
    /// The number of nodes that did not report. Any missing node makes the verdict undecided.
    pub nodes_missing: usize,
    /// The ranges whose copies differ, with each copy's node, partition and digest.
    pub unequal: BTreeMap<u32, Vec<String>>,
    /// The ranges with a wrong number of copies, with each copy's node and partition.
    pub miscounted: BTreeMap<u32, Vec<String>>,
    /// The number of bytes that each node stores as a fallback. Nodes that store none are omitted.
    pub fallback_bytes: BTreeMap<String, u64>,
    /// The distinct cluster maps, with the nodes that have each. Empty if all nodes agree.
    pub rings: BTreeMap<String, Vec<String>>,
}

impl Convergence {
    /// Checks one snapshot of the nodes' states.
    pub fn check(expected: Expected, nodes: &[NodeState]) -> Convergence {
        let names: BTreeSet<&str> = nodes.iter().map(|state| state.node.as_str()).collect();
        let mut verdict = Convergence {
            nodes: names.len(),
            nodes_missing: expected.nodes.saturating_sub(names.len()),
            ..Convergence::default()
        };
        let mut copies: BTreeMap<u32, Vec<(&str, &Replica)>> = BTreeMap::new();
        for state in nodes {
            let name = state.node.as_str();
            let knowing = verdict.rings.entry(state.ring.clone()).or_default();
            knowing.push(name.to_owned());
            if state.fallback_bytes > 0 {
                let held = state.fallback_bytes;
                verdict.fallback_bytes.insert(name.to_owned(), held);
            }
            for replica in &state.replicas {
                copies
                    .entry(replica.range)
                    .or_default()
                    .push((name, replica));
            }
        }
        if verdict.rings.len() <= 1 {
            verdict.rings.clear();
        }
        verdict.ranges = copies.len();
        verdict.copies = copies.values().map(Vec::len).sum();
        let reported = copies.keys().copied();
        let all: BTreeSet<u32> = reported.chain(0..expected.ranges).collect();
        for range in all {
            let copies = copies.get(&range).map_or(&[][..], Vec::as_slice);
            verdict.judge(expected, range, copies);
        }
        verdict
    }

    fn judge(&mut self, expected: Expected, range: u32, copies: &[(&str, &Replica)]) {
        let digests: BTreeSet<&str> = copies.iter().map(|(_, copy)| &*copy.digest).collect();
        if digests.len() > 1 {
            let held = copies.iter().map(|(node, copy)| {
                format!("{node} partition {} has {}", copy.partition, copy.digest)
            });
            self.unequal.insert(range, held.collect());
        }
        let stray = range >= expected.ranges;
        let holders: BTreeSet<u32> = copies.iter().map(|(_, copy)| copy.partition).collect();
        // Also check that the copies are on distinct partitions. Two nodes that report the same
        // partition could otherwise hide a missing copy.
        let doubled = holders.len() != copies.len();
        if stray || doubled || copies.len() != expected.copies {
            let held = copies.iter();
            let held = held.map(|(node, copy)| format!("{node} partition {}", copy.partition));
            self.miscounted.insert(range, held.collect());
        }
    }
}

impl Verdict for Convergence {
    fn judgement(&self) -> Judgement {
        let fallbacks = self.fallback_bytes.len() + self.rings.len();
        match self.unequal.len() + self.miscounted.len() + fallbacks {
            _ if self.nodes_missing > 0 || self.nodes == 0 => Judgement::Undecided,
            0 => Judgement::Holds,
            1.. => Judgement::Violated,
        }
    }

    fn explanation(&self) -> String {
        let mut lines = Lines::default();
        if self.nodes_missing > 0 || self.nodes == 0 {
            lines.line(&format!(
                "nodes that did not report: {}",
                self.nodes_missing
            ));
        }
        let rings = self.rings.iter();
        let rings = rings.map(|(ring, nodes)| format!("{ring} at {}", nodes.join(", ")));
        lines.cases("maps", rings);
        let unequal = self.unequal.iter();
        let unequal = unequal.map(|(range, held)| format!("range {range}: {}", held.join(", ")));
        lines.cases("ranges whose copies differ", unequal);
        let miscounted = self
            .miscounted
            .iter()
            .map(|(range, held)| match held.len() {
                0 => format!("range {range}: none"),
                count => format!("range {range}: {count}, by {}", held.join(", ")),
            });
        lines.cases("ranges with a wrong number of copies", miscounted);
        let fallbacks = self.fallback_bytes.iter();
        let fallbacks = fallbacks.map(|(node, bytes)| format!("{node}: {bytes} bytes"));
        lines.cases("nodes that hold data for others", fallbacks);
        lines.text()
    }
}

impl Display for Convergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "C6 convergence   {:<9}  {} nodes, {} ranges, {} copies: ranges unequal {}, miscounted {}, \
             fallback bytes {}, maps {}, nodes missing {}",
            self.judgement(),
            self.nodes,
            self.ranges,
            self.copies,
            self.unequal.len(),
            self.miscounted.len(),
            self.fallback_bytes.values().sum::<u64>(),
            self.rings.len().max(self.nodes.min(1)),
            self.nodes_missing,
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const THREE: Expected = Expected {
        nodes: 3,
        ranges: 8,
        copies: 3,
    };

    /// Three nodes and eight partitions, with each range stored on its partition and the next two.
    fn converged() -> Vec<NodeState> {
        let mut nodes: Vec<NodeState> = (1..=3)
            .map(|number| NodeState {
                node: format!("node{number}"),
                ring: "m7".into(),
                fallback_bytes: 0,
                replicas: Vec::new(),
            })
            .collect();
        for range in 0..8 {
            for step in 0..3 {
                let partition = (range + step) % 8;
                nodes[partition as usize % 3].replicas.push(Replica {
                    range,
                    partition,
                    digest: format!("d{range}"),
                });
            }
        }
        nodes
    }

    #[test]
    fn convergence_checker_accepts_a_cluster_with_equal_replicas() {
        let verdict = Convergence::check(THREE, &converged());
        assert_eq!(verdict.explanation(), "");
        assert_eq!(
            verdict.to_string(),
            "C6 convergence   ok         3 nodes, 8 ranges, 24 copies: ranges unequal 0, miscounted 0, \
             fallback bytes 0, maps 1, nodes missing 0"
        );
    }

    #[test]
    fn convergence_checker_reports_each_kind_of_divergence() {
        let mut nodes = converged();
        nodes[1].replicas[0].digest = "other".into();
        nodes[2].fallback_bytes = 17;
        nodes[0].ring = "m6".into();
        let gone = nodes[0].replicas.pop().unwrap();
        assert_eq!((gone.range, gone.partition), (7, 0));
        let verdict = Convergence::check(THREE, &nodes);
        assert_eq!(verdict.judgement(), Judgement::Violated);
        assert_eq!(
            verdict.explanation(),
            "maps: 2\n  m6 at node1\n  m7 at node2, node3\n\
             ranges whose copies differ: 1\n  range 0: node1 partition 0 has d0, node2 partition 1 has other, node3 partition 2 has d0\n\
             ranges with a wrong number of copies: 1\n  range 7: 2, by node2 partition 7, node2 partition 1\n\
             nodes that hold data for others: 1\n  node3: 17 bytes\n"
        );
    }

    #[test]
    fn convergence_checker_reports_a_range_with_no_replica_or_an_extra_replica() {
        let mut nodes = converged();
        for state in &mut nodes {
            state.replicas.retain(|replica| replica.range != 5);
        }
        let double = nodes[0].replicas[0].clone();
        nodes[1].replicas.push(double);
        let verdict = Convergence::check(THREE, &nodes);
        assert_eq!(verdict.miscounted.keys().collect::<Vec<_>>(), [&0, &5]);
    }

    #[test]
    fn convergence_checker_reports_a_missing_replica_even_if_another_is_reported_twice() {
        let mut nodes = converged();
        let replica = nodes[0].replicas[0].clone();
        let of_another = |each: &Replica| each.range != replica.range || each.partition == 1;
        nodes[2].replicas.retain(of_another);
        nodes[2].replicas.push(replica.clone());
        let verdict = Convergence::check(THREE, &nodes);
        assert!(verdict.miscounted.contains_key(&replica.range));
    }

    #[test]
    fn convergence_checker_is_undecided_if_a_node_did_not_report() {
        let verdict = Convergence::check(THREE, &converged()[..2]);
        assert_eq!(verdict.judgement(), Judgement::Undecided);
        assert!(
            verdict
                .explanation()
                .starts_with("nodes that did not report: 1\n")
        );
        let no_nodes = Convergence::check(Expected { nodes: 0, ..THREE }, &[]);
        assert_eq!(no_nodes.judgement(), Judgement::Undecided);
    }

    proptest! {
        #[test]
        fn convergence_checker_reports_any_replica_whose_digest_differs(
            node in 0..3_usize,
            at in any::<prop::sample::Index>(),
        ) {
            let mut nodes = converged();
            let replicas = &mut nodes[node].replicas;
            let at = at.index(replicas.len());
            let replica = &mut replicas[at];
            replica.digest.push('x');
            let range = replica.range;
            let verdict = Convergence::check(THREE, &nodes);
            prop_assert_eq!(verdict.judgement(), Judgement::Violated);
            prop_assert_eq!(verdict.unequal.keys().copied().collect::<Vec<_>>(), [range]);
        }
    }
}
