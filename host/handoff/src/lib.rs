//! Moves rows between nodes and between rings while they are served.
//!
//! [`ownership`] hands a partition to its next owner, [`hinted`] returns rows that were held for
//! another node, [`repair`] and [`refill`] copy rows from other replicas, and [`resize`] moves them
//! to a ring of another size. [`transfers`] admits and tracks all of them. [`convert`] makes a
//! causal service strong, and [`aliases`] copies rows within one node.

pub mod aliases;
pub mod convert;
pub mod hinted;
mod hooks;
pub mod ownership;
pub mod partition_sizes;
pub mod refill;
pub mod repair;
pub mod resize;
pub mod restore;
pub mod rows;
pub mod sending;
pub mod status;
pub mod survey;
pub mod transfers;
pub mod transitions;
pub mod trim;
pub mod unserved;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use vnode_runtime::Runtime;

use self::ownership::Carried;
use self::transfers::Transfers;
use self::unserved::Unserved;

/// Owns the state of the transfers that this node sends and receives.
pub struct HandoffManager {
    runtime: Arc<Runtime>,
    transfers: Mutex<Transfers>,
    carried: Mutex<Carried>,
    /// Signals that another partition has been copied to its next owner.
    carried_one: Notify,
    /// The store has no room for the rows of the aliases that should be filled.
    lacks_room: AtomicBool,
    /// As found at the start; see [`unserved`](Self::unserved).
    unserved_at_start: Unserved,
}

impl HandoffManager {
    /// A manager without transfers. To be called before any partition of the store is opened.
    pub fn new(runtime: Arc<Runtime>) -> HandoffManager {
        HandoffManager {
            transfers: Mutex::new(Transfers::new(runtime.limits.transfers)),
            carried: Mutex::default(),
            carried_one: Notify::new(),
            lacks_room: AtomicBool::new(false),
            unserved_at_start: Unserved::find(&runtime),
            runtime,
        }
    }

    /// Locks the table of transfers.
    pub fn transfers(&self) -> MutexGuard<'_, Transfers> {
        self.transfers.lock()
    }

    /// Waits until another partition has been copied to its next owner.
    pub async fn next_carried(&self) {
        self.carried_one.notified().await;
    }

    fn unserved(&self) -> Unserved {
        self.unserved_at_start.now(&self.runtime)
    }

    /// Whether this node may store rows of a service that it does not run.
    pub fn has_unserved_rows(&self) -> bool {
        !self.unserved().services().is_empty()
    }
}
