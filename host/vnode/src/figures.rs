//! A snapshot of a vnode, which other threads can read while it is busy.

use std::sync::Arc;

use crate::guest_version::GuestVersion;

/// A snapshot of a vnode's status and counters.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    /// The human-readable version of the guest.
    pub version: Arc<str>,
    /// The digest of the guest's component.
    pub digest: Arc<str>,
    /// Whether the vnode refuses commands until it is assigned another guest version.
    pub withheld: bool,
    /// Why the guest is down, if it is.
    pub down: Option<Arc<str>>,
    /// The guest's memory, in bytes.
    pub memory_bytes: usize,
    /// The size of the vnode's store.
    pub store: vnode_store::Stats,
    /// Number of times that the guest trapped, timed out or violated the guest interface.
    pub traps: u64,
    /// Number of instance restarts.
    pub restarts: u64,
    /// Number of guest calls that were interrupted on an executor and retried on the blocking pool.
    pub overruns: u64,
}

impl Figures {
    /// Whether the vnode runs exactly this guest version, including its settings. The digests are
    /// compared by address, because every [`GuestVersion`] allocates its own copy.
    pub fn runs(&self, version: &GuestVersion) -> bool {
        Arc::ptr_eq(&self.digest, version.digest()) && !self.withheld
    }
}
