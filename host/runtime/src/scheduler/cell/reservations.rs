//! The operations that have exclusive use of a vnode.

/// An operation during which a vnode must not be scheduled.
#[derive(Clone, Copy)]
pub(super) enum Reservation {
    /// The vnode is switching to another guest version.
    Swap = 1,
    /// The vnode is still receiving its rows after a resize.
    Filling = 2,
}

/// The set of operations that currently keep a vnode from being scheduled. Each begins and ends
/// independently, so several may be active at once.
#[derive(Clone, Copy, Default)]
pub(super) struct Reservations(u8);

impl Reservations {
    pub(super) fn set(&mut self, reservation: Reservation, is_held: bool) {
        match is_held {
            true => self.0 |= reservation as u8,
            false => self.0 &= !(reservation as u8),
        }
    }

    pub(super) fn contains(self, reservation: Reservation) -> bool {
        self.0 & reservation as u8 != 0
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }
}
