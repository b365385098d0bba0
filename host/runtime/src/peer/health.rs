//! Each member's latest report of its own problems.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vnode_ring::{Holder, NodeName, PartitionId, View};
use vnode_store::{Engine, Health, MemoryBudget};

/// A peer's health report is ignored once it is older than this. A node stops reporting problems
/// when it has recovered or is down, and the failure detector covers the second case.
const FRESH: Duration = Duration::from_secs(4);

/// The problems of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerReport {
    /// The reporting node.
    pub node: NodeName,
    /// The node's store refuses writes.
    pub read_only: bool,
    /// Pairs of a problem description and its suggested fix.
    pub problems: Vec<(String, String)>,
}

/// Stores the members' health reports, which show which nodes can accept writes.
pub struct PeerHealth {
    engine: Arc<Engine>,
    /// Whether the local store is damaged, and other nodes should run its commands.
    is_damaged: AtomicBool,
    reports: Mutex<BTreeMap<NodeName, (Instant, PeerReport)>>,
}

impl PeerHealth {
    pub(crate) fn new(engine: Arc<Engine>) -> PeerHealth {
        PeerHealth {
            engine,
            is_damaged: AtomicBool::new(false),
            reports: Mutex::default(),
        }
    }

    /// Whether the local store refuses writes: its disk or memory is full, or its disk has failed.
    pub fn is_read_only(&self) -> bool {
        matches!(self.engine.health(), Health::ReadOnly { .. })
            || self
                .engine
                .memory_budget()
                .is_some_and(MemoryBudget::is_exhausted)
    }

    /// Whether other replicas should coordinate this node's causal commands.
    pub(crate) fn hands_over(&self) -> bool {
        self.is_damaged() || self.is_read_only()
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Returns whether the value has changed.
    pub(crate) fn set_damaged(&self, is_damaged: bool) -> bool {
        self.is_damaged.swap(is_damaged, Ordering::Relaxed) != is_damaged
    }

    /// Stores a member's report.
    pub fn record(&self, report: PeerReport) {
        let node = report.node.clone();
        self.reports.lock().insert(node, (Instant::now(), report));
    }

    /// The recent reports of the current members.
    pub fn reports(&self, view: &View) -> Vec<PeerReport> {
        let mut reports = self.reports.lock();
        reports.retain(|node, (at, _)| at.elapsed() < FRESH && view.nodes().contains(node));
        reports.values().map(|(_, report)| report.clone()).collect()
    }

    /// The replica that has seen every acknowledged write to a range: the first owner whose disk
    /// accepts writes.
    pub fn leader(&self, view: &View, range: PartitionId, n: u16) -> Option<Holder> {
        let mut primaries = view.holders(range, n).iter().filter(|one| one.is_primary());
        let writable = primaries.find(|holder| !self.is_full(view, holder));
        writable.copied().or_else(|| view.coordinator(range, n))
    }

    pub(crate) fn is_full(&self, view: &View, holder: &Holder) -> bool {
        if view.is_here(holder) {
            return self.is_read_only();
        }
        let reports = self.reports.lock();
        let node = view.nodes().get(usize::from(holder.node));
        let latest = node.and_then(|node| reports.get(node));
        latest.is_some_and(|(at, report)| report.read_only && at.elapsed() < FRESH)
    }
}
