//! Changes records together with their index entries, and fills new indexes in bounded steps.
//!
//! A write drops from the header each index that its guest version does not declare. An index that
//! a rolled-back version has not maintained is therefore filled anew, and never used as it was.

use super::key::{ESCAPE, is_none};
use super::layout::{Header, StoredIndex};
use super::{AnyIndex, Record, Table};
use crate::store::{self, Range};
use crate::{Error, Result, hex, json};

/// The rows that one step reads or deletes for each index. A table of this size is indexed by its
/// first write, and scanned by queries until then.
pub(super) const STEP_ROWS: u32 = 200;

impl<R: Record> Table<R> {
    /// Takes one step towards complete indexes, and returns whether they are complete now. Call it
    /// from a write command that sends itself a message until it returns true.
    ///
    /// Only a table of over 200 records needs it, when a new version adds an index. Fails with
    /// `CONFLICT` if the index is unique and two records have the same value.
    pub fn fill_indexes(&self) -> Result<bool> {
        let mut header = self.layout.read_header()?;
        let blocked = self.maintain(&mut header)?;
        // The header must match the entries even if the command ignores the error.
        self.layout.write_header(&header)?;
        if let Some(name) = blocked {
            let why = format!(
                "two records of {} have the same {name}; delete one",
                R::TABLE
            );
            return Err(Error::conflict(why));
        }
        Ok(header.dropped.is_empty() && header.indexes.iter().all(|one| one.lacks_from.is_none()))
    }

    /// Replaces `old`, the stored record with this primary key, by `new`.
    pub(super) fn change(&self, key: &[u8], old: Option<&R>, new: Option<&R>) -> Result<()> {
        let stored = self.layout.read_header()?;
        let mut header = stored.clone();
        // A duplicate only stops the filling, because this write may be the one that removes it.
        self.maintain(&mut header)?;
        if header != stored && header.count > 0 {
            self.layout.write_header(&header)?;
        }
        let values = |index: &dyn AnyIndex<R>| {
            [old, new].map(|one| one.map(|record| index.value_of(record)))
        };
        let changes = header
            .indexes
            .iter()
            .zip(R::INDEXES)
            .map(|(stored, index)| (stored, *index, values(*index)));
        let changes = Vec::from_iter(changes.filter(|(_, _, [old, new])| old != new));
        for (stored, index, [_, value]) in &changes {
            if let Some(value) = value
                .as_ref()
                .filter(|value| stored.unique && !is_none(value))
                && self.is_taken(stored, *index, value)?
            {
                return Err(Error::conflict(format!(
                    "this {} is already taken",
                    stored.name
                )));
            }
        }
        for (stored, _, [old, new]) in changes.iter().filter(|(stored, ..)| stored.covers(key)) {
            old.iter()
                .try_for_each(|value| self.set_entry(stored, value, key, false))?;
            new.iter()
                .try_for_each(|value| self.set_entry(stored, value, key, true))?;
        }
        match new {
            Some(record) => json::put(self.layout.record(key), record)?,
            None => drop(store::delete(self.layout.record(key))?),
        }
        if old.is_some() != new.is_some() {
            header.count = header.count + u64::from(new.is_some()) - u64::from(old.is_some());
            self.layout.write_header(&header)?;
        }
        Ok(())
    }

    fn is_taken(
        &self,
        stored: &StoredIndex,
        index: &dyn AnyIndex<R>,
        value: &[u8],
    ) -> Result<bool> {
        match stored.lacks_from {
            None => self.has_entry(stored, value),
            Some(_) => Ok(self
                .scan_for(index)?
                .iter()
                .any(|(_, record)| index.value_of(record) == value)),
        }
    }

    fn has_entry(&self, index: &StoredIndex, value: &[u8]) -> Result<bool> {
        let prefix = self.layout.entry(index.id, value);
        let entries = Range::prefix(&prefix).below([&prefix[..], &[ESCAPE]].concat());
        Ok(!entries.limit(1).keys()?.is_empty())
    }

