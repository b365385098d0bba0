//! Derives task identities deterministically, so that a task has the same identity wherever it
//! runs.
//!
//! A restored cluster runs the tasks in its backup again. The HTTP requests that result, directly
//! or through further timers and messages, must have the same idempotency keys as the first time. A
//! new task's identity is therefore derived from the identity of the task that triggered its
//! command.
//!
//! A message from a causal service may run twice, and the tasks of both runs then have equal
//! identities. Receivers therefore detect duplicates by a message's nonce, never by its identity.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::{Kind, TaskId, digest};

/// The identity of the task that triggered a command.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Cause(pub u64);

impl Cause {
    /// Computes the `Cause` for a command that delivers a message, by hashing the message's stream
    /// id and identity.
    pub fn of_message(stream: u64, identity: u64) -> Cause {
        Cause(digest(&stream.to_le_bytes(), &identity.to_le_bytes()))
    }
}

/// Derives the identities of the tasks that one command creates.
pub(super) struct Descendants {
    cause: Option<Cause>,
    /// The number of tasks that the command has created so far in each queue.
    counts: BTreeMap<(Kind, u64), u64>,
}

impl Descendants {
    pub(super) fn new(cause: Option<Cause>) -> Descendants {
        Descendants {
            cause,
            counts: BTreeMap::new(),
        }
    }

    /// Derives a deterministic identity for the next task that the command adds to the given queue.
    /// Returns `None` if the caller must generate a unique identity instead.
    pub(super) fn next(&mut self, TaskId { kind, queue, .. }: TaskId) -> Option<u64> {
        let Cause(cause) = self.cause?;
        let count = self.counts.entry((kind, queue)).or_default();
        *count += 1;
        let words = [cause, kind as u64, queue, *count].map(u64::to_le_bytes);
        Some(digest(b"cause", words.as_flattened()))
    }
}
