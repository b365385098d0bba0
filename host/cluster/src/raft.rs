//! The types and settings of the consensus. Its log entries are changes of the cluster map.
//!
//! It decides in which order the map changes, and no more: no user data passes through it.
//!
//! Leaders are ordered by term and node id, openraft's default. So two candidates of one term do not block each other: the
//! one with the greater id wins, and may even take over from a leader of the same term. Openraft 0.9 needs this. It draws
//! a node's election timeout once, when it starts, so two that block each other once would do so for ever (seen in
//! the simulation with the feature `single-term-leader`).

pub(crate) mod encoding;
pub mod era;
mod floor;
pub(crate) mod frames;
pub mod log;
pub mod machine;
pub(crate) mod memory;
pub mod network;
pub mod recover;
pub mod runtime;
mod snapshots;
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
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use vnode_ring::MapError;
use vnode_ring::{ClusterMap, NodeName};

/// How often the leader shows itself, in milliseconds.
pub const HEARTBEAT_MS: u64 = 100;
/// A follower waits at least this long for the leader, in milliseconds. A candidate waits as long
/// for its votes, so this must exceed the longest supported round trip of 300 ms.
pub const ELECTION_MIN_MS: u64 = 400;
/// And at most this long, in milliseconds. The spread keeps two followers from standing at once.
pub const ELECTION_MAX_MS: u64 = 600;
/// The least time that an RPC gets. Openraft 0.9 allows `AppendEntries` one heartbeat interval and
/// has no setting for it; a longer interval would slow down failover on every network.
const RPC_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// A leader that a majority has not answered for so long leads nobody, milliseconds.
const QUORUM_LOST_MS: u64 = 5_000;
/// How long a snapshot may take to be sent and installed, in milliseconds.
pub const SNAPSHOT_SEND_MS: u64 = 10_000;
/// Bytes of a snapshot in one message. A map is smaller, so it travels in one.
pub const SNAPSHOT_CHUNK_BYTES: u64 = 4 * 1024 * 1024;
/// Entries after which a snapshot is taken.
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 500;
/// Entries kept although a snapshot has them. The log thus reaches back to the oldest snapshot kept.
pub const ENTRIES_KEPT: u64 = SNAPSHOT_EVERY_ENTRIES * snapshots::SNAPSHOTS_KEPT as u64;
/// A node that is further behind gets a snapshot instead of entries.
pub const ENTRIES_BEHIND_MAX: u64 = SNAPSHOT_EVERY_ENTRIES * 2;
/// Entries in one message.
pub const ENTRIES_PER_MESSAGE_MAX: u64 = 64;
/// Entries removed at once. Each removal writes the whole log, so it should be worth it.
pub const ENTRIES_PURGED_MIN: u64 = 100;

openraft::declare_raft_types!(
    /// The types that the consensus works with.
    pub TypeConfig:
        D = Proposal,
        R = Result<u64, MapError>,
        NodeId = u64,
        Node = Peer,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = Runtime,
);

/// The running consensus of one node.
pub type Raft = openraft::Raft<TypeConfig>;
/// One place in the log.
pub type LogId = openraft::LogId<u64>;
/// A term and who leads it.
pub type Vote = openraft::Vote<u64>;
/// One change, or a change of who votes.
pub type Entry = openraft::Entry<TypeConfig>;
/// Who votes and who learns, and since when.
pub type Membership = openraft::StoredMembership<u64, Peer>;
/// What a snapshot holds.
pub type SnapshotMeta = openraft::SnapshotMeta<u64, Peer>;
/// What stops the consensus on this node.
pub type StorageError = openraft::StorageError<u64>;

/// What became of an entry that was agreed on.
pub type Written = ClientWriteResponse<TypeConfig>;
/// Why an entry was not written.
pub type WriteError = RaftError<u64, ClientWriteError<u64, Peer>>;

/// What the consensus does takes long. The future is boxed where it is made, so that the crates that wait for it do not compile
/// the whole of openraft again.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Where a member is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The node's name. It is the identity; the address may change.
    pub name: String,
    /// Host and port for other nodes.
    pub peer_address: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.peer_address)
    }
}

/// The settings, for round trips of up to 300 ms.
///
/// # Errors
/// The named constants contradict each other.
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

/// Why the consensus of this node cannot work.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// What is on disk cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The settings contradict each other.
    #[error("the settings of the consensus are wrong: {0}")]
    Config(#[from] Box<ConfigError>),
    /// It stopped, mostly since the disk failed.
    #[error(
        "the consensus of this node has stopped: {0}\n  next: see why the disk fails; a running node tries it again by itself"
    )]
    Stopped(#[source] Box<Fatal<u64>>),
}

impl From<Fatal<u64>> for ConsensusError {
    fn from(fatal: Fatal<u64>) -> ConsensusError {
        ConsensusError::Stopped(Box::new(fatal))
    }
}

/// The consensus as one member takes part in it.
pub struct Consensus {
    number: u64,
    fence: Arc<Fence>,
    raft: Raft,
    log: log::Log,
    supervisor: Supervisor,
    maps: watch::Receiver<Option<Arc<ClusterMap>>>,
    outcomes: watch::Receiver<Outcomes>,
    agreed_voters: watch::Receiver<BTreeSet<u64>>,
}

