//! Decides which commands a full store accepts: those that do not increase the total size of the
//! values.
//!
//! Only value bytes count. If deadlines and causal contexts counted too, a full store would refuse
//! to set an expiry, or to remove a short member from a collection.

use std::sync::atomic::{AtomicU64, Ordering};

use vnode_ring::ObjectRef;
use vnode_store::{RowKey, Store, StoreError};

/// The number of bytes by which a value may grow in a full store when it goes from having no
/// deadline to having one. The allowance lets the guest also record the deadline inside the value.
const DEADLINE_BYTES: usize = 32;

/// Tells the replicas of a service on one node whether it has reached its storage quota. They then
/// treat their stores as full.
#[doc(hidden)]
#[derive(Default)]
pub struct StorageGate(AtomicU64);

impl StorageGate {
    /// Sets the quota that the service has reached, in bytes, or `None` if it has room.
    pub fn set_reached(&self, quota: Option<u64>) {
        self.0.store(quota.unwrap_or(0), Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        match self.0.load(Ordering::Relaxed) {
            0 => Ok(()),
            max => Err(StoreError::OverQuota { max }),
        }
    }
}

/// Whether storing these objects would add data.
#[cold]
pub(crate) fn adds_data<'a>(
    store: &mut dyn Store,
    writes: impl Iterator<Item = (RowKey<'a>, &'a [u8])>,
) -> Result<bool, StoreError> {
    let (mut added, mut removed) = (0, 0);
    for (row, object) in writes {
        let (old, new) = (store.get(row)?.and_then(Values::of), Values::of(object));
        added += new.map_or(0, |new| new.bytes);
        removed += old.map_or(0, |old| old.bytes);
        match (old, new) {
            (None, Some(_)) => added += row.key.len() + 1,
            (Some(old), Some(new)) if new.expire && !old.expire => removed += DEADLINE_BYTES,
            _ => {}
        }
    }
    Ok(added > removed)
}

/// The total size of an object's values, and whether any of them expires.
#[derive(Clone, Copy)]
struct Values {
    bytes: usize,
    expire: bool,
}

impl Values {
    /// Summarizes the values of an encoded object. Returns `None` for a tombstone or an unreadable
    /// object.
    fn of(object: &[u8]) -> Option<Values> {
        let object = ObjectRef::parse(object).ok()?;
        let versions = object.versions();
        let lengths = versions.filter_map(|version| Some(version.content().value?.len()));
        Some(Values {
            bytes: lengths.reduce(usize::saturating_add)?,
            expire: object.deadlines().next().is_some(),
        })
    }
}
