//! The overlay's part of a [recount](crate::recount): the size of the rows up to a moving position.

use std::ops::{Bound, ControlFlow};

use super::Overlay;
use crate::RowKey;

/// A row of the tables, with the size of its key and object.
#[derive(Clone, Debug)]
pub(crate) struct SizedRow {
    hash: u64,
    key: Vec<u8>,
    bytes: usize,
}

impl SizedRow {
    pub(crate) fn new(row: RowKey<'_>, bytes: usize) -> SizedRow {
        let (hash, key) = (row.hash, row.key.to_vec());
        SizedRow { hash, key, bytes }
    }

    /// The start of a scan that continues after `last`.
    pub(crate) fn after(last: Option<&SizedRow>) -> Bound<RowKey<'_>> {
        last.map_or(Bound::Unbounded, |last| Bound::Excluded(last.row()))
    }

    fn row(&self) -> RowKey<'_> {
        let (hash, key) = (self.hash, &self.key);
        RowKey { hash, key }
    }
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The last row that `bytes` covers.
    last: Option<SizedRow>,
    bytes: u64,
    /// Whether a flush has ended since the current page began. The page may lack its rows.
    is_page_stale: bool,
}

impl Tally {
    pub(super) fn note_write(&mut self, row: RowKey<'_>, before: u64, after: u64) {
        if self.last.as_ref().is_some_and(|last| row <= last.row()) {
            self.bytes = (self.bytes + after).saturating_sub(before);
        }
    }

    pub(super) fn note_flush(&mut self) {
        self.is_page_stale = true;
    }
}

impl Overlay {
    /// Begins a recount, unless the size is known to be right.
    pub(crate) fn begin_recount(&mut self) -> bool {
        self.tally = std::mem::take(&mut self.needs_recount).then(Tally::default);
        self.tally.is_some()
    }

    pub(crate) fn abandon_recount(&mut self) {
        self.needs_recount |= self.tally.take().is_some();
    }

    /// Returns the row after which the next page starts.
    pub(crate) fn begin_recount_page(&mut self) -> Option<SizedRow> {
        let tally = self.tally.as_mut()?;
        tally.is_page_stale = false;
        tally.last.clone()
    }

    /// Counts a page of the tables, with the unflushed rows in its span. An empty page spans all
    /// remaining rows, and ends the recount.
    pub(crate) fn add_recount_page(&mut self, mut page: Vec<SizedRow>) -> ControlFlow<()> {
        let Some(mut tally) = self.tally.take() else {
            return ControlFlow::Break(());
        };
        if !tally.is_page_stale {
            tally.bytes += self.bytes_in_span(SizedRow::after(tally.last.as_ref()), &page) as u64;
            tally.last = page.pop();
            if tally.last.is_none() {
                let before = self.totals;
                self.totals.bytes = tally.bytes;
                self.totals.guessed &= self.needs_recount;
                self.reset_live_if_empty();
                self.has_corrected_totals |= self.totals != before;
                return ControlFlow::Break(());
            }
        }
        self.tally = Some(tally);
        ControlFlow::Continue(())
    }

    fn bytes_in_span(&self, from: Bound<RowKey<'_>>, page: &[SizedRow]) -> usize {
        let is_in_span = |row: RowKey<'_>| page.last().is_none_or(|last| row <= last.row());
        let active = self
            .active
            .range(from)
            .take_while(|(row, _)| is_in_span(*row));
        let frozen = (self.flushing().into_iter())
            .flat_map(|rows| rows.range(from))
            .take_while(|(row, _)| is_in_span(*row))
            .filter(|(row, _)| self.active.get(*row).is_none());
        let flushed = page.iter().filter(|one| !self.has_unflushed(one.row()));
        (active.chain(frozen))
            .filter_map(|(row, object)| Some(row.key.len() + object?.len()))
            .chain(flushed.map(|one| one.bytes))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::tables::Totals;
    use crate::{Change, Liveness};

    #[derive(Clone, Debug)]
    enum Step {
        Write(u64, Option<usize>),
        Flush,
        Recount,
    }

    fn step() -> impl Strategy<Value = Step> {
        let write = (0..12_u64, prop::option::of(1..50_usize));
        prop_oneof![
            write.prop_map(|(hash, bytes)| Step::Write(hash, bytes)),
            Just(Step::Flush),
            Just(Step::Recount),
        ]
    }

    fn row(hash: u64) -> RowKey<'static> {
        RowKey { hash, key: b"" }
    }

    proptest! {
        /// A flush and a page each take three steps, between which anything else can happen.
        #[test]
        fn recount_is_exact_however_it_interleaves_with_writes_and_flushes(
            mut tables in prop::collection::btree_map(0..12_u64, 1..50_usize, 0..12),
            steps in prop::collection::vec(step(), 0..100),
            bytes in 0..1000_u64,
        ) {
            let mut overlay = Overlay::new(Totals { bytes, commit: 1, ..Totals::default() });
            let (mut rows, mut frozen) = (tables.clone(), BTreeMap::new());
            let (mut flush, mut recount) = ((0..3).cycle(), (0..3).cycle());
            let (mut last, mut page) = (None, Vec::new());
            prop_assert!(overlay.begin_recount());
            for step in steps.into_iter().chain(std::iter::repeat(Step::Recount)) {
                match step {
                    Step::Write(hash, bytes) => {
                        rows.remove(&hash);
                        rows.extend(bytes.map(|bytes| (hash, bytes)));
                        let object = bytes.map(|bytes| &[0; 50][..bytes]);
                        let live = Liveness { before: false, after: false };
                        let flushed = || Some(tables.get(&hash).copied().unwrap_or(0));
                        overlay.apply(&Change { row: row(hash), object, live }, flushed);
                    }
                    Step::Flush => match flush.next().unwrap() {
                        0 => (_, frozen) = (overlay.freeze(), rows.clone()),
                        1 => tables.clone_from(&frozen),
                        _ => overlay.flushed(),
                    },
                    Step::Recount => match recount.next().unwrap() {
                        0 => last = overlay.begin_recount_page(),
                        1 => {
                            let next = tables.range(last.take().map_or(0, |one| one.hash + 1)..);
                            let next = next.map(|(hash, bytes)| SizedRow::new(row(*hash), *bytes));
                            page = next.take(2).collect();
                        }
                        _ if overlay.add_recount_page(page.clone()).is_break() => break,
                        _ => {}
                    },
                }
            }
            prop_assert_eq!(overlay.totals.bytes, rows.values().sum::<usize>() as u64);
            prop_assert!(!overlay.begin_recount());
        }
    }
}