impl Consensus {
    /// Takes up the log that the directory of the cluster has for this standing, or starts there as a member that knows nothing.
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
            let outcomes = machine.outcomes();
            let config = config(&standing.cluster.to_string())?;
            let supervisor = Supervisor::default();
            let start = Raft::new(number, config, network, log.clone(), machine);
            let raft = supervisor.watch(start).await?;
            let consensus = Consensus {
                number,
                fence,
                raft,
                log,
                supervisor,
                maps,
                outcomes,
                agreed_voters,
            };
            consensus.allow_elections();
            Ok(consensus)
        })
    }

    /// Makes this node the only voter, unless the consensus has begun already.
    ///
    /// # Errors
    /// When it has stopped.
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
                // It has begun before.
                Ok(()) | Err(RaftError::APIError(_)) => Ok(()),
                Err(RaftError::Fatal(fatal)) => Err(fatal.into()),
            }
        })
    }

    /// Has a proposal written to the log, if this node leads. What the map says to it is in the response.
    ///
    /// # Errors
    /// When another node leads, or the consensus has stopped.
    pub fn write(&self, proposal: Proposal) -> Boxed<'_, Result<Written, WriteError>> {
        Box::pin(self.raft.client_write(proposal))
    }

    /// What became of the proposal with that id, if this node has heard of it.
    pub(crate) fn outcome(&self, proposal: u64) -> Option<Result<u64, MapError>> {
        self.outcomes.borrow().of(proposal)
    }

    /// Changes who votes and who learns, if this node leads. Voters that are left out go on learning if `they_learn`.
    ///
    /// # Errors
    /// When another node leads, another change is under way, or the consensus has stopped.
    pub(crate) fn change_membership(
        &self,
        change: ChangeMembers<u64, Peer>,
        they_learn: bool,
    ) -> Boxed<'_, Result<Written, WriteError>> {
        Box::pin(self.raft.change_membership(change, they_learn))
    }

    /// What the consensus of this node answers to that of another one.
    pub(crate) fn answer<'a>(&'a self, request: &'a [u8]) -> Boxed<'a, Vec<u8>> {
        Box::pin(network::answer_behind(&self.raft, &self.fence, request))
    }

    /// Notes a committed map, which may be ahead of this node's log; see [`floor`].
    pub(crate) fn note_committed(&self, known: &ClusterMap) {
        // In this order, so that the epoch is never older than the index.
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

    /// Ends it. Its directory is free afterwards.
    pub(crate) fn stop(&self) -> Boxed<'_, ()> {
        // Whether or not it ends well: nobody else takes part in it.
        Box::pin(async { drop(self.raft.shutdown().await) })
    }

    /// The map, from none to the newest.
    pub fn maps(&self) -> watch::Receiver<Option<Arc<ClusterMap>>> {
        self.maps.clone()
    }

    /// The epoch to which the log has come; 0 while it is empty.
    pub(crate) fn epoch(&self) -> u64 {
        self.maps.borrow().as_ref().map_or(0, |map| map.epoch())
    }

    /// How many other members the newest map has.
    pub(crate) fn others(&self) -> usize {
        let map = self.maps.borrow();
        map.as_ref()
            .map_or(0, |map| map.members().len().saturating_sub(1))
    }

    /// The number of whoever leads, if it is known.
    pub fn leader(&self) -> Option<u64> {
        if self.supervisor.has_seen_panic() {
            // The metrics still show the state before the panic.
            return None;
        }
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        // One that was elected and has stepped down since is still named by its own vote.
        // Nor does one decide anything that a majority has not answered for long.
        let heard = now.millis_since_quorum_ack.unwrap_or(0) < QUORUM_LOST_MS;
        let leads = |leader: &u64| *leader != self.number || now.state.is_leader() && heard;
        now.current_leader.filter(leads)
    }

    /// Whether this node was elected and leads nobody, since a majority has not answered for long.
    pub(crate) fn is_left_alone(&self) -> bool {
        let elected = self.raft.metrics().borrow().state.is_leader();
        elected && !self.leads()
    }

    /// Whether this node leads.
    pub fn leads(&self) -> bool {
        self.leader() == Some(self.number)
    }

    /// Who votes, as is agreed on: a majority of them goes on whoever else is lost. Of a change that is under way nothing yet.
    pub fn agreed_voters(&self) -> BTreeSet<u64> {
        self.agreed_voters.borrow().clone()
    }

    /// Who votes, or will once the change is agreed on that this node knows of.
    pub fn voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        now.membership_config.voter_ids().collect()
    }

    /// Who votes or learns, as far as this node knows.
    pub fn nodes(&self) -> Vec<Peer> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        let nodes = now.membership_config.nodes();
        nodes.map(|(_, peer)| peer.clone()).collect()
    }

    /// Lets this node stand in elections, unless it is restored or its log has not reached the last
    /// recovery: the voters that the log names before that are none any more.
    pub(crate) fn allow_elections(&self) {
        let must_wait = self.fence.memory.lock().awaits_voters();
        let has_arrived = self.epoch() >= self.fence.own.epoch;
        self.raft.runtime_config().elect(has_arrived && !must_wait);
    }

    /// The same nodes' names by their numbers.
    pub(crate) fn names(&self) -> BTreeMap<u64, NodeName> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        let named = |(number, peer): (&u64, &Peer)| Some((*number, peer.name.parse().ok()?));
        now.membership_config.nodes().filter_map(named).collect()
    }

    /// What this node has promised, and who votes according to its log.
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

    /// Why it has ended, if it did so by itself: its disk refused a write, or a task panicked.
    pub(crate) fn failure(&self) -> Option<Fatal<u64>> {
        if self.supervisor.has_seen_panic() {
            return Some(Fatal::Panicked);
        }
        let ended = self.raft.metrics().borrow().running_state.clone().err();
        ended.filter(|why| !matches!(why, Fatal::Stopped))
    }

    /// With whom it talks.
    pub(crate) fn fence(&self) -> &Fence {
        &self.fence
    }

    /// This membership's number.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// How far the log is, who votes, and how far the others are when this node leads.
    pub(crate) fn metrics(&self) -> RaftMetrics<u64, Peer> {
        self.raft.metrics().borrow().clone()
    }
}

#[cfg(test)]
mod tests;
