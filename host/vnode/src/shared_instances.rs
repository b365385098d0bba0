//! Instances that run the commands of many vnodes, for guests that keep no per-vnode state.
//!
//! One shared instance stays in the CPU cache, whereas a separate instance for each vnode would
//! not.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;
use vnode_wasm::Instance;

use crate::guest_version::GuestVersion;

/// The maximum number of guest instances that are kept for vnodes to share. The least recently used
/// instance is dropped first.
const SHARED_INSTANCES_MAX: usize = 64;
/// The delay before a failed start is retried. A failure may be temporary: on a busy machine, a
/// guest with an interpreter can exceed an executor's time budget while starting.
const RETRY_AFTER: Duration = Duration::from_secs(10);

struct SharedInstance {
    guest_version: Weak<GuestVersion>,
    /// The instance; `None` if it failed to start.
    instance: Option<Instance>,
    started: Instant,
}

impl SharedInstance {
    fn is_of(&self, guest_version: &Arc<GuestVersion>) -> bool {
        is(&self.guest_version, guest_version)
    }

    fn is_due_for_retry(&self) -> bool {
        self.instance.is_none() && self.started.elapsed() >= RETRY_AFTER
    }
}

/// Whether `left` points to `guest_version`.
pub(crate) fn is(left: &Weak<GuestVersion>, guest_version: &Arc<GuestVersion>) -> bool {
    std::ptr::eq(left.as_ptr(), Arc::as_ptr(guest_version))
}

/// One shared instance for each guest version that keeps no per-vnode state.
#[derive(Default)]
pub(crate) struct SharedInstances(Vec<SharedInstance>);

impl SharedInstances {
    /// Returns the guest instance that the vnodes of `guest_version` share, and starts it on first
    /// use. A new instance copies its key placement from `of_vnode`. Returns `None` if the instance
    /// did not start within `budget`.
    pub(crate) fn of(
        &mut self,
        guest_version: &Arc<GuestVersion>,
        of_vnode: &mut Instance,
        budget: Duration,
    ) -> Option<&mut Instance> {
        let is_wanted =
            |shared: &SharedInstance| shared.is_of(guest_version) && !shared.is_due_for_retry();
        match self.0.iter().position(is_wanted) {
            Some(at) => self.0.get_mut(at..)?.rotate_left(1),
            None => {
                self.forget(guest_version);
                self.0
                    .retain(|shared| shared.guest_version.strong_count() > 0);
                if self.0.len() >= SHARED_INSTANCES_MAX {
                    self.0.remove(0);
                }
                let state = of_vnode
                    .state()
                    .without_rows(Arc::clone(&guest_version.guest));
                let start = |state| Instance::start_within(state, budget).ok();
                self.0.push(SharedInstance {
                    guest_version: Arc::downgrade(guest_version),
                    instance: state.ok().and_then(start),
                    started: Instant::now(),
                });
            }
        }
        self.0.last_mut()?.instance.as_mut()
    }

    /// After a failure, drops the instance of this guest version that several vnodes share.
    pub(crate) fn forget(&mut self, guest_version: &Arc<GuestVersion>) {
        self.0.retain(|shared| !shared.is_of(guest_version));
    }
}
