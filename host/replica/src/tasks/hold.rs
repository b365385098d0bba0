//! Holds back the messages of a range while a backup reads their senders and receivers.
//!
//! The holds are stored in a row of the range, so they survive a change of its leader. An expired
//! hold is removed in the commit that dispatches the next messages. A backup that still finds its
//! hold therefore knows that no message was dispatched, regardless of clocks.

use bincode::{Decode, Encode};
use vnode_ring::PartitionId;
use vnode_ring::strong::encode;
use vnode_store::RowKey;

use super::values;
use crate::{Replica, ReplicaError};

const KEY: &[u8] = b"\xffhost:hold";
/// How long a hold lasts unless it is renewed.
const LEASE_MS: u64 = 30_000;
/// Backups that can hold one range at a time.
const HOLDS_MAX: usize = 8;

pub(crate) fn is_hold(key: &[u8]) -> bool {
    key == KEY
}

/// A backup's operation on its hold. Variant order is wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum HoldStep {
    /// Stops dispatching messages.
    Begin,
    /// Extends the hold. From the first renewal on, delivered messages also stay in their outboxes.
    Renew,
    /// Releases the hold.
    End,
}

/// One backup's hold on a range. Field order is stored format.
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

impl Replica {
    /// Stages a step of the hold with this id. Returns false if a hold to renew is gone, or if
    /// there is no room for a new one.
    pub fn stage_hold(
        &mut self,
        range: PartitionId,
        (id, step): (u64, HoldStep),
        now_ms: u64,
    ) -> Result<bool, ReplicaError> {
        let mut holds = self.holds(range)?;
        let exists = holds.iter().any(|hold| hold.id == id);
        holds.retain(|hold| hold.id != id && hold.is_current(now_ms));
        match step {
            HoldStep::Begin if holds.len() >= HOLDS_MAX => return Ok(false),
            HoldStep::Renew if !exists => return Ok(false),
            HoldStep::Begin | HoldStep::Renew => holds.push(Hold {
                id,
                renewed_ms: now_ms,
                keeps_delivered: step == HoldStep::Renew,
            }),
            HoldStep::End => {}
        }
        self.stage_holds(range, &holds, now_ms).map(|()| true)
    }

    /// Whether the messages of a range must wait. Stages the removal of holds that have all lapsed.
    pub(super) fn is_held(
        &mut self,
        range: PartitionId,
        now_ms: u64,
    ) -> Result<bool, ReplicaError> {
        let holds = self.holds(range)?;
        let is_held = holds.iter().any(|hold| hold.is_current(now_ms));
        if !is_held && !holds.is_empty() {
            self.stage_holds(range, &[], now_ms)?;
        }
        Ok(is_held)
    }

    /// Whether the delivered messages of the tag with this hash must stay.
    pub(super) fn keeps_delivered(&mut self, hash: u64) -> Result<bool, ReplicaError> {
        let holds = self.holds(self.ring_size.range_of(hash))?;
        Ok(holds.iter().any(|hold| hold.keeps_delivered))
    }

    fn hold_row(&self, range: PartitionId) -> RowKey<'static> {
        let (hash, _) = self.ring_size.hash_range(range);
        RowKey { hash, key: KEY }
    }

    fn holds(&mut self, range: PartitionId) -> Result<Vec<Hold>, ReplicaError> {
        let object = self.store.get(self.hold_row(range))?;
        let siblings = object
            .into_iter()
            .flat_map(|object| values::<Vec<Hold>>(KEY, object));
        Ok(siblings.flatten().collect())
    }

    fn stage_holds(
        &mut self,
        range: PartitionId,
        holds: &[Hold],
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        let value = (!holds.is_empty()).then(|| encode(&holds));
        self.update_internal(self.hold_row(range), value.as_deref(), now_ms)
    }
}
