//! The replicated state: the cluster map and the outcomes of recent proposals.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vnode_ring::map::legacy;
use vnode_ring::{ClusterMap, MapChange, MapError, MapEvent};

use crate::features::FeatureLevel;

/// The number of outcomes remembered for deduplication. A proposal is retried for only a few
/// seconds.
const OUTCOMES_KEPT: usize = 1000;

/// A change of the map, as stored in the log. A proposer that gets no confirmation retries with the
/// same id, so a proposal may be in the log twice but is applied once.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Proposal {
    /// A random id, unique to this change.
    pub id: u64,
    /// The change to the cluster map.
    #[serde(with = "legacy")]
    pub event: MapEvent,
}

impl Proposal {
    /// Creates a proposal that is sent and stored in the format of `level`.
    pub(crate) fn new(id: u64, change: MapChange, level: FeatureLevel) -> Proposal {
        let event = match level >= FeatureLevel::V4 {
            true => legacy::tagged(change),
            false => change.into(),
        };
        Proposal { id, event }
    }

    pub(crate) fn change(&self) -> MapChange {
        self.event.clone().into()
    }
}

/// The replicated state, identical on all nodes that have applied the same entries.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct State {
    /// The cluster map; `None` until a cluster is founded.
    pub(super) map: Option<Arc<ClusterMap>>,
    pub(super) outcomes: Outcomes,
}

/// The outcomes of recent proposals: the resulting epoch, or why the map rejected the change.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Outcomes(Arc<VecDeque<(u64, Result<u64, MapError>)>>);

impl Outcomes {
    pub(super) fn of(&self, proposal: u64) -> Option<Result<u64, MapError>> {
        let (_, outcome) = self.0.iter().rfind(|(id, _)| *id == proposal)?;
        Some(outcome.clone())
    }

    fn add(&mut self, proposal: u64, outcome: Result<u64, MapError>) {
        let all = Arc::make_mut(&mut self.0);
        if all.len() == OUTCOMES_KEPT {
            all.pop_front();
        }
        all.push_back((proposal, outcome));
    }
}

impl State {
    /// Applies a proposal to the map, unless it was applied before. Returns the resulting epoch, or
    /// why the map rejected it.
    pub(super) fn take(&mut self, proposal: &Proposal) -> Result<u64, MapError> {
        if let Some(outcome) = self.outcomes.of(proposal.id) {
            return outcome;
        }
        let outcome = self.apply(proposal);
        self.outcomes.add(proposal.id, outcome.clone());
        outcome
    }

    fn apply(&mut self, proposal: &Proposal) -> Result<u64, MapError> {
        let next = match &self.map {
            None => ClusterMap::found(&proposal.event)?,
            Some(map) => map.after(proposal.change())?,
        };
        let epoch = next.epoch();
        self.map = Some(Arc::new(next));
        Ok(epoch)
    }

    pub(super) fn epoch(&self) -> u64 {
        self.map.as_ref().map_or(0, |map| map.epoch())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::tests::proposal;

    #[test]
    fn duplicate_raft_proposal_returns_the_outcome_of_the_original_proposal() {
        let mut state = State::default();
        for index in 0..3 {
            assert_eq!(state.take(&proposal(index)), Ok(index + 1));
        }
        assert_eq!(state.take(&proposal(1)), Ok(2));
        let refused = Proposal {
            id: u64::MAX,
            event: proposal(0).event,
        };
        for _ in 0..2 {
            assert_eq!(state.take(&refused), Err(MapError::NotTheBeginning));
        }
        assert_eq!(state.epoch(), 3);
        // A repeated proposal is applied as a new change once its stored outcome has been evicted.
        for index in 3..OUTCOMES_KEPT as u64 + 3 {
            state.take(&proposal(index)).unwrap();
        }
        assert_eq!(state.outcomes.0.len(), OUTCOMES_KEPT);
        assert_eq!(state.take(&proposal(1)), Ok(OUTCOMES_KEPT as u64 + 4));
    }
}
