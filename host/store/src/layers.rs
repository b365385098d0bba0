//! Merges a partition's storage layers (active rows, frozen rows and tables) into one ordered
//! sequence of rows.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use super::tables::{self, Cursor};
use super::{Page, RowKey, StoreError};

/// A row of one storage layer. A row without an object marks a removal, which hides the same row in
/// older layers.
pub(super) type Layered<'a> = (RowKey<'a>, Option<&'a [u8]>);

/// Visits the newest version of each row among the active rows, the frozen rows and the tables,
/// which are all sorted by `order`. Returns the visitor's break value, or `None` once all layers
/// are exhausted.
pub(super) fn visit<'a>(
    active: impl Iterator<Item = Layered<'a>>,
    frozen: impl Iterator<Item = Layered<'a>>,
    mut tables: Option<Cursor<'_>>,
    order: impl Fn(RowKey<'_>, RowKey<'_>) -> Ordering,
    mut visit: impl FnMut(RowKey<'_>, Option<&[u8]>) -> ControlFlow<Page>,
) -> Result<Option<Page>, StoreError> {
    let (mut active, mut frozen) = (active.peekable(), frozen.peekable());
    let mut next_stored = || tables.as_mut().map_or(Ok(None), Cursor::next);
    let mut table = next_stored()?;
    loop {
        let stored = table
            .as_ref()
            .and_then(|(key, object)| Some((tables::decode_key(key)?, Some(&**object))));
        let heads = [active.peek().copied(), frozen.peek().copied(), stored];
        // If several layers have the same row, `min_by` returns the first, which is from the newest
        // layer.
        let newest = heads.into_iter().flatten().min_by(|a, b| order(a.0, b.0));
        let Some((row, object)) = newest else {
            return Ok(None);
        };
        if let ControlFlow::Break(page) = visit(row, object) {
            return Ok(Some(page));
        }
        active.next_if(|(other, _)| *other == row);
        frozen.next_if(|(other, _)| *other == row);
        if stored.is_some_and(|(other, _)| other == row) {
            table = next_stored()?;
        }
    }
}
