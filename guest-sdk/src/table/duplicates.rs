//! Finds the records that shared a value before a unique index was added. The index has all of
//! them, and marks the value until at most one is left.

use super::key::{ESCAPE, describe, is_none};
use super::layout::{Header, StoredIndex};
use super::maintenance::STEP_ROWS;
use super::{Record, Table};
use crate::store::{self, Range};
use crate::{Result, log};

impl<R: Record> Table<R> {
    /// The primary keys of the first entries with this value.
    pub(super) fn holders(
        &self,
        index: &StoredIndex,
        value: &[u8],
        limit: u32,
    ) -> Result<Vec<Vec<u8>>> {
        let prefix = self.layout.entry(index.id, value);
        let entries = Range::prefix(&prefix).below([&prefix[..], &[ESCAPE]].concat());
        let entries = entries.limit(limit).rows()?;
        Ok(entries.into_iter().map(|entry| entry.value).collect())
    }

    /// Names two records that have this value, if there are two.
    fn duplicate(&self, index: &StoredIndex, value: &[u8]) -> Result<Option<String>> {
        let [one, other] = &self.holders(index, value, 2)?[..] else {
            return Ok(None);
        };
        Ok(Some(format!(
            "two records of {} have the same {}: {} and {}; change or delete one",
            R::TABLE,
            index.name,
            describe(one),
            describe(other)
        )))
    }

    /// Names the first duplicate in any unique index.
    pub(super) fn first_duplicate(&self, header: &Header) -> Result<Option<String>> {
        for index in header.indexes.iter().filter(|index| index.unique) {
            // A version in which the index is not unique leaves marks behind.
            let marks = Range::prefix(self.layout.duplicate(index.id, &[]));
            for mark in marks.limit(STEP_ROWS).rows()? {
                if let Some(duplicate) = self.duplicate(index, &mark.value)? {
                    return Ok(Some(duplicate));
                }
            }
        }
        Ok(None)
    }

    /// Marks a value that should be unique and is not. Logs the first such value of a step.
    pub(super) fn mark_if_shared(
        &self,
        index: &StoredIndex,
        value: &[u8],
        has_warned: &mut bool,
    ) -> Result<()> {
        if index.unique
            && !is_none(value)
            && let Some(duplicate) = self.duplicate(index, value)?
        {
            store::put(self.layout.duplicate(index.id, value), value)?;
            if !std::mem::replace(has_warned, true) {
                log::warn!("{duplicate}");
            }
        }
        Ok(())
    }

    pub(super) fn unmark_if_resolved(&self, index: &StoredIndex, value: &[u8]) -> Result<()> {
        let mark = self.layout.duplicate(index.id, value);
        if store::get(&mark)?.is_some() && self.duplicate(index, value)?.is_none() {
            store::delete(mark)?;
        }
        Ok(())
    }
}
