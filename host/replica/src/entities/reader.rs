//! Seeks among the keys of a range. It reads ahead, so that a seek to a nearby key costs no scan.

use std::ops::{Bound, ControlFlow};

use vnode_ring::{Life, ObjectRef};
use vnode_store::{Page, RowKey, Scan, StoreError};

use crate::rows::RowStore;

const AHEAD_ROWS: usize = 32;
const AHEAD_BYTES: usize = 64 << 10;

type Place = (u64, Vec<u8>);

pub(super) struct Reader<'a> {
    store: &'a mut RowStore,
    pub(super) last_hash: u64,
    now_ms: u64,
    /// Where the last scan began.
    start: Option<Place>,
    /// The rows of that scan, each with whether it has a value.
    rows: Vec<(Place, bool)>,
    has_ended: bool,
    /// The number of scans so far.
    pub(super) scans: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(store: &'a mut RowStore, last_hash: u64, now_ms: u64) -> Reader<'a> {
        Reader {
            store,
            last_hash,
            now_ms,
            start: None,
            rows: Vec::new(),
            has_ended: false,
            scans: 0,
        }
    }

    /// The first hash from this one on that has a row.
    pub(super) fn next_hash(&mut self, hash: u64) -> Result<Option<u64>, StoreError> {
        Ok(self.seek((hash, Vec::new()))?.map(|((hash, _), _)| *hash))
    }

    /// The first key of a tag that has a value and a prefix, and is not below `from`.
    pub(super) fn next_key(
        &mut self,
        hash: u64,
        prefix: &[u8],
        mut from: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        loop {
            let row = self.seek((hash, from))?;
            match row.filter(|((of, key), _)| *of == hash && key.starts_with(prefix)) {
                Some(((_, key), false)) => from = successor(key),
                found => return Ok(found.map(|((_, key), _)| key.clone())),
            }
        }
    }

    fn seek(&mut self, to: Place) -> Result<Option<&(Place, bool)>, StoreError> {
        let at = self.rows.partition_point(|(place, _)| *place < to);
        let has_begun = self.start.as_ref().is_some_and(|start| *start <= to);
        if has_begun && (at < self.rows.len() || self.has_ended) {
            return Ok(self.rows.get(at));
        }
        let (hash, key) = (to.0, to.1.as_slice());
        let scan = Scan {
            from: Bound::Included(RowKey { hash, key }),
            to_hash: self.last_hash,
            max_rows: usize::MAX,
            max_bytes: usize::MAX,
        };
        let (mut rows, mut bytes, now_ms) = (Vec::new(), 0, self.now_ms);
        let page = self.store.scan_current(&scan, &mut |row, object| {
            let life = ObjectRef::parse(object).map(|object| object.life(now_ms, false));
            rows.push((
                (row.hash, row.key.to_vec()),
                matches!(life, Ok(Life::Until(_))),
            ));
            bytes += object.len();
            match rows.len() < AHEAD_ROWS && bytes < AHEAD_BYTES {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        (self.start, self.rows, self.has_ended) = (Some(to), rows, page == Page::Last);
        self.scans += 1;
        Ok(self.rows.first())
    }
}

/// The lowest key above this one.
pub(super) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
