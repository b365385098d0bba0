//! Undoes one command among several that share a commit.

use super::{VnodeState, Write};

/// The uncommitted state before a command.
pub(super) struct Savepoint {
    /// What each write since has replaced in the buffer, oldest first.
    pub(super) replaced: Vec<(Vec<u8>, Option<Write>)>,
    effects: usize,
}

impl VnodeState {
    /// Remembers the buffered writes and effects, in place of an earlier savepoint.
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
