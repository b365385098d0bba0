//! Changes records together with their index entries, and fills new indexes in bounded steps.
//!
//! A write drops from the header each index that its guest version does not declare. An index that
//! a rolled-back version has not maintained is therefore filled anew, and never used as it was.

use super::key::is_none;
use super::layout::{Header, StoredIndex};
use super::{AnyIndex, Record, Table};
use crate::store::{self, Range};
use crate::{Error, Result, hex, json, log};

/// The rows that one step reads or deletes for each index.
pub(super) const STEP_ROWS: u32 = 200;
/// The largest table that is scanned in place of an incomplete index.
const SCAN_ROWS_MAX: u64 = 20_000;

impl<R: Record> Table<R> {
    /// Takes one step towards complete indexes, and returns whether nothing is left to do. The host
    /// calls it for the tables in [`App::indexes`](crate::app::App::indexes).
    ///
    /// Every write takes such a step too. If records share a value of a new unique index, the index
    /// is completed all the same, and the next call fails with a `CONFLICT` that names them.
    pub fn fill_indexes(&self) -> Result<bool> {
        let stored = self.layout.read_header()?;
        let mut header = stored.clone();
        self.maintain(&mut header)?;
        if header != stored {
            self.layout.write_header(&header)?;
        }
        if !header.dropped.is_empty()
            || header.unchecked_from.is_some()
            || header.indexes.iter().any(|one| one.lacks_from.is_some())
        {
            return Ok(false);
        }
        match self.first_duplicate(&header)? {
            // An error rolls its command back, so it waits until the last step is committed.
            Some(duplicate) if header == stored => Err(Error::conflict(duplicate)),
            duplicate => Ok(duplicate.is_none()),
        }
    }

    /// Replaces `old`, the stored record with this primary key, by `new`.
    pub(super) fn change(&self, key: &[u8], old: Option<&R>, new: Option<&R>) -> Result<()> {
        let stored = self.layout.read_header()?;
        let mut header = stored.clone();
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
        if const { !R::SHARED.is_empty() } {
            self.share(key, new)?;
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
        let mut is_taken = !self.holders(stored, value, 1)?.is_empty();
        if !is_taken && let Some(from) = &stored.lacks_from {
            self.scan_for(index, hex::decode(from).unwrap_or_default(), |_, record| {
                is_taken |= index.value_of(&record) == value;
            })?;
        }
        Ok(is_taken)
    }

    fn set_entry(&self, index: &StoredIndex, value: &[u8], key: &[u8], exists: bool) -> Result<()> {
        let entry = self.layout.entry(index.id, &[value, key].concat());
        match exists {
            true => store::put(entry, key)?,
            false => drop(store::delete(entry)?),
        }
        if index.unique && !exists {
            self.unmark_if_resolved(index, value)?;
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

    /// Makes the header list the declared indexes in their order, and takes one step.
    fn maintain(&self, header: &mut Header) -> Result<()> {
        let mut others = std::mem::take(&mut header.indexes);
        let ids = others
            .iter()
            .map(|index| index.id)
            .chain(header.dropped.iter().copied());
        let mut next_id = ids.max().map_or(0, |id| id + 1);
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
            if definition.is_unique && !stored.unique {
                header.unchecked_from = Some(String::new());
            }
            stored.unique = definition.is_unique;
            self.fill(&mut stored, *index)?;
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
        self.check(header)
    }

    /// Checks the next records for duplicates, after an index has become unique.
    fn check(&self, header: &mut Header) -> Result<()> {
        let Some(from) = &header.unchecked_from else {
            return Ok(());
        };
        let mut has_warned = false;
        let next = self.step(&hex::decode(from).unwrap_or_default(), |_, record| {
            for (stored, index) in header.indexes.iter().zip(R::INDEXES) {
                self.mark_if_shared(stored, &index.value_of(&record), &mut has_warned)?;
            }
            Ok(())
        })?;
        header.unchecked_from = next.map(|key| hex::encode(&key));
        Ok(())
    }

    /// Adds the next records to an incomplete index.
    fn fill(&self, stored: &mut StoredIndex, index: &dyn AnyIndex<R>) -> Result<()> {
        let Some(from) = &stored.lacks_from else {
            return Ok(());
        };
        let mut has_warned = false;
        let next = self.step(&hex::decode(from).unwrap_or_default(), |key, record| {
            let value = index.value_of(&record);
            self.set_entry(stored, &value, key, true)?;
            self.mark_if_shared(stored, &value, &mut has_warned)
        })?;
        stored.lacks_from = next.map(|key| hex::encode(&key));
        Ok(())
    }

    /// Visits the records from a primary key on, in place of an index that is not complete. Fails
    /// if the table is too large for that.
    pub(super) fn scan_for(
        &self,
        index: &dyn AnyIndex<R>,
        from: Vec<u8>,
        mut visit: impl FnMut(&[u8], R),
    ) -> Result<()> {
        if self.count()? > SCAN_ROWS_MAX {
            let (table, name) = (R::TABLE, index.definition().name);
            let why = format!("the index {name} of {table} is not complete; see `App::indexes`");
            log::warn!("{why}");
            return Err(Error::new("INDEXING", why));
        }
        let mut next = Some(from);
        while let Some(from) = next {
            next = self.step(&from, |key, record| {
                visit(key, record);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Visits the records of one step with their primary keys, and returns the next key.
    fn step(
        &self,
        from: &[u8],
        mut visit: impl FnMut(&[u8], R) -> Result<()>,
    ) -> Result<Option<Vec<u8>>> {
        let prefix = self.layout.record(&[]);
        let rows = Range::prefix(&prefix).at_least(self.layout.record(from));
        for (nth, row) in (0..).zip(rows.limit(STEP_ROWS + 1).rows()?) {
            let key = row.key.get(prefix.len()..).unwrap_or_default();
            if nth == STEP_ROWS {
                return Ok(Some(key.to_vec()));
            }
            visit(key, Table::decode(&row.value)?)?;
        }
        Ok(None)
    }
}
