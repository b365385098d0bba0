//! A snapshot of a vnode, which other threads can read while it is busy.

use std::sync::Arc;

use vnode_replica::KeyCounter;
use vnode_ring::PartitionId;

use crate::guest_version::GuestVersion;
use crate::{Guest, Vnode};

/// What can be seen of a vnode.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    /// The version of its guest, for people.
    pub version: Arc<str>,
    /// Its digest.
    pub digest: Arc<str>,
    /// Whether it waits for another version.
    pub withheld: bool,
    /// Why its guest does not run, if it does not.
    pub down: Option<Arc<str>>,
    /// Memory of the guest, bytes.
    pub memory_bytes: usize,
    /// How much its store holds.
    pub store: vnode_store::Stats,
    /// Times that the guest trapped, ran out of time or broke the contract.
    pub traps: u64,
    /// Times that its instance was made again.
    pub restarts: u64,
    /// Times that a call was stopped on a data thread and its commands went to a slow one.
    pub overruns: u64,
}

impl Figures {
    /// Whether the vnode runs exactly this version, with its settings. Every [`GuestVersion`] has
    /// its own copy of the digest.
    pub fn runs(&self, version: &GuestVersion) -> bool {
        Arc::ptr_eq(&self.digest, version.digest()) && !self.withheld
    }
}

impl Vnode {
    /// The counter of a range's keys, after one more step of its scan. `None` if that fails.
    pub fn count_keys(&mut self, range: PartitionId) -> Option<Arc<KeyCounter>> {
        let counter = self.replica()?.count_keys(range);
        let service = self.service.name();
        counter
            .inspect_err(|error| tracing::debug!(service, %range, %error, "cannot count keys"))
            .ok()
    }

    /// How it stands now.
    pub fn figures(&mut self) -> Figures {
        let mut figures = Figures::default();
        self.note(&mut figures);
        figures
    }

    /// Takes down how it stands now, over what it was.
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
        // A guarded vnode reports on its new version.
        let candidate = self.candidate.as_mut().and_then(|one| one.running());
        let (down, memory_bytes) =
            candidate.map_or((down, memory_bytes), |one| (None, one.memory_bytes()));
        let (version, digest) = (self.guest_version.version(), self.guest_version.digest());
        // All vnodes share these, and all threads would have to count who has them, after each
        // call.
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
