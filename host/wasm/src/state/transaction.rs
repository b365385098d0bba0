//! The store operations of the typed interface.
//!
//! A command's writes are buffered until [`VnodeState::commit`], and its reads see them.

use std::borrow::Cow;
use std::ops::Bound;

use vnode_protocol::descriptor::MergePolicy;
use vnode_replica::{Update, cursor};
use vnode_ring::{ClientContext, Context, Dot, Life, Object, database_key};
use vnode_store::{KEY_BYTES_MAX, Liveness, RowKey};

use super::{Lifetime, VnodeState, Write};
use crate::Refusal;
use crate::scan::Rows;
use crate::siblings::{self, SiblingsTooBig};

impl VnodeState {
    /// The value of `key`.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        // A key over the store's size limit cannot exist, so it is not even hashed.
        if key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        let row = self.row(key)?;
        let mut value = Vec::new();
        let object = match self.writes.get(row) {
            Some(object) => Some(object),
            None => self.replica.get(row)?,
        };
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

    /// Visits a page of the live rows in the command's range, in ring order. `visit` gets each key,
    /// and its value if `values` is set. Returns the cursor of the next page.
    pub(crate) fn scan(
        &mut self,
        from: Option<&[u8]>,
        limit: usize,
        values: bool,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<Option<Vec<u8>>, Refusal> {
        self.scan_rows(
            (from, limit),
            (Some(self.databases.current), values),
            |row, value| {
                visit(database_key(row).map_or(row, |(_, key)| key), value);
            },
        )
    }

    /// Like [`scan`](Self::scan), for one database or for all. `visit` gets the keys of the rows.
    pub(super) fn scan_rows(
        &mut self,
        (from, limit): (Option<&[u8]>, usize),
        (database, values): (Option<u8>, bool),
        visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (first, last) = self.ring_size().hash_range(self.scope.range);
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

    /// The number of live rows in the command's range.
    pub(crate) fn count(&mut self) -> Result<u64, Refusal> {
        if let Some(committed) = self.committed_keys()? {
            return Ok(committed.saturating_add_signed(self.added_keys()));
        }
        let mut live = 0;
        let mut from = None;
        loop {
            if !self.values.has_time() {
                return Err(Refusal::Overrun);
            }
            from = self.scan(from.as_deref(), usize::MAX, false, |_, _| live += 1)?;
            if from.is_none() {
                return Ok(live);
            }
        }
    }

    /// The row of `key`, which the command must be allowed to access.
    pub(super) fn row<'a>(&mut self, key: &'a [u8]) -> Result<RowKey<'a>, Refusal> {
        let hash = self.last_tag.of(&self.placement, key);
        self.check_place(hash, key)?;
        Ok(RowKey { hash, key })
    }

    fn object(&mut self, key: &[u8]) -> Result<Object, Refusal> {
        if key.len() > KEY_BYTES_MAX {
            return Ok(Object::default());
        }
        let row = self.row(key)?;
        let object = match self.writes.get(row) {
            Some(object) => Some(object),
            None => self.replica.get(row)?,
        };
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
