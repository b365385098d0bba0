//! One node's handle to its cluster: proposes changes, and sends and serves control RPCs.

mod proposing;
mod restores;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{RwLock, mpsc, watch};
use tokio::time::Instant;
use vnode_ring::{
    Card, ClusterId, ClusterMap, GuestCard, MapChange, MapError, MemberStatus, NodeName,
    PartitionId, View,
};

use self::proposing::{JOIN_BYTES_MAX, too_long};
use self::restores::RestoreState;
use crate::events::Feed;
use crate::features::FeatureStore;
use crate::handover::PresumedOffers;
use crate::hello::{self, DialError, Me};
use crate::join::{self, JoinCredentials, NotAdmitted, OrphanState};
use crate::join::{LostVoter, OtherReplicas, Relocations};
use crate::peers::{PeerError, Peers};
use crate::raft::memory::{self, Memory};
use crate::raft::network::MAY_BE_RESTORED;
use crate::raft::{Consensus, ConsensusError};
use crate::rpc::{Answer, ControlRequest};
use crate::standing::{Standing, StandingError, StandingFile};
use crate::stream::PeerStream;
use crate::task::essential;
use crate::tls::Tls;
use crate::wire;

pub(crate) use self::proposing::PROPOSE_WITHIN;
pub use self::proposing::ProposeError;
#[doc(hidden)]
pub use self::restores::Restores;

/// Why a node cannot take part in a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// Raft cannot start.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The membership state cannot be read or written.
    #[error(transparent)]
    Standing(#[from] StandingError),
    /// The cluster directory cannot be created.
    #[error("cannot create the directory {}: {source}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The node was joining a cluster, and none of its members responds.
    #[error("this node was joining a cluster, but none of the cluster's members responds: {}\n  next: start one of those members, or cancel the join with `host recover --force`", contacts.join(", "))]
    NobodyAnswers {
        /// The addresses that were tried.
        contacts: Vec<String>,
    },
    /// The data directory is a copy of the directory of a member that is still running.
    #[error(
        "this data directory was copied from {node}, which is still running at {address}\n  \
         next: to add a node, use another --name and an empty directory; to move {node}, \
         stop it and copy its directory again"
    )]
    Copy {
        /// The member.
        node: NodeName,
        /// The running member's address.
        address: String,
    },
    /// This node's replica count differs from the other members'.
    #[error(transparent)]
    OtherReplicas(#[from] OtherReplicas),
    /// The cluster's initial event was not committed.
    #[error("cannot create the cluster: {0}")]
    Found(#[from] ProposeError),
}

/// Watches the cluster map, which is `None` until it is known.
pub(crate) type MapReader = watch::Receiver<Option<Arc<ClusterMap>>>;

/// The interface through which the control plane drives this node's vnodes.
pub trait Vnodes: Send + Sync + 'static {
    /// The view of the cluster that this node currently uses to route commands.
    fn view(&self) -> Arc<View>;
    /// Installs a new view.
    fn publish(&self, view: View);
    /// Freezes a partition: its commands are queued but not run until it is unfrozen.
    fn freeze(&self, partition: PartitionId);
    /// Unfreezes a partition: its commands run again.
    fn thaw(&self, partition: PartitionId);
    /// Whether a partition is ready to be frozen: its rows have been copied to `to`, except for
    /// recent writes.
    fn is_carried(&self, partition: PartitionId, to: &NodeName) -> bool;
    /// Completes when another partition has been copied to its next owner.
    fn carried(&self) -> impl Future<Output = ()> + Send;
    /// Waits for a frozen partition's running commands, then sends its last changes to `to`.
    /// Returns true if `to` has all rows.
    fn carry_rest(
        &self,
        partition: PartitionId,
        to: &NodeName,
    ) -> impl Future<Output = bool> + Send;
    /// Whether the vnodes hold hints, which must be delivered before this node may leave.
    fn holds_hints(&self) -> bool;

    /// Suspends writes that would prevent a standalone node from joining another cluster. The
    /// writes resume when the returned guard is dropped.
    fn suspend_for_join(&self) -> impl Future<Output = impl Send> + Send {
        async {}
    }

    /// Authorizes `node` to join, by checking that the credentials belong to an admin.
    fn admit(
        &self,
        _node: &NodeName,
        _credentials: JoinCredentials,
    ) -> impl Future<Output = Result<(), NotAdmitted>> + Send {
        async {
            Err(NotAdmitted::Denied(
                "this node cannot check credentials".into(),
            ))
        }
    }

    /// Serves another node's request to the local vnodes.
    fn answer(&self, request: Vec<u8>) -> impl Future<Output = Vec<u8>> + Send;
}

