//! The cached status of a cell's vnode, which stays available while another thread runs the vnode.

use vnode::guard::{Assignment, GuardState};
use vnode::strong::Status;
use vnode::{Figures, Vnode};
use vnode_ring::HashId;

/// A vnode's status when it last returned to its cell.
#[derive(Default)]
pub(super) struct Snapshot {
    pub(super) figures: Figures,
    pub(super) has_surplus: bool,
    pub(super) idle_positions: u8,
    /// Whether the service spreads its rows by tag, so that different tags are independent.
    pub(super) has_tags: bool,
    guard: GuardState,
    /// The status of a strong service's vnode; `None` in a causal service.
    pub(super) strong: Option<Status>,
}

impl Snapshot {
    pub(super) fn record(&mut self, vnode: &mut Vnode) {
        vnode.note(&mut self.figures);
        self.has_surplus = vnode.has_surplus();
        self.idle_positions = vnode.idle_positions();
        self.has_tags = vnode.service().placement.hash != HashId::Single;
        self.guard = vnode.guard_state();
        self.strong = vnode.strong_status();
    }

    /// Whether the guest version and the rollout guard match `assignment`.
    pub(super) fn runs(&self, assignment: &Assignment) -> bool {
        self.figures.runs(&assignment.version) && self.guard == assignment.guard_state()
    }

    #[cfg(test)]
    pub(super) fn of_strong(strong: Option<Status>) -> Snapshot {
        Snapshot {
            strong,
            ..Snapshot::default()
        }
    }
}
