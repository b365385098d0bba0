//! Remembers the spans of hashes in which a listing has found nothing, so that the next one skips
//! them. A rare type needs one span for each entity, and a common one needs none. No I/O.

use std::collections::BTreeMap;

use vnode_store::Batch;

use super::Filter;

/// A replica forgets its least recently used filter beyond this number.
const FILTERS_MAX: usize = 16;
/// A filter has no more spans than this.
const SPANS_MAX: usize = 16 * 1024;

/// The last hash of each span, by its first.
#[derive(Default)]
pub(super) struct Spans(BTreeMap<u64, u64>);

impl Spans {
    /// The first and the last hash of the span that has this one.
    pub(super) fn around(&self, hash: u64) -> Option<(u64, u64)> {
        let (first, last) = self.0.range(..=hash).next_back()?;
        (hash <= *last).then_some((*first, *last))
    }

    /// Adds a span, and merges it with those that it touches.
    pub(super) fn add(&mut self, mut first: u64, mut last: u64) {
        while let Some((&from, &to)) = self.0.range(..=last.saturating_add(1)).next_back()
            && to >= first.saturating_sub(1)
        {
            self.0.remove(&from);
            (first, last) = (first.min(from), last.max(to));
        }
        if self.0.len() < SPANS_MAX {
            self.0.insert(first, last);
        }
    }
}

/// The spans of each filter that has any, the most recently used last.
#[derive(Default)]
pub(crate) struct EmptySpans(Vec<(Filter, Spans)>);

impl EmptySpans {
    pub(super) fn take(&mut self, filter: &Filter) -> Spans {
        let at = self.0.iter().position(|(known, _)| known == filter);
        at.map(|at| self.0.remove(at).1).unwrap_or_default()
    }

    pub(super) fn put(&mut self, filter: &Filter, spans: Spans) {
        if !spans.0.is_empty() {
            self.0.push((filter.clone(), spans));
        }
        if self.0.len() > FILTERS_MAX {
            self.0.remove(0);
        }
    }

    /// Splits the spans in which a batch creates an entity.
    #[inline]
    pub(crate) fn note_batch(&mut self, batch: &Batch) {
        if !self.0.is_empty() {
            self.split(batch);
        }
    }

    #[inline(never)]
    fn split(&mut self, batch: &Batch) {
        for row in batch.changes().map(|change| change.row) {
            for (filter, spans) in &mut self.0 {
                if let Some((first, last)) = spans.around(row.hash)
                    && filter.concerns(row.key)
                {
                    spans.0.remove(&first);
                    if first < row.hash {
                        spans.add(first, row.hash - 1);
                    }
                    if row.hash < last {
                        spans.add(row.hash + 1, last);
                    }
                }
            }
        }
    }
}
