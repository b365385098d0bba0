//! Checkpoints: a partition's totals in the journal, which spare recovery most table lookups.
//!
//! A commit does not record the sizes of the rows that it replaces, so recovery looks them up for
//! the commits after a partition's last checkpoint. A checkpoint is the body of a marker record,
//! which hosts up to 0.1.2 skip. It holds the table key of the totals, followed by their value.

use std::collections::BTreeMap;

use super::catalog::PartitionKey;
use super::tables::{Totals, decode_place, decode_totals, encode_totals, prefix};

/// Once a partition has changed this many rows, a checkpoint precedes its next commit.
pub(super) const INTERVAL_ROWS: usize = 64;

/// The last checkpoint of each partition.
pub(super) type Checkpoints = BTreeMap<PartitionKey, Totals>;

pub(super) fn encode(place: PartitionKey, totals: Totals) -> Vec<u8> {
    [&prefix(place)[..], &encode_totals(totals)].concat()
}

/// Returns `None` if the marker's body is not a checkpoint.
pub(super) fn decode(body: &[u8]) -> Option<(PartitionKey, Totals)> {
    let (key, value) = body.split_first_chunk::<4>()?;
    Some((decode_place(key)?, decode_totals(value)?))
}
