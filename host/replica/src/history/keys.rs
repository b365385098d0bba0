//! The row keys and ids of records. Both are part of the stored format.
//!
//! All rows of a bucket have one hash. Their keys are [`PREFIX`] and then, big-endian:
//!
//! | Rest of the key | Value |
//! |---|---|
//! | era | the bucket's mark |
//! | era, term, log entry's number, position in the entry | a record |

use std::fmt;
use std::ops::RangeInclusive;

use bincode::{Decode, Encode};
use vnode_ring::strong::Position;
use vnode_ring::{PartitionId, RingSize};
use vnode_store::RowKey;

pub(super) const PREFIX: &[u8] = b"\xffhost:past:";
/// Sorts right after every key that starts with [`PREFIX`].
pub(crate) const PREFIX_END: &[u8] = b"\xffhost:past;";
const BITS_BELOW_BUCKET: u32 = u64::BITS - RingSize::MAX.ilog2();
const LOW_MASK: u64 = (1 << BITS_BELOW_BUCKET) - 1;
/// The low bits of every bucket's hash. They are arbitrary, so that no guest's key has that hash.
const LOW_BITS: u64 = 0x8_6973_746f_7279;

/// Identifies a record, and orders the records of a range. The order needs no clock, and survives
/// resizes, because terms keep rising when ranges split or merge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct ChangeId {
    /// The term of the log entry.
    pub term: u64,
    /// The number of the log entry.
    pub number: u64,
    /// The record's position in the log entry.
    pub nth: u32,
    /// The record's bucket. Different ranges can have equal log positions.
    pub bucket: u16,
}

impl ChangeId {
    /// The id of the `nth` record of a log entry, which belongs to the entity with this hash.
    pub(super) fn new(Position { term, number }: Position, nth: u32, hash: u64) -> ChangeId {
        ChangeId {
            term,
            number,
            nth,
            bucket: bucket_of(hash),
        }
    }

    /// The key of the record's row.
    pub(super) fn key(self, era: u64) -> Vec<u8> {
        let position = [era, self.term, self.number].map(u64::to_be_bytes);
        [PREFIX, position.as_flattened(), &self.nth.to_be_bytes()].concat()
    }

    /// The record that a row holds, if it is one of this era.
    pub(super) fn of_row(row: RowKey<'_>, era: u64) -> Option<ChangeId> {
        let rest = row.key.strip_prefix(PREFIX)?;
        let (term, rest) = rest.strip_prefix(&era.to_be_bytes())?.split_first_chunk()?;
        let (number, nth) = rest.split_first_chunk()?;
        Some(ChangeId {
            term: u64::from_be_bytes(*term),
            number: u64::from_be_bytes(*number),
            nth: u32::from_be_bytes(nth.try_into().ok()?),
            bucket: bucket_of(row.hash),
        })
    }

    /// Parses the text form that users see.
    pub fn parse(text: &str) -> Option<ChangeId> {
        let mut fields = text.split('-');
        let id = ChangeId {
            term: fields.next()?.parse().ok()?,
            number: fields.next()?.parse().ok()?,
            nth: fields.next()?.parse().ok()?,
            bucket: fields.next()?.parse().ok()?,
        };
        (fields.next().is_none() && id.bucket <= BucketSpan::ALL.last).then_some(id)
    }
}

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (term, number, nth, bucket) = (self.term, self.number, self.nth, self.bucket);
        write!(f, "{term}-{number}-{nth}-{bucket}")
    }
}

/// Consecutive buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct BucketSpan {
    /// The first bucket.
    pub first: u16,
    /// The last bucket, inclusive.
    pub last: u16,
}

impl BucketSpan {
    /// All buckets of a service.
    pub const ALL: BucketSpan = BucketSpan {
        first: 0,
        last: bucket_of(u64::MAX),
    };

    /// The bucket of the entity with this hash.
    pub fn of_hash(hash: u64) -> BucketSpan {
        BucketSpan::one(bucket_of(hash))
    }

    /// A single bucket.
    pub fn one(bucket: u16) -> BucketSpan {
        BucketSpan {
            first: bucket,
            last: bucket,
        }
    }

    /// The buckets of a range.
    pub fn of_range(size: RingSize, range: PartitionId) -> BucketSpan {
        let (first, last) = size.hash_range(range);
        BucketSpan {
            first: bucket_of(first),
            last: bucket_of(last),
        }
    }

    /// The first and the last hash of the entities whose records these buckets hold.
    pub fn hashes(self) -> (u64, u64) {
        (
            hash_of(self.first) & !LOW_MASK,
            hash_of(self.last) | LOW_MASK,
        )
    }

    /// The buckets, in order.
    pub fn iter(self) -> RangeInclusive<u16> {
        self.first..=self.last
    }

    /// Splits the span at the boundaries of a ring's ranges.
    pub fn split(self, size: RingSize) -> impl Iterator<Item = BucketSpan> {
        let from = move |first: u16| {
            let of_range = BucketSpan::of_range(size, size.range_of(hash_of(first)));
            let last = of_range.last.min(self.last);
            (first <= self.last).then_some(BucketSpan { first, last })
        };
        std::iter::successors(from(self.first), move |part| from(part.last + 1))
    }
}

#[allow(clippy::cast_possible_truncation, reason = "12 bits remain")]
const fn bucket_of(hash: u64) -> u16 {
    (hash >> BITS_BELOW_BUCKET) as u16
}

/// The hash of a bucket's rows.
pub(super) fn hash_of(bucket: u16) -> u64 {
    u64::from(bucket) << BITS_BELOW_BUCKET | LOW_BITS
}

/// The key of a bucket's mark, which sorts right before the era's records.
pub(super) fn mark_key(era: u64) -> Vec<u8> {
    [PREFIX, &era.to_be_bytes()].concat()
}

/// A key that sorts right after the era's records.
pub(super) fn end_key(era: u64) -> Vec<u8> {
    [PREFIX, &era.to_be_bytes(), &[u8::MAX]].concat()
}

/// Whether a row is a record that the log entry at this position has added.
pub(crate) fn is_record_of(row: RowKey<'_>, position: Position) -> bool {
    let id = || {
        let era = row.key.strip_prefix(PREFIX)?.first_chunk()?;
        ChangeId::of_row(row, u64::from_be_bytes(*era))
    };
    is_history(row)
        && id().is_some_and(|id| (id.term, id.number) == (position.term, position.number))
}

/// Whether a row is a record or a mark, of any era.
#[inline]
pub(crate) fn is_history(row: RowKey<'_>) -> bool {
    row.hash & LOW_MASK == LOW_BITS && row.key.starts_with(PREFIX)
}