/// This node's handle to its cluster.
pub struct Cluster {
    pub(crate) name: NodeName,
    pub(crate) me: Arc<Me>,
    pub(crate) peers: Arc<Peers>,
    consensus: Mutex<Arc<Consensus>>,
    /// The cluster map, from the current Raft instance.
    pub(crate) maps: watch::Sender<Option<Arc<ClusterMap>>>,
    pub(crate) directory: PathBuf,
    standing: Mutex<StandingFile>,
    pub(crate) card: Card,
    pub(crate) location: Option<String>,
    pub(crate) replicas: BTreeMap<String, u16>,
    pub(crate) feed: Feed,
    pub(crate) features: Arc<FeatureStore>,
    /// Write-locked while this node joins a cluster; read-locked while it admits another node.
    pub(crate) joining: RwLock<()>,
    pub(crate) join_credentials: Mutex<Option<JoinCredentials>>,
    pub(crate) rng: Mutex<SmallRng>,
    /// Set when the node's pending join has been cancelled.
    pub(crate) gives_up: AtomicBool,
    pub(crate) orphan: OrphanState,
    restores: RestoreState,
    pub(crate) presumed_offers: PresumedOffers,
    pub(crate) relocations: Arc<Relocations>,
    pub(crate) lost_voter: LostVoter,
    /// When this node last received a Raft request from the claimant.
    heard: Mutex<Instant>,
}

/// The settings with which a node creates or resumes its cluster.
pub struct Founding {
    /// The node's name.
    pub name: NodeName,
    /// The node's advertised addresses. The member number is not a setting: it is generated at
    /// random.
    pub addresses: vnode_ring::Addresses,
    /// The node's guests, by service name.
    pub guests: BTreeMap<String, GuestCard>,
    /// The node's location.
    pub location: Option<String>,
    /// The replica count, for a new cluster.
    pub n: u16,
    /// This node's replica count, by service name.
    pub replicas: BTreeMap<String, u16>,
    /// The ring's size and hash function, for a new cluster.
    pub ring: (vnode_ring::RingSize, vnode_ring::HashId),
    /// The node's certificates, if it uses TLS between nodes.
    pub tls: Option<Arc<Tls>>,
}

impl Cluster {
    /// Resumes the cluster recorded in `directory`, or creates a one-node cluster. Returns once the
    /// cluster map is known. Pass the returned receiver to [`liveness`](crate::liveness).
    ///
    /// # Errors
    /// When the directory cannot be used.
    pub async fn open(
        directory: PathBuf,
        founding: Founding,
        mut rng: SmallRng,
    ) -> Result<(Arc<Cluster>, mpsc::Receiver<NodeName>), ClusterError> {
        crate::directory::create(&directory).map_err(|source| ClusterError::Directory {
            path: directory.clone(),
            source,
        })?;
        let standing = StandingFile::open(&directory, || Standing::alone(&mut rng))?;
        let now = standing.now().clone();
        let (cluster, number) = (now.cluster, now.number);
        let features = Arc::new(FeatureStore::open(&directory)?);
        let me = Me::new(founding.name.clone(), Some(cluster), founding.tls);
        let me = Arc::new(me.with_features(Arc::clone(&features)));
        let (peers, gone) = Peers::new(Arc::clone(&me), SmallRng::from_rng(&mut rng));
        let record = memory::file::read(&directory, number);
        let restores = RestoreState::new(Memory::resumed(record, rng.random()));
        let (address, memory) = (&founding.addresses.peer, &restores.memory);
        let consensus = Consensus::start(&now, &directory, address, &peers, memory).await?;
        let card = Card {
            number,
            addresses: founding.addresses,
            guests: founding.guests,
        };
        let this = Arc::new(Cluster {
            name: founding.name,
            me,
            peers,
            maps: watch::Sender::new(None),
            consensus: Mutex::new(Arc::new(consensus)),
            directory,
            standing: Mutex::new(standing),
            card,
            location: founding.location,
            replicas: founding.replicas,
            feed: Feed::default(),
            features,
            joining: RwLock::default(),
            join_credentials: Mutex::default(),
            rng: Mutex::new(rng),
            gives_up: AtomicBool::new(false),
            orphan: OrphanState::default(),
            restores,
            presumed_offers: PresumedOffers::default(),
            relocations: Arc::default(),
            lost_voter: LostVoter::default(),
            heard: Mutex::new(Instant::now()),
        });
        let logged = this.consensus().maps().borrow().clone();
        for map in logged.into_iter().chain(now.hearsay) {
            this.learn(map);
        }
        this.follow();
        if now.contacts.is_empty() {
            this.found(cluster, founding.n, founding.ring).await?;
        } else {
            this.fetch_map(&now.contacts).await?;
        }
        this.check_is_not_a_copy().await?;
        this.restores().update_memory(|_| ());
        Ok((this, gone))
    }

