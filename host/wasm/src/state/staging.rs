//! The store operations of the batch interface, and of merges. They stage their writes directly in
//! the replica.

use vnode_replica::Update;
use vnode_store::{Mark, RowKey};

use super::{Lifetime, Scope, VnodeState};
use crate::Refusal;

impl VnodeState {
    /// Switches to the scope of another command in the batch. The writes that earlier commands have
    /// staged are kept.
    #[inline]
    pub fn set_scope(&mut self, scope: Scope) {
        self.txn.scope = scope;
    }

    /// Sets the current time against which reads check deadlines. It applies until the next command
    /// begins.
    #[inline]
    pub fn set_time(&mut self, now_ms: u64) {
        self.txn.scope.now_ms = now_ms;
    }

    /// Appends the committed value of `key` to `out`. Returns false if there is none.
    #[inline]
    pub fn read_committed(
        &mut self,
        hash: u64,
        key: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<bool, Refusal> {
        let row = RowKey { hash, key };
        let Some(object) = self.txn.replica.get(row)? else {
            return Ok(false);
        };
        let life = self
            .txn
            .values
            .read(key, object, self.txn.scope.now_ms, out)?;
        self.txn.observe(row, life)
    }

    /// A row's deadline, if it has one, taking uncommitted writes into account.
    pub fn deadline_of(&mut self, row: RowKey<'_>) -> Result<Option<u64>, Refusal> {
        self.txn.deadline_of(row)
    }

    /// Refuses a write that the guest is not allowed to make. `hash` is the hash of `key`.
    pub fn check_write(&self, hash: u64, key: &[u8], value: Option<&[u8]>) -> Result<(), Refusal> {
        self.txn.check_sizes(key, value)?;
        self.txn.check_place(hash, key)
    }

    /// Stages one write that a guest made through the batch interface. A `None` value deletes the
    /// key.
    pub fn stage(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>) -> Result<(), Refusal> {
        self.stage_for(RowKey { hash, key }, value, Lifetime::Unlimited)
    }

    /// Like [`stage`](Self::stage), with a lifetime for the value.
    pub fn stage_for(
        &mut self,
        row: RowKey<'_>,
        value: Option<&[u8]>,
        lifetime: Lifetime,
    ) -> Result<(), Refusal> {
        let (schema, value) = self.txn.encode_write(row, value, lifetime)?;
        if value.is_none() && self.txn.has_expired(row)? {
            return Ok(());
        }
        let update = Update {
            value: value.as_deref(),
            schema,
            now_ms: self.txn.scope.now_ms,
        };
        Ok(self.txn.replica.stage(row, update)?)
    }

    /// Merges another replica's object into a row, using the guest's merge policy, and stages the
    /// result. Records whether any received value needs migration.
    pub fn merge(&mut self, row: RowKey<'_>, object: &[u8]) -> Result<(), Refusal> {
        let policy = self.guest().descriptor().merge;
        let seen = self.txn.replica.merge(row, object, policy)?;
        self.txn.values.note_received(&seen);
        Ok(())
    }

    /// The current end of the staged writes, for [`unstage`](Self::unstage).
    #[inline]
    pub fn staged(&self) -> Mark {
        self.txn.replica.mark()
    }

    /// Discards what was staged after `mark`.
    #[inline]
    pub fn unstage(&mut self, mark: Mark) {
        self.txn.replica.unstage(mark);
    }

    /// Discards the write to `row` that was staged before position `mark` in the write batch.
    /// Returns `mark`, adjusted for the removal.
    #[inline]
    pub fn forget_staged(&mut self, row: RowKey<'_>, mark: Mark) -> Mark {
        self.txn.replica.unstage_row(row, mark)
    }
}
