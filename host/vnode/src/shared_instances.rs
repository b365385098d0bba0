//! Instances that run the commands of many vnodes, for guests that keep nothing of a vnode in their memory.
//!
//! An instance that has just run is still in the processor's cache, and that of each vnode would have to be fetched.

use std::sync::{Arc, Weak};
use std::time::Duration;

use vnode_wasm::Instance;

use super::guest_version::GuestVersion;

/// So many versions have one at the same time; the one that was used longest ago loses it first.
const SHARED_INSTANCES_MAX: usize = 64;

struct Hand {
    guest_version: Weak<GuestVersion>,
    /// None when it does not start: then it is left at that.
    instance: Option<Instance>,
}

impl Hand {
    fn is_of(&self, guest_version: &Arc<GuestVersion>) -> bool {
        is(&self.guest_version, guest_version)
    }
}

/// Whether that is what is left of an version.
pub(super) fn is(left: &Weak<GuestVersion>, guest_version: &Arc<GuestVersion>) -> bool {
    std::ptr::eq(left.as_ptr(), Arc::as_ptr(guest_version))
}

/// One instance for each version whose vnodes can share it.
#[derive(Default)]
pub(super) struct SharedInstances(Vec<Hand>);

impl SharedInstances {
    /// The instance of an version, made like that of a vnode if there is none. None when that does not succeed within `budget`.
    pub(super) fn of(
        &mut self,
        guest_version: &Arc<GuestVersion>,
        of_vnode: &mut Instance,
        budget: Duration,
    ) -> Option<&mut Instance> {
        match self.0.iter().position(|hand| hand.is_of(guest_version)) {
            Some(at) => self.0.get_mut(at..)?.rotate_left(1),
            None => {
                self.0.retain(|hand| hand.guest_version.strong_count() > 0);
                if self.0.len() >= SHARED_INSTANCES_MAX {
                    self.0.remove(0);
                }
                let state = of_vnode
                    .state()
                    .without_rows(Arc::clone(&guest_version.guest));
                let start = |state| Instance::start_within(state, budget).ok();
                self.0.push(Hand {
                    guest_version: Arc::downgrade(guest_version),
                    instance: state.ok().and_then(start),
                });
            }
        }
        self.0.last_mut()?.instance.as_mut()
    }

    /// Ends the instance of an version, which has failed.
    pub(super) fn forget(&mut self, guest_version: &Arc<GuestVersion>) {
        self.0.retain(|hand| !hand.is_of(guest_version));
    }
}
