//! Stores and exchanges *marks*: progress counters by which a node detects that its data directory
//! was restored from an older copy. The detection logic is in [`Memory`].

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use vnode_ring::NodeName;

use super::Cluster;
use crate::raft::frames::has_frame;
use crate::raft::memory::{Memory, Record, Report, file};
use crate::rpc::{Answer, ControlRequest};
use crate::standing::StandingError;
use crate::{FeatureLevel, simulation};

/// Interval at which a Raft voter increments its progress counter. Peers use the counter to detect
/// a data directory that was restored from a copy, provided that the copy is more than two
/// intervals old.
const MARK_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// What this node knows about restores of its data directory.
pub(super) struct RestoreState {
    pub(super) memory: Arc<Mutex<Memory>>,
    /// The record that this run has last written, locked during a write.
    stored: Arc<Mutex<Option<Record>>>,
    /// See [`Restores::is_restored_and_alone`]. Every command reads it.
    restored_and_alone: AtomicBool,
}

impl RestoreState {
    pub(super) fn new(memory: Memory) -> RestoreState {
        RestoreState {
            memory: Arc::new(Mutex::new(memory)),
            stored: Arc::default(),
            restored_and_alone: AtomicBool::new(false),
        }
    }
}

/// Detects a restore of this node's data directory, with the help of its peers.
#[derive(Clone, Copy)]
pub struct Restores<'a> {
    pub(super) state: &'a RestoreState,
    pub(super) cluster: &'a Cluster,
}

