//! The change feed: all records of a service, in order for each entity.
//!
//! A [`Cursor`] has a log position for each span of buckets. It names no node or range, so it stays
//! valid when the ring changes. `merge` keeps the records of a transaction together.

mod merge;

use std::time::Duration;

use bincode::{Decode, Encode};
use tokio::time::{Instant, sleep_until};
use vnode::history::HistoryRequest;
use vnode_replica::history::{BucketSpan, ChangeId, NewerPage, Record};
use vnode_ring::RingSize;
use vnode_ring::backoff::Backoff;
use vnode_ring::strong::{decode, encode};
use vnode_runtime::join_all;

use self::merge::{Merge, Place, Ranges};
use crate::{History, HistoryError};

/// A page ends after this time.
const PAGE_WITHIN: Duration = Duration::from_secs(1);
/// The backoff with which a waiting reader polls the ranges.
const POLL: Backoff = Backoff::from_millis(10, 200);
/// How often a reader without a cursor starts over because the oldest records were just pruned.
const STARTS_MAX: usize = 8;
/// The limits on the pages that a reader skips to reach the latest change.
const SKIPPED_PAGES_MAX: usize = 8;
const SKIPPED_RECORDS: usize = 1000;

/// A position in the feed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Cursor {
    era: u64,
    /// The first bucket of each span, and the last record that was read from the span.
    spans: Vec<(u16, ChangeId)>,
    /// The bucket at which the next page starts looking, so that a busy span starves no other.
    turn: u16,
}

impl Cursor {
    /// Encodes the cursor.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes and validates the result of [`to_bytes`](Self::to_bytes).
    pub fn from_bytes(bytes: &[u8]) -> Option<Cursor> {
        decode(bytes).filter(|Cursor { spans, .. }| {
            spans.first().is_some_and(|(first, _)| *first == 0)
                && spans.is_sorted_by(|a, b| a.0 < b.0)
                && spans
                    .iter()
                    .all(|(first, _)| *first <= BucketSpan::ALL.last)
        })
    }

    /// The spans, split so that each lies within one range of the ring.
    fn spans(&self, size: RingSize) -> Vec<(BucketSpan, ChangeId)> {
        let lasts = self.spans.iter().skip(1).map(|(next, _)| next - 1);
        let spans = self.spans.iter().zip(lasts.chain([BucketSpan::ALL.last]));
        let split = |(&(first, after), last)| {
            (BucketSpan { first, last }.split(size)).map(move |span| (span, after))
        };
        spans.flat_map(split).collect()
    }

    fn set_spans(&mut self, spans: impl Iterator<Item = (BucketSpan, ChangeId)>) {
        self.spans = spans.map(|(span, after)| (span.first, after)).collect();
        self.spans.dedup_by_key(|(_, after)| *after);
    }
}

/// Where a reader starts.
pub enum Start {
    /// At the oldest change that is kept.
    Oldest,
    /// After the latest change.
    Latest,
    /// Where an earlier page ended.
    At(Cursor),
}

/// A page of the feed.
pub struct Page<T> {
    /// The changes, ordered by time as far as each entity's order allows.
    pub changes: Vec<T>,
    /// Where the next page starts.
    pub cursor: Cursor,
    /// Whether more records were waiting.
    pub has_more: bool,
}

