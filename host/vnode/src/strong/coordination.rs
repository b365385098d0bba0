//! State shared between the vnodes of a strong service and the node's control task. The task
//! publishes the current and target members of each range. The vnodes submit reconfiguration
//! proposals and request timer ticks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use vnode_ring::strong::{Context, Group, Groups, MemberId, Reconfiguration};
use vnode_ring::{ClusterMap, NodeName, PartitionId};
use vnode_store::Commit;

/// The number of timer ticks without a response after which a member or a disk is considered too
/// slow.
pub const PATIENCE: u16 = 8;

/// Identifies this node, its current run and its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// A digest of the cluster's id; see [`Identity::cluster_of`].
    pub cluster: u64,
    /// This node's member id; see [`Context::me`].
    pub me: MemberId,
    /// Distinguishes this start of the node from earlier starts. It is a cluster map epoch that
    /// began after the node started; see [`Context::started`].
    pub started: u64,
}

impl Identity {
    /// A digest of the cluster's id, which is stored with each replication position.
    pub fn cluster_of(map: &ClusterMap) -> u64 {
        xxhash_rust::xxh3::xxh3_64(map.cluster().to_string().as_bytes())
    }
}

/// Node-wide conditions that apply to all of a service's ranges; see [`Context`] for each field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// The members that seem to be down.
    pub down: Vec<MemberId>,
    /// The cluster seems to have a Raft leader.
    pub can_reconfigure: bool,
    /// Whether this node should leave all in-sync sets, because it is stopping or unhealthy.
    pub is_resigning: bool,
    /// Whether all ranges should stop serving commands so that the ring can be resized.
    pub is_sealing: bool,
}

/// This node's snapshot of a service's replication layout: the current in-sync set and the target
/// members of each range.
pub struct Layout {
    /// This node.
    pub identity: Identity,
    /// The cluster map from which the in-sync sets were taken.
    pub map: Arc<ClusterMap>,
    /// The current in-sync set of each range.
    pub groups: Arc<Groups>,
    /// The members that each range should have according to the ring.
    pub placement: Arc<Vec<Vec<MemberId>>>,
    /// Whether every range has enough members to serve commands.
    pub is_replicated: bool,
    /// The state of the cluster.
    pub conditions: Conditions,
}

impl Layout {
    fn group(&self, range: PartitionId) -> Option<&Group> {
        let group = self.groups.of(range);
        group.filter(|_| self.map.ring().size().contains(range))
    }

    /// Whether a range lost its only copy just after its conversion to strong consistency, so that
    /// its rows must be collected again from the causal replicas.
    pub(crate) fn awaits_rows(&self, range: PartitionId) -> bool {
        self.group(range).is_some_and(Group::awaits_rows)
    }

    /// Whether surplus rows may be deleted. The causal replicas of a converted service stay until
    /// every range has enough strong copies. The copies of a resized ring stay until the old ring
    /// is gone, or they could be filled again from its partly deleted rows.
    pub(crate) fn allows_discards(&self) -> bool {
        self.is_replicated && self.map.flipped_resize().is_none()
    }

    /// Builds the context for a range's replication state machine. Returns `None` if the range
    /// belongs to another ring, or if its rows must first be copied from the causal replicas after
    /// a conversion to strong.
    pub(crate) fn context(&self, range: PartitionId) -> Option<Context> {
        let group = self.group(range).filter(|group| !group.awaits_rows())?;
        Some(Context {
            me: self.identity.me,
            group: group.clone(),
            started: self.identity.started,
            wanted: self.placement.get(usize::from(range.number()))?.clone(),
            down: self.conditions.down.clone(),
            can_reconfigure: self.conditions.can_reconfigure,
            is_resigning: self.conditions.is_resigning,
            is_sealing: self.conditions.is_sealing,
            patience: PATIENCE,
        })
    }

    /// The in-sync set of a range, primary first.
    pub(crate) fn members(&self, range: PartitionId) -> impl Iterator<Item = &NodeName> {
        let members = self
            .groups
            .of(range)
            .into_iter()
            .flat_map(|group| &group.members);
        members.filter_map(|id| self.map.name_of(*id))
    }

    fn is_like(&self, other: &Layout) -> bool {
        (
            self.identity,
            &self.conditions,
            &self.groups,
            &self.placement,
        ) == (
            other.identity,
            &other.conditions,
            &other.groups,
            &other.placement,
        )
    }
}

