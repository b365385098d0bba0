//! Orders the first tasks of a range's queues. Tags whose tasks are due take turns, so that a tag
//! with a large backlog does not delay the others. This module does no I/O.

use std::collections::BTreeSet;

use super::TaskId;

/// How many tasks one call of [`Heads::next`] moves to the due tasks, which bounds its time.
const PROMOTED_MAX: usize = 64;

/// The tasks of one kind that are first in their queues.
#[derive(Default)]
pub(super) struct Heads {
    /// The tasks that have not been found due yet, by due time.
    waiting: BTreeSet<(u64, TaskId)>,
    /// The tasks that have been found due, by the hash of their tag and then by due time.
    due: BTreeSet<(u64, u64, TaskId)>,
    /// The next turn goes to the first tag with this hash or a higher one.
    next_hash: u64,
}

impl Heads {
    pub(super) fn insert(&mut self, due_ms: u64, id: TaskId) {
        self.waiting.insert((due_ms, id));
    }

    pub(super) fn remove(&mut self, due_ms: u64, id: TaskId) {
        if !self.due.remove(&(id.hash, due_ms, id)) {
            self.waiting.remove(&(due_ms, id));
        }
    }

    /// The time at which a task may run next.
    pub(super) fn due_ms(&self) -> Option<u64> {
        match self.due.is_empty() {
            true => self.waiting.first().map(|(due_ms, _)| *due_ms),
            false => Some(0),
        }
    }

    /// The task to run next, with its due time. If no task is due at `now_ms`, returns the one that
    /// is due first.
    pub(super) fn next(&mut self, now_ms: u64) -> Option<(u64, TaskId)> {
        for _ in 0..PROMOTED_MAX {
            let first = self.waiting.first().copied();
            let Some((due_ms, id)) = first.filter(|(due_ms, _)| *due_ms <= now_ms) else {
                break;
            };
            self.waiting.remove(&(due_ms, id));
            self.due.insert((id.hash, due_ms, id));
        }
        loop {
            let mut later = self.due.range((self.next_hash, 0, TaskId::LOWEST)..);
            let Some(&(_, due_ms, id)) = later.next().or(self.due.first()) else {
                return self.waiting.first().copied();
            };
            if due_ms <= now_ms {
                return Some((due_ms, id));
            }
            // The clock has gone back since the task was found due.
            self.remove(due_ms, id);
            self.insert(due_ms, id);
        }
    }

    /// Records that the tag with this hash has had its turn.
    pub(super) fn served(&mut self, hash: u64) {
        self.next_hash = hash.wrapping_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timer(hash: u64, number: u64) -> TaskId {
        TaskId::of_timer(hash, &number.to_le_bytes())
    }

    #[test]
    fn a_tag_with_many_overdue_tasks_alternates_with_the_other_tags() {
        let mut heads = Heads::default();
        (0..50).for_each(|number| heads.insert(number, timer(1, number)));
        (0..2).for_each(|number| heads.insert(90 + number, timer(2, number)));
        heads.insert(101, timer(3, 0));
        let order = [(); 6].map(|()| {
            let (due_ms, id) = heads.next(100).unwrap();
            heads.remove(due_ms, id);
            heads.served(id.hash);
            due_ms
        });
        assert_eq!(order, [0, 90, 1, 91, 2, 3]);
    }

    #[test]
    fn a_task_that_is_no_longer_due_after_a_clock_step_does_not_hide_one_that_is() {
        let mut heads = Heads::default();
        heads.insert(50, timer(1, 0));
        heads.insert(10, timer(2, 0));
        assert_eq!(heads.next(100), Some((50, timer(1, 0))));
        assert_eq!(heads.next(20), Some((10, timer(2, 0))));
    }
}
