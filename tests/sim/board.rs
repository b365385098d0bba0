//! The test's global view of all simulated nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::runtime::Id;
use vnode_ring::{ClusterId, ClusterMap, PartitionId};
use vnode_server::node::Shared as Live;

pub(crate) type Shared = Arc<Mutex<Board>>;

/// The state of all nodes, the trace and the counters of one run.
#[derive(Default)]
pub(crate) struct Board {
    pub(crate) at: u128,
    pub(crate) trace: Vec<String>,
    /// The running nodes.
    pub(crate) live: BTreeMap<&'static str, Arc<Live>>,
    /// The tokio runtime of each started node.
    runtimes: BTreeMap<&'static str, Id>,
    /// Nodes that have left the cluster and exited.
    pub(crate) gone: Vec<&'static str>,
    /// The nodes that have exited for a repair, and must be started again.
    pub(crate) repairing: Vec<&'static str>,
    starts: BTreeMap<&'static str, u64>,
    /// For each node, the cluster id and epoch of its latest cluster map. The entry is cleared when
    /// the node restarts.
    epochs: BTreeMap<&'static str, (ClusterId, u64)>,
    /// The nodes that were restored from a backup, each with the cluster's newest map epoch at the
    /// time of the restore.
    restored: BTreeMap<&'static str, u64>,
    /// Every map that any node has had.
    maps: BTreeMap<(ClusterId, u64), Arc<ClusterMap>>,
    /// Event counters, which show which behaviours a run exercised.
    pub(crate) counts: BTreeMap<String, u64>,
}

impl Board {
    pub(crate) fn note(&mut self, who: &str, what: &str) {
        self.trace.push(format!("{} {who} {what}", self.at));
    }

    pub(crate) fn add(&mut self, what: &str, count: u64) {
        *self.counts.entry(what.to_owned()).or_default() += count;
    }

    /// Records that a node is starting, and returns how often it has started.
    pub(crate) fn starts(&mut self, node: &'static str, runtime: Id) -> u64 {
        self.note(node, "starts");
        self.runtimes.insert(node, runtime);
        self.epochs.remove(node);
        let starts = self.starts.entry(node).or_default();
        *starts += 1;
        *starts
    }

    pub(crate) fn lives(&mut self, node: &'static str, live: &Arc<Live>) {
        self.note(node, "is ready");
        self.live.insert(node, Arc::clone(live));
    }

    /// Removes a crashed node's entries, because another node may reuse the id of its tokio
    /// runtime.
    pub(crate) fn dies(&mut self, node: &str) -> Option<Arc<Live>> {
        self.runtimes.remove(node);
        self.live.remove(node)
    }

    /// Records that a node has left the cluster and exited.
    pub(crate) fn leaves(&mut self, node: &'static str) {
        self.note(node, "has left");
        self.live.remove(node);
        self.gone.push(node);
    }

    /// Records that a node has exited to repair its disk.
    pub(crate) fn repairs(&mut self, node: &'static str) {
        self.note(node, "restarts for a repair");
        self.live.remove(node);
        self.repairing.push(node);
    }

    /// The node that runs on the given tokio runtime.
    pub(crate) fn on(&self, runtime: Id) -> Option<&'static str> {
        let mut nodes = self.runtimes.iter();
        nodes
            .find(|(_, other)| **other == runtime)
            .map(|(node, _)| *node)
    }

    /// The current Raft leader, ignoring single-node clusters.
    pub(crate) fn claimant(&self) -> Option<&'static str> {
        let is_claimant = |node: &str, live: &Live| {
            let claimant = live.cluster.claimant();
            let alone = live
                .cluster
                .map()
                .is_none_or(|map| map.members().len() == 1);
            claimant.is_some_and(|claimant| claimant.as_str() == node) && !alone
        };
        let mut nodes = self.live.iter();
        nodes
            .find(|(node, live)| is_claimant(node, live))
            .map(|(node, _)| *node)
    }

    /// Records that a node's data directory was restored from a backup.
    pub(crate) fn restores(&mut self, node: &'static str) {
        let newest = self.maps.keys().map(|(_, epoch)| *epoch).max();
        self.restored.insert(node, newest.unwrap_or(0));
    }

    /// Asserts that no two nodes of a cluster serve the same partition, even if their cluster maps
    /// differ. A node restored from a backup is exempt until its map has caught up, because it has
    /// forgotten which partitions it handed off. The causal writes that it takes meanwhile reach
    /// the owner as hints, and it serves no strong range with an old map.
    pub(crate) fn assert_single_owner(&self) {
        let mut served: BTreeMap<(ClusterId, PartitionId), &str> = BTreeMap::new();
        for (node, live) in &self.live {
            let view = live.runtime().view();
            if self.restored.get(node) > Some(&view.map().epoch()) {
                continue;
            }
            let serves = |partition: &PartitionId| live.runtime().scheduler.serves(*partition);
            for partition in view.ring().size().partitions().filter(serves) {
                if let Some(other) = served.insert((view.map().cluster(), partition), node) {
                    panic!("{node} and {other} both serve {partition}");
                }
            }
        }
    }

    /// The cluster map that a node currently has.
    pub(crate) fn map(&self, node: &str) -> Option<Arc<ClusterMap>> {
        self.live.get(node)?.cluster.map()
    }

    /// Records each node's new cluster maps. Asserts that all nodes of a cluster have the same map
    /// for an epoch, that every partition owner is a member, and that no running node's epoch
    /// decreases.
    pub(crate) fn check_maps(&mut self) {
        let nodes: Vec<&'static str> = self.live.keys().copied().collect();
        for node in nodes {
            let map = self.map(node).unwrap();
            let (cluster, epoch) = (map.cluster(), map.epoch());
            match self.epochs.insert(node, (cluster, epoch)) {
                Some(before) if before == (cluster, epoch) => continue,
                Some((of, before)) => {
                    assert!(of != cluster || before < epoch, "{node}'s epoch decreased")
                }
                None => {}
            }
            self.note(node, &format!("map {epoch}"));
            for owner in map.ring().owners() {
                assert!(
                    map.members().contains_key(owner),
                    "owner {owner} is not a member"
                );
            }
            if let Some(agreed) = self.maps.insert((cluster, epoch), Arc::clone(&map)) {
                assert_eq!(agreed, map, "{node} has a different map at the same epoch");
            }
        }
    }
}