/// The state shared between a strong service's vnodes and the node's control task.
#[derive(Default)]
pub struct Coordination {
    layout: RwLock<Option<Arc<Layout>>>,
    proposals: Mutex<BTreeMap<PartitionId, Reconfiguration>>,
    wants_ticks: AtomicBool,
    is_restored: AtomicBool,
    /// The highest commit number for which a replication reply has had to wait for a disk sync.
    awaited: AtomicU64,
    wake: OnceLock<Arc<Notify>>,
}

impl Coordination {
    /// The service's current `Layout`. It is `None` until the cluster map contains the service and
    /// has recorded this node's startup.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.layout.read().clone()
    }

    /// Sets whether the node's disk was restored from an older copy. The flag applies to the ranges
    /// that are opened from now on.
    #[doc(hidden)]
    pub fn set_restored(&self, is_restored: bool) {
        self.is_restored.store(is_restored, Ordering::Relaxed);
    }

    pub(crate) fn is_restored(&self) -> bool {
        self.is_restored.load(Ordering::Relaxed)
    }

    /// Whether `term` is the current term of `range` on this node, and began after the node
    /// started. A primary needs this confirmation before it answers a read. Only this node's
    /// snapshot of the cluster map (`layout`) is checked, because no local vnode can have seen a
    /// later term.
    pub(crate) fn confirms(&self, range: PartitionId, term: u64) -> bool {
        self.layout.read().as_ref().is_some_and(|layout| {
            let group = layout.group(range);
            group.is_some_and(|group| group.confirms(term, layout.identity.started))
        })
    }

    pub(crate) fn is_current(&self, layout: &Arc<Layout>) -> bool {
        self.layout
            .read()
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, layout))
    }

    /// Replaces the replication layout (each range's current and target members), and returns
    /// whether it has changed. `wake` is notified when a vnode proposes a change to its in-sync set
    /// or needs timer ticks.
    pub fn set_layout(&self, layout: Option<Layout>, wake: &Arc<Notify>) -> bool {
        self.wake.get_or_init(|| Arc::clone(wake));
        let mut current = self.layout.write();
        let is_same = match (&*current, &layout) {
            (Some(current), Some(layout)) => current.is_like(layout),
            (current, layout) => current.is_none() && layout.is_none(),
        };
        if !is_same {
            *current = layout.map(Arc::new);
        }
        !is_same
    }

    pub(crate) fn propose(&self, range: PartitionId, change: Option<&Reconfiguration>) {
        let mut proposals = self.proposals.lock();
        if proposals.get(&range) != change {
            match change {
                Some(change) => proposals.insert(range, change.clone()),
                None => proposals.remove(&range),
            };
            self.wake();
        }
    }

    /// The reconfigurations that the vnodes propose, except outdated ones.
    pub fn proposals(&self) -> Vec<(PartitionId, Reconfiguration)> {
        let layout = self.layout();
        let mut proposals = self.proposals.lock();
        proposals.retain(|range, change| {
            let context = layout.as_ref().and_then(|layout| layout.context(*range));
            context.is_some_and(|context| context.group.term <= change.term)
        });
        proposals
            .iter()
            .map(|(range, change)| (*range, change.clone()))
            .collect()
    }

    /// Asks the control task to send the vnodes one more round of timer ticks.
    pub fn request_ticks(&self) {
        // Reads the flag before writing it, so that executors do not contend for its cache line.
        if !self.wants_ticks.load(Ordering::Relaxed)
            && !self.wants_ticks.swap(true, Ordering::AcqRel)
        {
            self.wake();
        }
    }

    /// Whether a vnode has requested timer ticks since the last call of
    /// [`take_ticks`](Self::take_ticks).
    pub fn wants_ticks(&self) -> bool {
        self.wants_ticks.load(Ordering::Acquire)
    }

    /// Like [`wants_ticks`](Self::wants_ticks), but also resets the flag.
    pub fn take_ticks(&self) -> bool {
        self.wants_ticks.swap(false, Ordering::AcqRel)
    }

    pub(crate) fn await_disk(&self, commit: Commit) {
        self.awaited.fetch_max(commit.0, Ordering::Relaxed);
        // Requests timer ticks during the wait, because a slow disk is detected by counting ticks.
        self.request_ticks();
    }

    /// Returns the highest commit number for which a replication reply has had to wait for a disk
    /// sync.
    pub fn awaited(&self) -> Commit {
        Commit(self.awaited.load(Ordering::Relaxed))
    }

    fn wake(&self) {
        self.wake
            .get()
            .into_iter()
            .for_each(|wake| wake.notify_one());
    }
}
