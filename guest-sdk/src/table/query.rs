//! Ordered and paged reads of a table.

use super::definition::{decode, decode_lines, unexpected, warn_of};
use super::key::SortKey;
use super::selection::{Selection, selecting};
use super::{AnyIndex, Record, Table, position_of, wit};
use crate::{Result, hex};

/// A selection of records in the order of their primary keys or of an index. It costs one seek and
/// the rows that it visits, however large the table is.
///
/// A bound may be a whole key or value, or its first parts.
#[must_use = "a query only describes records; call `rows`, `first` or `page` to read them"]
pub struct Query<'a, R> {
    table: &'a Table<R>,
    index: Option<&'a dyn AnyIndex<R>>,
    selection: Selection,
}

/// Some records, and where the next ones start.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Page<R> {
    /// The records.
    pub rows: Vec<R>,
    /// The cursor for [`Query::after`]; `None` if this is the last page.
    pub next: Option<String>,
}

impl<'a, R: Record> Query<'a, R> {
    pub(super) fn new(table: &'a Table<R>, index: Option<&'a dyn AnyIndex<R>>) -> Query<'a, R> {
        Query {
            table,
            index,
            selection: Selection::all(),
        }
    }

    selecting!();

    /// Reads the records. One that does not fit the type is left out, with a warning in the log.
    pub fn rows(self) -> Result<Vec<R>> {
        self.read(&mut self.for_host()?)
    }

    /// Reads the first record.
    pub fn first(self) -> Result<Option<R>> {
        Ok(self.limit(1).rows()?.pop())
    }

    /// Reads the records up to the limit, with a cursor if there are more.
    pub fn page(self) -> Result<Page<R>> {
        let mut selection = self.for_host()?;
        let rows = self.read(&mut selection)?;
        let last = selection.after.clone().filter(|_| !rows.is_empty());
        selection.limit = u32::from(last.is_some());
        let has_more = !self.read(&mut selection)?.is_empty();
        let next = last.filter(|_| has_more).map(|last| hex::encode(&last));
        Ok(Page { rows, next })
    }

    fn for_host(&self) -> Result<wit::Selection> {
        let selection = &self.selection;
        Ok(wit::Selection {
            index: self.index.map(position_of).transpose()?,
            start: selection.start.clone(),
            end: selection.end.clone(),
            reverse: selection.is_reversed,
            after: selection.after()?,
            offset: selection.offset,
            limit: selection.limit,
        })
    }

    /// Reads all pages of a selection. Its `after` is then `None` if nothing can follow.
    fn read(&self, selection: &mut wit::Selection) -> Result<Vec<R>> {
        let (mut found, mut problem) = (Vec::new(), None);
        while selection.limit > 0 {
            let query = wit::Operation::Query(selection.clone());
            let wit::Reply::Page(page) = self.table.run(&query)? else {
                return unexpected();
            };
            let records = decode_lines(&page.records, decode, &mut problem);
            let count = u32::try_from(records.len()).unwrap_or(u32::MAX);
            selection.limit = selection.limit.saturating_sub(count);
            found.extend(records);
            (selection.after, selection.offset) = (page.rest, 0);
            if selection.after.is_none() {
                break;
            }
        }
        warn_of::<R>(problem);
        Ok(found)
    }
}
