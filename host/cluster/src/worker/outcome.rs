//! How a round of background work ends.

use std::time::Duration;

use vnode_ring::View;

/// The outcome of a round.
pub type Round = Result<Next, Stop>;

/// When a worker's next round is due.
#[derive(Clone, Copy, Debug)]
pub enum Next {
    /// At once.
    Again,
    /// When an input changes or the worker is woken.
    OnChange,
    /// Like `OnChange`, but after this time at the latest.
    Within(Duration),
    /// After this time, whatever changes meanwhile.
    After(Duration),
    /// Never.
    Done,
}

impl Next {
    /// Polls at `interval` while the worker has work, and otherwise waits for a change.
    pub fn poll_if(has_work: bool, interval: Duration) -> Next {
        match has_work {
            true => Next::Within(interval),
            false => Next::OnChange,
        }
    }
}

/// Why a transfer or other background work stopped before it was complete.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Stop {
    /// The work cannot run now, for example because of a limit or a pause.
    #[error("{0}")]
    Held(String),
    /// The work failed with this error.
    #[error("{0}")]
    Failed(String),
}

impl Stop {
    /// Classifies an error of work that needs the rest of the cluster. Errors are expected while a
    /// member is down, no claimant is known or partitions move, so the work then counts as held.
    #[doc(hidden)]
    pub fn in_view(view: &View, why: impl ToString) -> Stop {
        let is_whole = view.claimant().is_some() && view.nodes().iter().all(|one| view.is_up(one));
        match is_whole && view.map().transfers().is_empty() && view.map().resize().is_none() {
            true => Stop::Failed(why.to_string()),
            false => Stop::Held(why.to_string()),
        }
    }
}
