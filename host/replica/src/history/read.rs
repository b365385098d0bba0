//! Pages through the records of a range, forwards or backwards.

use std::ops::{Bound, ControlFlow};

use bincode::{Decode, Encode};
use vnode_ring::strong::{decode, encode};
use vnode_store::{Page, RowKey, Scan, StoreError};

use super::buckets::{Buckets, record_in};
use super::keys::{self, BucketSpan, ChangeId};
use super::record::{Head, Record};
use crate::internal;
use crate::rows::RowStore;

/// The limit on what one page examines. The vnode serves nothing else while it reads a page.
const PAGE_BYTES: usize = 512 * 1024;

/// A record as it is stored. It is decoded by its reader, so that the vnode does not have to.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Entry {
    /// The record's id.
    pub id: ChangeId,
    bytes: Vec<u8>,
}

impl Entry {
    /// Decodes the record.
    pub fn record(&self) -> Option<Record> {
        decode(&self.bytes)
    }

    /// Replaces the record.
    pub fn set_record(&mut self, record: &Record) {
        self.bytes = encode(record);
    }

    /// The size of the encoded record.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }
}

/// The records that follow an id, oldest first.
#[derive(Debug, Default, Encode, Decode)]
pub struct NewerPage {
    /// The next records.
    pub entries: Vec<Entry>,
    /// The number of buckets that have records after those.
    pub unread_buckets: usize,
}

/// Asks for the records of some buckets, bucket by bucket and each from its newest record.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct OlderQuery {
    /// The buckets that have yet to be read.
    pub span: BucketSpan,
    /// The first bucket continues before this record.
    pub before: Option<ChangeId>,
    /// Only records after this time are returned.
    pub after_ms: u64,
    /// Only the records of the entity with this hash are returned.
    pub entity: Option<u64>,
}

/// The answer to an [`OlderQuery`].
#[derive(Debug, Encode, Decode)]
pub struct OlderPage {
    /// The records. A page can be empty even if more pages follow.
    pub entries: Vec<Entry>,
    /// The query for the rest.
    pub next: Option<OlderQuery>,
    /// The buckets that were read have every change after this time.
    pub since_ms: u64,
    /// The last record of those buckets.
    pub last: ChangeId,
}

/// A record that has been located, but not copied.
pub(super) struct Found {
    pub(super) id: ChangeId,
    pub(super) head: Head,
    pub(super) bytes: usize,
}

impl Buckets {
    /// Locates up to `limit` records that follow an id, in order. Also returns whether more follow.
    pub(super) fn upcoming(
        &self,
        store: &mut RowStore,
        (span, after): (BucketSpan, ChangeId),
        limit: usize,
    ) -> Result<(Vec<Found>, bool), StoreError> {
        let starts = self.within(span).filter_map(|(bucket, ends)| {
            let from = after.max(ends.mark.pruned);
            (ends.last > from).then_some((bucket, from, ends.last))
        });
        let starts = Vec::from_iter(starts);
        let share = limit.div_ceil(starts.len().max(1));
        // Records after the lowest id at which a bucket's share ended could be out of order.
        let (mut all, mut cut) = (Vec::new(), None::<ChangeId>);
        for &(bucket, from, last) in &starts {
            let (hash, key) = (keys::hash_of(bucket), &from.key(self.era));
            let scan = Scan {
                from: match from.bucket < bucket {
                    true => Bound::Included(RowKey { hash, key }),
                    false => Bound::Excluded(RowKey { hash, key }),
                },
                to_hash: hash,
                max_rows: share,
                max_bytes: PAGE_BYTES,
            };
            let mut reached = from;
            store.scan(&scan, &mut |row, object| {
                let Some((id, head, bytes)) = record_in(row, object, self.era) else {
                    reached = last;
                    return ControlFlow::Break(());
                };
                let bytes = bytes.len();
                all.push(Found { id, head, bytes });
                reached = id;
                ControlFlow::Continue(())
            })?;
            if reached < last {
                cut = Some(cut.map_or(reached, |cut| cut.min(reached)));
            }
        }
        all.retain(|found| cut.is_none_or(|cut| found.id <= cut));
        all.sort_unstable_by_key(|found| found.id);
        let has_more = cut.is_some() || all.len() > limit;
        all.truncate(limit);
        Ok((all, has_more))
    }

    /// Divides the buckets into spans, each with an id that follows its pruned records and precedes
    /// its kept ones. There are several only after ranges with different logs have merged.
    pub(crate) fn starts(
        &self,
        store: &mut RowStore,
    ) -> Result<Vec<(BucketSpan, ChangeId)>, StoreError> {
        let (mut starts, mut first_kept) = (Vec::<(BucketSpan, ChangeId)>::new(), None);
        for (bucket, ends) in self.within(self.span) {
            let (own, pruned) = (BucketSpan::one(bucket), ends.mark.pruned);
            let kept = self
                .upcoming(store, (own, pruned), 1)?
                .0
                .pop()
                .map(|one| one.id);
            let first = first_kept.into_iter().chain(kept).min();
            match starts.last_mut() {
                Some((span, start)) if first.is_none_or(|first| pruned.max(*start) < first) => {
                    (span.last, *start, first_kept) = (bucket, pruned.max(*start), first);
                }
                _ => {
                    starts.push((own, pruned));
                    first_kept = kept;
                }
            }
        }
        Ok(starts)
    }

