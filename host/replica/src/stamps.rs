//! Watch versions (*stamps*) for optimistic locking: a key keeps its watch version until it
//! changes.
//!
//! Watch versions are kept in memory and never reused. If one is forgotten, or was issued by
//! another replica, the key merely appears to have changed.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use vnode_ring::is_private;
use vnode_store::{Batch, Change, Dot, RowKey};
use xxhash_rust::xxh3::xxh3_64;

use crate::is_internal_key;

/// The maximum number of watch versions that a replica keeps. When the limit is reached, the
/// replica discards all of them.
const STAMPS_MAX: usize = 16 * 1024;

/// A watch version: identifies the state of a key at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Stamp {
    /// Identifies the replica that issued this watch version. It changes each time that the replica
    /// is opened.
    opening: (u64, u64),
    number: u64,
}

/// The current watch version numbers, keyed by row hash and key digest. An entry without a key
/// digest covers the whole tag.
#[derive(Default)]
pub(crate) struct Stamps {
    numbers: BTreeMap<(u64, Option<u64>), u64>,
    issued: u64,
}

impl Stamps {
    /// Drops the watch versions that a write batch invalidates. Changes to internal and private
    /// rows do not invalidate a tag's version.
    #[inline]
    pub(crate) fn note_batch(&mut self, batch: &Batch) {
        if self.numbers.is_empty() {
            return;
        }
        for Change { row, .. } in batch.changes() {
            self.numbers.remove(&(row.hash, Some(xxh3_64(row.key))));
            if !is_internal_key(row.key) && !is_private(row.key) {
                self.numbers.remove(&(row.hash, None));
            }
        }
    }

    pub(crate) fn clear(&mut self) {
        self.numbers.clear();
    }

    /// Returns the watch version of a row, or of its tag if `whole_tag` is set. `dot` must differ
    /// each time that the replica is opened.
    pub(crate) fn stamp(&mut self, dot: Dot, row: RowKey<'_>, whole_tag: bool) -> Stamp {
        let Stamps { numbers, issued } = self;
        let whole_tag = whole_tag && !is_internal_key(row.key);
        let subject = (row.hash, (!whole_tag).then(|| xxh3_64(row.key)));
        if numbers.len() >= STAMPS_MAX && !numbers.contains_key(&subject) {
            numbers.clear();
        }
        *issued += 1;
        Stamp {
            opening: (dot.actor, dot.seq),
            number: *numbers.entry(subject).or_insert(*issued),
        }
    }
}