    fn set_entry(&self, index: &StoredIndex, value: &[u8], key: &[u8], exists: bool) -> Result<()> {
        let entry = self.layout.entry(index.id, &[value, key].concat());
        match exists {
            true => store::put(entry, key)?,
            false => drop(store::delete(entry)?),
        }
        if !index.counted {
            return Ok(());
        }
        let counter = self.layout.counter(index.id, value);
        match store::get_int(&counter)? + if exists { 1 } else { -1 } {
            0 => store::delete(counter).map(drop),
            count => store::put(counter, count.to_string()),
        }
    }

    /// Makes the header list the declared indexes in their order, and takes one step. Returns the
    /// name of a unique index that cannot be filled because of a duplicate.
    fn maintain(&self, header: &mut Header) -> Result<Option<&'static str>> {
        let mut others = std::mem::take(&mut header.indexes);
        let ids = others
            .iter()
            .map(|index| index.id)
            .chain(header.dropped.iter().copied());
        let (mut next_id, mut blocked) = (ids.max().map_or(0, |id| id + 1), None);
        for index in R::INDEXES {
            let definition = index.definition();
            let found = others.iter().position(|stored| stored.is(&definition));
            let mut stored = found.map(|at| others.remove(at)).unwrap_or_else(|| {
                next_id += 1;
                StoredIndex {
                    id: next_id - 1,
                    name: definition.name.into(),
                    unique: definition.is_unique,
                    counted: definition.is_counted,
                    lacks_from: (header.count > 0).then(String::new),
                }
            });
            stored.unique = definition.is_unique;
            if !self.fill(&mut stored, *index)? {
                blocked = Some(definition.name);
            }
            header.indexes.push(stored);
        }
        header.dropped.extend(others.iter().map(|index| index.id));
        if let Some(id) = header.dropped.last()
            && Range::prefix(self.layout.index(*id))
                .limit(STEP_ROWS)
                .delete()?
                < STEP_ROWS
        {
            header.dropped.pop();
        }
        Ok(blocked)
    }

    /// Adds the next records to an incomplete index. Returns false if it stops at a duplicate.
    fn fill(&self, stored: &mut StoredIndex, index: &dyn AnyIndex<R>) -> Result<bool> {
        let Some(from) = stored.lacks_from.take() else {
            return Ok(true);
        };
        let prefix = self.layout.record(&[]);
        let from = self.layout.record(&hex::decode(&from).unwrap_or_default());
        let rows = Range::prefix(&prefix)
            .at_least(from)
            .limit(STEP_ROWS + 1)
            .rows()?;
        for (nth, row) in (0..).zip(&rows) {
            let key = row.key.get(prefix.len()..).unwrap_or_default();
            let value = index.value_of(&Table::decode(&row.value)?);
            if nth == STEP_ROWS
                || stored.unique && !is_none(&value) && self.has_entry(stored, &value)?
            {
                stored.lacks_from = Some(hex::encode(key));
                return Ok(nth == STEP_ROWS);
            }
            self.set_entry(stored, &value, key, true)?;
        }
        Ok(true)
    }

    /// All records with their positions in an index that is not complete. Fails unless the table is
    /// small.
    pub(super) fn scan_for(&self, index: &dyn AnyIndex<R>) -> Result<Vec<(Vec<u8>, R)>> {
        let prefix = self.layout.record(&[]);
        let rows = Range::prefix(&prefix).limit(STEP_ROWS + 1).rows()?;
        if rows.len() > STEP_ROWS as usize {
            let (table, name) = (R::TABLE, index.definition().name);
            let why =
                format!("the index {name} of {table} is not complete; see `Table::fill_indexes`");
            return Err(Error::new("INDEXING", why));
        }
        let positioned = rows.iter().map(|row| {
            let (record, key) = (Table::decode(&row.value)?, row.key.get(prefix.len()..));
            Ok((
                [&index.value_of(&record), key.unwrap_or_default()].concat(),
                record,
            ))
        });
        positioned.collect()
    }
}
