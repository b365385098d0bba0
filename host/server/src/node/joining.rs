//! Implements `--join`: finds the cluster at startup, and later finds members whose addresses have
//! changed.
//!
//! The decisions are made in [`vnode_cluster::join`]. This module runs the retry loops around them.

mod auto_commit;
mod seeds;

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use vnode_cluster::Vnodes;
use vnode_cluster::join::{Decision, Discovery, JoinError, Target};
use vnode_cluster::tls::Tls;
use vnode_cluster::worker::{self, Next};
use vnode_config::{Config, Origin};
use vnode_ring::backoff::Backoff;
use vnode_ring::{HashId, NodeName, RingSize};
use vnode_runtime::peer::net;

pub(super) use self::seeds::Seeds;
use super::{Addresses, NodeError, Shared, membership, system};

/// The pause between two rounds of probing other nodes, and between two attempts to join.
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// The pause between probe rounds while a member is unreachable. It must stay short: a member
/// that restarts with an empty data directory creates a new cluster unless it is probed within
/// `QUIET_PERIOD`.
const SEARCH: Backoff = Backoff::from_millis(500, 1000);
/// How long a joining node waits before it warns that the join has stalled, and the interval
/// between such warnings.
const WARN_AFTER: Duration = Duration::from_secs(30);
/// How long an admitted node waits for its join to complete before it serves anyway.
const COMPLETE_WITHIN: Duration = Duration::from_secs(30);
/// How often the join is checked for completion.
const COMPLETE_POLL: Duration = Duration::from_millis(10);

/// A starting node's search for its cluster.
pub(super) struct Search {
    seeds: Seeds,
    discovery: Arc<Discovery>,
    /// The task that answers discovery probes on the peer port until the node is a member.
    listener: JoinSet<()>,
    /// The decision to join or create a cluster, if it has been made but not yet carried out.
    outcome: Option<Outcome>,
    /// Why the node is not serving yet. Clients see this text in `LOADING` errors.
    reason: watch::Sender<String>,
    warn_at: Instant,
}

enum Outcome {
    Join(Target),
    Found,
}

impl Search {
    /// Starts answering probes. Needs a tokio runtime.
    pub(super) fn start(
        config: &Config,
        (name, tls): (NodeName, Option<Arc<Tls>>),
        (peer, addresses): (&TcpListener, Addresses),
        new_directory: bool,
        reason: watch::Sender<String>,
    ) -> Result<Search, NodeError> {
        let seeds = Seeds::new(config, addresses);
        let is_set = |key| config.origin(key) != Origin::Default;
        let discovery = Arc::new(Discovery::new(
            name,
            tls,
            config.advertised(addresses.peer),
            seeds.names().to_vec(),
            !new_directory || is_set("ring_size") || is_set("hash"),
        ));
        let peer = peer.try_clone().and_then(net::listen);
        let peer = peer.map_err(system("listen for other nodes"))?;
        let mut listener = JoinSet::new();
        listener.spawn(Arc::clone(&discovery).serve(peer, membership::rng()?));
        Ok(Search {
            seeds,
            discovery,
            listener,
            outcome: None,
            reason,
            warn_at: Instant::now() + WARN_AFTER,
        })
    }

    /// Returns the ring size and hash of the cluster to join, or `None` if this node will create a
    /// new cluster.
    pub(super) async fn ring(&mut self) -> Result<Option<(RingSize, HashId)>, NodeError> {
        let outcome = self.decide().await?;
        self.progress("loading the guests and opening the store");
        Ok(match self.outcome.insert(outcome) {
            Outcome::Join(target) => Some(target.ring),
            Outcome::Found => None,
        })
    }

