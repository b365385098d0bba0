//! Moves rows between nodes and between rings while the cluster keeps serving commands.
//! This crate is internal to the host. Its API may change in any release, except for the items that
//! releases up to 0.1.3 have documented.
//!
//! - [`ownership`] hands a partition to its next owner.
//! - [`hinted`] returns rows that were held for another node.
//! - [`repair`] and [`refill`] copy rows from other replicas.
//! - [`resize`] moves rows to a ring of another size.
//! - [`transfers`] limits and tracks all of the above.
//! - [`convert`] converts a causal service to a strong one.
//! - [`aliases`] copies rows within one node.
//! - `substitute` restores the replicas of dead members.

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
#[doc(hidden)]
pub mod substitute;
pub mod survey;
pub mod transfers;
pub mod transitions;
pub mod trim;
pub mod unserved;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use vnode_runtime::Runtime;

use self::ownership::HandoffProgress;
use self::transfers::Transfers;
use self::unserved::Unserved;

/// Owns the state of the transfers that this node sends and receives.
pub struct HandoffManager {
    runtime: Arc<Runtime>,
    transfers: Mutex<Transfers>,
    carried: Mutex<HandoffProgress>,
    /// Signals that another partition has been copied to its next owner.
    partition_copied: Notify,
    /// Set while aliases cannot be filled, because the store has no room for their own copies of
    /// the rows.
    lacks_room: AtomicBool,
    /// See [`unfilled_substitutes`](Self::unfilled_substitutes).
    unfilled: AtomicUsize,
    /// The services that had stored rows at startup but were not running on this node; see
    /// [`unserved`](Self::unserved).
    unserved_at_start: Unserved,
}

impl HandoffManager {
    /// Creates a manager with no transfers. Call it before any partition of the store is opened.
    pub fn new(runtime: Arc<Runtime>) -> HandoffManager {
        HandoffManager {
            transfers: Mutex::new(Transfers::new(runtime.limits.transfers)),
            carried: Mutex::default(),
            partition_copied: Notify::new(),
            lacks_room: AtomicBool::new(false),
            unfilled: AtomicUsize::new(0),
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
        self.partition_copied.notified().await;
    }

    /// The number of partitions that this node still has to copy in order to stand in for dead
    /// members.
    #[doc(hidden)]
    pub fn unfilled_substitutes(&self) -> usize {
        self.unfilled.load(Ordering::Relaxed)
    }

    /// The time by which [`Transfers`] counts.
    fn now_ms(&self) -> u64 {
        self.runtime.clock.steady_ms()
    }

    fn unserved(&self) -> Unserved {
        self.unserved_at_start.now(&self.runtime)
    }

    /// Whether this node may store rows of a service that it does not run.
    pub fn has_unserved_rows(&self) -> bool {
        !self.unserved().services().is_empty()
    }
}
