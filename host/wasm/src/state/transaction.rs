//! The store operations of the typed interface.
//!
//! A command's writes are buffered until the commit, and its reads see them.

use std::borrow::Cow;
use std::ops::Bound;

use vnode_protocol::descriptor::MergePolicy;
use vnode_replica::{Replica, Update, cursor};
use vnode_ring::{ClientContext, Context, Dot, Life, Object, database_key};
use vnode_store::{KEY_BYTES_MAX, Liveness, RowKey};

use super::confinement::Confinement;
use super::savepoint::Uncommitted;
use super::tag_hash::TagHash;
use super::writes::{Write, Writes};
use super::{Lifetime, Scope};
use crate::engine::Limits;
use crate::scan::Rows;
use crate::siblings::{self, SiblingsTooBig};
use crate::values::Values;
use crate::{Guest, Placement, Refusal};

/// A vnode's rows as the running command sees them.
pub(crate) struct Transaction {
    pub(super) replica: Replica,
    pub(crate) values: Values,
    pub(super) placement: Placement,
    pub(super) scope: Scope,
    /// Size of the largest set of siblings that the running command has read.
    pub(super) sibling_bytes: usize,
    pub(super) writes: Writes,
    /// Total size of the keys and objects that the running command or transaction has put into
    /// `writes`, overwritten ones included.
    pub(super) written_bytes: usize,
    pub(super) last_tag: TagHash,
    pub(crate) confinement: Confinement,
    pub(super) uncommitted: Uncommitted,
}

impl Transaction {
    pub(super) fn new(replica: Replica, values: Values, placement: Placement) -> Transaction {
        Transaction {
            scope: Scope {
                range: replica.partition(),
                writes: false,
                now_ms: 0,
                seed: 0,
            },
            replica,
            values,
            placement,
            sibling_bytes: 0,
            writes: Writes::default(),
            written_bytes: 0,
            last_tag: TagHash::default(),
            confinement: Confinement::default(),
            uncommitted: Uncommitted::default(),
        }
    }

    #[inline]
    pub(super) fn guest(&self) -> &Guest {
        self.values.guest()
    }

    #[inline]
    pub(super) fn limits(&self) -> &Limits {
        self.guest().limits()
    }

