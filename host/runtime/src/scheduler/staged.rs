//! What an executor has for vnodes and has not handed in, by the numbers of their cells.

use std::collections::VecDeque;

use vnode::request::Request;

use crate::scheduler::cell::VnodeTable;

/// What an executor has for one vnode.
#[derive(Default)]
pub(crate) struct Staged {
    pub(crate) commands: VecDeque<Box<Request>>,
    /// Whether the vnode stands in `due`.
    pub(crate) scheduled: bool,
}

/// The same for all vnodes, ring by ring. Grows with the cells that there are.
#[derive(Default)]
pub(crate) struct StagedForAll {
    rings: Vec<Vec<Staged>>,
}

impl StagedForAll {
    /// What there is for the vnode of a cell; none if there is no such cell.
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

    /// The numbers of the cells for whose vnodes there is something.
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
