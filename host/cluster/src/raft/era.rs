//! Keeps the consensus after a recovery apart from the one before it.
//!
//! A recovery breaks Raft's rule that what a majority has agreed on stays: the voters that were given up have another log, and should
//! they come back they are a majority again. So each request names its *era*, the epoch to which the last recovery has led (0 before
//! any), and is heard in no other one.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::floor::Floor;
use super::memory::Memory;

/// The era of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Era {
    /// The epoch with which it began.
    pub(crate) epoch: u64,
    /// Where the node is reached, which those of an earlier era may not know.
    pub(crate) address: String,
}

/// Stands between the consensus of this node and those of other eras.
#[derive(Debug, Default)]
pub struct Fence {
    pub(crate) own: Era,
    /// Of this era's log.
    pub(super) floor: Floor,
    pub(super) memory: Arc<Mutex<Memory>>,
    later: Mutex<Option<Era>>,
}

impl Fence {
    pub(super) fn new(own: Era, memory: Arc<Mutex<Memory>>) -> Fence {
        Fence {
            own,
            memory,
            ..Fence::default()
        }
    }

    /// Another node is in that era.
    pub(crate) fn hear_of(&self, other: Era) {
        if other.epoch > self.own.epoch {
            *self.later.lock() = Some(other);
        }
    }

    /// A later era, if a node has told of one since this was last asked.
    pub(crate) fn take_later(&self) -> Option<Era> {
        self.later.lock().take()
    }
}
