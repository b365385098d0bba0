//! Pauses the delivery of a range's messages while a backup reads their senders and receivers. Such
//! a pause is called a *hold*.
//!
//! Holds are stored in a row of the range, so they persist if another node takes over dispatching
//! the range's tasks. An expired hold is removed in the same commit that dispatches the next
//! messages. So if a backup's hold is still stored, no message has been dispatched. This guarantee
//! does not depend on clocks.

use bincode::{Decode, Encode};
use vnode_ring::PartitionId;
use vnode_ring::strong::encode;
use vnode_store::RowKey;

use super::values;
use crate::ReplicaError;
use crate::backup::is_snapshot;
use crate::rows::RowStore;

const KEY: &[u8] = b"\xffhost:hold";
/// How long a backup's pause of message delivery lasts unless it is renewed.
const LEASE_MS: u64 = 30_000;
/// The maximum number of backups that can pause a range's messages at one time.
const HOLDS_MAX: usize = 8;

pub(crate) fn is_hold(key: &[u8]) -> bool {
    key == KEY
}

/// A backup's request to begin, renew or end its pause of message delivery. The variant order is
/// part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum HoldStep {
    /// Stops dispatching messages.
    Begin,
    /// Extends the pause of message delivery. From the first renewal on, the sender also keeps the
    /// rows of messages whose delivery completes during the pause.
    Renew,
    /// Ends the pause of message delivery.
    End,
}

/// One backup's pause of a range's message delivery. The field order is part of the stored format.
#[derive(Clone, Copy, Encode, Decode)]
struct Hold {
    id: u64,
    renewed_ms: u64,
    keeps_delivered: bool,
}

impl Hold {
    fn is_current(&self, now_ms: u64) -> bool {
        self.renewed_ms.abs_diff(now_ms) < LEASE_MS
    }
}

/// Stages the start, renewal or end of a backup's pause of message delivery.
pub(crate) fn stage_hold(
    store: &mut RowStore,
    range: PartitionId,
    (id, step): (u64, HoldStep),
    now_ms: u64,
) -> Result<bool, ReplicaError> {
    let mut holds = holds(store, range)?;
    let exists = holds.iter().any(|hold| hold.id == id);
    holds.retain(|hold| hold.id != id && hold.is_current(now_ms));
    let most = HOLDS_MAX / if is_snapshot(id) { 2 } else { 1 };
    match step {
        HoldStep::Begin if holds.len() >= most => return Ok(false),
        HoldStep::Renew if !exists => return Ok(false),
        HoldStep::Begin | HoldStep::Renew => holds.push(Hold {
            id,
            renewed_ms: now_ms,
            keeps_delivered: step == HoldStep::Renew,
        }),
        HoldStep::End => {}
    }
    stage_holds(store, range, &holds, now_ms).map(|()| true)
}

/// Whether a backup has paused the delivery of this range's messages. If all pauses have
/// expired, also stages their removal.
pub(crate) fn is_held(
    store: &mut RowStore,
    range: PartitionId,
    now_ms: u64,
) -> Result<bool, ReplicaError> {
    let holds = holds(store, range)?;
    let is_held = holds.iter().any(|hold| hold.is_current(now_ms));
    if !is_held && !holds.is_empty() {
        stage_holds(store, range, &[], now_ms)?;
    }
    Ok(is_held)
}

/// Whether a backup in progress requires this tag's delivered messages to be kept instead of
/// deleted.
pub(crate) fn keeps_delivered(store: &mut RowStore, hash: u64) -> Result<bool, ReplicaError> {
    let holds = holds(store, store.ring_size().range_of(hash))?;
    Ok(holds.iter().any(|hold| hold.keeps_delivered))
}

fn hold_row(store: &RowStore, range: PartitionId) -> RowKey<'static> {
    let (hash, _) = store.ring_size().hash_range(range);
    RowKey { hash, key: KEY }
}

fn holds(store: &mut RowStore, range: PartitionId) -> Result<Vec<Hold>, ReplicaError> {
    let object = store.get(hold_row(store, range))?;
    let siblings = object
        .into_iter()
        .flat_map(|object| values::<Vec<Hold>>(KEY, object));
    Ok(siblings.flatten().collect())
}

fn stage_holds(
    store: &mut RowStore,
    range: PartitionId,
    holds: &[Hold],
    now_ms: u64,
) -> Result<(), ReplicaError> {
    let value = (!holds.is_empty()).then(|| encode(&holds));
    store.update_internal(hold_row(store, range), value.as_deref(), now_ms)
}
