//! The table of quorum requests in flight.

use slab::Slab;
use tokio::time::Instant;

use super::request::{Purpose, QuorumRequest};

/// Identifies a quorum request: a generation in the upper 32 bits and a slot index in the lower 32.
/// Slots are reused, so the generation prevents a late response from being counted for a newer
/// request in the same slot.
pub(super) type RequestId = u64;

/// The pending quorum requests of one executor.
#[derive(Default)]
pub(super) struct InFlight {
    slots: Slab<(RequestId, QuorumRequest)>,
    generation: u32,
}

impl InFlight {
    pub(super) fn insert(&mut self, request: QuorumRequest) -> RequestId {
        self.generation = self.generation.wrapping_add(1);
        let entry = self.slots.vacant_entry();
        let id = (u64::from(self.generation) << 32) | entry.key() as u64;
        entry.insert((id, request));
        id
    }

    pub(super) fn get(&self, id: RequestId) -> Option<&QuorumRequest> {
        let (current, request) = self.slots.get(slot(id))?;
        (*current == id).then_some(request)
    }

    pub(super) fn get_mut(&mut self, id: RequestId) -> Option<&mut QuorumRequest> {
        let (current, request) = self.slots.get_mut(slot(id))?;
        (*current == id).then_some(request)
    }

    pub(super) fn purpose_mut(&mut self, id: RequestId) -> Option<&mut Purpose> {
        self.get_mut(id).map(|request| &mut request.purpose)
    }

    pub(super) fn remove(&mut self, id: RequestId) -> Option<QuorumRequest> {
        self.get(id)?;
        self.slots.try_remove(slot(id)).map(|(_, request)| request)
    }

    /// Removes a quorum request and returns its [`Purpose`], the state of the operation that waited
    /// for it.
    pub(super) fn take_purpose(&mut self, id: RequestId) -> Option<Purpose> {
        self.remove(id).map(|request| request.purpose)
    }

    /// The requests whose deadline has passed.
    pub(super) fn expired(&self, now: Instant) -> Vec<RequestId> {
        let entries = self.slots.iter().map(|(_, entry)| entry);
        let expired = entries.filter(|(_, request)| request.is_expired(now));
        expired.map(|(id, _)| *id).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}

fn slot(id: RequestId) -> usize {
    (id & 0xffff_ffff) as usize
}
