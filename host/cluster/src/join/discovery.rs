//! How a starting node decides between joining a cluster and creating one.
//!
//! In each round the node probes its seeds, the nodes that have probed it, and every address that
//! those nodes know. If it finds a cluster, it joins. It creates one only if every address answers,
//! all of those nodes are undecided, and it ranks first among them. An unresponsive address blocks
//! creation, because it may belong to a member of an existing cluster.
//!
//! Two nodes that share a seed cannot both create a cluster. Suppose A probes the seed before B
//! does. The seed then refers B to A, and B probes A. If A has already decided, it reports its
//! decision. Otherwise A records B before it decides, and both nodes compare the same ranks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use tokio::time::Instant;
use vnode_ring::map::MEMBERS_MAX;
use vnode_ring::{HashId, NodeName, RingSize};

use super::JoinError;
use super::probe::{Introduction, Prober, Reply, Role, Survey};
use crate::hello::Me;
use crate::net::TcpListener;
use crate::peers::{Handlers, Peers};
use crate::reconnect::BACKOFF;
use crate::rpc::{Answer, ControlRequest};
use crate::tls::Tls;

/// How long a starting node waits before it creates a new cluster. It creates one only if no round
/// of probes in this period found a reason not to. The period is long enough for an existing
/// cluster that lists this node as a member to contact it, even if each attempt first times out on
/// a dead address.
const QUIET_PERIOD: Duration = BACKOFF.max.saturating_mul(3);
/// A node that has stopped probing this one is forgotten after this time, so that it cannot block
/// the creation of a cluster forever.
const CALLER_EXPIRY: Duration = Duration::from_secs(30);

/// What a starting node does after a round of probes.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    /// Join an existing cluster.
    Join(Target),
    /// Create a new cluster.
    Found,
    /// Keep probing for a cluster. The string is the reason for waiting, which is shown to
    /// operators.
    Wait(String),
}

/// A cluster to join.
#[derive(Debug, PartialEq, Eq)]
pub struct Target {
    /// The peer address of a member.
    pub address: String,
    /// The cluster's ring.
    pub ring: (RingSize, HashId),
}

/// A node that is looking for its cluster.
pub struct Discovery {
    me: Arc<Me>,
    address: String,
    seeds: Vec<String>,
    has_ring: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The addresses of nodes that have probed this one, and when they last did.
    callers: BTreeMap<String, Instant>,
    /// When the current [`QUIET_PERIOD`] began. The period restarts when a new node probes this
    /// node, or when a round of probes shows that this node may not create a cluster yet.
    quiet_since: Option<Instant>,
    decided: bool,
}

impl Discovery {
    /// Starts looking for a cluster. `address` is this node's advertised peer address. A node whose
    /// ring size is already fixed (`has_ring`) is preferred for creating the cluster, because the
    /// other nodes can adopt its ring.
    pub fn new(
        name: NodeName,
        tls: Option<Arc<Tls>>,
        address: String,
        seeds: Vec<String>,
        has_ring: bool,
    ) -> Discovery {
        Discovery {
            me: Arc::new(Me::starting(name, tls)),
            address,
            seeds,
            has_ring,
            state: Mutex::default(),
        }
    }

    /// Answers the probes of other nodes until the future is dropped.
    pub async fn serve(self: Arc<Self>, listener: TcpListener, rng: SmallRng) {
        let (peers, _) = Peers::new(Arc::clone(&self.me), rng);
        let handlers = Handlers {
            request: Arc::new(move |_, request| {
                Box::pin(std::future::ready(self.answer(&request).encode()))
            }),
            message: Arc::new(|_, _| {}),
            connection: Arc::new(|_, _| {}),
        };
        peers.serve(listener, handlers).await;
    }

    /// Begins a round of probes. Any decision from an earlier round is discarded.
    pub fn begin_round(&self) -> Prober {
        let mut state = self.state.lock();
        state.decided = false;
        state.callers.retain(|_, at| at.elapsed() < CALLER_EXPIRY);
        Prober {
            me: Arc::clone(&self.me),
            introduction: self.introduction(&state),
            leads: state.callers.keys().cloned().collect(),
        }
    }

