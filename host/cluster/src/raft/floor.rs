//! Keeps a candidate from being elected if it is known to lack committed entries.
//!
//! Raft guarantees this only while no voter loses state. A voter restored from a backup has lost
//! state, and would vote for a candidate that lacks entries which the voter had acknowledged.
//! However, members also learn committed maps from each other, outside the log. Each such map gives
//! a lower bound on the length of the committed log.

use std::sync::atomic::{AtomicU64, Ordering};

use openraft::raft::VoteRequest;

/// A lower bound on the last committed index of the log.
#[derive(Debug, Default)]
pub(super) struct Floor(AtomicU64);

impl Floor {
    /// Raises the lower bound on the committed index.
    ///
    /// The map at epoch `known` is committed. Applying the log up to `index` produces an epoch of
    /// at most `applied`. Except in a recovery, each entry raises the epoch by at most one, so at
    /// least `known - applied` entries after `index` are committed.
    pub(super) fn raise(&self, (index, applied): (u64, u64), known: u64) {
        let floor = index + known.saturating_sub(applied);
        self.0.fetch_max(floor, Ordering::Relaxed);
    }

    /// Clears the last log id of a vote request if the candidate's log is known to be too short, so
    /// that Raft rejects the request in the ordinary way. Simply dropping the request would not
    /// work: the candidate would not back off, and its rising term would keep deposing leaders.
    pub(super) fn screen(&self, mut request: VoteRequest<u64>) -> VoteRequest<u64> {
        let floor = self.0.load(Ordering::Relaxed);
        request.last_log_id.take_if(|last| last.index < floor);
        request
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;
    use crate::raft::{LogId, Vote};

    #[test]
    fn raft_candidate_gets_no_vote_if_its_log_lacks_entries_known_to_be_committed() {
        let floor = Floor::default();
        let is_eligible = |index| {
            let last = LogId::new(CommittedLeaderId::new(1, 1), index);
            let request = floor.screen(VoteRequest::new(Vote::new(2, 1), Some(last)));
            request.last_log_id.is_some()
        };
        assert!(is_eligible(0));
        floor.raise((48, 29), 32);
        floor.raise((40, 29), 20);
        assert!(!is_eligible(50) && is_eligible(51));
    }
}