    /// Joins or creates the cluster. Returns once the probe listener has released the peer port.
    pub(super) async fn finish(mut self, node: &Shared) -> Result<(), NodeError> {
        node.cluster
            .set_join_credentials(crate::access::join_credentials(None));
        while let Outcome::Join(Target { address, .. }) = self.decide().await? {
            match node.cluster.join_at_start(&address, node.has_rows()).await {
                Ok(()) | Err(JoinError::AlreadyMember) => break,
                Err(error) if error.is_transient() => self.report(&error.to_string()),
                Err(error) => return Err(self.refused(error)),
            }
            sleep(ROUND_PAUSE).await;
        }
        // Publish the joined cluster's view before accepting peers, because the vnodes still use
        // the view of a single-node cluster.
        if let Some(view) = node.cluster.first_view() {
            Vnodes::publish(&*node.coordinator, view);
        }
        self.progress("catching up with the cluster's Raft log");
        self.listener.shutdown().await;
        Ok(())
    }

    async fn decide(&mut self) -> Result<Outcome, NodeError> {
        if let Some(outcome) = self.outcome.take() {
            return Ok(outcome);
        }
        loop {
            let survey = self.seeds.survey(&self.discovery.begin_round()).await;
            let decision = self.discovery.decide(survey, Instant::now());
            match decision.map_err(|error| self.refused(error))? {
                Decision::Join(target) => return Ok(Outcome::Join(target)),
                Decision::Found => return Ok(Outcome::Found),
                Decision::Wait(why) => self.report(&why),
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    /// Reports normal progress of the join, and restarts the timer that warns about a stalled join.
    fn progress(&mut self, step: &str) {
        self.warn_at = Instant::now() + WARN_AFTER;
        self.report(step);
    }

    fn report(&mut self, why: &str) {
        let reason = format!("this node is joining its cluster: {why}");
        let previous = self.reason.send_replace(reason.clone());
        if Instant::now() >= self.warn_at && previous == reason {
            self.warn_at = Instant::now() + WARN_AFTER;
            tracing::warn!("{reason}");
        } else if previous != reason {
            tracing::info!("{reason}");
        }
    }

    fn refused(&self, error: JoinError) -> NodeError {
        NodeError::Join {
            address: self.seeds.names().join(","),
            source: Box::new(error),
        }
    }
}

/// Commits the node's join if `--auto-commit` is set, and waits until the join is complete.
pub(super) async fn complete(node: &Arc<Shared>) {
    let held_back = Arc::new(AtomicBool::new(false));
    if node.config.auto_commit {
        let (supervisor, held_back) = (&node.health().supervisor, Arc::clone(&held_back));
        supervisor.spawn("auto-commit", node, move |node| {
            auto_commit::commit(node, Arc::clone(&held_back))
        });
    }
    let is_complete = || {
        let commits = node.config.auto_commit && !held_back.load(Ordering::Relaxed);
        // Check the view instead of the cluster map, because client commands use the view, which
        // lags behind the map.
        let view = node.runtime().view();
        !(commits && auto_commit::is_due(view.map(), &node.name)) && node.cluster.is_established()
    };
    let deadline = Instant::now() + COMPLETE_WITHIN;
    while !is_complete() {
        if Instant::now() >= deadline {
            tracing::warn!(
                "the join is not complete after {COMPLETE_WITHIN:?}; check that a majority of the \
                 members is up and can reach this node at its --advertise address"
            );
            return;
        }
        sleep(COMPLETE_POLL).await;
    }
}

/// Looks for unreachable members at other addresses, for as long as the node runs.
pub(super) async fn find_moved_members(node: Arc<Shared>) {
    let seeds = Seeds::new(&node.config, node.addresses);
    let mut pauses = SEARCH.pauses();
    worker::run((), async move || {
        let pause = match node.cluster.begin_search() {
            Some(prober) => {
                node.cluster.end_search(&seeds.survey(&prober).await);
                pauses.after_failure()
            }
            None => {
                pauses.reset();
                ROUND_PAUSE
            }
        };
        Ok(Next::After(pause))
    })
    .await;
}
