//! The startup steps that depend on other nodes. SIGTERM can interrupt each step.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::signal::unix::Signal;
use vnode_cluster::task::essential;
use vnode_cluster::tls::Tls;
use vnode_cluster::{Cluster, FeatureLevel};
use vnode_config::Config;
use vnode_ring::{HashId, NodeName, RingSize};
use vnode_runtime::peer::net;
use vnode_store::data_dir::{DataDir, track_feature_level};

use super::frontends::Frontends;
use super::joining::{self, Search};
use super::membership::{self, Membership};
use super::{Addresses, NodeError, Shared, services, system, tasks};
use crate::health::clocks;

pub(super) struct Startup<'a> {
    pub(super) control: &'a Runtime,
    pub(super) terminate: &'a mut Signal,
    pub(super) frontends: &'a Frontends,
    pub(super) name: NodeName,
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) addresses: Addresses,
    pub(super) peer: TcpListener,
    /// Set once the node has begun to look for its cluster.
    pub(super) search: Option<Search>,
}

impl Startup<'_> {
    /// Finds the ring size and hash of the cluster that a new node will join. Returns `None` if the
    /// node creates a new cluster.
    pub(super) fn ring_to_join(
        &mut self,
        config: &Config,
    ) -> Result<Option<(RingSize, HashId)>, NodeError> {
        if config.join.is_none() {
            return Ok(None);
        }
        let mut search = self.take_search(config, true)?;
        let ring = self.run(search.ring())?;
        self.search = Some(search);
        Ok(ring)
    }

    /// Joins a cluster if necessary, and then starts communicating with the other members.
    pub(super) fn enter_cluster(
        mut self,
        membership: Membership,
        node: &Arc<Shared>,
        data_dir: &Arc<Mutex<DataDir>>,
    ) -> Result<(), NodeError> {
        let has_seeds = node.config.join.is_some();
        let joins = self.search.is_some() || (has_seeds && node.cluster.is_standalone());
        if joins {
            let search = self.take_search(&node.config, false)?;
            self.run(search.finish(node))?;
        }
        let completes = joins || (has_seeds && node.cluster.is_joining());
        if completes {
            self.frontends.answer_loading();
        }
        let peer = self.peer.try_clone();
        self.run(async {
            // A node that creates a new cluster raises the feature level here, before any other
            // node can join.
            let feature_level = track_feature_level(data_dir, &node.cluster);
            tokio::spawn(essential("feature level", feature_level));
            await_latest_level(&node.cluster).await;
            let peer = peer.and_then(net::listen);
            membership.take_part(peer.map_err(system("listen for other nodes"))?, node)?;
            let supervisor = &node.health().supervisor;
            supervisor.spawn("member discovery", node, joining::find_moved_members);
            supervisor.spawn("time", node.health(), clocks::keep_time);
            // Compare clocks with the other members before serving, so that clients never see times
            // from a wrong system clock.
            let clocks = clocks::check(node.health());
            tokio::join!(membership::check_with_others(node), clocks).0?;
            tasks::start_adoption(node).await;
            if completes {
                joining::complete(node).await;
            }
            services::await_installed(node).await;
            Ok(())
        })
    }

    /// Runs a step to completion, unless SIGTERM arrives first.
    pub(super) fn run<T>(
        &mut self,
        step: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        let step = Box::pin(step);
        self.control.block_on(async {
            tokio::select! {
                outcome = step => outcome,
                _ = self.terminate.recv() => Err(system("finish starting")(ErrorKind::Interrupted.into())),
            }
        })
    }

    fn take_search(&mut self, config: &Config, new_directory: bool) -> Result<Search, NodeError> {
        if let Some(search) = self.search.take() {
            return Ok(search);
        }
        let _context = self.control.enter();
        Search::start(
            config,
            (self.name.clone(), self.tls.clone()),
            (&self.peer, self.addresses),
            new_directory,
            self.frontends.answer_loading(),
        )
    }
}

/// Whether a start failed only because SIGTERM arrived.
pub(super) fn was_terminated(error: &NodeError) -> bool {
    matches!(error, NodeError::System { source, .. } if source.kind() == ErrorKind::Interrupted)
}

/// Waits for a node without peers to raise the feature level. Its first attempt fails if Raft has
/// not yet reported that its log is applied, and it would refuse requests as if members were old.
async fn await_latest_level(cluster: &Cluster) {
    const WITHIN: Duration = Duration::from_secs(2);
    const POLL: Duration = Duration::from_millis(10);
    let raised = async {
        while cluster.is_standalone() && cluster.feature_level() < FeatureLevel::LATEST {
            tokio::time::sleep(POLL).await;
        }
    };
    drop(tokio::time::timeout(WITHIN, raised).await);
}
