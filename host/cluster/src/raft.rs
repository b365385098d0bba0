//! Raft's types and settings. Its log entries are changes of the cluster map.
//!
//! Raft only orders those changes: no user data passes through it.
//!
//! Leaders are ordered by term and node id, openraft's default. So two candidates of one term do
//! not block each other: the one with the greater id wins, and may even take over from a leader of
//! the same term. Openraft 0.9 needs this. It chooses a node's election timeout once at startup, so
//! two candidates that block each other once would do so forever, as they do in the simulator with
//! the feature `single-term-leader`.

pub(crate) mod encoding;
pub mod era;
mod floor;
pub(crate) mod frames;
pub mod log;
pub mod machine;
pub(crate) mod memory;
pub mod network;
mod plain_secrets;
pub mod recover;
pub mod runtime;
pub(crate) mod snapshots;
mod state;
mod supervisor;
pub mod voters;

use self::era::{Era, Fence};
use self::machine::OpenError;
use self::memory::{Memory, RaftState};
use self::network::Network;
use self::runtime::Runtime;
use self::state::Outcomes;
pub use self::state::Proposal;
use self::supervisor::Supervisor;
use crate::peers::Peers;
use crate::standing::Standing;
use openraft::error::{ClientWriteError, Fatal, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Config, ConfigError, RaftMetrics, SnapshotPolicy};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use vnode_ring::MapError;
use vnode_ring::{ClusterMap, NodeName};

/// The leader's heartbeat interval, in milliseconds.
pub const HEARTBEAT_MS: u64 = 100;
/// The minimum election timeout, in milliseconds. It also limits how long a candidate waits for
/// votes, so it must exceed the longest supported round trip of 300 ms.
pub const ELECTION_MIN_MS: u64 = 400;
/// The maximum election timeout, in milliseconds. Timeouts are randomized up to this value, so that
/// two followers rarely start an election at the same time.
pub const ELECTION_MAX_MS: u64 = 600;
/// The minimum timeout of a Raft RPC. Openraft 0.9 always uses the heartbeat interval as the
/// `AppendEntries` timeout, and lengthening that interval would slow down failover.
const RPC_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// A leader that has had no acknowledgement from a quorum for this many milliseconds no longer
/// counts as the leader.
const QUORUM_LOST_MS: u64 = 5_000;
/// How long a snapshot may take to be sent and installed, in milliseconds.
pub const SNAPSHOT_SEND_MS: u64 = 10_000;
/// Maximum snapshot bytes per message. A cluster map fits into one.
pub const SNAPSHOT_CHUNK_BYTES: u64 = 4 * 1024 * 1024;
/// The number of log entries between snapshots.
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 500;
/// The number of log entries retained from before the newest snapshot, so that the log can be
/// replayed from the oldest snapshot on disk.
pub const ENTRIES_KEPT: u64 = SNAPSHOT_EVERY_ENTRIES * snapshots::SNAPSHOTS_KEPT as u64;
/// A node whose Raft log lags by more than this many entries is sent a snapshot instead of the
/// entries.
pub const ENTRIES_BEHIND_MAX: u64 = SNAPSHOT_EVERY_ENTRIES * 2;
/// Maximum log entries per message.
pub const ENTRIES_PER_MESSAGE_MAX: u64 = 64;
/// Minimum entries purged at once, because each purge rewrites the whole log file.
pub const ENTRIES_PURGED_MIN: u64 = 100;

openraft::declare_raft_types!(
    /// The type parameters of openraft.
    pub TypeConfig:
        D = Proposal,
        R = Result<u64, MapError>,
        NodeId = u64,
        Node = Peer,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = Runtime,
);

/// One node's running Raft instance.
pub type Raft = openraft::Raft<TypeConfig>;
/// The id of a log entry.
pub type LogId = openraft::LogId<u64>;
/// A term and the candidate voted for.
pub type Vote = openraft::Vote<u64>;
/// A log entry: a change of the map or of the Raft membership.
pub type Entry = openraft::Entry<TypeConfig>;
/// The Raft voters and learners, and the id of the log entry that set them.
pub type Membership = openraft::StoredMembership<u64, Peer>;
/// The last log id and the membership that a snapshot includes.
pub type SnapshotMeta = openraft::SnapshotMeta<u64, Peer>;
/// A storage error, which stops Raft on this node.
pub type StorageError = openraft::StorageError<u64>;

