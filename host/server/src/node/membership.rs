//! Cluster membership at startup: chooses the ring, opens the cluster map and starts the peer
//! listener.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::mpsc;
use tokio::time::timeout;
use vnode_cluster::join::MemberFile;
use vnode_cluster::liveness::Liveness;
use vnode_cluster::peers::Handlers;
use vnode_cluster::task::essential;
use vnode_cluster::tls::Tls;
use vnode_cluster::wire::Purpose;
use vnode_cluster::{Cluster, ClusterError, DataLinkDialer, Founding, driver};
use vnode_config::{Config, Origin};
use vnode_handoff::resize::KeepRing;
use vnode_ring::{Addresses as MemberAddresses, GuestCard, HashId, NodeName, RingSize, View};
use vnode_runtime::peer::inbound::Arriving;
use vnode_runtime::peer::net::{self, TcpListener};
use vnode_runtime::scheduler::inbox::Message;
use vnode_runtime::scheduler::load;
use vnode_store::data_dir::{DataDir, DataDirError};
use vnode_wasm::Guest;

use super::{Addresses, NodeError, Shared, services, system, tasks};

/// How long a starting node waits for the other members to confirm its membership.
const MEMBERSHIP_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster state loaded at startup, before the node starts talking to its peers.
pub(super) struct Membership {
    cluster: Arc<Cluster>,
    gone: mpsc::Receiver<NodeName>,
    first_view: View,
    rng: SmallRng,
}

/// The details of this node that are needed to load or create its cluster state.
#[derive(Clone)]
pub(super) struct LocalNode {
    /// The directory that holds the node's cluster state.
    pub(super) path: PathBuf,
    pub(super) node: NodeName,
    pub(super) addresses: Addresses,
    pub(super) ring: (RingSize, HashId),
    pub(super) tls: Option<Arc<Tls>>,
}

/// Loads the cluster state from the data directory, or creates a new cluster.
pub(super) async fn open(
    config: &Config,
    local: LocalNode,
    guests: &[Arc<Guest>],
    mut rng: SmallRng,
) -> Result<Membership, NodeError> {
    let card = |guest: &Arc<Guest>| {
        let card = GuestCard {
            version: guest.descriptor().version.clone(),
            digest: guest.digest().to_owned(),
        };
        (guest.descriptor().name.clone(), card)
    };
    let replicas = |guest: &Arc<Guest>| {
        let n = services::flags_of(config, guest).replicas();
        (guest.descriptor().name.clone(), n)
    };
    let LocalNode {
        path,
        node,
        addresses,
        ring,
        tls,
    } = local;
    let founding = Founding {
        name: node,
        addresses: MemberAddresses {
            resp: addresses.resp.to_string(),
            http: addresses.http.to_string(),
            peer: config.advertised(addresses.peer),
        },
        guests: guests.iter().map(card).collect(),
        location: config.location.clone(),
        n: u16::try_from(config.replication.n).unwrap_or(u16::MAX),
        replicas: guests.iter().map(replicas).collect(),
        ring,
        tls,
    };
    let opening = SmallRng::from_rng(&mut rng);
    let (cluster, gone) = Cluster::open(path, founding, opening).await?;
    if config.assume_restored {
        cluster.restores().assume_restored();
    }
    let Some(first_view) = cluster.first_view() else {
        // This should be unreachable, because an opened cluster always has a cluster map.
        let contacts = Vec::new();
        return Err(ClusterError::NobodyAnswers { contacts }.into());
    };
    Ok(Membership {
        cluster,
        gone,
        first_view,
        rng,
    })
}

impl Membership {
    pub(super) fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    /// The initial view, before any peer has been contacted.
    pub(super) fn first_view(&self) -> View {
        self.first_view.clone()
    }

    pub(super) fn greeter(&self) -> DataLinkDialer {
        DataLinkDialer::new(&self.cluster)
    }

