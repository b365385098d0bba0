//! The change feed: all records of a service, in order for each entity.
//!
//! A [`Cursor`] has a log position for each span of buckets. It names no node or range, so it stays
//! valid when the ring changes.

use std::collections::VecDeque;
use std::time::Duration;

use bincode::{Decode, Encode};
use tokio::time::{Instant, sleep_until};
use vnode::history::HistoryRequest;
use vnode_replica::history::{BucketSpan, ChangeId, NewerPage, Record};
use vnode_ring::RingSize;
use vnode_ring::strong::{decode, encode};
use vnode_runtime::join_all;

use crate::{History, HistoryError, record_of};

/// A page ends after this many bytes of records, or after this time.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_WITHIN: Duration = Duration::from_secs(1);
/// How many spans are read at once.
const SPANS_AT_ONCE: usize = 16;
/// The backoff with which a waiting reader polls the ranges.
const POLL_FIRST: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(200);
/// How often a reader without a cursor starts over because the oldest records were just pruned.
const STARTS_MAX: usize = 8;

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
    /// Reads up to `limit` changes, waiting up to `wait` for the first. `select` converts a record,
    /// or leaves it out.
    pub async fn feed<T>(
        self,
        start: Start,
        (limit, wait): (usize, Duration),
        select: impl Fn(ChangeId, &Record) -> Option<T>,
    ) -> Result<Page<T>, HistoryError> {
        let (deadline, mut pause) = (Instant::now() + wait, POLL_FIRST);
        let mut page = self.first_page(start, limit, &select).await?;
        while page.changes.is_empty() && Instant::now() < deadline {
            if self.runtime.router.is_draining() {
                break;
            } else if !page.has_more {
                sleep_until(deadline.min(Instant::now() + pause)).await;
                pause = POLL_MAX.min(pause * 2);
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
        let (spans, deadline) = (
            cursor.spans(self.runtime.ring_size()),
            Instant::now() + PAGE_WITHIN,
        );
        let probes = join_all(spans.iter().map(|at| self.newer(*at, 0)).collect()).await;
        let mut readers = Vec::with_capacity(spans.len());
        for ((span, after), probe) in spans.into_iter().zip(probes) {
            readers.push(Reader {
                span,
                after,
                unread_buckets: probe?.unread_buckets,
                changes: VecDeque::new(),
            });
        }
        let (mut room, mut bytes) = (limit, 0);
        while room > 0 && bytes < PAGE_BYTES && Instant::now() < deadline {
            let (chosen, share) = choose(&mut readers, cursor.turn, room);
            if chosen.is_empty() {
                break;
            }
            let read = |one: &&mut Reader<T>| {
                self.newer((one.span, one.after), share.max(one.unread_buckets))
            };
            let pages = join_all(chosen.iter().map(read).collect()).await;
            for (reader, page) in chosen.into_iter().zip(pages) {
                if room > 0 {
                    cursor.turn = reader.span.last + 1;
                    bytes += reader.take(page?, &mut room, select)?;
                }
            }
        }
        cursor.set_spans(readers.iter().map(|one| (one.span, one.after)));
        Ok(Page {
            cursor,
            has_more: readers.iter().any(|one| one.unread_buckets > 0),
            changes: merge(readers.into_iter().map(|one| one.changes).collect()),
        })
    }

    async fn newer(
        self,
        (span, after): (BucketSpan, ChangeId),
        limit: usize,
    ) -> Result<NewerPage, HistoryError> {
        let page: Option<_> = self.call(span, HistoryRequest::Newer(after, limit)).await?;
        page.ok_or(HistoryError::Gone)
    }
}

/// The progress of one span within a page.
struct Reader<T> {
    span: BucketSpan,
    after: ChangeId,
    unread_buckets: usize,
    /// The selected changes, each with its time.
    changes: VecDeque<(u64, T)>,
}

impl<T> Reader<T> {
    /// Adds records until the page is full, and returns their size.
    fn take(
        &mut self,
        page: NewerPage,
        room: &mut usize,
        select: impl Fn(ChangeId, &Record) -> Option<T>,
    ) -> Result<usize, HistoryError> {
        let mut bytes = 0;
        for entry in &page.entries {
            if *room == 0 {
                return Ok(bytes);
            }
            let record = record_of(entry)?;
            if let Some(change) = select(entry.id, &record) {
                self.changes.push_back((record.time_ms, change));
                (*room, bytes) = (*room - 1, bytes + entry.size());
            }
            self.after = entry.id;
        }
        self.unread_buckets = page.unread_buckets;
        Ok(bytes)
    }
}

/// Chooses the next spans from `turn` on that together have at least `room` unread records. Also
/// returns each one's share of the room.
fn choose<T>(readers: &mut [Reader<T>], turn: u16, room: usize) -> (Vec<&mut Reader<T>>, usize) {
    let (earlier, later) =
        readers.split_at_mut(readers.partition_point(|one| one.span.first < turn));
    let unread = later
        .iter_mut()
        .chain(earlier)
        .filter(|one| one.unread_buckets > 0);
    let mut records = 0;
    let enough = unread.take(SPANS_AT_ONCE).take_while(|one| {
        let is_needed = records < room;
        records += one.unread_buckets;
        is_needed
    });
    let chosen = Vec::from_iter(enough);
    let share = room.div_ceil(chosen.len().max(1));
    (chosen, share)
}

/// Interleaves lists by time. Each keeps its own order, even where a clock has jumped.
fn merge<T>(mut lists: Vec<VecDeque<(u64, T)>>) -> Vec<T> {
    lists.retain(|list| !list.is_empty());
    let next = || {
        let heads = lists
            .iter_mut()
            .filter_map(|list| Some((list.front()?.0, list)));
        let (_, earliest) = heads.min_by_key(|(time_ms, _)| *time_ms)?;
        earliest.pop_front().map(|(_, change)| change)
    };
    std::iter::from_fn(next).collect()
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

    #[test]
    fn merging_by_time_keeps_the_order_of_a_span_whose_clock_went_back() {
        let lists = [vec![(9, 'a'), (1, 'b')], vec![], vec![(2, 'c'), (10, 'd')]];
        let merged = merge(lists.map(VecDeque::from).into());
        assert_eq!(String::from_iter(merged), "cabd");
    }
}
