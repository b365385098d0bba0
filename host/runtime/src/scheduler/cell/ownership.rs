//! Whether this node serves a cell's partition as its owner.

/// Whether this node serves a partition as its owner. The state changes only through
/// [`Ownership::on`].
#[derive(Clone, Copy, Default)]
pub(super) struct Ownership {
    tenure: Tenure,
    /// Whether a resize has closed the cell. A closed cell accepts no requests and is never
    /// reopened. Later events still update `tenure`, because status reports show it.
    is_closed: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Tenure {
    /// Another node owns the partition, so the vnode serves only as a fallback.
    #[default]
    Fallback,
    /// The node does not own the partition, and commands wait for the outcome of a handoff.
    FrozenFallback,
    Owner,
    /// The node owns the partition, and commands wait for the outcome of its handoff.
    HandingOff,
}

/// An event that changes an [`Ownership`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The view names this node as the owner.
    Gained,
    /// A new view assigns the partition to another node.
    Lost,
    /// A handoff has reached its last step.
    Frozen,
    /// The handoff has ended without a change of owner.
    Thawed,
    /// A resize has replaced the ring.
    Closed,
}

impl Ownership {
    pub(super) fn on(&mut self, event: Event) {
        self.is_closed |= matches!(event, Event::Closed);
        self.tenure = match (event, self.is_owner()) {
            (Event::Gained, _) | (Event::Thawed, true) => Tenure::Owner,
            (Event::Lost | Event::Closed, _) | (Event::Thawed, false) => Tenure::Fallback,
            (Event::Frozen, true) => Tenure::HandingOff,
            (Event::Frozen, false) => Tenure::FrozenFallback,
        };
    }

    pub(super) fn is_owner(self) -> bool {
        matches!(self.tenure, Tenure::Owner | Tenure::HandingOff)
    }

    pub(super) fn is_frozen(self) -> bool {
        matches!(self.tenure, Tenure::HandingOff | Tenure::FrozenFallback)
    }

    pub(super) fn is_closed(self) -> bool {
        self.is_closed
    }

    /// Whether the node runs the partition's commands as its owner.
    pub(super) fn serves(self) -> bool {
        self.tenure == Tenure::Owner && !self.is_closed
    }
}