impl Restores<'_> {
    /// Treats the data directory as restored from an older copy. Call it before the node takes part
    /// in Raft.
    pub fn assume_restored(self) {
        self.update_memory(Memory::assume_restored);
        self.cluster.consensus().allow_elections();
    }

    /// Whether the data directory was restored from an older copy, and the node has not reached any
    /// other member since.
    #[inline]
    pub fn is_restored_and_alone(self) -> bool {
        self.state.restored_and_alone.load(Ordering::Relaxed)
    }

    /// Whether the data directory was restored from an older copy, and the node must hear from more
    /// voters before it can safely take part in Raft.
    pub fn awaits_voters(self) -> bool {
        self.state.memory.lock().awaits_voters()
    }

    /// Whether the rows were restored from an older copy, and so may lack writes that this node has
    /// acknowledged.
    pub fn rows_are_restored(self) -> bool {
        self.state.memory.lock().rows_are_restored()
    }

    /// Records that all rows that were restored from an older copy of the data directory are up to
    /// date.
    pub fn note_rows_current(self) {
        self.state.memory.lock().note_rows_current();
    }

    /// Whether the node may have offered partitions that its standing does not list.
    pub(crate) fn has_forgotten_offers(self) -> bool {
        self.state.memory.lock().has_forgotten_offers()
    }

    /// Records that the standing lists every partition that the node may have offered.
    pub(crate) fn note_offers_known(self) {
        self.state.memory.lock().note_offers_known();
    }

    pub(super) fn update_memory<T>(self, change: impl FnOnce(&mut Memory) -> T) -> T {
        let (own, mut memory) = (self.cluster.consensus().state(), self.state.memory.lock());
        let result = change(&mut memory);
        memory.settle(&own);
        let is_alone = memory.is_restored_and_alone();
        match (
            self.state
                .restored_and_alone
                .swap(is_alone, Ordering::Relaxed),
            is_alone,
        ) {
            (false, true) => tracing::warn!(
                "the data directory was restored from an older copy; refusing commands until \
                 another member is reachable, see `host status`"
            ),
            (true, false) => tracing::info!("this restored node accepts commands again"),
            _ => {}
        }
        result
    }

    pub(super) fn answer_marks(self, from: &NodeName, report: Report) -> Answer {
        let own = self.memory_report();
        self.hear_marks(from, report);
        Answer::Marks(Box::new(own))
    }

    /// Whether this node may answer Raft requests from `peer`. The two nodes must first exchange
    /// progress counters, which reveal a restored data directory.
    ///
    /// This node cannot dial a peer that is missing from its map. It refuses that peer's request,
    /// and the peer then sends its counters. Below feature level 3 such a peer is answered at once,
    /// because it may be an old host that never sends counters.
    pub(super) async fn may_answer_raft(self, peer: &NodeName) -> bool {
        let has_compared = || self.state.memory.lock().has_compared_with(peer);
        let may_be_old = || self.cluster.feature_level() < FeatureLevel::V3;
        if has_compared() || self.number_of(peer).is_none() && may_be_old() {
            return true;
        }
        self.exchange_marks(peer).await;
        has_compared()
    }

    /// Periodically increments this node's progress counter, stores it and exchanges it with peers,
    /// for as long as the node is a member. A counter that has gone backwards shows that a node was
    /// restored from an older copy.
    pub(crate) async fn keep_marks(self) {
        let mut next_mark = Instant::now();
        loop {
            let consensus = self.cluster.consensus();
            let voters = consensus.voters();
            // Advance this node's progress counter only while Raft has a leader. Peers detect a
            // node restored from an older copy by its counter being lower than they remember. An
            // isolated node that kept counting could pass that value, and its restore would go
            // undetected.
            let advance = next_mark <= Instant::now()
                && consensus.leader().is_some()
                && voters.len() > 1
                && consensus.votes();
            let members = consensus.names();
            let numbers: BTreeSet<u64> = members.keys().copied().collect();
            if let Some(record) = self.update_memory(|memory| memory.take_due(advance, &numbers)) {
                self.store_marks(record).await;
            }
            consensus.allow_elections();
            let mut peers = self.state.memory.lock().take_refusing();
            if self.awaits_voters() {
                // Contact all peers, because the voters may have changed since the restored copy
                // was made.
                peers.extend(self.cluster.peers.nodes());
            } else if advance {
                next_mark = Instant::now() + MARK_INTERVAL;
            }
            let is_due =
                |peer: &&NodeName| advance || !self.state.memory.lock().has_compared_with(peer);
            let voters = voters.iter().filter_map(|number| members.get(number));
            peers.extend(voters.filter(is_due).cloned());
            peers.remove(&self.cluster.name);
            join_all(peers.iter().map(|peer| self.exchange_marks(peer))).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes the record to disk on one of Tokio's blocking threads. A slow disk would otherwise
    /// stall the control runtime, and make the node seem dead.
    #[allow(
        clippy::disallowed_methods,
        reason = "`spawn_blocking` is called only outside the simulator"
    )]
    async fn store_marks(self, record: Record) {
        let directory = self.cluster.directory.clone();
        let memory = Arc::clone(&self.state.memory);
        let stored = Arc::clone(&self.state.stored);
        let store = move || {
            let mut stored = stored.lock();
            match file::write(&directory, &record) {
                Ok(()) => memory.lock().note_stored(stored.insert(record)),
                Err(error) => {
                    tracing::debug!(%error, "cannot store the marks that detect a restore")
                }
            }
        };
        match simulation::is_active() {
            true => store(),
            false => drop(tokio::task::spawn_blocking(store).await),
        }
    }

    /// Rewrites the file of marks if it is damaged, and returns its path in that case. Blocks.
    pub(crate) fn rewrite_if_damaged(self) -> Result<Option<PathBuf>, StandingError> {
        let (directory, stored) = (&self.cluster.directory, self.state.stored.lock());
        let path = directory.join(file::FILE);
        let Some(record) = stored.as_ref().filter(|_| !has_frame(&path)) else {
            return Ok(None);
        };
        file::write(directory, record)?;
        Ok(Some(path))
    }

    async fn exchange_marks(self, peer: &NodeName) {
        let request = ControlRequest::Marks(Box::new(self.memory_report()));
        match self
            .cluster
            .rpc(peer, &request, Instant::now() + RPC_TIMEOUT)
            .await
        {
            Ok(Answer::Marks(report)) => self.hear_marks(peer, *report),
            Ok(Answer::Failed(_)) if self.cluster.feature_level() < FeatureLevel::V3 => {
                let number = self.number_of(peer).unwrap_or_default();
                self.update_memory(|memory| memory.hear_nothing(peer, number));
            }
            Ok(_) | Err(_) => {}
        }
    }

    fn hear_marks(self, peer: &NodeName, report: Report) {
        let own = self.cluster.consensus().state();
        if self.update_memory(|memory| memory.hear(peer, report, &own)) {
            tracing::warn!(
                %peer,
                "this node was restored from an older copy of its data: its Raft state is older \
                 than the state that a peer last saw from it"
            );
        }
    }

    fn memory_report(self) -> Report {
        let own = self.cluster.consensus().state();
        self.state.memory.lock().report(own)
    }

    fn number_of(self, peer: &NodeName) -> Option<u64> {
        Some(self.cluster.map()?.members().get(peer)?.card.number)
    }
}
