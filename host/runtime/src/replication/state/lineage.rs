//! Detects that a node's store was rolled back, for example by restoring an older copy. No I/O.
//!
//! A store cannot detect this alone, so its peers remember its latest checkpoint. Each start of a
//! node is a *run* with a random id, and a [`Checkpoint`] is a point in a run. If a peer remembers
//! a checkpoint that is missing from the store's own history, the store was rolled back. Redis uses
//! its replication id and offset in the same way.
//!
//! All members take a checkpoint before tombstone GC. So a restored copy is always detected if it
//! may contain deleted keys whose tombstones have been removed.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

/// The maximum number of process starts recorded in a store's history. If this node restarts more
/// often than that while a peer is down, the result is one unnecessary refill.
const RUNS_MAX: usize = 256;

/// A point in the history of one store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint {
    run: u64,
    step: u64,
}

impl Checkpoint {
    fn includes(self, other: Checkpoint) -> bool {
        self.run == other.run && self.step >= other.step
    }
}

/// The kind of data that a store has lost, according to a peer's lineage. A typical cause is that
/// the store was restored from an older copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The store has lost writes, which other replicas can supply. It has not missed any delete
    /// whose tombstone was since removed.
    Writes,
    /// The store has lost writes, and has also missed deletes from before `before_ms`, whose
    /// tombstones no longer exist.
    Deletes { before_ms: u64 },
}

/// One store's checkpoint history, and the latest checkpoint that it has received from each peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The last checkpoint from each run of the node, oldest first. The current run comes last.
    history: VecDeque<Checkpoint>,
    /// The latest known checkpoint of each other member, by its member number.
    peers: BTreeMap<u64, Checkpoint>,
    /// Tombstones older than this time (in milliseconds since 1970) may have been removed.
    reaped_before_ms: u64,
}

impl Lineage {
    /// Records a new start of the node in the history. The id `run` must be random.
    pub(crate) fn start(&mut self, run: u64) {
        self.history
            .drain(..self.history.len().saturating_sub(RUNS_MAX - 1));
        self.history.push_back(Checkpoint { run, step: 0 });
    }

    /// Adds a checkpoint to the store's history. A store that is later restored from an earlier
    /// copy lacks this checkpoint, and can therefore be detected.
    pub(crate) fn checkpoint(&mut self) {
        if let Some(current) = self.history.back_mut() {
            current.step += 1;
        }
    }

    /// Records that tombstones older than `ms` are about to be removed. The recorded time strictly
    /// increases, so that a restored store can detect that it missed a round of tombstone GC.
    pub(crate) fn reap_before(&mut self, ms: u64) {
        self.reaped_before_ms = ms.max(self.reaped_before_ms.saturating_add(1));
    }

    pub(crate) fn reaped_before_ms(&self) -> u64 {
        self.reaped_before_ms
    }

    /// Whether this store has recorded the latest checkpoint of `member`, whose checkpoint history
    /// is `theirs`.
    pub(crate) fn knows(&self, member: u64, theirs: &Lineage) -> bool {
        theirs.history.back().is_none_or(|latest| {
            self.peers
                .get(&member)
                .is_some_and(|known| known.includes(*latest))
        })
    }

    /// Merges the checkpoint history of member `peer` into that of member `me`. Returns the data
    /// loss of `me` that the merge reveals, if any. Each loss is reported once.
    pub(crate) fn merge(&mut self, me: u64, peer: u64, theirs: &Lineage) -> Option<Loss> {
        let missed_reaping = theirs.reaped_before_ms > self.reaped_before_ms;
        self.reaped_before_ms = self.reaped_before_ms.max(theirs.reaped_before_ms);
        // Record the peer's latest checkpoint. But if the peer has lost the checkpoint that this
        // node recorded earlier, keep the earlier checkpoint until the peer has detected the loss.
        if self.peers.get(&peer).is_none_or(|known| theirs.has(*known))
            && let Some(latest) = theirs.history.back()
        {
            self.peers.insert(peer, *latest);
        }
        for (&member, &reported) in theirs.peers.iter().filter(|(member, _)| **member != me) {
            let known = self.peers.entry(member).or_insert(reported);
            if reported.includes(*known) || missed_reaping && !known.includes(reported) {
                *known = reported;
            }
        }
        let lost = theirs.peers.get(&me).filter(|mine| !self.has(**mine))?;
        self.history
            .insert(self.history.len().saturating_sub(1), *lost);
        Some(match missed_reaping {
            true => Loss::Deletes {
                before_ms: theirs.reaped_before_ms,
            },
            false => Loss::Writes,
        })
    }