    /// Ends a round of probes, and decides whether to join a cluster, create one or keep probing.
    ///
    /// # Errors
    /// When every seed has failed in a way that retrying does not fix.
    pub fn decide(&self, mut survey: Survey, now: Instant) -> Result<Decision, JoinError> {
        let is_hopeless = |seed: &Result<_, JoinError>| matches!(seed, Err(e) if !e.is_transient());
        if survey.seeds.iter().all(is_hopeless)
            && let Some(Err(error)) = survey.seeds.pop()
        {
            return Err(error);
        }
        let mut state = self.state.lock();
        let quiet_since = state.quiet_since.take().unwrap_or(now);
        let decision = if let Some(target) = self.target(&survey) {
            Decision::Join(target)
        } else if let Some(obstacle) = self.obstacle(&survey) {
            Decision::Wait(obstacle)
        } else if now.duration_since(quiet_since) < QUIET_PERIOD {
            state.quiet_since = Some(quiet_since);
            Decision::Wait("no cluster was found; this node is about to create one".into())
        } else {
            Decision::Found
        };
        state.decided = !matches!(decision, Decision::Wait(_));
        Ok(decision)
    }

    /// Chooses the cluster to join: a cluster that already lists this node as a member, or else the
    /// largest cluster found.
    fn target(&self, survey: &Survey) -> Option<Target> {
        let best = |results: &[Result<Reply, JoinError>]| {
            let replies = results.iter().flatten();
            let members = replies.filter_map(|reply| Some((reply, reply.map.as_ref()?)));
            let (reply, map) = members.max_by_key(|(_, map)| {
                let lists_me = map.members().contains_key(self.me.name());
                (lists_me, map.members().len(), map.cluster(), map.epoch())
            })?;
            Some(Target {
                address: reply.address.clone(),
                ring: (map.ring().size(), map.ring().hash()),
            })
        };
        // Join a cluster that was found indirectly, rather than at a seed address, only if every
        // seed has answered. A seed that has not answered may belong to the cluster that the
        // operator intended.
        let seeds_answer = survey.seeds.iter().all(Result::is_ok);
        best(&survey.seeds).or_else(|| best(&survey.referred).filter(|_| seeds_answer))
    }

    /// The reason why this node must not create a new cluster now, if there is one.
    fn obstacle(&self, survey: &Survey) -> Option<String> {
        let missed_by = self.me.missed_by().take();
        let results = survey.seeds.iter().chain(&survey.referred);
        let errors = results.filter_map(|result| result.as_ref().err());
        if let Some(error) = errors.map(JoinError::to_string).min() {
            return Some(error);
        }
        if let Some(cluster) = missed_by {
            return Some(format!(
                "cluster {cluster} counts this node as a member, but no other member is \
                 reachable through --join"
            ));
        }
        let ranks = survey
            .replies()
            .filter_map(|reply| match reply.introduction.as_ref()?.role {
                Role::Starting { has_ring } => Some((!has_ring, &reply.node)),
                Role::Member { .. } => None,
            });
        let own_rank = (!self.has_ring, self.me.name());
        let (_, founder) = ranks.min().filter(|first| *first < own_rank)?;
        Some(format!("waiting for {founder} to create the cluster"))
    }

    fn answer(&self, request: &[u8]) -> Answer {
        let mut state = self.state.lock();
        let (Ok(ControlRequest::Introduce(caller)), false) =
            (ControlRequest::decode(request), state.decided)
        else {
            return Answer::Failed("the node is still starting".into());
        };
        let is_relevant = match &caller.role {
            Role::Starting { .. } => true,
            // Record a member's probe only if the member is searching for a node with this node's
            // name. Otherwise the probe is meant for another node that once had this address.
            Role::Member { missing, .. } => missing.contains(self.me.name()),
        };
        if is_relevant {
            if state.callers.len() >= MEMBERS_MAX && !state.callers.contains_key(&caller.address) {
                return Answer::Failed(format!(
                    "too many nodes are starting at once; the limit is {MEMBERS_MAX}"
                ));
            }
            if state
                .callers
                .insert(caller.address, Instant::now())
                .is_none()
            {
                state.quiet_since = None;
            }
        }
        Answer::Introduced(self.introduction(&state))
    }

    fn introduction(&self, state: &State) -> Introduction {
        let known = self.seeds.iter().chain(state.callers.keys());
        Introduction {
            address: self.address.clone(),
            referrals: known.cloned().collect(),
            role: Role::Starting {
                has_ring: self.has_ring,
            },
        }
    }
}

#[cfg(test)]
mod tests;
