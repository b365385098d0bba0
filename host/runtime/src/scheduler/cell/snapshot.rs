//! The cached status of a cell's vnode, which stays available while another thread runs the vnode.

use vnode::guard::{Assignment, GuardState};
use vnode::strong::Status;
use vnode::{Figures, Vnode};

/// A vnode's status when it last returned to its cell.
#[derive(Default)]
pub(super) struct Snapshot {
    figures: Figures,
    has_surplus: bool,
    idle_positions: u8,
    guard: GuardState,
    strong: Option<Status>,
}

impl Snapshot {
    pub(super) fn record(&mut self, vnode: &mut Vnode) {
        vnode.note(&mut self.figures);
        self.has_surplus = vnode.has_surplus();
        self.idle_positions = vnode.idle_positions();
        self.guard = vnode.guard_state();
        self.strong = vnode.strong_status();
    }

    /// Resets the statistics after the vnode has been permanently removed from the cell.
    pub(super) fn clear_figures(&mut self) {
        self.figures = Figures::default();
    }

    pub(super) fn figures(&self) -> &Figures {
        &self.figures
    }

    pub(super) fn has_surplus(&self) -> bool {
        self.has_surplus
    }

    pub(super) fn idle_positions(&self) -> u8 {
        self.idle_positions
    }

    /// The status of a strong service's vnode; `None` in a causal service.
    pub(super) fn strong(&self) -> Option<Status> {
        self.strong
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