    /// The value of `key`.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        // A key over the store's size limit cannot exist, so it is not even hashed.
        if key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        let row = self.row(key)?;
        let mut value = Vec::new();
        let object = self.writes.get_or_stored(row, &mut self.replica)?;
        let Some(object) = object else {
            return Ok(None);
        };
        let life = self
            .values
            .read(key, object, self.scope.now_ms, &mut value)?;
        Ok(self.observe(row, life)?.then_some(value))
    }

    /// Replaces every version of `key` that this vnode has; `None` deletes the key. Returns whether
    /// the key had a value.
    pub(crate) fn put(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        lifetime: Lifetime,
    ) -> Result<bool, Refusal> {
        self.check_sizes(key, value)?;
        let row = self.row(key)?;
        let (schema, value) = self.encode_write(row, value, lifetime)?;
        if value.is_none() && self.has_expired(row)? {
            return Ok(false);
        }
        let update = Update {
            value: value.as_deref(),
            schema,
            now_ms: self.scope.now_ms,
        };
        let pending = self.writes.get(row);
        let Some((object, live)) = self.replica.successor(row, pending, update)? else {
            return Ok(false);
        };
        self.buffer(row, Write { object, live })?;
        Ok(live.before)
    }

    /// The live values of `key`, latest first, and the causal context that covers them.
    pub(crate) fn get_object(&mut self, key: &[u8]) -> Result<(Context, Vec<Vec<u8>>), Refusal> {
        let object = self.object(key)?;
        self.sibling_bytes = self.sibling_bytes.max(siblings::bytes(&object));
        let values = self.values.read_all(key, &object, self.scope.now_ms)?;
        if values.is_empty() && !object.is_deleted() {
            let row = self.row(key)?;
            self.observe(row, Life::Expired)?;
        }
        Ok((object.context().clone(), values))
    }

    /// Replaces the versions of `key` that `seen` covers and keeps the others as siblings. Returns
    /// the writer's new context.
    pub(crate) fn put_object(
        &mut self,
        key: &[u8],
        value: &[u8],
        seen: &ClientContext,
    ) -> Result<Result<ClientContext, SiblingsTooBig>, Refusal> {
        self.check_sizes(key, Some(value))?;
        let row = self.row(key)?;
        let dot = self.replica.next_dot()?;
        if seen.context.covers(dot) {
            return Err(Refusal::FutureContext);
        }
        let (schema, value) = self.values.stored(key, Some(value))?;
        let mut object = self.object(key)?;
        let live = Liveness {
            before: !object.is_deleted(),
            after: true,
        };
        let latest = object.versions().iter().map(|version| version.hlc).max();
        let hlc = self.replica.tick(latest, self.scope.now_ms);
        if let Some(own) = seen.own {
            object.supersede(own);
        }
        let value = value.map(Cow::into_owned);
        object.put(&seen.context, dot, hlc, (schema, value))?;
        if self.guest().descriptor().merge == MergePolicy::LastWrite {
            object.keep_latest();
        }
        if let Err(too_big) = siblings::check(&object, self.limits()) {
            return Ok(Err(too_big));
        }
        let mut write = Write {
            object: Vec::new(),
            live,
        };
        object.encode(&mut write.object);
        self.buffer(row, write)?;
        Ok(Ok(seen_now(&object, &seen.context, dot)))
    }

    /// Visits a page of the live rows in the command's range, of one database or of all, in ring
    /// order. `visit` gets each row's key, and its value if `values` is set. Returns the cursor of
    /// the next page.
    pub(super) fn scan_rows(
        &mut self,
        (from, limit): (Option<&[u8]>, usize),
        (database, values): (Option<u8>, bool),
        visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (first, last) = self.replica.ring_size().hash_range(self.scope.range);
        let start = cursor::encode(first, b"");
        // Clamp the cursor to the command's range, because a guest may pass any cursor.
        let from = from
            .filter(|from| *from > start.as_slice())
            .unwrap_or(&start);
        let written = self
            .writes
            .rows()
            .range::<[u8], _>((Bound::Excluded(from), Bound::Unbounded))
            .take_while(|(at, _)| cursor::row(at).hash <= last);
        let mut rows = Rows {
            read: |key: &[u8], object: &[u8], out: &mut Vec<u8>| match values {
                true => self.values.read(key, object, self.scope.now_ms, out),
                false => self.values.life(object, self.scope.now_ms),
            },
            database,
            written: written.peekable(),
            reached: from.to_vec(),
            value: Vec::new(),
            expired: Vec::new(),
            failed: None,
            visit,
        };
        let next = rows.page(&mut self.replica, last, limit)?;
        for at in &rows.expired {
            self.uncommitted.note_expired();
            self.replica.saw_expired(cursor::row(at))?;
        }
        match rows.failed {
            Some(error) => Err(error),
            None => Ok(next),
        }
    }

    /// The size of the committed rows, without the history: evicting keys would only add to that.
    /// It is too low until the rows have been scanned once, of which each call does one step.
    pub(crate) fn stored_bytes(&mut self) -> u64 {
        match self.replica.timeline().may_have_records() {
            true => (self.replica.count_keys(self.scope.range)).map_or(0, |one| one.bytes()),
            false => self.replica.store().stats().bytes,
        }
    }

    /// The row of `key`, which the command must be allowed to access.
    pub(super) fn row<'a>(&mut self, key: &'a [u8]) -> Result<RowKey<'a>, Refusal> {
        let hash = self.last_tag.of(&self.placement, key);
        self.check_place(hash, key)?;
        Ok(RowKey { hash, key })
    }

    /// Checks the sizes of a key and value. Call it before hashing the key, whose length may be
    /// unbounded.
    pub(super) fn check_sizes(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), Refusal> {
        let limits = self.limits();
        if !self.scope.writes {
            return Err(Refusal::ReadOnly);
        }
        self.check_key_size(database_key(key).map_or(key, |(_, key)| key).len())?;
        let bytes = value.map_or(0, <[u8]>::len);
        if bytes > limits.value_bytes_max {
            return Err(Refusal::ValueTooBig {
                bytes,
                max: limits.value_bytes_max,
            });
        }
        Ok(())
    }

    pub(super) fn check_key_size(&self, bytes: usize) -> Result<(), Refusal> {
        let max = self.limits().key_bytes_max;
        if bytes > max {
            return Err(Refusal::KeyTooBig { bytes, max });
        }
        Ok(())
    }

    fn object(&mut self, key: &[u8]) -> Result<Object, Refusal> {
        if key.len() > KEY_BYTES_MAX {
            return Ok(Object::default());
        }
        let row = self.row(key)?;
        let object = self.writes.get_or_stored(row, &mut self.replica)?;
        Ok(object.map(Object::decode).transpose()?.unwrap_or_default())
    }

    /// Adds to the size of the command's buffered writes, and fails above the limit. The buffer is
    /// host memory, and is limited to the same size as the guest's memory.
    pub(super) fn count_written(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.written_bytes += bytes;
        let max = self.limits().memory_bytes_max;
        match self.written_bytes > max {
            true => Err(Refusal::WritesTooBig { max }),
            false => Ok(()),
        }
    }

    pub(super) fn buffer(&mut self, row: RowKey<'_>, write: Write) -> Result<(), Refusal> {
        self.count_written(row.key.len() + write.object.len())?;
        self.writes.put(row, write);
        Ok(())
    }
}

