//! Keeps the replicas of each range in sync.
//!
//! `quorum` replicates commands on the executors. The other modules run as tasks: they compare and
//! repair replicas, remove tombstones, and record which replicas are complete.

mod activity;
pub mod anti_entropy;
pub mod hints;
pub mod lineage;
pub(crate) mod quorum;
pub(crate) mod range_sync;
pub mod repair_metrics;
pub mod replicas;
#[doc(hidden)]
pub mod row_pages;
pub mod state;
pub(crate) mod tag_sync;
pub mod throttle;
pub mod tombstone_gc;
pub mod transfer {
    //! The kinds and limits of transfers.
    pub use crate::transfer::*;
}
pub(crate) mod wait;
mod window;

pub use crate::executor::handover;
