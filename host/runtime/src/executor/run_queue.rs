//! The commands that an executor has not moved to their vnodes' mailboxes yet, and the order in
//! which it runs those vnodes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;
use vnode::request::Request;
use vnode_store::Ahead;

use crate::scheduler::cell::{Requests, VnodeTable};

/// How often a throttled vnode's commands are checked for timeouts.
const THROTTLED_CHECK_EVERY: Duration = Duration::from_millis(100);

/// The commands that an executor has queued for one vnode, but not yet moved to the vnode's
/// mailbox.
#[derive(Default)]
struct Staged {
    commands: Requests,
    /// Whether the vnode is in [`RunQueue::due`].
    is_due: bool,
}

/// The commands that this executor has queued for each vnode, indexed by ring and then by the
/// vnode's cell. Grows as vnodes are added.
#[derive(Default)]
struct StagedByCell {
    rings: Vec<Vec<Staged>>,
}

impl StagedByCell {
    /// The staged commands of a cell; `None` if there is no such cell.
    fn of(&mut self, number: usize, cells: &VnodeTable) -> Option<&mut Staged> {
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
}

/// The vnodes that one executor has work for, by cell number.
#[derive(Default)]
pub(super) struct RunQueue {
    staged: StagedByCell,
    due: VecDeque<usize>,
    /// The throttled vnodes that have commands, each with the time at which to schedule it.
    throttled: BTreeMap<usize, Instant>,
}

impl RunQueue {
    /// The number of scheduled vnodes.
    pub(super) fn len(&self) -> usize {
        self.due.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    /// Queues a request and schedules its vnode. Returns the requests that are staged for that
    /// vnode, or the request itself if there is no such cell.
    #[inline]
    pub(super) fn stage(
        &mut self,
        (cells, number): (&VnodeTable, usize),
        request: Box<Request>,
    ) -> Result<&mut Requests, Box<Request>> {
        let Some(staged) = self.staged.of(number, cells) else {
            return Err(request);
        };
        staged.commands.push_back(request);
        staged.schedule(number, &mut self.due);
        Ok(&mut staged.commands)
    }

    pub(super) fn schedule(&mut self, cells: &VnodeTable, number: usize) {
        if let Some(staged) = self.staged.of(number, cells) {
            staged.schedule(number, &mut self.due);
        }
    }

    /// Moves a vnode behind all other scheduled ones. Returns false if it is not scheduled.
    pub(super) fn move_to_back(&mut self, number: usize) -> bool {
        let at = self.due.iter().position(|one| *one == number);
        let found = at.and_then(|at| self.due.remove(at));
        self.due.extend(found);
        found.is_some()
    }

    /// Schedules a throttled vnode at the time `at`, or earlier to check its commands' timeouts.
    pub(super) fn schedule_at(&mut self, number: usize, at: Instant) {
        let at = at.min(Instant::now() + THROTTLED_CHECK_EVERY);
        self.throttled.insert(number, at);
    }

    pub(super) fn has_throttled(&self) -> bool {
        !self.throttled.is_empty()
    }

    /// Schedules the throttled vnodes whose time has come.
    pub(super) fn end_throttles(&mut self, cells: &VnodeTable, now: Instant) {
        for (number, _) in self.throttled.extract_if(.., |_, at| *at <= now) {
            if let Some(staged) = self.staged.of(number, cells) {
                staged.schedule(number, &mut self.due);
            }
        }
    }

    /// Schedules every vnode that has staged commands.
    pub(super) fn schedule_staged(&mut self) {
        for (ring, all) in self.staged.rings.iter_mut().enumerate() {
            for (at, staged) in all.iter_mut().enumerate() {
                if !staged.commands.is_empty() {
                    staged.schedule(VnodeTable::number_of(ring, at), &mut self.due);
                }
            }
        }
    }

    /// Removes the next scheduled vnode. Returns its number and its staged commands, which the
    /// caller must move out. Also prefetches the rows of the following vnodes, so that those rows
    /// load while the returned vnode runs.
    pub(super) fn pop(&mut self, cells: &VnodeTable) -> Option<(usize, &mut Requests)> {
        let number = self.due.pop_front()?;
        for (number, ahead) in self.due.iter().zip([Ahead::Near, Ahead::Far]) {
            if let Some(staged) = self.staged.of(*number, cells)
                && let Some(cell) = cells.lock(*number)
            {
                cell.expect(&staged.commands, ahead);
            }
        }
        let staged = self.staged.of(number, cells)?;
        staged.is_due = false;
        Some((number, &mut staged.commands))
    }

    /// Makes `empty` the queue for the vnode's next commands, to reuse its allocation.
    pub(super) fn recycle(&mut self, (cells, number): (&VnodeTable, usize), empty: Requests) {
        if let Some(staged) = self.staged.of(number, cells)
            && staged.commands.is_empty()
        {
            staged.commands = empty;
        }
    }
}

impl Staged {
    fn schedule(&mut self, number: usize, due: &mut VecDeque<usize>) {
        if !std::mem::replace(&mut self.is_due, true) {
            due.push_back(number);
        }
    }
}
