//! Derives task identities deterministically, so that a task has the same identity wherever it
//! runs.
//!
//! A restored cluster runs the tasks in its backup again. The HTTP requests that result, directly
//! or through further timers and messages, must have the same idempotency keys as the first time. A
//! new task's identity is therefore derived from the identity of the task that triggered its
//! command.

use std::collections::BTreeMap;

use super::{Kind, TaskId, digest};

/// The task that triggered a command.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The identity of an ordinary task. A strong service commits the task's command only once.
    Task(u64),
    /// The identity of a message from a causal service. Even a strong receiver may run such a
    /// message twice.
    Repeatable(u64),
}

impl Cause {
    /// Computes a message's identity from the stream id and nonce that its receiver gets.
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

    /// Whether this command runs in a strong service and may still be committed twice. If so, the
    /// messages sent by the second run need new identities, or their receivers would drop them as
    /// duplicates.
    pub(super) fn may_repeat(&self) -> bool {
        self.is_strong && matches!(self.cause, Some(Cause::Repeatable(_)))
    }

    /// Derives the identity of the command's next task in the given queue. Returns `None` if the
    /// caller must generate a unique identity instead.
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
