//! The bounds, the order and the limit of a query.

use super::key::{ESCAPE, SortKey, encode};
use crate::{Error, Result, hex};

/// The positions from `start` to before `end`. A position is an index's value, if there is an
/// index, and the primary key.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
    pub(super) is_reversed: bool,
    pub(super) cursor: Option<String>,
    pub(super) offset: u32,
    pub(super) limit: u32,
}

impl Selection {
    pub(super) fn all() -> Selection {
        Selection {
            start: Vec::new(),
            end: vec![ESCAPE],
            is_reversed: false,
            cursor: None,
            offset: 0,
            limit: u32::MAX,
        }
    }

    pub(super) fn start_at(&mut self, start: Vec<u8>) {
        self.start = start.max(std::mem::take(&mut self.start));
    }

    pub(super) fn end_at(&mut self, end: Vec<u8>) {
        self.end = end.min(std::mem::take(&mut self.end));
    }

    /// The position of the cursor.
    pub(super) fn after(&self) -> Result<Option<Vec<u8>>> {
        let invalid = || Error::invalid("the cursor is invalid");
        let position = |cursor| hex::decode(cursor).ok_or_else(invalid);
        self.cursor.as_deref().map(position).transpose()
    }
}

/// The lowest position above all that start with `value`.
pub(super) fn past(value: &impl SortKey) -> Vec<u8> {
    [encode(value), vec![ESCAPE]].concat()
}

/// The methods that narrow the field `selection` of a query.
macro_rules! selecting {
    () => {
        /// Selects the records whose key or value is `value`, or starts with these parts.
        pub fn equal(self, value: impl SortKey) -> Self {
            self.at_least(&value).at_most(&value)
        }

        /// Selects the records from `value` on.
        pub fn at_least(mut self, value: impl SortKey) -> Self {
            self.selection.start_at(super::key::encode(&value));
            self
        }

        /// Selects the records after `value`.
        pub fn above(mut self, value: impl SortKey) -> Self {
            self.selection.start_at(super::selection::past(&value));
            self
        }

        /// Selects the records before `value`.
        pub fn below(mut self, value: impl SortKey) -> Self {
            self.selection.end_at(super::key::encode(&value));
            self
        }

        /// Selects the records up to and including `value`.
        pub fn at_most(mut self, value: impl SortKey) -> Self {
            self.selection.end_at(super::selection::past(&value));
            self
        }

        /// Reverses the order, so that the highest comes first.
        pub fn reverse(mut self) -> Self {
            self.selection.is_reversed = true;
            self
        }

        /// Continues after a [`Page`] of the same query. A client cannot leave the query's bounds
        /// with a cursor of its own making.
        pub fn after(mut self, cursor: Option<String>) -> Self {
            self.selection.cursor = cursor;
            self
        }

        /// Skips records. The query still visits them, so a cursor is cheaper for deep pages.
        pub fn offset(mut self, offset: u32) -> Self {
            self.selection.offset = offset;
            self
        }

        /// Reads at most this many records.
        pub fn limit(mut self, limit: u32) -> Self {
            self.selection.limit = limit;
            self
        }
    };
}

pub(super) use selecting;
