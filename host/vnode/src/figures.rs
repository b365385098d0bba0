//! A snapshot of a vnode, which other threads can read while it is busy.

use std::sync::Arc;

use vnode_replica::KeyCounter;
use vnode_ring::PartitionId;

use crate::guest_version::GuestVersion;
use crate::{Guest, Vnode};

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

impl Vnode {
    /// Advances the scan that counts a range's keys by one step, and returns the counter. Returns
    /// `None` if the step fails.
    pub fn count_keys(&mut self, range: PartitionId) -> Option<Arc<KeyCounter>> {
        let counter = self.replica()?.count_keys(range);
        let service = self.service.name();
        counter
            .inspect_err(|error| tracing::debug!(service, %range, %error, "cannot count keys"))
            .ok()
    }

    /// Takes a snapshot of the vnode.
    pub fn figures(&mut self) -> Figures {
        let mut figures = Figures::default();
        self.note(&mut figures);
        figures
    }

    /// Overwrites `figures` with the vnode's current status.
    pub fn note(&mut self, figures: &mut Figures) {
        let (down, memory_bytes, store) = match &mut self.guest {
            Guest::Running(instance) => {
                let memory_bytes = instance.memory_bytes();
                (None, memory_bytes, instance.rows().stats())
            }
            Guest::Ended(state) => (None, 0, state.replica().store().stats()),
            Guest::Down { state, why, .. } => {
                let store = state.as_ref().map(|state| state.replica().store().stats());
                (Some(why.as_str().into()), 0, store.unwrap_or_default())
            }
        };
        // During a guarded rollout, the status and memory of the new version's instance are
        // reported.
        let candidate = self.candidate.as_mut().and_then(|one| one.running());
        let (down, memory_bytes) =
            candidate.map_or((down, memory_bytes), |one| (None, one.memory_bytes()));
        let (version, digest) = (self.guest_version.version(), self.guest_version.digest());
        // All vnodes share these `Arc`s, so cloning them after every call would make the threads
        // contend on their reference counts.
        if !Arc::ptr_eq(&figures.digest, digest) {
            figures.version = Arc::clone(version);
            figures.digest = Arc::clone(digest);
        }
        figures.withheld = self.withheld;
        figures.down = down;
        figures.memory_bytes = memory_bytes;
        figures.store = store;
        figures.traps = self.traps;
        figures.restarts = self.restarts;
        figures.overruns = self.overruns;
    }
}
