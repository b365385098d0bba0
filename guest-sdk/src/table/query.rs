//! Ordered and paged reads of a table.

use std::collections::BTreeMap;

use super::key::{ESCAPE, SortKey, encode};
use super::{AnyIndex, Record, Table};
use crate::store::Range;
use crate::{Error, Result, hex};

/// A selection of records in the order of their primary keys or of an index. It costs one seek and
/// the rows that it visits, however large the table is.
///
/// A bound may be a whole key or value, or its first parts.
#[must_use = "a query only describes records; call `rows`, `first` or `page` to read them"]
pub struct Query<'a, R> {
    table: &'a Table<R>,
    index: Option<&'a dyn AnyIndex<R>>,
    /// The positions from `start` to before `end`. A position is an index's value, if there is an
    /// index, and the primary key.
    start: Vec<u8>,
    end: Vec<u8>,
    is_reversed: bool,
    cursor: Option<String>,
    offset: u32,
    limit: u32,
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
            start: Vec::new(),
            end: vec![ESCAPE],
            is_reversed: false,
            cursor: None,
            offset: 0,
            limit: u32::MAX,
        }
    }

    /// Selects the records whose key or value is `value`, or starts with these parts.
    pub fn equal(self, value: impl SortKey) -> Self {
        self.at_least(&value).at_most(&value)
    }

    /// Selects the records from `value` on.
    pub fn at_least(self, value: impl SortKey) -> Self {
        self.starting(encode(&value))
    }

    /// Selects the records after `value`.
    pub fn above(self, value: impl SortKey) -> Self {
        self.starting(past(&value))
    }

    /// Selects the records before `value`.
    pub fn below(self, value: impl SortKey) -> Self {
        self.ending(encode(&value))
    }

    /// Selects the records up to and including `value`.
    pub fn at_most(self, value: impl SortKey) -> Self {
        self.ending(past(&value))
    }

    /// Reverses the order, so that the highest comes first.
    pub fn reverse(self) -> Self {
        let is_reversed = true;
        Query {
            is_reversed,
            ..self
        }
    }

    /// Continues after a [`Page`] of the same query. A client cannot leave the query's bounds with
    /// a cursor of its own making.
    pub fn after(self, cursor: Option<String>) -> Self {
        Query { cursor, ..self }
    }

    /// Skips records. The query still visits them, so a cursor is cheaper for deep pages.
    pub fn offset(self, offset: u32) -> Self {
        Query { offset, ..self }
    }

    /// Reads at most this many records.
    pub fn limit(self, limit: u32) -> Self {
        Query { limit, ..self }
    }

    /// Reads the records.
    pub fn rows(self) -> Result<Vec<R>> {
        Ok(self.read()?.into_iter().map(|(_, record)| record).collect())
    }

    /// Reads the first record.
    pub fn first(self) -> Result<Option<R>> {
        Ok(self.limit(1).rows()?.pop())
    }

    /// Reads the records up to the limit, with a cursor if there are more.
    pub fn page(self) -> Result<Page<R>> {
        let limit = self.limit;
        let mut found = self.limit(limit.saturating_add(1)).read()?;
        let has_more = found.len() > limit as usize;
        found.truncate(limit as usize);
        Ok(Page {
            next: found
                .last()
                .filter(|_| has_more)
                .map(|(position, _)| hex::encode(position)),
            rows: found.into_iter().map(|(_, record)| record).collect(),
        })
    }

    fn starting(self, start: Vec<u8>) -> Self {
        let start = start.max(self.start);
        Query { start, ..self }
    }

    fn ending(self, end: Vec<u8>) -> Self {
        let end = end.min(self.end);
        Query { end, ..self }
    }

    /// Leaves out a position and all that come before it in the query's order.
    fn beyond(self, position: &[u8]) -> Self {
        match self.is_reversed {
            true => self.ending(position.to_vec()),
            false => self.starting([position, &[0]].concat()),
        }
    }

    /// The selected records with their positions.
    fn read(mut self) -> Result<Vec<(Vec<u8>, R)>> {
        if let Some(cursor) = self.cursor.take() {
            self = self.beyond(
                &hex::decode(&cursor).ok_or_else(|| Error::invalid("the cursor is invalid"))?,
            );
        }
        let (table, layout) = (self.table, &self.table.layout);
        let Some(index) = self.index else {
            return self.read_rows(&layout.record(&[]), Table::decode);
        };
        let definition = index.definition();
        if !R::INDEXES
            .iter()
            .any(|one| one.definition().name == definition.name)
        {
            return Err(format!(
                "add the index {} to INDEXES of {}",
                definition.name,
                R::TABLE
            )
            .into());
        }
        match layout.read_header()?.complete(&definition) {
            Some(id) => self.read_rows(&layout.entry(id, &[]), |key| {
                table
                    .read(key)?
                    .ok_or_else(|| "an index names a record that does not exist".into())
            }),
            None => self.scan(index),
        }
    }

    /// Reads the rows whose keys are `prefix` and a position, and turns their values into records.
    fn read_rows(
        mut self,
        prefix: &[u8],
        record: impl Fn(&[u8]) -> Result<R>,
    ) -> Result<Vec<(Vec<u8>, R)>> {
        let position = |key: &[u8]| key.get(prefix.len()..).unwrap_or_default().to_vec();
        if let Some(skipped) = self
            .range(prefix, self.offset)
            .map(Range::keys)
            .transpose()?
            && let Some(last) = skipped.last()
        {
            self = self.beyond(&position(last));
        }
        let rows = self
            .range(prefix, self.limit)
            .map(Range::rows)
            .transpose()?;
        let rows = rows.into_iter().flatten();
        rows.map(|row| Ok((position(&row.key), record(&row.value)?)))
            .collect()
    }

    /// The first `limit` selected rows; `None` if there can be none.
    fn range(&self, prefix: &[u8], limit: u32) -> Option<Range> {
        (limit > 0 && self.start < self.end).then(|| {
            let range = Range::prefix(prefix).at_least([prefix, &self.start].concat());
            let range = range.below([prefix, &self.end].concat()).limit(limit);
            if self.is_reversed {
                range.reverse()
            } else {
                range
            }
        })
    }

    /// Answers the query without its index, keeping no more records in memory than it needs.
    fn scan(&self, index: &dyn AnyIndex<R>) -> Result<Vec<(Vec<u8>, R)>> {
        let (mut found, needed) = (BTreeMap::new(), self.offset.saturating_add(self.limit));
        self.table.scan_for(index, Vec::new(), |key, record| {
            let mut position = index.value_of(&record);
            position.extend_from_slice(key);
            if (&self.start..&self.end).contains(&&position) {
                found.insert(position, record);
            }
            if found.len() > needed as usize {
                match self.is_reversed {
                    true => found.pop_first(),
                    false => found.pop_last(),
                };
            }
        })?;
        let (found, offset) = (found.into_iter(), self.offset as usize);
        Ok(match self.is_reversed {
            true => found.rev().skip(offset).collect(),
            false => found.skip(offset).collect(),
        })
    }
}

/// The lowest position above all that start with `value`.
fn past(value: &impl SortKey) -> Vec<u8> {
    [encode(value), vec![ESCAPE]].concat()
}