    /// Reads up to `limit` records that follow an id. Returns `None` if some have been pruned.
    pub(crate) fn newer(
        &self,
        store: &mut RowStore,
        (span, after): (BucketSpan, ChangeId),
        limit: usize,
    ) -> Result<Option<NewerPage>, StoreError> {
        if self.within(span).any(|(_, one)| one.mark.pruned > after) {
            return Ok(None);
        }
        let (mut entries, mut size) = (Vec::new(), 0);
        if limit > 0 {
            for Found { id, .. } in self.upcoming(store, (span, after), limit)?.0 {
                let (hash, key) = (keys::hash_of(id.bucket), &id.key(self.era));
                let bytes = store.get_internal(RowKey { hash, key })?;
                let bytes = bytes.ok_or(StoreError::Closed)?.to_vec();
                size += bytes.len();
                entries.push(Entry { id, bytes });
                if size >= PAGE_BYTES {
                    break;
                }
            }
        }
        let reached = entries.last().map_or(after, |entry| entry.id);
        let unread = self.within(span).filter(|(_, one)| one.last > reached);
        Ok(Some(NewerPage {
            entries,
            unread_buckets: unread.count(),
        }))
    }

    /// Reads the next page of a query, as far as it concerns this range.
    pub(crate) fn older(
        &self,
        store: &mut RowStore,
        query: OlderQuery,
    ) -> Result<OlderPage, StoreError> {
        let mut page = OlderPage {
            entries: Vec::new(),
            next: None,
            since_ms: 0,
            last: ChangeId::default(),
        };
        let (mut examined, mut before) = (0, query.before);
        let rest = |first, before| {
            let span = BucketSpan {
                first,
                ..query.span
            };
            (first <= span.last).then_some(OlderQuery {
                span,
                before,
                ..query
            })
        };
        for (bucket, ends) in self.within(query.span) {
            page.since_ms = page.since_ms.max(ends.mark.since_ms);
            page.last = page.last.max(ends.last);
            page.next = rest(bucket + 1, None);
            let key = before.take().map(|id| id.key(self.era));
            if ends.last == ends.mark.pruned {
                continue;
            }
            let (hash, key) = (
                keys::hash_of(bucket),
                &key.unwrap_or(keys::end_key(self.era)),
            );
            let mut visit = |row: RowKey<'_>, object: &[u8]| {
                let record = record_in(row, object, self.era);
                let record = record.filter(|(_, head, _)| head.time_ms > query.after_ms);
                let Some((id, head, bytes)) = record else {
                    return ControlFlow::Break(());
                };
                if query.entity.is_none_or(|entity| entity == head.hash) {
                    let bytes = bytes.to_vec();
                    page.entries.push(Entry { id, bytes });
                }
                examined += bytes.len();
                if examined >= PAGE_BYTES {
                    page.next = rest(bucket, Some(id));
                    return ControlFlow::Break(());
                }
                // The rows before this one are pruned, and skipping them could take long.
                match head.offset == ends.mark.offset {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            };
            (store.backend_mut()).scan_back(RowKey { hash, key }, &mut visit)?;
            if examined >= PAGE_BYTES {
                break;
            }
        }
        Ok(page)
    }
}

/// Visits one page of rows like [`RowStore::scan`], but seeks past the history, which can be far
/// larger than the rest.
pub(crate) fn scan_without_history(
    mut read: impl FnMut(&Scan<'_>, &mut vnode_store::Visit<'_>) -> Result<Page, StoreError>,
    scan: &Scan<'_>,
    visit: &mut vnode_store::Visit<'_>,
) -> Result<Page, StoreError> {
    let mut rest = *scan;
    loop {
        let (mut bucket, mut rows, mut bytes) = (None, 0, 0);
        let page = read(&rest, &mut |row, object| {
            if keys::is_history(row) && internal::is_internal(row.key, object) {
                bucket = Some(row.hash);
                return ControlFlow::Break(());
            }
            (rows, bytes) = (rows + 1, bytes + row.key.len() + object.len());
            visit(row, object)
        })?;
        let Some(hash) = bucket else {
            return Ok(page);
        };
        let key = keys::PREFIX_END;
        rest.from = Bound::Included(RowKey { hash, key });
        rest.max_rows -= rows;
        rest.max_bytes = rest.max_bytes.saturating_sub(bytes);
    }
}