    /// Starts accepting peer connections and reacting to changes of the cluster map. Needs a tokio
    /// runtime.
    pub(super) fn take_part(
        self,
        listener: TcpListener,
        shared: &Arc<Shared>,
    ) -> Result<(), NodeError> {
        let cluster = self.cluster;
        let incarnation = cluster.next_incarnation(shared.runtime().clock.now_ms())?;
        let liveness = Arc::new(Liveness::start(
            Arc::clone(cluster.peers()),
            self.gone,
            incarnation,
            self.rng,
        ));
        let sight = liveness.sight();
        let handlers = peer_handlers(&cluster, &liveness, shared);
        let coordinator = Arc::clone(&shared.coordinator);
        // Call this before accepting peers or publishing views. It freezes the partitions whose
        // handoff was proposed before this node last stopped.
        let tended = driver::tend(
            Arc::clone(&cluster),
            Arc::clone(&coordinator),
            sight.clone(),
        );
        let peers = Arc::clone(cluster.peers()).serve(listener, handlers);
        tokio::spawn(essential("peer listener", peers));
        // The checks at startup need them at once.
        driver::register_addresses(&cluster);
        let views = driver::publish(cluster, coordinator, sight.clone());
        tokio::spawn(essential("cluster view", views));
        tasks::start(shared, sight);
        let shared = Arc::clone(shared);
        tokio::spawn(async move {
            essential("membership", tended).await;
            shared.drain.notify_one();
        });
        Ok(())
    }
}

fn peer_handlers(
    cluster: &Arc<Cluster>,
    liveness: &Arc<Liveness>,
    shared: &Arc<Shared>,
) -> Handlers {
    let (rpc_cluster, liveness) = (Arc::clone(cluster), Arc::clone(liveness));
    let coordinator = Arc::clone(&shared.coordinator);
    let vnodes = Arc::clone(&coordinator);
    Handlers {
        request: Arc::new(move |hello, request| {
            let (cluster, coordinator) = (Arc::clone(&rpc_cluster), Arc::clone(&vnodes));
            Box::pin(async move { cluster.answer(&hello.node, &request, &*coordinator).await })
        }),
        message: Arc::new(move |_, packet| liveness.hear(packet)),
        connection: Arc::new(move |hello, stream| {
            if hello.purpose != Purpose::Requests {
                return;
            }
            let inbox = load::first_with_time(coordinator.runtime.scheduler.inboxes());
            match (stream.map(net::detach), inbox) {
                (Ok(stream), Some(inbox)) => {
                    let arriving = Arriving::new(hello.node.to_string(), stream);
                    inbox.send(Message::Peer(Box::new(arriving)));
                }
                (Err(error), _) => tracing::warn!(%error, "cannot accept a data link from a peer"),
                (_, None) => {}
            }
        }),
    }
}

/// Asks the other members, before this node serves clients, whether its membership and settings are
/// still valid.
///
/// A node that was removed while it was down refuses commands, because its writes would never reach
/// the cluster. A node whose `n` differs from the cluster's fails to start. If no member responds
/// in time, the node serves anyway, as it would on the minority side of a network split.
pub(super) async fn check_with_others(shared: &Shared) -> Result<(), ClusterError> {
    let Some(map) = shared.cluster.map() else {
        return Ok(());
    };
    let (is_forgotten, replicas) = tokio::join!(
        timeout(MEMBERSHIP_CHECK_TIMEOUT, shared.cluster.was_removed(&map)),
        timeout(MEMBERSHIP_CHECK_TIMEOUT, shared.cluster.check_replicas()),
    );
    if is_forgotten.unwrap_or(false) {
        shared.runtime().router.drain();
    }
    replicas.unwrap_or(Ok(()))
}

