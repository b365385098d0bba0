//! Keeps the consensus after a recovery apart from the one before it.
//!
//! A recovery breaks Raft's rule that what a majority has agreed on stays: the voters that were given up have another log, and should
//! they come back they are a majority again. So each request names its *era*, the epoch to which the last recovery has led (0 before
//! any), and is heard in no other one.

use std::sync::atomic::{AtomicBool, Ordering};

/// The era of one node's consensus.
#[derive(Debug, Default)]
pub struct Era {
    epoch: u64,
    heard_of_later: AtomicBool,
}

impl Era {
    pub(super) fn new(epoch: u64) -> Era {
        Era {
            epoch,
            heard_of_later: AtomicBool::new(false),
        }
    }

    /// The epoch with which it began.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Another node is in that era.
    pub(crate) fn hear_of(&self, other: u64) {
        self.heard_of_later
            .fetch_or(other > self.epoch, Ordering::Relaxed);
    }

    /// Whether another node has told of a later one since this was last asked.
    pub(crate) fn take_news(&self) -> bool {
        self.heard_of_later.swap(false, Ordering::Relaxed)
    }
}