/// The result of applying a committed entry.
pub type Written = ClientWriteResponse<TypeConfig>;
/// Why an entry was not written.
pub type WriteError = RaftError<u64, ClientWriteError<u64, Peer>>;

/// A boxed Raft future. Boxing it here keeps the crates that await it from compiling all of
/// openraft again.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A Raft member's name and address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The node's name, which identifies it; the address may change.
    pub name: String,
    /// Host and port for other nodes.
    pub peer_address: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.peer_address)
    }
}

/// Builds the Raft configuration, which supports round trips of up to 300 ms.
///
/// # Errors
/// When this module's constants are inconsistent with each other.
pub fn config(cluster_name: &str) -> Result<Arc<Config>, Box<ConfigError>> {
    let config = Config {
        cluster_name: cluster_name.to_owned(),
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: ELECTION_MIN_MS,
        election_timeout_max: ELECTION_MAX_MS,
        install_snapshot_timeout: SNAPSHOT_SEND_MS,
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY_ENTRIES),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        replication_lag_threshold: ENTRIES_BEHIND_MAX,
        max_payload_entries: ENTRIES_PER_MESSAGE_MAX,
        purge_batch_size: ENTRIES_PURGED_MIN,
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(Box::new)
}

/// Why Raft cannot run on this node.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// The Raft files on disk cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The settings contradict each other.
    #[error("invalid Raft settings: {0}")]
    Config(#[from] Box<ConfigError>),
    /// Raft has stopped, usually because the disk failed.
    #[error(
        "Raft has stopped on this node: {0}\n  next: check the disk; a running node retries by \
         itself"
    )]
    Stopped(#[source] Box<Fatal<u64>>),
}

impl From<Fatal<u64>> for ConsensusError {
    fn from(fatal: Fatal<u64>) -> ConsensusError {
        ConsensusError::Stopped(Box::new(fatal))
    }
}

/// This member's Raft instance.
pub struct Consensus {
    number: u64,
    fence: Arc<Fence>,
    raft: Raft,
    log: log::Log,
    snapshots: snapshots::Snapshots,
    supervisor: Supervisor,
    maps: watch::Receiver<Option<Arc<ClusterMap>>>,
    outcomes: watch::Receiver<Outcomes>,
    agreed_voters: watch::Receiver<BTreeSet<u64>>,
}

