//! Tells long-running procedures of the field names that a later deploy has introduced.
//!
//! A change of the settings replaces each [`GuestVersion`](crate::guest_version::GuestVersion), but
//! a running procedure keeps its copy for up to an hour, and may meanwhile call a newer version.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use vnode_protocol::app::renames::FieldNames;

/// A service's names at one moment, with a link to its latest ones.
#[derive(Clone, Default)]
pub(crate) struct NameWatch {
    latest: Arc<Latest>,
    seen: usize,
}

#[derive(Default)]
struct Latest {
    names: Mutex<FieldNames>,
    changes: AtomicUsize,
}

impl NameWatch {
    /// Publishes the names to the earlier clones of this watch, if they have changed.
    pub(crate) fn update(&mut self, names: FieldNames) {
        let mut latest = self.latest.names.lock();
        if *latest != names {
            *latest = names;
            self.seen = self.latest.changes.fetch_add(1, Ordering::Release) + 1;
        }
    }

    /// How often the names have changed since this watch was cloned.
    #[inline]
    pub(crate) fn missed(&self) -> usize {
        self.latest.changes.load(Ordering::Acquire) - self.seen
    }

    pub(crate) fn latest(&self) -> FieldNames {
        self.latest.names.lock().clone()
    }
}