    /// A copy of this lineage whose history is limited to what is saved on disk. A peer must not
    /// remember a checkpoint that a crash can undo.
    pub(crate) fn with_history_of(&self, saved: &Lineage) -> Lineage {
        Lineage {
            history: saved.history.clone(),
            peers: self.peers.clone(),
            ..*self
        }
    }

    /// Removes the checkpoints of peers that are no longer members.
    pub(crate) fn retain_peers(&mut self, is_member: impl Fn(u64) -> bool) {
        self.peers.retain(|member, _| is_member(*member));
    }

    fn has(&self, checkpoint: Checkpoint) -> bool {
        self.history.iter().any(|run| run.includes(checkpoint))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NODES: usize = 4;

    /// A simulated cluster. A node's member number is its index in `nodes`.
    #[derive(Default)]
    struct Cluster {
        nodes: [Lineage; NODES],
        runs: u64,
    }

    impl Cluster {
        fn new() -> Cluster {
            let mut cluster = Cluster::default();
            (0..NODES).for_each(|node| cluster.restart(node));
            cluster
        }

        fn restart(&mut self, node: usize) {
            self.runs += 1;
            self.nodes[node].start(self.runs);
        }

        /// Merges node `from`'s record of store histories into that of node `to`, but not the
        /// reverse.
        fn send(&mut self, from: usize, to: usize) -> Option<Loss> {
            let sent = self.nodes[from].clone();
            (from != to).then(|| self.nodes[to].merge(to as u64, from as u64, &sent))?
        }

        fn reap(&mut self, reaper: usize) {
            for node in 0..NODES {
                self.nodes[node].checkpoint();
                assert_eq!(self.send(node, reaper), None);
            }
            self.nodes[reaper].reap_before(0);
            for node in 0..NODES {
                assert_eq!(self.send(reaper, node), None);
            }
        }

        /// Runs a sequence of restarts, tombstone GC rounds, checkpoints and exchanges of
        /// checkpoint histories. Asserts that no exchange reports a rolled-back store.
        fn operate(&mut self, steps: &[(u8, usize, usize)]) {
            for &(action, node, other) in steps {
                match action {
                    0 => self.restart(node),
                    1 => self.reap(node),
                    2 => self.nodes[node].checkpoint(),
                    _ => assert_eq!(self.send(node, other), None),
                }
            }
        }
    }

    fn steps() -> impl Strategy<Value = Vec<(u8, usize, usize)>> {
        prop::collection::vec((0..6_u8, 0..NODES, 0..NODES), 0..30)
    }

    proptest! {
        #[test]
        fn every_peer_detects_a_store_restored_from_a_copy_older_than_the_last_tombstone_gc(
            before in steps(),
            after in steps(),
            reaper in 0..NODES,
            witness in 1..NODES,
            restarts in 1..5,
        ) {
            let mut cluster = Cluster::new();
            cluster.operate(&before);
            let copy = cluster.nodes[0].clone();
            cluster.reap(reaper);
            cluster.operate(&after);
            cluster.nodes[0] = copy;
            for _ in 0..restarts {
                cluster.restart(0);
                prop_assert_eq!(cluster.send(0, witness), None);
            }
            let before_ms = cluster.nodes[witness].reaped_before_ms;
            prop_assert_eq!(cluster.send(witness, 0), Some(Loss::Deletes { before_ms }));
            prop_assert_eq!(cluster.send(witness, 0), None);
            cluster.send(0, witness);
            prop_assert!(cluster.nodes[witness].knows(0, &cluster.nodes[0]));
        }
    }

    #[test]
    fn store_restored_from_a_copy_newer_than_the_last_tombstone_gc_needs_only_its_lost_writes() {
        let mut cluster = Cluster::new();
        cluster.reap(1);
        let copy = cluster.nodes[0].clone();
        cluster.restart(0);
        cluster.send(0, 1);
        cluster.nodes[0] = copy;
        cluster.restart(0);
        assert_eq!(cluster.send(1, 0), Some(Loss::Writes));
    }
}
