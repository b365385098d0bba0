//! Decides which services anti-entropy compares, so that idle ones cost next to nothing.
//!
//! Replicas diverge through writes and through changes of the cluster. A service is compared for a
//! while after either, and otherwise only rarely, to detect disk corruption.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::service::Service;
use vnode_ring::View;

/// How long a service is compared after its last activity: several rounds.
const ACTIVE_FOR: Duration = Duration::from_secs(60);
/// The interval at which all services count as active.
const ALL_EVERY: Duration = Duration::from_secs(30 * 60);

pub(super) struct Activity {
    view: Option<Arc<View>>,
    /// When all services last counted as active.
    all_at: Instant,
    /// When each service was last active, by service index.
    services: BTreeMap<u16, Instant>,
}

impl Activity {
    pub(super) fn new(now: Instant) -> Activity {
        Activity {
            view: None,
            all_at: now,
            services: BTreeMap::new(),
        }
    }

    /// Notes the current view. Any change of it makes all services active.
    pub(super) fn follow(&mut self, view: &Arc<View>, now: Instant) {
        let before = self.view.replace(Arc::clone(view));
        if now >= self.all_at + ALL_EVERY || before.is_none_or(|old| !Arc::ptr_eq(&old, view)) {
            self.all_at = now;
        }
    }

    pub(super) fn is_due(&mut self, service: &Service, now: Instant) -> bool {
        let last = self.services.entry(service.index).or_insert(now);
        if service.take_activity() {
            *last = now;
        }
        now < self.all_at.max(*last) + ACTIVE_FOR
    }
}