/// Prevents a member whose data directory was emptied from serving as a new single-node cluster.
pub(super) async fn guard_against_emptying(shared: &Shared, path: &Path, is_new: bool) {
    let (config, cluster) = (&shared.config, &shared.cluster);
    let file = MemberFile::open(path, Arc::clone(cluster));
    tokio::spawn(essential("member file", file.keep()));
    // The `.member` file that records earlier membership is lost if the whole machine is replaced.
    // So also wait for former peers to connect, which they can do only if this node has a stable
    // address.
    let is_named = config.name.is_some() || config.advertise.is_some();
    let is_addressed = config.peer.port() != 0 && (is_named || !config.peer.ip().is_loopback());
    if is_new && is_addressed && config.join.is_none() {
        cluster.await_former_peers(config.founding_delay).await;
    }
}

/// Chooses the ring's size and hash: from the data directory, else from the cluster to join, else
/// from the settings. Records the result in the data directory.
pub(super) fn ring_of(
    config: &Config,
    data_dir: &mut DataDir,
    to_join: impl FnOnce() -> Result<Option<(RingSize, HashId)>, NodeError>,
) -> Result<(RingSize, HashId), NodeError> {
    let wanted_hash = match config.hash {
        vnode_config::HashId::V1 => HashId::V1,
        vnode_config::HashId::EtfSha1 => HashId::EtfSha1,
        vnode_config::HashId::Slots => HashId::Slots,
    };
    let identity = data_dir.identity().clone();
    let (mut size, mut hash) = (RingSize::new(config.ring_size)?, wanted_hash);
    let mut place = format!("the data directory {}", data_dir.path().display());
    if let (Some(known), Some(known_hash)) = (identity.ring_size, &identity.hash) {
        size = RingSize::of_generation(known.into(), identity.ring_generation)?;
        hash = known_hash.parse()?;
    } else if let Some(found) = to_join()? {
        (size, hash) = found;
        let address = config.join.as_deref().unwrap_or_default();
        place = format!("the cluster of {address}");
    }
    let other = |setting, found: String, wanted: String| NodeError::OtherRing {
        setting,
        found,
        wanted,
        place: place.clone(),
    };
    let is_set = |key| config.origin(key) != Origin::Default;
    // After a resize, the `ring_size` setting describes only the original ring, so a mismatch is
    // not an error.
    let resized = size.generation() > 0;
    if is_set("ring_size") && !resized && u32::from(size.get()) != config.ring_size {
        let wanted = config.ring_size.to_string();
        return Err(other("ring_size", size.to_string(), wanted));
    }
    if is_set("hash") && hash != wanted_hash {
        return Err(other("hash", hash.to_string(), wanted_hash.to_string()));
    }
    data_dir.update(|identity| {
        identity.ring_size = Some(size.get());
        identity.ring_generation = size.generation();
        identity.hash = Some(hash.to_string());
    })?;
    Ok((size, hash))
}

/// Records the current ring size in the data directory, because stored partitions are numbered by
/// that size. The node reuses the size if it ever creates a new cluster.
pub(super) fn keep_ring(data_dir: &mut DataDir, size: RingSize) -> Result<(), DataDirError> {
    data_dir.update(|identity| {
        identity.ring_size = Some(size.get());
        identity.ring_generation = size.generation();
    })
}

/// Returns a callback that records a new ring size in the data directory while the node runs.
pub(super) fn ring_keeper(data_dir: &Arc<Mutex<DataDir>>) -> KeepRing {
    let data_dir = Arc::downgrade(data_dir);
    Box::new(move |size| match data_dir.upgrade() {
        Some(data_dir) => {
            let mut data_dir = data_dir.lock();
            keep_ring(&mut data_dir, size)
        }
        // Write nothing: the node has stopped, and another process may now own the directory.
        None => Ok(()),
    })
}

/// A random number generator seeded by the operating system.
#[allow(clippy::disallowed_methods, reason = "not simulated")]
pub(super) fn rng() -> Result<SmallRng, NodeError> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)
        .map_err(|error| system("draw random numbers")(std::io::Error::other(error.to_string())))?;
    Ok(SmallRng::from_seed(seed))
}
