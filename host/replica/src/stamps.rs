//! Stamps for optimistic locking: a key keeps its stamp until it changes.
//!
//! Stamps live in memory and are never reused. One that is forgotten, or that another replica has
//! issued, only makes a key look changed.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use vnode_ring::is_private;
use vnode_store::{Batch, Change, RowKey};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Replica, is_internal_key};

/// With more stamps, a replica forgets all.
const STAMPS_MAX: usize = 16 * 1024;

/// The state of a key at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Stamp {
    /// Identifies one opening of one replica.
    opening: (u64, u64),
    number: u64,
}

/// The numbers of the stamps in force, by hash and by the digest of a key; `None` is the whole tag.
#[derive(Default)]
pub(crate) struct Stamps {
    numbers: BTreeMap<(u64, Option<u64>), u64>,
    issued: u64,
}

impl Stamps {
    /// Drops the stamps that a batch outdates. Only rows that clients can name count for a tag.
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
}

impl Replica {
    /// The stamp of a row, or of all rows with its hash.
    pub fn stamp(&mut self, row: RowKey<'_>, whole_tag: bool) -> Stamp {
        let (dot, Stamps { numbers, issued }) = (self.first_dot(), &mut self.stamps);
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
