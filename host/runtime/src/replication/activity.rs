//! Decides which services anti-entropy compares, so that idle services cost almost nothing.
//!
//! Replicas diverge through writes and through cluster changes. Anti-entropy compares a service for
//! a while after either event. Otherwise it compares the service only rarely, to detect disk
//! corruption.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::service::Service;
use vnode_ring::View;

/// How long anti-entropy keeps comparing a service's replicas after the service was last active.
/// The period covers several anti-entropy rounds.
const ACTIVE_FOR: Duration = Duration::from_secs(60);
/// The interval at which anti-entropy compares all services, even idle ones.
const ALL_EVERY: Duration = Duration::from_secs(30 * 60);

pub(super) struct Activity {
    view: Option<Arc<View>>,
    /// When all services were last marked as active.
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

    /// Records the current view. If the view has changed, all services are marked as active.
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
