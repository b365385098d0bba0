//! Keeps the arguments of sensitive commands out of the history's copies of tasks.

use vnode_ring::strong::{decode, encode};
use vnode_ring::{VersionRef, encode_successor};
use vnode_store::RowKey;

use super::task::Row;
use super::{Action, Deferred, Invocation, NodeState, Task, is_task};
use crate::internal;

const WITHHELD: &str = "the history does not keep the arguments of a sensitive command";
const SUFFIX: &str = " (withheld)";

impl Task {
    /// Whether this is the history's copy of a sensitive task, which cannot run.
    #[doc(hidden)]
    pub fn is_withheld(&self) -> bool {
        self.error == WITHHELD
    }
}

impl Action {
    /// Removes all arguments but the key, if the action runs a sensitive command. Returns whether
    /// it does. `is_sensitive` gets the receiver of a message, and the command.
    #[doc(hidden)]
    pub fn withhold(&mut self, is_sensitive: impl FnOnce(Option<&str>, &str) -> bool) -> bool {
        let found = command_of(self).filter(|(service, run)| is_sensitive(*service, &run.command));
        found.map(|(_, run)| run.args.truncate(1)).is_some()
    }
}

/// The command that an action runs, and its service if it is a message.
fn command_of(action: &mut Action) -> Option<(Option<&str>, &mut Invocation)> {
    match action {
        Action::Message { service, run } => Some((Some(service), run)),
        Action::Timer { run, .. } => Some((None, run)),
        Action::Http { on_response, .. } => Some((None, on_response.as_mut()?)),
    }
}

/// Without a node to ask, every command counts as sensitive.
fn withhold(node: Option<&dyn NodeState>, action: &mut Action) -> bool {
    action.withhold(|service, command| node.is_none_or(|node| node.is_sensitive(service, command)))
}

/// Returns whether arguments were removed.
pub(crate) fn withhold_from_effect(node: Option<&dyn NodeState>, effect: &mut Deferred) -> bool {
    match effect {
        Deferred::Add(_, action) => withhold(node, action),
        Deferred::Cancel(_) | Deferred::Publish(_) => false,
    }
}

/// Rewrites the object of a sensitive task. It becomes a dead letter, so that restoring it shows
/// the loss instead of running the command with other arguments.
pub(crate) fn withhold_from_row(
    node: Option<&dyn NodeState>,
    row: RowKey<'_>,
    object: &mut Vec<u8>,
) {
    let rewritten = || {
        let version = internal::version(row.key, object)?;
        let mut stored: Row = decode(version.value?)?;
        withhold(node, &mut stored.task.action).then_some(())?;
        (stored.task.due_ms, stored.task.error) = (None, WITHHELD.into());
        // Retrying the dead letter must not run the command either.
        command_of(&mut stored.task.action)?
            .1
            .command
            .push_str(SUFFIX);
        let (value, mut rewritten) = (encode(&stored), Vec::new());
        let value = Some(value.as_slice());
        encode_successor(None, VersionRef { value, ..version }, &mut rewritten);
        Some(rewritten)
    };
    if let Some(rewritten) = is_task(row).then(rewritten).flatten() {
        *object = rewritten;
    }
}
