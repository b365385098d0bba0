//! Savepoints: they let several commands share one commit, and roll back a single command that
//! fails.
//!
//! The commands of a transaction also share their resource limits. In contrast, consecutive
//! commands that are committed together only for efficiency (a *turn*) stay independent: each must
//! behave as if the earlier ones were already committed.

use std::collections::BTreeMap;
use std::time::Duration;

use vnode_replica::cursor;
use vnode_replica::ledger::EntityChanges;
use vnode_store::{Batch, RowKey, StoreError};

use super::VnodeState;

/// The size limit for the writes of a turn. Once it is exceeded, the turn takes no further command.
const TURN_BYTES_MAX: usize = 256 * 1024;
/// A placeholder key, used to check whether the store has space for a new row.
const NO_ROW: RowKey<'_> = RowKey { hash: 0, key: b"" };

/// Tracks the commands that have run but are not committed yet, to decide whether another command
/// may share their commit.
#[derive(Default)]
pub(super) struct Uncommitted {
    /// The number of deferred effects at the savepoint, if there is one.
    effects_at_savepoint: Option<usize>,
    /// The number of bytes written by the earlier commands that share this commit. Excludes the
    /// running command.
    earlier_bytes: usize,
    /// The earliest deadline of a written value.
    deadline_ms: Option<u64>,
    saw_expired: bool,
    is_turn: bool,
}

impl Uncommitted {
    pub(super) fn note_deadline(&mut self, deadline_ms: u64) {
        let earliest = self.deadline_ms.get_or_insert(deadline_ms);
        *earliest = deadline_ms.min(*earliest);
    }

    pub(super) fn note_expired(&mut self) {
        self.saw_expired = true;
    }
}

impl VnodeState {
    /// Sets a savepoint at the current writes and effects, replacing any earlier one.
    pub fn set_savepoint(&mut self) {
        self.txn.writes.set_savepoint();
        self.txn.uncommitted.effects_at_savepoint = Some(self.deferrals.pending.len());
    }

    /// Discards the writes and effects since the savepoint.
    pub fn roll_back_to_savepoint(&mut self) {
        if let Some(effects) = self.txn.uncommitted.effects_at_savepoint.take() {
            self.deferrals.pending.truncate(effects);
            self.txn.writes.roll_back_to_savepoint();
        }
    }

    /// Discards the running command's writes and effects, but not those of its turn's earlier
    /// commands.
    pub(super) fn roll_back_command(&mut self) {
        match self.txn.uncommitted.is_turn {
            true => self.roll_back_to_savepoint(),
            false => self.roll_back(),
        }
    }

    /// Removes the uncommitted writes and effects, and returns them by entity.
    #[doc(hidden)]
    pub fn take_changes(&mut self) -> Result<BTreeMap<u64, EntityChanges>, StoreError> {
        let mut taken = BTreeMap::<u64, (Batch, Vec<_>)>::new();
        let copied = self.txn.writes.rows().iter().try_for_each(|(at, write)| {
            let row = cursor::row(at);
            taken
                .entry(row.hash)
                .or_default()
                .0
                .put(row, &write.object, write.live)
        });
        for (owner, effect) in self.deferrals.pending.drain(..) {
            taken.entry(owner).or_default().1.push(effect);
        }
        self.roll_back();
        let changes = |(rows, effects): (Batch, _)| EntityChanges {
            rows: rows.as_bytes().to_vec(),
            effects,
            now_ms: self.txn.scope.now_ms,
            ..EntityChanges::default()
        };
        copied.map(|()| {
            taken
                .into_iter()
                .map(|(hash, one)| (hash, changes(one)))
                .collect()
        })
    }

    /// Discards the uncommitted writes if one is to an entity with an intent. A command waits for
    /// its own entity, but a scan or an eviction can lead it to others.
    #[inline(never)]
    pub(super) fn respect_intents(&mut self) -> Result<(), StoreError> {
        let mut written = self.txn.writes.rows().keys();
        if !written.any(|at| self.txn.replica.has_intent(cursor::row(at).hash)) {
            return Ok(());
        }
        self.roll_back();
        Err(StoreError::Busy {
            path: "an entity in a transaction".into(),
            waited: Duration::ZERO,
        })
    }

    /// Sets a savepoint before the next command of a turn. Unlike in a transaction, that command's
    /// writes are counted separately against the limits.
    #[doc(hidden)]
    pub fn begin_in_turn(&mut self) {
        self.txn.uncommitted.earlier_bytes += std::mem::take(&mut self.txn.written_bytes);
        self.txn.uncommitted.is_turn = true;
        self.deferrals.wait_ms = None;
        self.set_savepoint();
    }

    /// Whether the running command has written a row or queued an effect. Use this when several
    /// independent commands share one commit.
    #[doc(hidden)]
    pub fn has_changes_in_turn(&self) -> bool {
        self.txn.writes.changed_since_savepoint() || !self.deferrals.pending.is_empty()
    }

    /// Whether a command with the timestamp `now_ms` may share a commit with the uncommitted
    /// commands.
    ///
    /// It may not if:
    ///
    /// - effects are pending, because they get their ids and times from the last command of their
    ///   commit;
    /// - a row has expired, because it must be removed before the next command reads it, and only a
    ///   committed row can be removed;
    /// - the uncommitted writes exceed `TURN_BYTES_MAX`;
    /// - the store is nearly full, because it must then accept or refuse each command's writes
    ///   separately.
    #[doc(hidden)]
    pub fn can_extend_turn(&self, now_ms: u64) -> bool {
        let turn = &self.txn.uncommitted;
        self.deferrals.pending.is_empty()
            && !turn.saw_expired
            && turn.deadline_ms.is_none_or(|ms| now_ms < ms)
            && turn.earlier_bytes + self.txn.written_bytes <= TURN_BYTES_MAX
            && self.replica().has_room(NO_ROW, TURN_BYTES_MAX)
    }
}
