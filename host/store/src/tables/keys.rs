//! The encoding of rows and of per-partition totals in the tables.
//!
//! A row's table key is the service (u16), the partition (u16) and the hash (u64), all big-endian,
//! followed by the row's key. The first four bytes alone are the key of the partition's [`Totals`].

use std::ops::Bound;

use super::snapshot::Span;
use crate::RowKey;
use crate::catalog::PartitionKey;

const PREFIX: usize = 12;

/// The bit that marks a partition's stored byte count as an estimate.
const GUESSED: u64 = 1 << 63;

/// A partition's row count, size and last flushed commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// The number of live rows.
    pub(crate) live: u64,
    /// Bytes of keys and objects.
    pub(crate) bytes: u64,
    /// Whether `bytes` is only an estimate, which may be too low.
    pub(crate) guessed: bool,
    /// The last journal commit that the totals include.
    pub(crate) commit: u64,
}

/// Decodes a table key into a row key; `None` if it does not belong to a row.
pub(crate) fn decode_key(key: &[u8]) -> Option<RowKey<'_>> {
    let (prefix, key) = key.split_first_chunk::<PREFIX>()?;
    let (_, hash) = prefix.split_first_chunk::<4>()?;
    let (hash, _) = hash.split_first_chunk()?;
    Some(RowKey {
        hash: u64::from_be_bytes(*hash),
        key,
    })
}

pub(crate) fn decode_place(key: &[u8]) -> Option<PartitionKey> {
    let (service, rest) = key.split_first_chunk()?;
    Some(PartitionKey {
        service: u16::from_be_bytes(*service),
        partition: u16::from_be_bytes(*rest.first_chunk()?),
    })
}

pub(super) fn encode_key(place: PartitionKey, row: RowKey<'_>, into: &mut Vec<u8>) {
    into.clear();
    into.reserve(PREFIX + row.key.len());
    into.extend_from_slice(&prefix(place));
    into.extend_from_slice(&row.hash.to_be_bytes());
    into.extend_from_slice(row.key);
}

pub(crate) fn prefix(place: PartitionKey) -> [u8; 4] {
    (u32::from(place.service) << 16 | u32::from(place.partition)).to_be_bytes()
}

/// The exclusive upper bound of a partition's keys. The addition cannot overflow, because the
/// highest service number is never assigned.
pub(super) fn after(place: PartitionKey) -> [u8; 4] {
    (u32::from(place.service) << 16 | u32::from(place.partition))
        .saturating_add(1)
        .to_be_bytes()
}

pub(crate) fn encode_totals(totals: Totals) -> Vec<u8> {
    let bytes = totals.bytes | if totals.guessed { GUESSED } else { 0 };
    [totals.live, bytes, totals.commit]
        .into_iter()
        .flat_map(u64::to_be_bytes)
        .collect()
}

pub(crate) fn decode_totals(bytes: &[u8]) -> Option<Totals> {
    let (live, rest) = bytes.split_first_chunk()?;
    let (total, rest) = rest.split_first_chunk()?;
    let (commit, rest) = rest.split_first_chunk()?;
    let total = u64::from_be_bytes(*total);
    rest.is_empty().then(|| Totals {
        live: u64::from_be_bytes(*live),
        bytes: total & !GUESSED,
        guessed: total & GUESSED != 0,
        commit: u64::from_be_bytes(*commit),
    })
}

/// The key range of a partition's rows, from the bound `from` up to and including the rows with
/// hash `to_hash`.
pub(super) fn span(place: PartitionKey, from: Bound<RowKey<'_>>, to_hash: u64) -> Span {
    let start = match from {
        Bound::Included(row) => key(place, row),
        Bound::Excluded(row) => [key(place, row), vec![0]].concat(),
        Bound::Unbounded => key(place, RowKey { hash: 0, key: &[] }),
    };
    let end = match to_hash.checked_add(1) {
        Some(hash) => key(place, RowKey { hash, key: &[] }),
        None => after(place).to_vec(),
    };
    Span {
        start: start.into(),
        end: end.into(),
    }
}

/// The key range of a partition's rows that have the same hash as `before` and a lower key.
pub(super) fn span_before(place: PartitionKey, before: RowKey<'_>) -> Span {
    Span {
        start: key(place, RowKey { key: &[], ..before }).into(),
        end: key(place, before).into(),
    }
}

fn key(place: PartitionKey, row: RowKey<'_>) -> Vec<u8> {
    let mut key = Vec::new();
    encode_key(place, row, &mut key);
    key
}
