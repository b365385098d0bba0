//! Tracks whether a cell's vnode is in the cell or has been taken by a thread.

/// Tracks whether the vnode `V` is in its cell or in use by a thread. Only the thread that has
/// taken the vnode may run it (invariant 2 in `ARCHITECTURE.md`).
pub(super) struct Location<V>(Place<V>);

enum Place<V> {
    /// The cell has no vnode.
    Empty,
    Home(V),
    /// An executor or a background task has taken the vnode out of its cell.
    Taken,
    /// The vnode is running a job on the blocking pool.
    OnPool,
}

impl<V> Default for Location<V> {
    fn default() -> Location<V> {
        Location(Place::Empty)
    }
}

impl<V> Location<V> {
    /// The vnode, if it is in the cell.
    pub(super) fn home(&self) -> Option<&V> {
        match &self.0 {
            Place::Home(vnode) => Some(vnode),
            _ => None,
        }
    }

    pub(super) fn home_mut(&mut self) -> Option<&mut V> {
        match &mut self.0 {
            Place::Home(vnode) => Some(vnode),
            _ => None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self.0, Place::Empty)
    }

    pub(super) fn is_on_pool(&self) -> bool {
        matches!(self.0, Place::OnPool)
    }

    /// Takes the vnode until it is [put](Self::put) back, if it is in the cell.
    pub(super) fn take(&mut self) -> Option<V> {
        self.leave(Place::Taken)
    }

    /// Permanently removes the vnode, if it is in the cell.
    pub(super) fn remove(&mut self) -> Option<V> {
        self.leave(Place::Empty)
    }

    /// Records that the vnode, already taken from its cell, is being moved to the blocking pool.
    pub(super) fn lend(&mut self) {
        if matches!(self.0, Place::Taken) {
            self.0 = Place::OnPool;
        }
    }

    pub(super) fn put(&mut self, vnode: V) {
        self.0 = Place::Home(vnode);
    }

    fn leave(&mut self, next: Place<V>) -> Option<V> {
        match std::mem::replace(&mut self.0, next) {
            Place::Home(vnode) => Some(vnode),
            elsewhere => {
                self.0 = elsewhere;
                None
            }
        }
    }

    /// The `Location` value of a vnode that a thread has taken out of its cell in order to run it.
    #[cfg(test)]
    pub(super) const TAKEN: Location<V> = Location(Place::Taken);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn putting_taking_and_removing_a_vnode_in_its_scheduler_slot_matches_a_reference_model(
            steps in prop::collection::vec(0_u8..4, 0..40),
        ) {
            let mut location = Location::default();
            let (mut vnode, mut placed, mut lent) = (None, false, false);
            for (nth, step) in steps.into_iter().enumerate() {
                match step {
                    0 => {
                        location.put(nth);
                        (vnode, placed, lent) = (Some(nth), true, false);
                    }
                    1 => prop_assert_eq!(location.take(), vnode.take()),
                    2 => {
                        placed &= vnode.is_none();
                        prop_assert_eq!(location.remove(), vnode.take());
                    }
                    _ => {
                        location.lend();
                        lent |= placed && vnode.is_none();
                    }
                }
                prop_assert_eq!(location.home(), vnode.as_ref());
                prop_assert_eq!((location.is_empty(), location.is_on_pool()), (!placed, lent));
            }
        }
    }
}
