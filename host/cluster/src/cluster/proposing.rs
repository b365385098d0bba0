//! Bringing an event into the log of all nodes, from whichever node.

use std::time::Duration;

use openraft::error::{ClientWriteError, RaftError};
use rand::RngExt;
use tokio::time::{Instant, timeout_at};
use vnode_ring::{MapError, MapEvent, NodeName};

use super::Cluster;
use crate::ask::{Answer, Ask};
use crate::failpoint::failpoint;
use crate::peers::PeerError;
use crate::raft::Proposal;

/// Time for a change of the map to be agreed on.
pub(crate) const PROPOSE_WITHIN: Duration = Duration::from_secs(5);
/// Time for whoever leads to confirm a change: two elections. Then it is proposed again, since another node may lead.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(1);
/// Bytes of a request to join. Anybody may send one, and all nodes keep what it says.
pub(super) const JOIN_BYTES_MAX: usize = 16 * 1024;
/// Pause before another try to find out who leads.
const LEADER_PAUSE: Duration = Duration::from_millis(50);

/// Why a change was not made.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The map does not allow it.
    #[error(transparent)]
    Refused(#[from] MapError),
    /// Nobody decides. It was not made.
    #[error(
        "no claimant within {PROPOSE_WITHIN:?}: a majority of the voters has to be up for changes; commands go on meanwhile"
    )]
    NoClaimant,
    /// No answer came.
    #[error(
        "the change was not confirmed within {PROPOSE_WITHIN:?} and may be made yet; look at `host cluster status` before trying again"
    )]
    Unknown,
}

/// What became of a proposal.
enum Proposed {
    Done(Result<u64, MapError>),
    /// It may have been made, or may be made yet.
    Unknown,
    /// It was not made: another node leads, if one is known to.
    Elsewhere(Option<NodeName>),
}

impl From<Proposed> for Answer {
    fn from(proposed: Proposed) -> Answer {
        match proposed {
            Proposed::Done(outcome) => Answer::Proposed(outcome),
            Proposed::Unknown => Answer::Unknown,
            Proposed::Elsewhere(_) => Answer::Failed("this node does not lead".into()),
        }
    }
}

impl Cluster {
    /// Has a change of the map agreed on, whoever leads, and whoever stops leading meanwhile. Returns the epoch after it.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, event: MapEvent) -> Result<u64, ProposeError> {
        self.have_agreed_on(&self.proposal(event)).await
    }

    /// A change to propose, as often as it takes.
    pub(crate) fn proposal(&self, event: MapEvent) -> Proposal {
        let mut rng = self.rng.lock();
        Proposal {
            id: rng.random(),
            event,
        }
    }

    async fn have_agreed_on(&self, proposal: &Proposal) -> Result<u64, ProposeError> {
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

    /// Has somebody else bring a change to the claimant, whom this node does not reach: the way may be cut, and one that is back at
    /// another address hears of nobody until the others know that. Each turn asks another one.
    async fn propose_through(&self, turn: usize, proposal: &Proposal, until: Instant) -> Proposed {
        let map = self.map();
        let others = map.iter().flat_map(|map| self.may_be_up(map));
        let others: Vec<&NodeName> = others.filter(|node| !self.peers.is_broken(node)).collect();
        let turn = turn.checked_rem(others.len()).unwrap_or_default();
        match others.get(turn) {
            Some(other) => {
                let ask = Ask::PassOn(Box::new(proposal.clone()));
                self.ask_for_change(other, &ask, until).await
            }
            None => Proposed::Elsewhere(None),
        }
    }

    /// Answers a node that wants a change agreed on and takes this one for the claimant, or is no member yet and knows nobody else.
    pub(super) async fn answer_proposal(
        &self,
        from: &NodeName,
        proposal: &Proposal,
        bytes: usize,
    ) -> Answer {
        // Also one that is listed already: it may have been let in and not have heard so, and asks again. Not a member that brings what
        // another node wants: it looks for the claimant itself.
        let joins = matches!(&proposal.event, MapEvent::JoinStaged { node, .. } if node == from);
        if !joins {
            if !self.has_member(from) {
                return no_member(from);
            }
            let until = Instant::now() + CONFIRMED_WITHIN;
            return self.propose_here(proposal, until).await.into();
        }
        if bytes > JOIN_BYTES_MAX {
            return too_long(from);
        }
        let Ok(_stays) = self.joining.try_read() else {
            return Answer::Failed("this node is joining a cluster itself".into());
        };
        match self.have_agreed_on(proposal).await {
            Ok(epoch) => Answer::Proposed(Ok(epoch)),
            Err(ProposeError::Refused(error)) => Answer::Proposed(Err(error)),
            Err(ProposeError::Unknown) => Answer::Unknown,
            Err(error) => Answer::Failed(error.to_string()),
        }
    }

    /// Answers a member that does not reach the claimant.
    pub(super) async fn pass_on(&self, from: &NodeName, proposal: &Proposal) -> Answer {
        if !self.has_member(from) {
            return no_member(from);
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
            // It took longer than somebody had the patience for.
            return Proposed::Done(outcome);
        }
        if consensus.is_left_alone() {
            // Its log would only grow.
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
            // It was taken out of this node's log, and another one that has it may lead next.
            Ok(Err(_)) if led => Proposed::Unknown,
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let leader = forward.leader_node.map(|peer| peer.name);
                Proposed::Elsewhere(leader.and_then(|name| NodeName::new(&name).ok()))
            }
            Ok(Err(error)) => {
                tracing::error!(%error, "the consensus of this node does not work");
                Proposed::Elsewhere(None)
            }
        }
    }

    async fn propose_at(&self, leader: &NodeName, proposal: &Proposal, until: Instant) -> Proposed {
        let ask = Ask::Propose(Box::new(proposal.clone()));
        self.ask_for_change(leader, &ask, until).await
    }

    async fn ask_for_change(&self, node: &NodeName, ask: &Ask, until: Instant) -> Proposed {
        match self.ask(node, ask, until).await {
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
        "{node} says more of itself than {JOIN_BYTES_MAX} bytes; it may serve fewer guests"
    ))
}

fn no_member(node: &NodeName) -> Answer {
    Answer::Failed(format!("{node} is no member of this cluster"))
}
