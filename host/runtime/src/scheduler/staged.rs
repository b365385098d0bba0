//! The commands that an executor has not moved to their vnodes' mailboxes yet, by cell number.

use std::collections::VecDeque;

use vnode::request::Request;

use crate::scheduler::cell::VnodeTable;

/// An executor's staged commands for one vnode.
#[derive(Default)]
pub(crate) struct Staged {
    pub(crate) commands: VecDeque<Box<Request>>,
    /// Whether the vnode is in the executor's `due` queue.
    pub(crate) scheduled: bool,
}

/// The staged commands of all vnodes, indexed by ring and then by cell. Grows as cells are added.
#[derive(Default)]
pub(crate) struct StagedForAll {
    rings: Vec<Vec<Staged>>,
}

impl StagedForAll {
    /// The staged commands of a cell; `None` if there is no such cell.
    pub(crate) fn of(&mut self, number: usize, cells: &VnodeTable) -> Option<&mut Staged> {
        let (ring, at) = VnodeTable::place_of(number);
        let known = self.rings.get(ring).is_some_and(|staged| at < staged.len());
        if !known {
            let count = cells.count(ring)?;
            self.rings
                .resize_with(self.rings.len().max(ring + 1), Vec::new);
            self.rings
                .get_mut(ring)?
                .resize_with(count, Staged::default);
        }
        self.rings.get_mut(ring)?.get_mut(at)
    }

    /// The numbers of the cells that have staged commands.
    pub(crate) fn waiting(&self) -> Vec<usize> {
        let rings = self.rings.iter().enumerate();
        let all = rings.flat_map(|(ring, staged)| {
            let waiting = staged.iter().enumerate();
            let waiting = waiting.filter(|(_, staged)| !staged.commands.is_empty());
            waiting.map(move |(at, _)| VnodeTable::number_of(ring, at))
        });
        all.collect()
    }
}
