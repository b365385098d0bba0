//! The rows of transactions. Their keys and the order of fields are part of the stored format.
//!
//! All such rows of a bucket have its second hash, so a resize moves them with their entities, and
//! a new primary finds them without scanning its range. A bucket that has any also has a fence.

use std::ops::{Bound, ControlFlow};

use bincode::{Decode, Encode};
use tokio::time::Instant;
use vnode_ring::Hlc;
use vnode_ring::atomic::{Rank, TransactionId, bucket_of};
use vnode_ring::strong::{decode, encode};
use vnode_store::{Changes, RowKey, Scan, StoreError};

use super::Ledger;
use crate::history::{Call, Link};
use crate::internal;
use crate::rows::RowStore;
use crate::tasks::{Cause, Chain, Deferred};

pub(crate) const PREFIX: &[u8] = b"\xffhost:txn:";
const DECISION: &[u8] = b"\xffhost:txn:d";
const FENCE: &[u8] = b"\xffhost:txn:f";
const INTENT: &[u8] = b"\xffhost:txn:i";

/// What a transaction does to one entity.
#[derive(Default, Encode, Decode)]
pub struct EntityChanges {
    /// The rows, encoded as in a write batch.
    pub rows: Vec<u8>,
    /// The timers, messages, requests and publications.
    pub effects: Vec<Deferred>,
    /// The workflow's step that has caused them.
    pub cause: Option<Cause>,
    /// The tasks that have led to that step.
    pub chain: Option<Chain>,
    /// The time that the guest was given.
    pub now_ms: u64,
    /// The entity's commands, if the service has a history.
    pub call: Option<Box<Call>>,
}

/// An entity's part in a transaction that another range decides.
#[derive(Encode, Decode)]
pub struct Intent {
    /// The transaction.
    pub id: TransactionId,
    /// The hash of the entity.
    pub entity: u64,
    /// The rank of its lock.
    pub rank: Rank,
    /// Its [`EntityChanges`], perhaps encrypted. `None` if it was only read.
    pub changes: Option<Vec<u8>>,
}

/// The record that a transaction has committed.
#[derive(Debug, Encode, Decode)]
pub struct Decision {
    /// The transaction.
    pub id: TransactionId,
    /// The entities that have its intents.
    pub prepared: Vec<u64>,
    /// Its place in the history.
    pub link: Link,
    /// The replies of the deciding range's commands. The row may have them encrypted.
    pub reply: Vec<u8>,
}

/// When each intent in a page of rows was stored.
pub fn intent_times(rows: &[u8]) -> impl Iterator<Item = u64> {
    let intents = Changes::new(rows).filter(|one| one.row.key.starts_with(INTENT));
    intents.filter_map(|one| Some(internal::version(one.row.key, one.object?)?.hlc.millis()))
}

fn row(hash: u64, key: &[u8]) -> RowKey<'_> {
    RowKey {
        hash: bucket_of(hash) + 1,
        key,
    }
}

/// The place of a row.
pub(crate) struct Place(u64, Vec<u8>);

impl Place {
    pub(crate) fn of_fence(hash: u64) -> Place {
        Place(hash, FENCE.to_vec())
    }

    pub(crate) fn of_intent(entity: u64) -> Place {
        Place(entity, [INTENT, &entity.to_be_bytes()].concat())
    }

    pub(crate) fn of_decision(id: TransactionId, slot: u128) -> Place {
        Place(id.home, [DECISION, &slot.to_be_bytes()].concat())
    }

    /// Reads a row that the ledger lists.
    pub(crate) fn read<T: Decode<()>>(&self, store: &mut RowStore) -> Result<T, StoreError> {
        let value = store.get_internal(row(self.0, &self.1))?;
        value.and_then(decode).ok_or_else(unreadable)
    }

    pub(crate) fn stage(
        &self,
        store: &mut RowStore,
        value: &impl Encode,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let version = (store.next_dot()?, Hlc::next(Hlc::default(), now_ms));
        store.stage_internal(row(self.0, &self.1), version, &encode(value))
    }

    pub(crate) fn stage_removal(&self, store: &mut RowStore) -> Result<(), StoreError> {
        store.staged_mut().remove(row(self.0, &self.1), false)
    }
}

fn unreadable() -> StoreError {
    StoreError::Corrupt {
        path: "the store".into(),
        what: "a row of a transaction is missing or cannot be decoded".into(),
    }
}

/// Adds the rows of a bucket to the ledger. Its intents are due for recovery at once.
pub(crate) fn load(
    store: &mut RowStore,
    bucket: u64,
    ledger: &mut Ledger,
) -> Result<(), StoreError> {
    let Some(fence) = store.get_internal(row(bucket, FENCE))? else {
        return Ok(());
    };
    ledger
        .fences
        .insert(bucket, decode(fence).ok_or_else(unreadable)?);
    let (first, now, mut is_whole) = (row(bucket, PREFIX), Instant::now(), true);
    let scan = Scan {
        from: Bound::Included(first),
        to_hash: first.hash,
        max_rows: usize::MAX,
        max_bytes: usize::MAX,
    };
    let mut add = |key: &[u8], object: &[u8]| {
        let value = || internal::version(key, object)?.value;
        if key.starts_with(INTENT) {
            let intent: Intent = decode(value()?)?;
            ledger.add_intent(intent.entity, (intent.id, intent.rank), now);
        } else if let Some(slot) = key.strip_prefix(DECISION) {
            let slot = u128::from_be_bytes(slot.try_into().ok()?);
            ledger.add_decision(decode::<Decision>(value()?)?.id, slot);
        }
        Some(())
    };
    store.scan(&scan, &mut |row, object| {
        is_whole &= add(row.key, object).is_some();
        ControlFlow::Continue(())
    })?;
    is_whole.then_some(()).ok_or_else(unreadable)
}

#[cfg(test)]
mod tests {
    use vnode_ring::atomic::Fence;

    use super::*;

    #[test]
    fn rows_have_a_fixed_format() {
        let id = TransactionId {
            number: 1,
            nonce: 2,
            home: 3,
        };
        let changes = EntityChanges {
            rows: vec![5],
            now_ms: 6,
            ..EntityChanges::default()
        };
        let intent = Intent {
            id,
            entity: 4,
            rank: Rank::new(0, 0),
            changes: Some(encode(&changes)),
        };
        assert_eq!(encode(&intent), [1, 2, 3, 4, 1, 1, 7, 1, 5, 0, 0, 0, 6, 0]);
        assert_eq!(Place::of_intent(4).1, b"\xffhost:txn:i\0\0\0\0\0\0\0\x04");
        let link = Link::default();
        let decision = Decision {
            id,
            prepared: vec![4],
            link,
            reply: vec![7],
        };
        assert_eq!(
            encode(&decision),
            [vec![1, 2, 3, 1, 4], encode(&link), vec![1, 7]].concat()
        );
        let mut fence = Fence::default();
        assert!(fence.close(id));
        assert_eq!(encode(&fence), [1, 0]);
    }
}
