//! One page of a guest's scan: the store's rows, overlaid with the running command's own writes.

use std::iter::Peekable;
use std::ops::{Bound, ControlFlow};

use vnode_replica::{Replica, cursor};
use vnode_ring::{Life, database_key};
use vnode_store::{Page, RowKey, Scan};

use super::refusal::Refusal;
use super::state::Write;

/// The maximum size of a page's keys and values, in bytes.
const PAGE_BYTES_MAX: usize = 1024 * 1024;
/// The maximum number of rows by which a page may exceed its limit, so that rows with the same hash
/// stay on one page. With this cap, a command that makes one host call per row stays far below
/// `host_calls_max`.
const TAG_ROWS_MAX: usize = 1000;

/// Walks over the live rows of one page.
pub(super) struct Rows<'a, W: Iterator<Item = (&'a Vec<u8>, &'a Write)>, R, V> {
    /// Returns whether a key's object is live, and appends its value if values are requested.
    pub(super) read: R,
    /// The database whose rows are visited; `None` for all.
    pub(super) database: Option<u8>,
    /// The running command's uncommitted writes to rows after the start of the page, in order.
    pub(super) written: Peekable<W>,
    /// The cursor of the last stored row that was visited.
    pub(super) reached: Vec<u8>,
    /// A reusable buffer for a value.
    pub(super) value: Vec<u8>,
    /// The scan positions (cursors) of the expired rows that the scan found.
    pub(super) expired: Vec<Vec<u8>>,
    /// The error for a row that could not be read.
    pub(super) failed: Option<Refusal>,
    /// Receives the key and value of each live row.
    pub(super) visit: V,
}