impl Consensus {
    /// Starts Raft with the log that belongs to this node's current membership, `standing`. Starts
    /// with an empty log if none exists.
    ///
    /// # Errors
    /// When the directory cannot be used.
    pub(crate) fn start<'a>(
        standing: &'a Standing,
        directory: &'a Path,
        address: &str,
        peers: &Arc<Peers>,
        memory: &Arc<Mutex<Memory>>,
    ) -> Boxed<'a, Result<Consensus, ConsensusError>> {
        let (number, epoch, address) = (standing.number, standing.era, address.to_owned());
        memory.lock().begin(number);
        let fence = Arc::new(Fence::new(Era { epoch, address }, Arc::clone(memory)));
        let network = Network::new(Arc::clone(peers), Arc::clone(&fence));
        Box::pin(async move {
            let (log, machine) = machine::open(&standing.log_in(directory))?;
            let (maps, agreed_voters) = (machine.maps(), machine.voters());
            log.step_down(number, &agreed_voters.borrow());
            let (outcomes, snapshots) = (machine.outcomes(), machine.snapshots());
            let config = config(&standing.cluster.to_string())?;
            let supervisor = Supervisor::default();
            let start = Raft::new(number, config, network, log.clone(), machine);
            let raft = supervisor.watch(start).await?;
            let consensus = Consensus {
                number,
                fence,
                raft,
                log,
                snapshots,
                supervisor,
                maps,
                outcomes,
                agreed_voters,
            };
            consensus.allow_elections();
            Ok(consensus)
        })
    }

    /// Initializes Raft with this node as the only voter, unless it is already initialized.
    ///
    /// # Errors
    /// When Raft has stopped.
    pub fn begin(&self, name: &NodeName, address: &str) -> Boxed<'_, Result<(), ConsensusError>> {
        let peer = Peer {
            name: name.to_string(),
            peer_address: address.to_owned(),
        };
        Box::pin(async move {
            if self.raft.is_initialized().await? {
                return Ok(());
            }
            let voters = BTreeMap::from([(self.number, peer)]);
            match self.raft.initialize(voters).await {
                // An API error means that Raft was already initialized.
                Ok(()) | Err(RaftError::APIError(_)) => Ok(()),
                Err(RaftError::Fatal(fatal)) => Err(fatal.into()),
            }
        })
    }

    /// Appends a proposal to the log, if this node is the leader. The response has the result of
    /// applying it to the map.
    ///
    /// # Errors
    /// When this node is not the leader, or Raft has stopped.
    pub fn write(&self, proposal: Proposal) -> Boxed<'_, Result<Written, WriteError>> {
        Box::pin(self.raft.client_write(proposal))
    }

    /// The outcome of the proposal with this id, if this node has applied it.
    pub(crate) fn outcome(&self, proposal: u64) -> Option<Result<u64, MapError>> {
        self.outcomes.borrow().of(proposal)
    }

    /// Changes the voters and learners, if this node is the leader. Removed voters stay as learners
    /// if `retain`.
    ///
    /// # Errors
    /// When this node is not the leader, another change is in progress, or Raft has stopped.
    pub(crate) fn change_membership(
        &self,
        change: ChangeMembers<u64, Peer>,
        retain: bool,
    ) -> Boxed<'_, Result<Written, WriteError>> {
        Box::pin(self.raft.change_membership(change, retain))
    }

    /// Serves a Raft request from another node.
    pub(crate) fn answer<'a>(&'a self, request: &'a [u8]) -> Boxed<'a, Vec<u8>> {
        Box::pin(network::answer_behind(&self.raft, &self.fence, request))
    }

    /// Records that the map `known` is committed, even if this node's log has not reached it.
    /// Candidates whose logs are too short to contain that map are then rejected; see [`floor`].
    pub(crate) fn note_committed(&self, known: &ClusterMap) {
        // Read the applied index before the map, so that the map includes at least all entries up
        // to that index.
        let index = self.raft.metrics().borrow().last_applied.map(|id| id.index);
        let applied = self.maps.borrow().clone();
        if let (Some(index), Some(applied)) = (index, applied)
            && applied.cluster() == known.cluster()
            && applied.epoch() >= self.fence.own.epoch
        {
            self.fence
                .floor
                .raise((index, applied.epoch()), known.epoch());
        }
    }

    /// Rewrites the log and the newest snapshot if they are damaged, and returns those paths.
    pub(crate) fn rewrite_damaged_files(&self) -> Result<Vec<PathBuf>, OpenError> {
        // The files of an instance that has stopped may already belong to its successor.
        if self.failure().is_some() || self.raft.metrics().borrow().running_state.is_err() {
            return Ok(Vec::new());
        }
        let rewritten = [
            self.snapshots.rewrite_if_damaged()?,
            self.log.rewrite_if_damaged()?,
        ];
        Ok(rewritten.into_iter().flatten().collect())
    }

    /// Stops Raft and releases its directory.
    pub(crate) fn stop(&self) -> Boxed<'_, ()> {
        // Ignore shutdown errors: this instance is not used again.
        Box::pin(async { drop(self.raft.shutdown().await) })
    }

    /// Watches the latest applied map; `None` until there is one.
    pub fn maps(&self) -> watch::Receiver<Option<Arc<ClusterMap>>> {
        self.maps.clone()
    }

    /// The epoch of the latest applied map; 0 while the log is empty.
    pub(crate) fn epoch(&self) -> u64 {
        self.maps.borrow().as_ref().map_or(0, |map| map.epoch())
    }

    /// The number of members in the newest cluster map, excluding this node.
    pub(crate) fn others(&self) -> usize {
        let map = self.maps.borrow();
        map.as_ref()
            .map_or(0, |map| map.members().len().saturating_sub(1))
    }

    /// The leader's member number, if it is known.
    pub fn leader(&self) -> Option<u64> {
        if self.supervisor.has_seen_panic() {
            // Report no leader after a panic in Raft, because the metrics still show the state from
            // before it.
            return None;
        }
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        // Do not report this node as the leader if it has stepped down or lost its quorum. The
        // metrics still name it in both cases.
        let heard = now.millis_since_quorum_ack.unwrap_or(0) < QUORUM_LOST_MS;
        let leads = |leader: &u64| *leader != self.number || now.state.is_leader() && heard;
        now.current_leader.filter(leads)
    }

    /// Whether this node was elected but has had no acknowledgement from a quorum for too long.
    pub(crate) fn has_lost_quorum(&self) -> bool {
        let elected = self.raft.metrics().borrow().state.is_leader();
        elected && !self.leads()
    }

    /// Whether this node is the leader.
    pub fn leads(&self) -> bool {
        self.leader() == Some(self.number)
    }

    /// The voters of the last committed membership, ignoring any change in progress. A majority of
    /// them can make progress.
    pub fn agreed_voters(&self) -> BTreeSet<u64> {
        self.agreed_voters.borrow().clone()
    }

    /// The voters of the latest membership in this node's log, even if it is not committed.
    pub fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        now.membership_config.voter_ids().collect()
    }

    /// The voters and learners known to this node.
    pub fn nodes(&self) -> Vec<Peer> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        let nodes = now.membership_config.nodes();
        nodes.map(|(_, peer)| peer.clone()).collect()
    }

    /// Enables or disables starting elections on this node. They are disabled in two cases:
    ///
    /// - The node was restored from an older copy, and too few voters have reported to it yet.
    /// - The node's log does not include the last forced recovery yet, so its list of voters is
    ///   obsolete.
    pub(crate) fn allow_elections(&self) {
        self.raft.runtime_config().elect(self.may_elect());
    }

    fn may_elect(&self) -> bool {
        let must_wait = self.fence.memory.lock().awaits_voters();
        self.epoch() >= self.fence.own.epoch && !must_wait
    }

    /// Starts an election now, if [they are allowed](Self::allow_elections) and this node votes.
    pub(crate) async fn elect(&self) {
        if self.may_elect() {
            // It fails only if Raft has stopped, which its supervisor reports.
            drop(self.raft.trigger().elect().await);
        }
    }

    /// The names of the voters and learners, by member number.
    pub(crate) fn names(&self) -> BTreeMap<u64, NodeName> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        let named = |(number, peer): (&u64, &Peer)| Some((*number, peer.name.parse().ok()?));
        now.membership_config.nodes().filter_map(named).collect()
    }

    /// This node's vote and last log id, and the voters according to its log.
    pub(crate) fn state(&self) -> RaftState {
        let (progress, voters) = self.log.progress();
        let metrics = self.raft.metrics();
        let applied = || {
            metrics
                .borrow()
                .membership_config
                .membership()
                .get_joint_config()
                .clone()
        };
        RaftState {
            era: self.fence.own.epoch,
            progress,
            voters: voters.unwrap_or_else(applied),
        }
    }

    /// Whether this node is a voter, as far as it knows.
    pub fn votes(&self) -> bool {
        self.voters().contains(&self.number)
    }

    /// Why Raft has failed, if it has: a disk write failed, or a task panicked.
    pub(crate) fn failure(&self) -> Option<Fatal<u64>> {
        if self.supervisor.has_seen_panic() {
            return Some(Fatal::Panicked);
        }
        let ended = self.raft.metrics().borrow().running_state.clone().err();
        ended.filter(|why| !matches!(why, Fatal::Stopped))
    }

    /// The fence, which rejects Raft requests from other recovery epochs.
    pub(crate) fn fence(&self) -> &Fence {
        &self.fence
    }

    /// This node's member number, which is its Raft node id.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Raft's metrics: log progress, membership and, on the leader, replication progress.
    pub(crate) fn metrics(&self) -> RaftMetrics<u64, Peer> {
        self.raft.metrics().borrow().clone()
    }
}

#[cfg(test)]
mod tests;
