//! Keeps the code of long workflows running between their steps, so that a step needs no replay.
//! This is only a cache: a workflow that is not in it is replayed from its rows.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use vnode_workflow::{Entry, Execution, Head, Log};

use super::code::WorkflowInstance;

/// Fewer steps cost less to replay than an instance costs to start.
const STEPS_MIN: usize = 16;
/// The memory of the suspended workflows of one guest version on one node.
const BYTES_MAX: usize = 512 << 20;
/// The minimum size charged for a workflow, which limits the number of instances.
const BYTES_MIN: usize = 2 << 20;
/// A workflow that has been idle for this long may be evicted to make room.
const IDLE_MS: u64 = 30_000;
/// A workflow that has been idle for this long is always evicted.
const EXPIRY_MS: u64 = 600_000;

/// A workflow between two commands.
pub(super) struct Suspended {
    pub(super) execution: Execution,
    /// The instance in which its code is suspended; `None` before the code starts.
    pub(super) instance: Option<WorkflowInstance>,
    /// The positions of the entries that the last command may have changed.
    pub(super) touched: Vec<usize>,
}

impl Suspended {
    pub(super) fn unstarted(log: Log) -> Suspended {
        Suspended {
            execution: Execution::of(log),
            instance: None,
            touched: Vec::new(),
        }
    }

    /// Whether its code is likely to need more than `budget` in the next command.
    pub(super) fn may_exceed(&self, budget: Duration) -> bool {
        let is_slow = |instance: &WorkflowInstance| instance.slowest > budget / 2;
        self.execution.is_paused() || self.instance.as_ref().is_some_and(is_slow)
    }

    fn bytes(&self) -> usize {
        let of_entry = |entry: &Entry| size_of::<Entry>() + entry.result().map_or(0, <[u8]>::len);
        let Log { head, entries } = &self.execution.log;
        let inputs = head.events.iter().map(|one| &one.payload).chain(&head.args);
        let instance = self.instance.as_ref().map(WorkflowInstance::memory_bytes);
        (entries.iter().map(of_entry))
            .chain(inputs.map(Vec::len))
            .chain(instance)
            .sum()
    }
}

/// The workflows, by id.
type Kept = BTreeMap<Vec<u8>, (Claim, Box<Suspended>)>;

/// The suspended workflows of one guest version. All vnodes share it, so it outlasts the restart of
/// a vnode's instance.
#[derive(Default)]
pub(crate) struct Suspensions(Mutex<Kept>);

impl Suspensions {
    /// Removes the workflow with the id of `head`.
    pub(super) fn take(&self, head: &Head) -> Option<Suspended> {
        self.lock().remove(head.id()).map(|(_, workflow)| *workflow)
    }

    /// Keeps a workflow if that saves time and there is room. Otherwise returns its instance.
    pub(super) fn offer(&self, workflow: Suspended, now_ms: u64) -> Option<WorkflowInstance> {
        let (head, is_paused) = (&workflow.execution.log.head, workflow.execution.is_paused());
        if !workflow.execution.is_resumable() || head.steps < STEPS_MIN && !is_paused {
            return workflow.instance;
        }
        let claim = Claim {
            used_ms: now_ms,
            bytes: workflow.bytes().clamp(BYTES_MIN, BYTES_MAX),
            is_paused,
        };
        let mut kept = self.lock();
        let Some(ids) = claim.displaced(kept.iter().map(|(id, (claim, _))| (id, *claim))) else {
            return workflow.instance;
        };
        let evicted = Vec::from_iter(ids.iter().map(|id| kept.remove(id)));
        kept.insert(head.id().to_vec(), (claim, Box::new(workflow)));
        // Unmapping the instances must not hold up other vnodes.
        drop(kept);
        drop(evicted);
        None
    }

    pub(super) fn expire(&self, now_ms: u64) {
        let mut kept = self.lock();
        let expired = kept.extract_if(.., |_, (one, _)| now_ms.abs_diff(one.used_ms) >= EXPIRY_MS);
        let expired = Vec::from_iter(expired);
        drop(kept);
        drop(expired);
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The properties of a workflow on which its eviction depends.
#[derive(Clone, Copy)]
struct Claim {
    used_ms: u64,
    bytes: usize,
    is_paused: bool,
}

impl Claim {
    /// The workflows to evict for this one; `None` if it cannot be cached.
    ///
    /// Busy workflows do not displace each other, or all of them would replay at every step. A
    /// paused replay does displace them, since it can finish only if it is kept.
    fn displaced<'a, Id: Clone + 'a>(
        self,
        kept: impl Iterator<Item = (&'a Id, Claim)> + Clone,
    ) -> Option<Vec<Id>> {
        let mut bytes = self.bytes + kept.clone().map(|(_, one)| one.bytes).sum::<usize>();
        if bytes <= BYTES_MAX {
            return Some(Vec::new());
        }
        let mut yielding = Vec::from_iter(kept.filter(|(_, other)| {
            self.used_ms.abs_diff(other.used_ms) >= IDLE_MS || self.is_paused && !other.is_paused
        }));
        yielding.sort_by_key(|(_, other)| other.used_ms);
        let mut ids = Vec::new();
        for (id, other) in yielding {
            ids.push(id.clone());
            bytes -= other.bytes;
            if bytes <= BYTES_MAX {
                return Some(ids);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_gives_up_idle_workflows_and_busy_ones_only_for_a_paused_replay() {
        let claim = |used_ms, quarters: usize, is_paused| {
            let bytes = quarters * BYTES_MAX / 4;
            Claim {
                used_ms,
                bytes,
                is_paused,
            }
        };
        let kept = [
            (&'a', claim(2, 1, false)),
            (&'b', claim(1, 1, false)),
            (&'p', claim(3, 1, true)),
        ];
        for (new, displaced) in [
            (claim(4, 1, false), Some("")),
            (claim(4, 2, false), None),
            (claim(4, 2, true), Some("b")),
            (claim(4, 4, true), None),
            (claim(IDLE_MS + 3, 4, false), Some("bap")),
        ] {
            let found = new.displaced(kept.into_iter()).map(String::from_iter);
            assert_eq!(found.as_deref(), displaced);
        }
    }
}
