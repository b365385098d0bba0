//! Derives task identities deterministically, so that they are the same wherever a task runs.
//!
//! A restored cluster runs the tasks of its backup again. The requests that they make, directly or
//! through further timers and messages, must carry the idempotency keys that they had the first
//! time. So a new task's identity is derived from that of the task whose command made it.

use std::collections::BTreeMap;

use super::{Kind, TaskId, digest};

/// The task for which a command runs.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The identity of a task whose command has its service's normal commit guarantee.
    Task(u64),
    /// A message from a causal service, which even a strong receiver may run twice.
    Repeatable(u64),
}

impl Cause {
    /// The identity of a message, as its receiver knows it.
    pub fn identity(stream: u64, nonce: u64) -> u64 {
        digest(&stream.to_le_bytes(), &nonce.to_le_bytes())
    }
}

/// Derives the identities of the tasks that one command makes.
pub(super) struct Descendants {
    cause: Option<Cause>,
    is_strong: bool,
    /// The number of tasks that the command has created so far in each queue.
    counts: BTreeMap<(Kind, u64), u64>,
}

impl Descendants {
    pub(super) fn new(cause: Option<Cause>, is_strong: bool) -> Descendants {
        Descendants {
            cause,
            is_strong,
            counts: BTreeMap::new(),
        }
    }

    /// Whether a strong service may commit this command twice. The messages that follow from the
    /// second run must then differ, or their receivers would drop them as repeats.
    pub(super) fn may_repeat(&self) -> bool {
        self.is_strong && matches!(self.cause, Some(Cause::Repeatable(_)))
    }

    /// The identity of the next task in the queue of `id`, or `None` if it needs a new one.
    pub(super) fn next(&mut self, TaskId { kind, queue, .. }: TaskId) -> Option<u64> {
        let (Cause::Task(cause) | Cause::Repeatable(cause)) = self.cause?;
        if self.may_repeat() && kind != Kind::Http {
            return None;
        }
        let count = self.counts.entry((kind, queue)).or_default();
        *count += 1;
        let words = [cause, kind as u64, queue, *count].map(u64::to_le_bytes);
        Some(digest(b"cause", words.as_flattened()))
    }
}
