//! Data plane counters that are used only for metrics and health reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use vnode_protocol::fault::Code;
use vnode_ring::Role;

use super::errors::ErrorReplies;
use super::overloads::{Cause, Overloads};

/// Counts requests that were malformed, or failed for lack of mailbox space or replicas.
#[derive(Default)]
pub struct Refusals {
    full_mailbox: AtomicU64,
    no_replicas: AtomicU64,
    protocol_errors: AtomicU64,
    overloads: Overloads,
    pub(crate) errors: Arc<ErrorReplies>,
}

impl Refusals {
    pub(crate) fn count_protocol_error(&self) {
        self.protocol_errors.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_full_mailbox(&self) {
        self.full_mailbox.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a reply to a client if it is a `NOREPLICAS` error.
    #[inline]
    pub(crate) fn count_reply(&self, reply: &[u8]) {
        if Code::of_reply(reply) == Some(Code::NoReplicas) {
            self.no_replicas.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// RESP requests that could not be parsed.
    pub fn protocol_errors(&self) -> u64 {
        self.protocol_errors.load(Ordering::Relaxed)
    }

    /// Requests that found their vnode's mailbox full.
    pub fn full_mailbox(&self) -> u64 {
        self.full_mailbox.load(Ordering::Relaxed)
    }

    pub(crate) fn note_overload(&self, cause: Cause) {
        self.overloads.note(cause);
    }

    /// What keeps refusing or delaying work, in order, and how often it has done so.
    #[doc(hidden)]
    pub fn overloads(&self) -> Vec<(Cause, u64)> {
        self.overloads.current()
    }

    /// Commands that were answered with `NOREPLICAS`.
    pub fn no_replicas(&self) -> u64 {
        self.no_replicas.load(Ordering::Relaxed)
    }
}

/// The outcome of a request to one replica during a quorum read or write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaOutcome {
    /// The replica responded. A "key not found" response counts too.
    Ok,
    /// The replica failed or was unreachable.
    Error,
    /// The replica did not answer before the deadline.
    Timeout,
}

impl ReplicaOutcome {
    /// All outcomes, with their labels.
    pub const ALL: [(ReplicaOutcome, &str); 3] = [
        (ReplicaOutcome::Ok, "ok"),
        (ReplicaOutcome::Error, "error"),
        (ReplicaOutcome::Timeout, "timeout"),
    ];
}

/// Counts one executor's requests to replicas, by role and outcome. The struct is aligned to a
/// cache line to avoid false sharing.
#[derive(Default)]
#[repr(align(64))]
pub struct ReplicaRequests([[AtomicU64; 3]; 2]);

impl ReplicaRequests {
    /// Counts one request. Only the owning executor calls this, so no atomic add is needed.
    pub(crate) fn count(&self, role: Role, outcome: ReplicaOutcome) {
        if let Some(counter) = self.of(role, outcome) {
            counter.store(counter.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        }
    }

    /// The number of requests with this role and outcome.
    pub fn get(&self, role: Role, outcome: ReplicaOutcome) -> u64 {
        let counter = self.of(role, outcome);
        counter.map_or(0, |counter| counter.load(Ordering::Relaxed))
    }

    fn of(&self, role: Role, outcome: ReplicaOutcome) -> Option<&AtomicU64> {
        self.0.get(role as usize)?.get(outcome as usize)
    }
}
