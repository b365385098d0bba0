//! Proposes map events to the Raft log, from any node.

use std::time::Duration;

use openraft::error::{ClientWriteError, RaftError};
use rand::RngExt;
use tokio::time::{Instant, timeout_at};
use vnode_ring::{MapChange, MapError, MapEvent, NodeName};

use super::Cluster;
use crate::failpoint::failpoint;
use crate::peers::PeerError;
use crate::raft::Proposal;
use crate::rpc::{Answer, ControlRequest};

/// Time limit for committing a change of the map.
pub(crate) const PROPOSE_WITHIN: Duration = Duration::from_secs(5);
/// Time limit for the leader to confirm a change; about two election timeouts. After it, the change
/// is proposed again, since the leader may have changed.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(1);
/// Maximum size of a join request. Any node can send one, and every member stores its contents.
pub(super) const JOIN_BYTES_MAX: usize = 16 * 1024;
/// Delay between attempts to find the leader.
const LEADER_PAUSE: Duration = Duration::from_millis(50);

/// Why a proposal failed.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The map rejected the change.
    #[error(transparent)]
    Refused(#[from] MapError),
    /// There is no leader. The change was not made.
    #[error(
        "no claimant (Raft leader) was found within {PROPOSE_WITHIN:?}: cluster changes need a \
         majority of the voters to be up; commands are still served"
    )]
    NoClaimant,
    /// No confirmation arrived in time. The change may still be committed.
    #[error(
        "the change was not confirmed within {PROPOSE_WITHIN:?} and may still be applied; check \
         `host cluster status` before trying again"
    )]
    Unknown,
}

/// The outcome of one attempt to propose a change.
enum Proposed {
    Done(Result<u64, MapError>),
    /// The outcome is unknown: the change may already be committed, or may be committed later.
    Unknown,
    /// The change was not made, because this node is not the leader. Names the leader, if known.
    Elsewhere(Option<NodeName>),
}

impl From<Proposed> for Answer {
    fn from(proposed: Proposed) -> Answer {
        match proposed {
            Proposed::Done(outcome) => Answer::Proposed(outcome),
            Proposed::Unknown => Answer::Unknown,
            Proposed::Elsewhere(_) => Answer::Failed("this node is not the Raft leader".into()),
        }
    }
}