impl History<'_> {
    /// Reads up to `limit` changes and the rest of the last transaction, waiting up to `wait` for
    /// the first. `select` converts a record, or leaves it out.
    pub async fn feed<T>(
        self,
        start: Start,
        (limit, wait): (usize, Duration),
        select: impl Fn(ChangeId, &Record) -> Option<T>,
    ) -> Result<Page<T>, HistoryError> {
        let (deadline, mut pauses) = (Instant::now() + wait, POLL.pauses());
        let mut page = self.first_page(start, limit, &select).await?;
        while page.changes.is_empty() && Instant::now() < deadline {
            if self.runtime.router.is_draining() {
                break;
            } else if !page.has_more {
                sleep_until(deadline.min(Instant::now() + pauses.after_failure())).await;
            }
            page = self.page(page.cursor, limit, &select).await?;
        }
        Ok(page)
    }

    async fn first_page<T>(
        self,
        start: Start,
        limit: usize,
        select: &impl Fn(ChangeId, &Record) -> Option<T>,
    ) -> Result<Page<T>, HistoryError> {
        if let Start::At(cursor) = start {
            return self.page(cursor, limit, select).await;
        }
        for _ in 0..STARTS_MAX {
            let mut cursor = Cursor {
                era: self.era,
                spans: Vec::new(),
                turn: 0,
            };
            if let Start::Latest = start {
                let summaries = self.summaries().await?.into_iter();
                cursor.set_spans(summaries.map(|(span, summary)| (span, summary.last)));
                if self.runtime.is_at_level_4() {
                    self.skip_open_transactions(&mut cursor).await?;
                }
            } else {
                let ranges = BucketSpan::ALL.split(self.runtime.ring_size());
                let starts = ranges.map(|span| self.call(span, HistoryRequest::Starts));
                let starts = join_all(starts.collect()).await.into_iter();
                cursor.set_spans(
                    starts
                        .collect::<Result<Vec<Vec<_>>, _>>()?
                        .into_iter()
                        .flatten(),
                );
            }
            match self.page(cursor, limit, select).await {
                Err(HistoryError::Gone) => {}
                page => return page,
            }
        }
        Err(HistoryError::Gone)
    }

    async fn page<T>(
        self,
        mut cursor: Cursor,
        limit: usize,
        select: &impl Fn(ChangeId, &Record) -> Option<T>,
    ) -> Result<Page<T>, HistoryError> {
        if cursor.era != self.era || self.service.timeline.era() != self.era {
            return Err(HistoryError::Gone);
        }
        let places = cursor.spans(self.runtime.ring_size());
        let limits = (limit, Instant::now() + PAGE_WITHIN);
        let mut merge = Merge::begin(self, places, |_| None, limits).await?;
        cursor.turn = merge.fill(cursor.turn, select).await?;
        cursor.set_spans(merge.places());
        Ok(Page {
            cursor,
            has_more: merge.has_more(),
            changes: merge.into_changes(),
        })
    }

    /// The ends of the ranges are from different moments, so a cursor made of them can be past a
    /// part of a transaction and before its lead. This moves it past all such leads.
    async fn skip_open_transactions(self, cursor: &mut Cursor) -> Result<(), HistoryError> {
        let ends = self.summaries().await?;
        let end = |span: BucketSpan| {
            let at = ends.partition_point(|(range, _)| range.last < span.first);
            ends.get(at).map(|(_, summary)| summary.last)
        };
        for _ in 0..SKIPPED_PAGES_MAX {
            let places = cursor.spans(self.runtime.ring_size());
            let limits = (SKIPPED_RECORDS, Instant::now() + PAGE_WITHIN);
            let mut merge = Merge::begin(self, places, end, limits).await?;
            merge.fill(0, &|_, _: &Record| None::<()>).await?;
            cursor.set_spans(merge.places());
            if !merge.has_more() {
                return Ok(());
            }
        }
        Err(self.unresolved().into())
    }
}

impl Ranges for History<'_> {
    async fn newer(self, (span, after): Place, limit: usize) -> Result<NewerPage, HistoryError> {
        let page: Option<_> = self.call(span, HistoryRequest::Newer(after, limit)).await?;
        page.ok_or(HistoryError::Gone)
    }

    async fn is_resolved(
        self,
        hash: u64,
        id: u128,
        deadline: Instant,
    ) -> Result<bool, HistoryError> {
        let span = BucketSpan::of_hash(hash);
        Ok(self.are_resolved(span, vec![id], deadline).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> ChangeId {
        ChangeId {
            number,
            ..ChangeId::default()
        }
    }

    fn cursor(spans: &[(u16, u64)]) -> Cursor {
        let spans = spans.iter().map(|(first, number)| (*first, id(*number)));
        Cursor {
            era: 7,
            spans: spans.collect(),
            turn: 0,
        }
    }

    #[test]
    fn a_cursor_keeps_the_position_of_every_bucket_at_any_ring_size() {
        let old = cursor(&[(0, 1), (256, 2), (3000, 3)]);
        for size in [8, 64, 4096].map(|size| RingSize::new(size).unwrap()) {
            let spans = old.spans(size);
            assert!(spans.iter().flat_map(|(span, _)| span.iter()).eq(0..4096));
            assert!(spans.iter().all(|(span, _)| span.split(size).count() == 1));
            let mut new = cursor(&[]);
            new.set_spans(spans.into_iter());
            assert_eq!(new, old);
        }
    }

    #[test]
    fn a_cursor_whose_spans_do_not_cover_the_buckets_in_order_is_refused() {
        let is_valid = |spans| Cursor::from_bytes(&cursor(spans).to_bytes()).is_some();
        assert!(is_valid(&[(0, 1), (4095, 2)]));
        for spans in [&[][..], &[(1, 1)], &[(0, 1), (0, 2)], &[(0, 1), (4096, 2)]] {
            assert!(!is_valid(spans), "{spans:?}");
        }
    }
}
