//! Isolates the Raft group that a forced recovery creates from the group that it replaces.
//!
//! A recovery breaks Raft's rule that committed entries are never lost: the abandoned voters have a
//! different log, and would form a majority again if they returned. Each request therefore carries
//! its *era*, or recovery epoch: the map epoch that the last recovery produced (0 before any).
//! Requests from another era are rejected.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::floor::Floor;
use super::memory::Memory;

/// A node's recovery epoch and address.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Era {
    /// The epoch of the cluster map that the last forced recovery produced.
    pub(crate) epoch: u64,
    /// The node's peer address, which nodes of an earlier recovery epoch may not know.
    pub(crate) address: String,
}

/// Rejects Raft messages from nodes that are in a different recovery epoch.
#[derive(Debug, Default)]
pub struct Fence {
    pub(crate) own: Era,
    /// The lower bound on the committed index in this recovery epoch.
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

    /// Records another node's recovery epoch, if it is later than this node's.
    pub(crate) fn hear_of(&self, other: Era) {
        if other.epoch > self.own.epoch {
            *self.later.lock() = Some(other);
        }
    }

    /// Takes the later recovery epoch that a peer has reported since the last call, if any.
    pub(crate) fn take_later(&self) -> Option<Era> {
        self.later.lock().take()
    }
}
