//! The tasks of one range in memory: which may run next, and when. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::{Kind, TaskId};

/// What a task's row says about its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    At(u64),
    Dead,
    Gone,
}

/// How many tasks a range has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Those that will be tried, by [`Kind`].
    pub pending: [u64; 3],
    /// Dead letters.
    pub dead: u64,
}

impl std::iter::Sum for Backlog {
    fn sum<I: Iterator<Item = Backlog>>(backlogs: I) -> Backlog {
        backlogs.fold(Backlog::default(), |mut sum, one| {
            let pending = sum.pending.iter_mut().zip(one.pending);
            pending.for_each(|(sum, count)| *sum += count);
            sum.dead += one.dead;
            sum
        })
    }
}

#[derive(Default)]
pub(super) struct Queues {
    /// When each task is due.
    pending: BTreeMap<TaskId, u64>,
    /// The first task of each queue. Only these may run.
    heads: BTreeSet<(Kind, u64, TaskId)>,
    dead: BTreeSet<TaskId>,
    counts: [u64; 3],
}

impl Queues {
    pub(super) fn set(&mut self, id: TaskId, turn: Turn) {
        if let Some(head) = self.head_of(id) {
            self.heads.remove(&head);
        }
        let (was_pending, is_pending) = match turn {
            Turn::At(due_ms) => (self.pending.insert(id, due_ms), true),
            Turn::Dead | Turn::Gone => (self.pending.remove(&id), false),
        };
        if let Some(count) = self.counts.get_mut(id.kind as usize) {
            *count = *count + u64::from(is_pending) - u64::from(was_pending.is_some());
        }
        match turn {
            Turn::Dead => self.dead.insert(id),
            Turn::At(_) | Turn::Gone => self.dead.remove(&id),
        };
        self.heads.extend(self.head_of(id));
    }

    fn head_of(&self, id: TaskId) -> Option<(Kind, u64, TaskId)> {
        let (head, due_ms) = self.pending.range(id.queue_bounds()).next()?;
        Some((head.kind, *due_ms, *head))
    }

    /// The task of a kind that may run first, and when.
    pub(super) fn next(&self, kind: Kind) -> Option<(u64, TaskId)> {
        self.next_from(kind, 0)
    }

    /// The same among those that are due at `from_ms` or later.
    pub(super) fn next_from(&self, kind: Kind, from_ms: u64) -> Option<(u64, TaskId)> {
        let lowest = TaskId {
            hash: 0,
            kind: Kind::Timer,
            queue: 0,
            seq: 0,
            nonce: 0,
        };
        let (found, due_ms, id) = self.heads.range((kind, from_ms, lowest)..).next()?;
        (*found == kind).then_some((*due_ms, *id))
    }

    /// The length of the queue of `id`, dead letters included.
    pub(super) fn len_of(&self, id: TaskId) -> usize {
        self.pending.range(id.queue_bounds()).count() + self.dead.range(id.queue_bounds()).count()
    }

    pub(super) fn dead_after(&self, after: Option<TaskId>) -> impl Iterator<Item = TaskId> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.dead.range((from, Bound::Unbounded)).copied()
    }

    pub(super) fn backlog(&self) -> Backlog {
        Backlog {
            pending: self.counts,
            dead: self.dead.len() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn change() -> impl Strategy<Value = (TaskId, Turn)> {
        let id = (0..2_u64, 0..3_usize, 0..2_u64, 0..4_u64);
        let id = id.prop_map(|(hash, kind, queue, seq)| TaskId {
            hash,
            kind: Kind::ALL[kind],
            queue,
            seq,
            nonce: 7,
        });
        let turn = prop_oneof![
            (0..9_u64).prop_map(Turn::At),
            Just(Turn::Dead),
            Just(Turn::Gone)
        ];
        (id, turn)
    }

    proptest! {
        #[test]
        fn the_next_task_is_the_earliest_that_heads_its_queue(
            changes in prop::collection::vec(change(), 0..80),
        ) {
            let (mut queues, mut model) = (Queues::default(), BTreeMap::new());
            for (id, turn) in changes {
                queues.set(id, turn);
                model.insert(id, turn);
                let pending = model.iter().filter_map(|(id, turn)| match turn {
                    Turn::At(due_ms) => Some((*due_ms, *id)),
                    _ => None,
                });
                let of_kind = pending.filter(|(_, one)| one.kind == id.kind);
                let is_head = |(_, one): &(u64, TaskId)| {
                    let mut earlier = of_kind.clone().filter(|(_, other)| other.seq < one.seq);
                    !earlier.any(|(_, other)| (other.hash, other.queue) == (one.hash, one.queue))
                };
                prop_assert_eq!(queues.next(id.kind), of_kind.clone().filter(is_head).min());
                let dead = model.values().filter(|turn| **turn == Turn::Dead).count();
                prop_assert_eq!(queues.backlog().dead, dead as u64);
                prop_assert_eq!(queues.backlog().pending[id.kind as usize], of_kind.count() as u64);
            }
        }
    }
}
