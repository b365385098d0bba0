//! A storage backend that a simulator provides instead of a disk.

use std::fmt;

use tokio::sync::watch;

use super::{Durable, Store};

/// The callbacks of a node's simulated disk.
#[allow(
    clippy::type_complexity,
    reason = "the field types are plain callbacks, which type aliases would not make clearer"
)]
pub struct Simulated {
    /// Opens the store of a service's partition.
    pub open: Box<dyn Fn(&str, u16) -> Box<dyn Store> + Send + Sync>,
    /// Lists the partitions that have been opened and not removed since.
    pub partitions: Box<dyn Fn() -> Vec<(String, u16)> + Send + Sync>,
    /// Removes a partition from the partition list, after its rows have been dropped.
    pub forget: Box<dyn Fn(&str, u16) + Send + Sync>,
    /// The last commit that is durable on the simulated disk.
    pub durable: watch::Receiver<Durable>,
}

impl fmt::Debug for Simulated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulated").finish_non_exhaustive()
    }
}