/// Returns a client's new causal context after it has written `dot` to `object`. `context` is what
/// the client had seen before the write.
///
/// A context covers all dots of an actor up to a sequence number. If there are siblings, adding the
/// new dot could cover them too. The client's next write would then overwrite siblings that it has
/// never read. In that case the dot is returned separately. Concurrent deletes do not count as
/// siblings, because overwriting one loses no data.
fn seen_now(object: &Object, context: &Context, dot: Dot) -> ClientContext {
    match object.live().nth(1) {
        None => ClientContext::from(object.context().clone()),
        Some(_) => ClientContext {
            context: context.clone(),
            own: Some(dot),
        },
    }
}

#[cfg(test)]
mod tests {
    use vnode_ring::{Actor, FIRST_SCHEMA, Hlc};

    use super::*;

    /// A key that all clients write through one vnode.
    #[derive(Default)]
    struct Key {
        object: Object,
        writes: u64,
    }

    impl Key {
        /// Writes a value, or deletes, and returns the writer's new context.
        fn put(&mut self, value: Option<&str>, seen: &ClientContext) -> ClientContext {
            self.writes += 1;
            let dot = Dot {
                actor: Actor(1),
                seq: self.writes,
            };
            let value = value.map(|value| value.as_bytes().to_vec());
            if let Some(own) = seen.own {
                self.object.supersede(own);
            }
            let written =
                self.object
                    .put(&seen.context, dot, Hlc(self.writes), (FIRST_SCHEMA, value));
            written.unwrap();
            seen_now(&self.object, &seen.context, dot)
        }

        fn values(&self) -> Vec<&[u8]> {
            self.object.live().collect()
        }
    }

    #[test]
    fn write_replaces_the_same_clients_previous_value_and_keeps_unseen_siblings() {
        let nothing = ClientContext::default();
        let mut key = Key::default();
        key.put(None, &nothing);
        let first = key.put(Some("first"), &nothing);
        let second = key.put(Some("second"), &first);
        assert_eq!(
            key.values(),
            [b"second"],
            "a tombstone must not count as a sibling"
        );
        key.put(Some("unseen"), &nothing);
        let third = key.put(Some("third"), &second);
        assert_eq!(key.values(), [&b"third"[..], b"unseen"]);
        let fourth = key.put(Some("fourth"), &third);
        assert_eq!(key.values(), [&b"fourth"[..], b"unseen"]);
        key.put(Some("fifth"), &fourth);
        assert_eq!(key.values(), [&b"fifth"[..], b"unseen"]);
    }
}
