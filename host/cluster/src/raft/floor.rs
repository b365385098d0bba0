//! Keeps a candidate from being elected if it is known to lack committed entries.
//!
//! Raft guarantees that only while no voter loses state. A voter restored from a backup has, and
//! would vote for a log that lacks entries which it had acknowledged. Members also learn maps from
//! each other, outside the log, and each such map gives a lower bound on the log's length.

use std::sync::atomic::{AtomicU64, Ordering};

use openraft::raft::VoteRequest;

/// A lower bound on the last committed index of the log.
#[derive(Debug, Default)]
pub(super) struct Floor(AtomicU64);

impl Floor {
    /// Raises the bound, given that epoch `known` is committed and that the log up to `index`
    /// reaches at most epoch `applied`. An entry raises the epoch by at most one, except in a
    /// recovery.
    pub(super) fn raise(&self, (index, applied): (u64, u64), known: u64) {
        let floor = index + known.saturating_sub(applied);
        self.0.fetch_max(floor, Ordering::Relaxed);
    }

    /// Clears the request's last log id if it is below the floor, so that voters reject it in the
    /// ordinary way. A candidate that got no answers would not back off, and its rising term would
    /// keep deposing leaders.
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
    fn a_candidate_needs_an_entry_for_each_epoch_that_is_known() {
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