    /// Bootstraps a cluster with this node as its first member, unless the node already belongs to
    /// a cluster.
    async fn found(
        &self,
        cluster: ClusterId,
        n: u16,
        (size, hash): (vnode_ring::RingSize, vnode_ring::HashId),
    ) -> Result<(), ClusterError> {
        let consensus = self.consensus();
        consensus
            .begin(&self.name, &self.card.addresses.peer)
            .await?;
        if consensus.maps().borrow().is_none() {
            let (name, card) = (self.name.clone(), self.card.clone());
            let location = self.location.clone();
            let map = ClusterMap::new(cluster, n, size, hash, name, card, location);
            match self.change_map(MapChange::Founded(Box::new(map))).await {
                // `NotTheBeginning` is not a failure. It means that the log already had a `Founded`
                // event, which had not been applied when the map was checked above.
                Ok(_) | Err(ProposeError::Refused(MapError::NotTheBeginning)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut maps = self.maps.subscribe();
        // This cannot fail, because `self` owns the sender.
        let _ = maps.wait_for(Option::is_some).await;
        Ok(())
    }

    /// Spawns a task that publishes the maps of the current Raft instance.
    fn follow(self: &Arc<Self>) {
        let consensus = self.consensus();
        let mut maps = consensus.maps();
        let this = Arc::clone(self);
        tokio::spawn(essential("cluster map", async move {
            loop {
                let map = maps.borrow_and_update().clone();
                if !Arc::ptr_eq(&this.consensus(), &consensus) {
                    return;
                }
                if let Some(map) = map {
                    this.learn(map);
                }
                if maps.changed().await.is_err() {
                    return;
                }
            }
        }));
    }

    /// Adopts a cluster map, unless it is older than the current map or predates this node's join.
    /// A node with an empty log sees such old maps while it replays the Raft log. They may assign
    /// it partitions that it no longer owns.
    pub(crate) fn learn(&self, map: Arc<ClusterMap>) {
        let since = self.standing().now().since;
        self.maps.send_if_modified(|known| {
            let older = known.as_ref().is_some_and(|known| {
                known.cluster() == map.cluster() && known.epoch() >= map.epoch()
            });
            let is_newer = map.epoch() >= since && !older;
            if is_newer {
                *known = Some(map);
            }
            is_newer
        });
    }

    /// Subscribes to the cluster map. The map is always `Some` once [`Cluster::open`] has returned.
    pub fn maps(&self) -> MapReader {
        self.maps.subscribe()
    }

    /// This node's copy of the cluster map.
    pub fn map(&self) -> Option<Arc<ClusterMap>> {
        self.maps.borrow().clone()
    }

    /// This node's identity, as presented to peers.
    pub fn me(&self) -> &Arc<Me> {
        &self.me
    }

    /// The links to other nodes.
    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// Returns an incarnation for this run that is higher than any earlier one. It is derived from
    /// the wall clock, or from the stored incarnation if the clock was set back.
    ///
    /// # Errors
    /// When the incarnation cannot be persisted.
    pub fn next_incarnation(&self, now_ms: u64) -> Result<u64, ClusterError> {
        Ok(self.standing().next_incarnation(now_ms)?)
    }

    /// Tells whether the data directory is an older copy.
    #[doc(hidden)]
    #[inline]
    pub fn restores(&self) -> Restores<'_> {
        Restores {
            state: &self.restores,
            cluster: self,
        }
    }

    /// Adds an event about this node to the feed. `what` continues a sentence after its name.
    pub(crate) fn announce(&self, epoch: u64, what: &str) {
        let (name, text) = (self.name.as_str(), format!("{} {what}", self.name));
        self.feed.add("member", Some(name), epoch, text);
    }

    /// The feed of cluster events.
    pub fn feed(&self) -> &Feed {
        &self.feed
    }

    pub(crate) fn consensus(&self) -> Arc<Consensus> {
        let consensus = self.consensus.lock();
        Arc::clone(&consensus)
    }

    /// Takes a step in removing unencrypted secrets from this node's Raft files. Call it while the
    /// map has none, until it returns true.
    #[doc(hidden)]
    pub async fn drop_plain_secrets(&self) -> bool {
        let consensus = self.consensus();
        let dropped = consensus.drop_plain_secrets().await;
        dropped
            .inspect_err(|error| tracing::debug!(%error, "cannot compact the Raft files"))
            .unwrap_or(false)
    }

    /// Restarts Raft from disk if it has failed. Otherwise this node's map would stay stale while
    /// its peers consider it up. Returns whether Raft had failed.
    pub(crate) async fn restart_failed_raft(self: &Arc<Self>) -> bool {
        // Do not restart Raft during a join, which stops the old Raft instance on purpose and
        // starts a new one.
        let Ok(_no_join_in_progress) = self.joining.try_read() else {
            return false;
        };
        let old = self.consensus();
        let Some(why) = old.failure() else {
            return false;
        };
        tracing::error!(%why, "Raft failed on this node; restarting it");
        let text = format!("Raft failed on {} and is restarting: {why}", self.name);
        self.feed
            .add("member", Some(self.name.as_str()), old.epoch(), text);
        // Stop the old Raft instance explicitly. If only one of its tasks has failed, the others
        // are still using the log.
        old.stop().await;
        if let Err(error) = self.start_consensus().await {
            tracing::error!(%error, "cannot start Raft; retrying");
        }
        true
    }

    /// Starts a Raft instance for the current membership state, replacing the previous instance.
    pub(crate) async fn start_consensus(self: &Arc<Self>) -> Result<(), ConsensusError> {
        let standing = self.standing().now().clone();
        let (address, memory) = (&self.card.addresses.peer, &self.restores.memory);
        let new =
            Consensus::start(&standing, &self.directory, address, &self.peers, memory).await?;
        *self.consensus.lock() = Arc::new(new);
        self.follow();
        Ok(())
    }

    /// Locks the membership state. Do not hold the guard for long.
    pub(crate) fn standing(&self) -> MutexGuard<'_, StandingFile> {
        self.standing.lock()
    }

    /// The Raft leader, if it is known.
    pub fn claimant(&self) -> Option<NodeName> {
        let number = self.consensus().leader()?;
        let map = self.map()?;
        let members = map.members().iter();
        let mut leader = members.filter(|(_, member)| member.card.number == number);
        leader.next().map(|(node, _)| node.clone())
    }

    /// The voters of the committed Raft membership.
    pub fn voters(&self) -> BTreeSet<NodeName> {
        let voters = self.consensus().agreed_voters();
        let map = self.map();
        let members = map.iter().flat_map(|map| map.members());
        members
            .filter(|(_, member)| voters.contains(&member.card.number))
            .map(|(node, _)| node.clone())
            .collect()
    }

    /// The time since this node last received a Raft request from the leader. On the leader itself,
    /// the value keeps growing.
    pub(crate) fn silence(&self) -> Duration {
        let heard = self.heard.lock();
        heard.elapsed()
    }

    /// Sends an RPC to another node, and waits for the response until `deadline`.
    pub(crate) async fn rpc(
        &self,
        node: &NodeName,
        rpc: &ControlRequest,
        deadline: Instant,
    ) -> Result<Answer, PeerError> {
        let answer = self.peers.call(node, rpc.encode(), deadline).await?;
        Ok(Answer::decode(&answer))
    }

    /// Sends an opaque request to another node's vnodes.
    ///
    /// # Errors
    /// When there is no response.
    pub async fn ask_vnodes(
        &self,
        node: &NodeName,
        request: Vec<u8>,
        deadline: Instant,
    ) -> Result<Vec<u8>, PeerError> {
        match self
            .rpc(node, &ControlRequest::Vnodes(request), deadline)
            .await?
        {
            Answer::Vnodes(answer) => Ok(answer),
            // The peer runs another version and has not executed the request.
            _ => Err(PeerError::Unreachable {
                node: node.clone(),
                why: "the node does not support this request".into(),
            }),
        }
    }

    /// Serves a control RPC from another node.
    pub async fn answer(&self, from: &NodeName, request: &[u8], vnodes: &impl Vnodes) -> Vec<u8> {
        self.answer_to(from, request, vnodes).await.encode()
    }

    async fn answer_to(&self, from: &NodeName, request: &[u8], vnodes: &impl Vnodes) -> Answer {
        let rpc = match join::admit(self.map().as_deref(), from, request, vnodes).await {
            Ok(rpc) => rpc,
            Err(refusal) => return refusal,
        };
        let consensus = self.consensus();
        match rpc {
            ControlRequest::Vnodes(request) => Answer::Vnodes(vnodes.answer(request).await),
            // Reject Raft requests addressed to an earlier member number of this node. The node has
            // since started with an empty log, so it no longer has that member's votes and entries.
            ControlRequest::Raft { to, .. } if to != consensus.number() => Answer::Failed(format!(
                "the Raft request is addressed to an old Raft id of node {}, which has since \
                 restarted with an empty log",
                self.name
            )),
            ControlRequest::Raft { era, .. } if era.epoch != consensus.fence().own.epoch => {
                consensus.fence().hear_of(era);
                Answer::OtherEra(consensus.fence().own.clone())
            }
            ControlRequest::Raft { .. } if !self.restores().may_answer_raft(from).await => {
                Answer::Failed(MAY_BE_RESTORED.into())
            }
            ControlRequest::Raft { request, .. } => {
                if self.claimant().as_ref() == Some(from) && !self.restores().awaits_voters() {
                    *self.heard.lock() = Instant::now();
                }
                Answer::Raft(consensus.answer(&request).await)
            }
            ControlRequest::Propose(proposal) => {
                self.answer_proposal(from, &proposal, request.len()).await
            }
            ControlRequest::PassOn(proposal) => self.pass_on(from, &proposal).await,
            ControlRequest::About => self.about(),
            ControlRequest::Introduce(caller) => self.answer_probe(from, &caller),
            ControlRequest::Replace(_) if request.len() > JOIN_BYTES_MAX => too_long(from),
            ControlRequest::Replace(replacement) => {
                let view = vnodes.view();
                join::answer_replacement(self, from, replacement, &view).await
            }
            ControlRequest::Version => Answer::Version(self.version_report()),
            ControlRequest::Marks(report) => self.restores().answer_marks(from, *report),
            ControlRequest::WithCredentials(..) => Answer::Failed(
                "a request with credentials cannot contain another request with credentials".into(),
            ),
        }
    }

    /// This node's view of the cluster; `None` until the map is known. Members in `unheard` have
    /// not been heard from yet, and are presumed to be up.
    pub fn view(&self, up: &BTreeSet<NodeName>, unheard: BTreeSet<NodeName>) -> Option<View> {
        let view = View::new(self.name.clone(), self.map()?, up, self.claimant());
        Some(view.presuming(unheard))
    }

    /// The view at startup, before any peer has been heard from.
    pub fn first_view(&self) -> Option<View> {
        let members = self.may_be_up(&*self.map()?).cloned().collect();
        self.view(&BTreeSet::new(), members)
    }

    /// The other members that no operator has marked as down.
    pub(crate) fn may_be_up<'a>(
        &'a self,
        map: &'a ClusterMap,
    ) -> impl Iterator<Item = &'a NodeName> {
        let others = map
            .members()
            .iter()
            .filter(|(node, member)| **node != self.name && member.status != MemberStatus::Down);
        others.map(|(node, _)| node)
    }
}

