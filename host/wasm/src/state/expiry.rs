//! Expiry within a command: the lifetimes of written values, and how reads treat deadlines.

use std::borrow::Cow;
use std::collections::BTreeMap;

use vnode_ring::{Content, Life};
use vnode_store::{KEY_BYTES_MAX, RowKey};

use super::Transaction;
use crate::Refusal;
use crate::usage::{self, Usage};
use crate::values::Stored;

/// When a written value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// The value lasts until it is replaced or deleted.
    Unlimited,
    /// The value lasts until this deadline, in milliseconds since 1970.
    Until(u64),
    /// The value keeps the deadline of the value that it replaces.
    Unchanged,
}

/// The lifetime of each written key, omitting keys whose lifetime is unlimited.
pub type Lifetimes = BTreeMap<Vec<u8>, Lifetime>;

impl Transaction {
    /// The deadline of `key`, if it has a value that expires.
    pub(crate) fn deadline(&mut self, key: &[u8]) -> Result<Option<u64>, Refusal> {
        if key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        let row = self.row(key)?;
        self.deadline_of(row)
    }

    /// A row's deadline, if it has one, taking uncommitted writes into account.
    pub(super) fn deadline_of(&mut self, row: RowKey<'_>) -> Result<Option<u64>, Refusal> {
        Ok(match self.life(row)? {
            Life::Until(deadline_ms) => deadline_ms,
            Life::Absent | Life::Expired => None,
        })
    }

    /// Whether a row's value has expired. Deleting an expired value writes no tombstone, because a
    /// tombstone could override a concurrent extension of the deadline on another replica.
    pub(super) fn has_expired(&mut self, row: RowKey<'_>) -> Result<bool, Refusal> {
        Ok(self.life(row)? == Life::Expired)
    }

    /// Whether a row is live, expired or absent for the running command, without reading its value.
    fn life(&mut self, row: RowKey<'_>) -> Result<Life, Refusal> {
        let object = match self.writes.get(row) {
            Some(object) => Some(object),
            None => self.replica.get_staged(row)?,
        };
        let life = match object {
            Some(object) => self.values.life(object, self.scope.now_ms)?,
            None => Life::Absent,
        };
        self.observe(row, life)?;
        Ok(life)
    }

    /// Returns whether a row that was read is live. If the row has expired, records it for removal.
    #[inline]
    pub(super) fn observe(&mut self, row: RowKey<'_>, life: Life) -> Result<bool, Refusal> {
        match life {
            Life::Expired => {
                self.uncommitted.note_expired();
                self.replica.saw_expired(row)?;
            }
            Life::Until(Some(_)) => usage::note(Usage::VOLATILE),
            Life::Until(None) | Life::Absent => {}
        }
        Ok(matches!(life, Life::Until(_)))
    }

    /// Returns the schema and bytes to store for a write. The bytes are `None` for a delete.
    #[inline]
    pub(super) fn encode_write<'a>(
        &mut self,
        row: RowKey<'_>,
        value: Option<&'a [u8]>,
        lifetime: Lifetime,
    ) -> Result<Stored<'a>, Refusal> {
        let deadline_ms = match lifetime {
            Lifetime::Unlimited => None,
            Lifetime::Until(_) if !self.values.allows_deadlines() => {
                return Err(Refusal::ExpiryUnavailable);
            }
            Lifetime::Until(deadline_ms) => Some(deadline_ms),
            Lifetime::Unchanged => self.deadline_of(row)?,
        };
        let value = value.filter(|_| deadline_ms.is_none_or(|ms| ms > self.scope.now_ms));
        let (schema, value) = self.values.stored(row.key, value)?;
        match deadline_ms.filter(|_| value.is_some()) {
            Some(deadline_ms) => self.uncommitted.note_deadline(deadline_ms),
            None => return Ok((schema, value)),
        }
        let content = Content {
            schema,
            value: value.as_deref(),
            deadline_ms,
        };
        let (schema, value) = content.encode();
        Ok((schema, value.map(|value| Cow::Owned(value.into_owned()))))
    }
}
