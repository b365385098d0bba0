//! Savepoints: roll back a single command when several commands share a commit.

use super::{VnodeState, Write};

/// The uncommitted state before a command.
pub(super) struct Savepoint {
    /// The undo log, oldest first: the previous write buffer entry for each write since the
    /// savepoint.
    pub(super) replaced: Vec<(Vec<u8>, Option<Write>)>,
    effects: usize,
}

impl VnodeState {
    /// Sets a savepoint at the current writes and effects, replacing any earlier one.
    pub fn set_savepoint(&mut self) {
        self.savepoint = Some(Savepoint {
            replaced: Vec::new(),
            effects: self.deferrals.pending.len(),
        });
    }

    /// Discards the writes and effects since the savepoint.
    pub fn roll_back_to_savepoint(&mut self) {
        let Some(savepoint) = self.savepoint.take() else {
            return;
        };
        self.deferrals.pending.truncate(savepoint.effects);
        for (at, write) in savepoint.replaced.into_iter().rev() {
            match write {
                Some(write) => self.writes.insert(at, write),
                None => self.writes.remove(&at),
            };
        }
    }
}
