//! The first and last positions of a range's buckets. The primary reads them once in each term.

use std::ops::ControlFlow;

use bincode::{Decode, Encode};
use vnode_ring::strong::{decode, encode};
use vnode_ring::{Actor, Dot, Hlc};
use vnode_store::{RowKey, StoreError};

use super::keys::{self, BucketSpan, ChangeId};
use super::record::Head;
use crate::internal;
use crate::rows::RowStore;

/// Where a bucket's records begin. It is stored when recording starts, and when records are pruned.
#[derive(Clone, Copy, Default, Encode, Decode)]
pub(super) struct Mark {
    /// The bucket has every change after this time.
    pub(super) since_ms: u64,
    /// The last record that was pruned.
    pub(super) pruned: ChangeId,
    /// The [offset](super::Record::offset) of the record after that one.
    pub(super) offset: u64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Bucket {
    pub(super) mark: Mark,
    /// The last record, which may have been pruned.
    pub(super) last: ChangeId,
    /// The [offset](super::Record::offset) of the next record.
    pub(super) end: u64,
}

/// The buckets of one range, in one era and term.
pub(crate) struct Buckets {
    pub(super) era: u64,
    term: u64,
    pub(super) span: BucketSpan,
    all: Vec<Bucket>,
    /// The time of the first record, once it has been looked up.
    pub(super) oldest_ms: Option<u64>,
    /// The time of the latest record or mark.
    pub(crate) latest_ms: u64,
}

/// The size and the time span of a range's history.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct Summary {
    /// The size of the records.
    pub bytes: u64,
    /// The range has every change after this time.
    pub since_ms: u64,
    /// The time of the first record.
    pub oldest_ms: Option<u64>,
    /// No record is later than this time.
    pub latest_ms: u64,
    /// The last record.
    pub last: ChangeId,
    /// Whether the store is full, or the service has reached its quota.
    pub is_full: bool,
}

impl Buckets {
    /// Reads the buckets, and stages a mark for each that has none.
    pub(crate) fn open(
        store: &mut RowStore,
        (era, term): (u64, u64),
        now_ms: u64,
    ) -> Result<Buckets, StoreError> {
        let span = BucketSpan::of_range(store.ring_size(), store.partition());
        let (mut all, mut latest_ms) = (Vec::new(), 0);
        for bucket in span.iter() {
            let (hash, key) = (keys::hash_of(bucket), &keys::mark_key(era));
            let stored = store.get_internal(RowKey { hash, key })?.and_then(decode);
            let mark = stored.unwrap_or(Mark {
                since_ms: now_ms,
                ..Mark::default()
            });
            let last = match stored {
                Some(_) => last_record(store, era, hash)?,
                None => stage_mark(store, (era, bucket), &mark).map(|()| None)?,
            };
            let (last, end, time_ms) = last.unwrap_or((mark.pruned, mark.offset, mark.since_ms));
            all.push(Bucket { mark, last, end });
            latest_ms = latest_ms.max(time_ms);
        }
        Ok(Buckets {
            era,
            term,
            span,
            all,
            oldest_ms: None,
            latest_ms,
        })
    }

    /// Whether the buckets were read in this era and term. In another term, another node may have
    /// changed them.
    pub(crate) fn is_of(&self, (era, term): (u64, u64)) -> bool {
        (self.era, self.term) == (era, term)
    }

    /// The buckets of `span` that the range has.
    pub(super) fn within(&self, span: BucketSpan) -> impl Iterator<Item = (u16, &Bucket)> {
        let first = span.first.max(self.span.first);
        let all = self.all.iter().skip((first - self.span.first).into());
        (first..=span.last).zip(all)
    }

    pub(super) fn get_mut(&mut self, bucket: u16) -> Option<&mut Bucket> {
        let at = bucket.checked_sub(self.span.first)?;
        self.all.get_mut(usize::from(at))
    }

    pub(crate) fn summary(&mut self, store: &mut RowStore) -> Result<Summary, StoreError> {
        if self.oldest_ms.is_none() {
            let (first, _) = self.upcoming(store, (self.span, ChangeId::default()), 1)?;
            self.oldest_ms = first.first().map(|found| found.head.time_ms);
        }
        let all = || self.all.iter();
        Ok(Summary {
            bytes: all().map(|one| one.end - one.mark.offset).sum(),
            since_ms: all().map(|one| one.mark.since_ms).max().unwrap_or(0),
            oldest_ms: self.oldest_ms,
            latest_ms: self.latest_ms,
            is_full: store.check_room(RowKey { hash: 0, key: b"" }, 1).is_err(),
            last: all().map(|one| one.last).max().unwrap_or_default(),
        })
    }
}

/// The id, the end offset and the time of a bucket's last record.
fn last_record(
    store: &mut RowStore,
    era: u64,
    hash: u64,
) -> Result<Option<(ChangeId, u64, u64)>, StoreError> {
    let (key, mut last) = (&keys::end_key(era), None);
    let mut visit = |row: RowKey<'_>, object: &[u8]| {
        last = record_in(row, object, era)
            .map(|(id, head, bytes)| (id, head.offset + bytes.len() as u64, head.time_ms));
        ControlFlow::Break(())
    };
    (store.backend_mut()).scan_back(RowKey { hash, key }, &mut visit)?;
    Ok(last)
}

/// The id, the head and the encoding of the record in a row, if it is one of this era.
pub(super) fn record_in<'a>(
    row: RowKey<'_>,
    object: &'a [u8],
    era: u64,
) -> Option<(ChangeId, Head, &'a [u8])> {
    let id = ChangeId::of_row(row, era)?;
    let bytes = internal::version(row.key, object)?.value?;
    Some((id, Head::of(bytes)?, bytes))
}

pub(super) fn stage_mark(
    store: &mut RowStore,
    (era, bucket): (u64, u16),
    mark: &Mark,
) -> Result<(), StoreError> {
    let dot = store.next_dot()?;
    stage(store, (bucket, &keys::mark_key(era)), dot, &encode(mark))
}

pub(super) fn stage_record(
    store: &mut RowStore,
    (era, id): (u64, ChangeId),
    record: &[u8],
) -> Result<(), StoreError> {
    let dot = Dot {
        actor: Actor(id.term),
        seq: id.number,
    };
    stage(store, (id.bucket, &id.key(era)), dot, record)
}

pub(super) fn stage(
    store: &mut RowStore,
    (bucket, key): (u16, &[u8]),
    dot: Dot,
    value: &[u8],
) -> Result<(), StoreError> {
    let hash = keys::hash_of(bucket);
    store.stage_internal(RowKey { hash, key }, (dot, Hlc::default()), value)
}