impl<'a, W, R, V> Rows<'a, W, R, V>
where
    W: Iterator<Item = (&'a Vec<u8>, &'a Write)>,
    R: FnMut(&[u8], &[u8], &mut Vec<u8>) -> Result<Life, Refusal>,
    V: FnMut(&[u8], &[u8]),
{
    /// Visits up to `limit` rows with hashes up to `last`. Returns the position of the next page.
    ///
    /// A Redis client's cursor can only represent a hash that is a multiple of
    /// [`cursor::PAGE_ALIGNMENT`]. Up to [`TAG_ROWS_MAX`] more rows are therefore visited, to end
    /// the page at such a hash. In practice these rows share the tag of the last row.
    pub(super) fn page(
        &mut self,
        replica: &mut Replica,
        last: u64,
        limit: usize,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        // A cursor that holds only a hash points before the first row with that hash. A cursor that
        // also holds a key names the last visited row.
        let seen = self.reached.len() > 8;
        let next = match self.read(replica, seen, last, limit)? {
            Page::Last => None,
            Page::More => {
                let hash = last.min(cursor::row(&self.reached).hash | (cursor::PAGE_ALIGNMENT - 1));
                let more = self.read(replica, true, hash, TAG_ROWS_MAX)?;
                match (more, hash.checked_add(1)) {
                    (Page::More, _) => Some(self.reached.clone()),
                    (Page::Last, Some(after)) if after <= last => Some(cursor::encode(after, b"")),
                    (Page::Last, _) => None,
                }
            }
        };
        while let Some((at, write)) = self
            .written
            .next_if(|(at, _)| next.as_ref().is_none_or(|next| *at < next))
        {
            if self.emit(cursor::row(at), &write.object).is_break() {
                break;
            }
        }
        Ok(next)
    }

    /// Visits rows starting at the cursor `self.reached`. Skips the row at that cursor if `seen` is
    /// set.
    fn read(
        &mut self,
        replica: &mut Replica,
        seen: bool,
        last: u64,
        limit: usize,
    ) -> Result<Page, Refusal> {
        let from = self.reached.clone();
        let row = cursor::decode(&from).ok_or(Refusal::BadCursor)?;
        let scan = Scan {
            from: match seen {
                true => Bound::Excluded(row),
                false => Bound::Included(row),
            },
            to_hash: last,
            max_rows: limit,
            max_bytes: PAGE_BYTES_MAX,
        };
        Ok(replica.scan(&scan, &mut |row, object| self.row(row, object))?)
    }

    fn row(&mut self, row: RowKey<'_>, object: &[u8]) -> ControlFlow<()> {
        cursor::set(&mut self.reached, row);
        while let Some((at, write)) = self.written.next_if(|(at, _)| **at < self.reached) {
            self.emit(cursor::row(at), &write.object)?;
        }
        match self.written.next_if(|(at, _)| **at == self.reached) {
            Some((_, write)) => self.emit(row, &write.object),
            None => self.emit(row, object),
        }
    }

    fn emit(&mut self, row: RowKey<'_>, object: &[u8]) -> ControlFlow<()> {
        let is_wanted = |(of, _)| self.database.is_none_or(|wanted| of == wanted);
        if !database_key(row.key).is_some_and(is_wanted)
            || vnode_replica::is_internal(row.key, object)
        {
            return ControlFlow::Continue(());
        }
        self.value.clear();
        match (self.read)(row.key, object, &mut self.value) {
            Ok(Life::Until(_)) => (self.visit)(row.key, &self.value),
            Ok(Life::Expired) => self.expired.push(cursor::encode(row.hash, row.key)),
            Ok(Life::Absent) => {}
            Err(error) => {
                self.failed = Some(error);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;
    use vnode_ring::{Actor, Dot, FIRST_SCHEMA, Hlc, RingSize, VersionRef, encode_successor};

    use super::*;
    use vnode_store::{Batch, Engine};

    /// Scans a store with these rows, and returns the keys of each page.
    fn pages(rows: &BTreeSet<(u64, Vec<u8>)>, limit: usize) -> Vec<Vec<Vec<u8>>> {
        let version = VersionRef {
            dot: Dot {
                actor: Actor(1),
                seq: 1,
            },
            hlc: Hlc(1),
            schema: FIRST_SCHEMA,
            value: Some(b"v"),
        };
        let mut object = Vec::new();
        encode_successor(None, version, &mut object);
        let mut batch = Batch::new();
        for (hash, key) in rows {
            batch.pass_on(RowKey { hash: *hash, key }, &object);
        }
        let mut store = Engine::memory().open("kv", 0).unwrap();
        store.apply(&batch).unwrap();
        let size = RingSize::new(8).unwrap();
        let mut replica = Replica::new(size, size.at(0), 1, store).unwrap();

        let written = BTreeMap::new();
        let mut pages = Vec::new();
        let mut next = Some(cursor::encode(0, b""));
        while let Some(reached) = next {
            let mut keys = Vec::new();
            let mut rows = Rows {
                read: |_: &[u8], _: &[u8], _: &mut Vec<u8>| Ok(Life::Until(None)),
                database: Some(0),
                expired: Vec::new(),
                written: written.iter().peekable(),
                reached,
                value: Vec::new(),
                failed: None,
                visit: |key: &[u8], _: &[u8]| keys.push(key.to_vec()),
            };
            next = rows.page(&mut replica, u64::MAX, limit).unwrap();
            pages.push(keys);
        }
        pages
    }

    proptest! {
        #[test]
        fn scan_returns_every_row_once_in_order_including_the_empty_key(
            rows in prop::collection::btree_set(
                (
                    prop::sample::select(&[0, 1, 0xffff, 0x1_0000, 0x2_0001, u64::MAX]),
                    prop::collection::vec(0..2_u8, 0..3),
                ),
                0..20,
            ),
            limit in 1..6_usize,
        ) {
            let expected: Vec<_> = rows.iter().map(|(_, key)| key.clone()).collect();
            prop_assert_eq!(pages(&rows, limit).concat(), expected);
        }
    }

    /// Pages must stay small, because `CLEAR` makes one host call for each row of a page, and a
    /// command may make only 10 000 calls.
    #[test]
    fn scan_page_size_stays_bounded_when_many_keys_share_a_tag() {
        let rows = (0..12_000_u32).map(|n| (7, n.to_be_bytes().to_vec()));
        let pages = pages(&rows.collect(), 1000);
        assert_eq!(pages.concat().len(), 12_000);
        assert!(pages.iter().all(|page| page.len() <= 2000));
    }
}
