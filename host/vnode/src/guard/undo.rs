//! Records the writes of a new version that the old one has not confirmed, so that a rollback can
//! list them and put the earlier values back. The record is bounded and lives in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use vnode_ring::ObjectRef;
use vnode_ring::strong::Admission;
use vnode_store::RowKey;
use vnode_wasm::{Done, Instance, Prepared, Refusal};

use super::Guard;
use crate::Vnode;
use crate::failure::Failure;

/// The most keys that one node records for a rollout.
const KEYS_MAX: usize = 100_000;
/// The limit on their keys and earlier objects together.
const BYTES_MAX: usize = 32 << 20;

/// The keys that the new version has written on this node.
#[derive(Default)]
pub struct UndoLog {
    keys: BTreeMap<Vec<u8>, Undo>,
    bytes: usize,
    unrecorded: u64,
}

/// How to undo the last unbroken run of writes to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undo {
    /// The encoded object before the first of them.
    before: Option<Vec<u8>>,
    /// The digest of the object after the last.
    after: u64,
    /// Whether it has been undone.
    pub restored: bool,
}

impl UndoLog {
    /// The number of writes for which there was no room.
    pub fn unrecorded(&self) -> u64 {
        self.unrecorded
    }

    /// Up to `count` entries, from the first key after `cursor` on.
    pub fn page(&self, cursor: Option<&[u8]>, count: usize) -> Vec<(Vec<u8>, Undo)> {
        let from = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.keys.range::<[u8], _>((from, Bound::Unbounded));
        let entries = entries.map(|(key, undo)| (key.clone(), undo.clone()));
        entries.take(count).collect()
    }

    /// All entries whose keys `is_wanted` picks.
    pub fn select(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<(Vec<u8>, Undo)> {
        let wanted = self.keys.iter().filter(|(key, _)| is_wanted(key));
        wanted
            .map(|(key, undo)| (key.clone(), undo.clone()))
            .collect()
    }

    /// Notes that a key has its earlier value again.
    pub fn mark_restored(&mut self, key: &[u8]) {
        if let Some(undo) = self.keys.get_mut(key) {
            undo.restored = true;
        }
    }

    /// Records a write that replaced `before`, whose digest is `replaced`.
    fn record(&mut self, key: Vec<u8>, (before, replaced): (Option<Vec<u8>>, u64), after: u64) {
        let size = |before: &Option<Vec<u8>>| key.len() + before.as_ref().map_or(0, Vec::len);
        let known = self.keys.len();
        let freed = match self.keys.get_mut(&key) {
            Some(undo) if undo.after == replaced => return undo.after = after,
            // Somebody else has written in between, and that write must stay.
            Some(undo) => size(&undo.before),
            None if known >= KEYS_MAX => return self.unrecorded += 1,
            None => 0,
        };
        let bytes = self.bytes - freed + size(&before);
        if bytes > BYTES_MAX {
            self.unrecorded += 1;
            return;
        }
        self.bytes = bytes;
        let restored = false;
        self.keys.insert(
            key,
            Undo {
                before,
                after,
                restored,
            },
        );
    }
}

/// Commits a prepared command and records its writes.
pub(super) fn commit<T>(guard: &Guard, instance: &mut Instance, prepared: Prepared<T>) -> Done<T> {
    let state = instance.state();
    let keys = prepared.iter().flat_map(|_| state.pending_keys());
    let mut rows = Vec::new();
    for key in keys.collect::<Vec<_>>() {
        let hash = state.placement().hash_of(&key);
        match state.replica_mut().get(RowKey { hash, key: &key }) {
            Ok(before) => rows.push((hash, before.map(<[u8]>::to_vec), key)),
            Err(error) => return Done::Store(error),
        }
    }
    let done = instance.commit(prepared);
    if matches!(done, Done::Ok(_, Some(_))) {
        let replica = instance.state().replica_mut();
        // A message or timer cannot be taken back, so the rows that go with it must stay too. With
        // a wrong digest they count as written by somebody else.
        let is_final = replica.has_committed_tasks();
        for (hash, before, key) in rows {
            let object = before.as_deref().and_then(|one| ObjectRef::parse(one).ok());
            let replaced = object.map_or(0, |object| object.digest());
            let after = replica.digest(RowKey { hash, key: &key }).unwrap_or(0);
            let after = if is_final { !after } else { after };
            guard.undo().record(key, (before, replaced), after);
        }
    }
    done
}

impl Vnode {
    /// Puts back those of these keys that nobody has written since; in a strong service, all keys
    /// of a tag or none. Returns the rows that it wrote, packed as in a
    /// [`Batch`](vnode_store::Batch).
    pub fn restore(&mut self, keys: &[(Vec<u8>, Undo)], now_ms: u64) -> Result<Vec<u8>, Failure> {
        if self.service.is_strong() && !matches!(self.admission(), Admission::Run(_)) {
            return Err(Failure::Moving {
                partition: self.partition,
            });
        }
        let placement = self.service.placement.clone();
        let is_strong = self.service.is_strong();
        let commit = self.commit_staged(|replica| {
            let mut changed_tags = BTreeSet::new();
            for (key, undo) in keys.iter().filter(|_| is_strong) {
                let hash = placement.hash_of(key);
                if replica.digest(RowKey { hash, key })? != undo.after {
                    changed_tags.insert(hash);
                }
            }
            keys.iter().try_for_each(|(key, undo)| {
                let hash = placement.hash_of(key);
                if changed_tags.contains(&hash) {
                    return Ok(());
                }
                let before = undo.before.as_deref();
                replica.restore(RowKey { hash, key }, undo.after, before, now_ms)?;
                Ok::<(), Refusal>(())
            })
        })?;
        // The guest may have cached what it wrote.
        self.end();
        let rows = commit
            .and(self.replica())
            .map(|replica| replica.committed().as_bytes());
        Ok(rows.unwrap_or_default().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(log: &mut UndoLog, key: &str, before: &str, digests: (u64, u64)) {
        let before = (Some(before.as_bytes().to_vec()), digests.0);
        log.record(key.as_bytes().to_vec(), before, digests.1);
    }

    fn entry(log: &UndoLog) -> (Option<Vec<u8>>, u64) {
        let (_, undo) = log.page(None, 1).remove(0);
        (undo.before, undo.after)
    }

    #[test]
    fn a_run_of_writes_is_undone_as_far_as_the_last_write_of_somebody_else() {
        let mut log = UndoLog::default();
        write(&mut log, "k", "original", (1, 2));
        write(&mut log, "k", "first", (2, 3));
        assert_eq!(entry(&log), (Some(b"original".to_vec()), 3));
        write(&mut log, "k", "confirmed", (4, 5));
        assert_eq!(entry(&log), (Some(b"confirmed".to_vec()), 5));
        assert_eq!(log.bytes, "kconfirmed".len());
    }

    #[test]
    fn writes_beyond_the_limits_are_only_counted() {
        let mut log = UndoLog::default();
        write(&mut log, "large", &"x".repeat(BYTES_MAX), (1, 2));
        for n in 0..=KEYS_MAX {
            write(&mut log, &n.to_string(), "", (1, 2));
        }
        assert_eq!((log.keys.len(), log.unrecorded()), (KEYS_MAX, 2));
        assert_eq!(log.page(Some(b"0"), 1)[0].0, b"1");
    }
}