impl Cluster {
    /// Commits a change of the map, retrying across leader changes. Returns the resulting epoch.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, event: MapEvent) -> Result<u64, ProposeError> {
        self.change_map(event.into()).await
    }

    /// Like [`Self::propose`], for a change of any feature level.
    ///
    /// # Errors
    /// See [`ProposeError`].
    #[doc(hidden)]
    pub async fn change_map(&self, change: MapChange) -> Result<u64, ProposeError> {
        self.commit_proposal(&self.proposal(change)).await
    }

    /// Gives a change a random id, so that it can safely be proposed more than once.
    pub(crate) fn proposal(&self, change: MapChange) -> Proposal {
        let id = self.rng.lock().random();
        Proposal::new(id, change, self.feature_level())
    }

    async fn commit_proposal(&self, proposal: &Proposal) -> Result<u64, ProposeError> {
        let deadline = Instant::now() + PROPOSE_WITHIN;
        let mut may_be_made = false;
        for turn in 0.. {
            let until = deadline.min(Instant::now() + CONFIRMED_WITHIN);
            let mut proposed = self.propose_here(proposal, until).await;
            if let Proposed::Elsewhere(leader) = proposed {
                let reached =
                    |leader: &NodeName| *leader != self.name && !self.peers.is_broken(leader);
                proposed = match leader.filter(reached) {
                    Some(leader) => self.propose_at(&leader, proposal, until).await,
                    None => self.propose_through(turn, proposal, until).await,
                };
            }
            match proposed {
                Proposed::Done(outcome) => return Ok(outcome?),
                Proposed::Unknown => may_be_made = true,
                Proposed::Elsewhere(_) => {}
            }
            if Instant::now() + LEADER_PAUSE >= deadline {
                break;
            }
            tokio::time::sleep(LEADER_PAUSE).await;
        }
        Err(if may_be_made {
            ProposeError::Unknown
        } else {
            ProposeError::NoClaimant
        })
    }

    /// Relays a proposal through another member when this node cannot reach the claimant: the link
    /// may be cut, or this node may have a new address that its peers do not know yet. Each `turn`
    /// tries a different member.
    async fn propose_through(&self, turn: usize, proposal: &Proposal, until: Instant) -> Proposed {
        let map = self.map();
        let others = map.iter().flat_map(|map| self.may_be_up(map));
        let others: Vec<&NodeName> = others.filter(|node| !self.peers.is_broken(node)).collect();
        let turn = turn.checked_rem(others.len()).unwrap_or_default();
        match others.get(turn) {
            Some(other) => {
                let rpc = ControlRequest::PassOn(Box::new(proposal.clone()));
                self.send_proposal(other, &rpc, until).await
            }
            None => Proposed::Elsewhere(None),
        }
    }

    /// Handles a proposal from another node. The sender is either a member that believes this node
    /// is the claimant, or a joining node that knows no other member.
    pub(super) async fn answer_proposal(
        &self,
        from: &NodeName,
        proposal: &Proposal,
        bytes: usize,
    ) -> Answer {
        // Treat a proposal as a join only if the sender proposes its own join. The sender may
        // already be in the map, if the response to its first request was lost. A member that
        // relays another node's join is handled like any other member.
        let joins = matches!(&proposal.event, MapEvent::JoinStaged { node, .. } if node == from);
        if !joins {
            if !self.has_member(from) {
                return not_a_member(from);
            }
            let until = Instant::now() + CONFIRMED_WITHIN;
            return self.propose_here(proposal, until).await.into();
        }
        if bytes > JOIN_BYTES_MAX {
            return too_long(from);
        }
        let Ok(_no_join_in_progress) = self.joining.try_read() else {
            return Answer::Failed("the contacted node has not finished its own join yet".into());
        };
        match self.commit_proposal(proposal).await {
            Ok(epoch) => Answer::Proposed(Ok(epoch)),
            Err(ProposeError::Refused(error)) => Answer::Proposed(Err(error)),
            Err(ProposeError::Unknown) => Answer::Unknown,
            Err(error) => Answer::Failed(error.to_string()),
        }
    }

    /// Relays a proposal to the Raft leader, on behalf of a member that cannot reach the leader.
    pub(super) async fn pass_on(&self, from: &NodeName, proposal: &Proposal) -> Answer {
        if !self.has_member(from) {
            return not_a_member(from);
        }
        let until = Instant::now() + CONFIRMED_WITHIN;
        let proposed = match self.propose_here(proposal, until).await {
            Proposed::Elsewhere(Some(leader)) => self.propose_at(&leader, proposal, until).await,
            proposed => proposed,
        };
        proposed.into()
    }

    fn has_member(&self, node: &NodeName) -> bool {
        self.map()
            .is_some_and(|map| map.members().contains_key(node))
    }

    async fn propose_here(&self, proposal: &Proposal, until: Instant) -> Proposed {
        let consensus = self.consensus();
        if let Some(outcome) = consensus.outcome(proposal.id) {
            // An earlier attempt at this proposal timed out, but was committed afterwards.
            return Proposed::Done(outcome);
        }
        if consensus.has_lost_quorum() {
            // Do not append the proposal: a leader without a quorum cannot commit it, so it would
            // only grow the log.
            return Proposed::Elsewhere(None);
        }
        let led = consensus.leads();
        let flips = led && matches!(proposal.event, MapEvent::HandedOver(_));
        if flips {
            failpoint("claimant-asked");
        }
        let written = consensus.write(proposal.clone());
        match timeout_at(until, written).await {
            Err(_) => Proposed::Unknown,
            Ok(Ok(response)) => {
                if flips {
                    failpoint("claimant-agreed");
                }
                Proposed::Done(response.data)
            }
            // The outcome is unknown. The entry was removed from this node's log, but another node
            // that has the entry may become leader and commit it.
            Ok(Err(_)) if led => Proposed::Unknown,
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let leader = forward.leader_node.map(|peer| peer.name);
                Proposed::Elsewhere(leader.and_then(|name| NodeName::new(&name).ok()))
            }
            Ok(Err(error)) => {
                tracing::error!(%error, "Raft rejected a write on this node");
                Proposed::Elsewhere(None)
            }
        }
    }

    async fn propose_at(&self, leader: &NodeName, proposal: &Proposal, until: Instant) -> Proposed {
        let rpc = ControlRequest::Propose(Box::new(proposal.clone()));
        self.send_proposal(leader, &rpc, until).await
    }

    async fn send_proposal(
        &self,
        node: &NodeName,
        rpc: &ControlRequest,
        until: Instant,
    ) -> Proposed {
        match self.rpc(node, rpc, until).await {
            Ok(Answer::Proposed(outcome)) => Proposed::Done(outcome),
            Ok(Answer::Unknown) | Err(PeerError::Timeout { .. } | PeerError::Lost { .. }) => {
                Proposed::Unknown
            }
            Ok(_) | Err(_) => Proposed::Elsewhere(None),
        }
    }
}

pub(super) fn too_long(node: &NodeName) -> Answer {
    Answer::Failed(format!(
        "the join request of {node} exceeds {JOIN_BYTES_MAX} bytes; start {node} with fewer guests"
    ))
}

fn not_a_member(node: &NodeName) -> Answer {
    Answer::Failed(format!("{node} is not a member of this cluster"))
}