/// Opens data links to other nodes, for executors.
pub struct DataLinkDialer {
    me: Arc<Me>,
    maps: MapReader,
    relocations: Arc<Relocations>,
}

/// The name that [`DataLinkDialer`] had in earlier releases, kept for compatibility.
#[deprecated(since = "0.1.2", note = "renamed to `DataLinkDialer`")]
pub type Greeter = DataLinkDialer;

impl DataLinkDialer {
    /// Creates a dialler that looks addresses up in the cluster map.
    pub fn new(cluster: &Cluster) -> DataLinkDialer {
        DataLinkDialer {
            me: Arc::clone(&cluster.me),
            maps: cluster.maps(),
            relocations: Arc::clone(&cluster.relocations),
        }
    }

    /// Opens a data link to a member.
    ///
    /// # Errors
    /// When the member cannot be reached, or another node answers at its address.
    pub async fn open_requests(&self, node: &NodeName) -> Result<PeerStream, DialError> {
        let map = self.maps.borrow().clone();
        let address = map
            .as_ref()
            .and_then(|map| map.members().get(node))
            .map(|member| self.relocations.address_of(node, member))
            .unwrap_or_default();
        let hello = self.me.hello(wire::Purpose::Requests, Some(node.clone()));
        Ok(hello::dial(&address, &hello, self.me.tls()).await?.stream)
    }
}
