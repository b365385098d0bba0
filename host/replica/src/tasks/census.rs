//! Counts pending tasks by the command that they will run. An operation that removes a command uses
//! these counts to report the tasks that could no longer run.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::{Decode, Encode};
use parking_lot::Mutex;
use vnode_ring::map::secrets_key::KeyId;

use super::Action;

/// A command that a task will run. Field order is wire format.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Call {
    /// The receiver of a message; `None` for the task's own service.
    pub service: Option<String>,
    /// The command's name.
    pub command: String,
    /// The number of arguments, including the command name.
    pub words: usize,
}

impl Call {
    pub(super) fn of(action: Action) -> Option<Call> {
        let (service, run, more) = match action {
            Action::Timer { run, .. } => (None, run, 0),
            Action::Message { service, run } => (Some(service), run, 0),
            // The callback command gets two extra arguments: the HTTP response's status and body.
            Action::Http { on_response, .. } => (None, on_response?, 2),
        };
        Some(Call {
            service,
            words: 1 + run.args.len() + more,
            command: run.name().into(),
        })
    }
}

/// Task counts of one or more ranges. Field order is wire format.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Census {
    /// The number of pending tasks of each [`Kind`](super::Kind).
    pub pending: [u64; 3],
    /// The number of dead letters.
    pub dead: u64,
    /// The number of pending tasks that will run each command.
    pub calls: BTreeMap<Call, u64>,
}

impl std::iter::Sum for Census {
    fn sum<I: Iterator<Item = Census>>(all: I) -> Census {
        all.fold(Census::default(), |mut sum, one| {
            let pending = sum.pending.iter_mut().zip(one.pending);
            pending.for_each(|(sum, count)| *sum += count);
            sum.dead += one.dead;
            for (call, count) in one.calls {
                *sum.calls.entry(call).or_default() += count;
            }
            sum
        })
    }
}

/// What a task needs in order to run: its command, and the secrets key of its arguments.
pub(super) type Needs = (Call, Option<KeyId>);

/// The number of pending tasks in one range, by what they need. The task index updates the counts,
/// and the timer schedule (`Agenda`) reads them.
#[derive(Clone, Default)]
pub(super) struct Tally(Arc<Mutex<BTreeMap<Arc<Needs>, u64>>>);

impl Tally {
    /// Counts a task. Returns an interned copy of its needs.
    pub(super) fn add(&self, needs: Needs) -> Arc<Needs> {
        let mut counts = self.0.lock();
        let known = counts
            .get_key_value(&needs)
            .map(|(needs, _)| Arc::clone(needs));
        let needs = known.unwrap_or_else(|| Arc::new(needs));
        *counts.entry(Arc::clone(&needs)).or_default() += 1;
        needs
    }

    pub(super) fn remove(&self, needs: &Needs) {
        let mut counts = self.0.lock();
        match counts.get_mut(needs) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.remove(needs)),
        }
    }

    pub(super) fn counts(&self) -> BTreeMap<Call, u64> {
        let (counts, mut calls) = (self.0.lock(), BTreeMap::new());
        for (needs, count) in &*counts {
            *calls.entry(needs.0.clone()).or_default() += count;
        }
        calls
    }

    pub(super) fn with_other_key(&self, key: Option<KeyId>) -> u64 {
        let counts = self.0.lock();
        let others = counts
            .iter()
            .filter(|(needs, _)| needs.1.is_some() && needs.1 != key);
        others.map(|(_, count)| count).sum()
    }
}
