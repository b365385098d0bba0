//! Tag digests, which show a coordinating replica whether it has missed writes to any row of a tag.
//!
//! A digest covers the causal contexts of a tag's rows, but omits the coordinating replica's own
//! actor. The coordinating replica cannot have missed its own writes. Including them would make the
//! digests differ while those writes are still being replicated.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use vnode_ring::ObjectRef;
use vnode_store::{Batch, Page, Scan, Store, StoreError};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::cursor;

/// A full digest cache first evicts the tags with at most this many rows, because their digests are
/// cheap to recompute.
const SMALL_ROWS: usize = 16;
/// The maximum number of cached tag digests. When the cache is full, it drops the digests of tags
/// with few rows. If that frees too little, it drops all digests.
const CACHED_MAX: usize = 4096;
/// The maximum number of rows in one step of a scan.
const STEP_ROWS: usize = 1024;

/// Cached digests of the rows of each tag. The map key is the tag's hash and the coordinating
/// replica's actor id.
#[derive(Default)]
pub(crate) struct TagDigests(BTreeMap<(u64, u64), Cached>);

struct Cached {
    digest: u64,
    /// The tag had more than `SMALL_ROWS` rows when it was scanned.
    is_large: bool,
}

impl TagDigests {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    fn insert(&mut self, tag: (u64, u64), cached: Cached) {
        if self.0.len() >= CACHED_MAX {
            self.0.retain(|_, cached| cached.is_large);
            if self.0.len() > CACHED_MAX * 3 / 4 {
                self.clear();
            }
        }
        self.0.insert(tag, cached);
    }

    /// Updates the cached tag digests for a write batch that is about to be applied to `store`.
    pub(crate) fn update(
        &mut self,
        batch: &Batch,
        store: &mut dyn Store,
    ) -> Result<(), StoreError> {
        if self.0.is_empty() {
            return Ok(());
        }
        for change in batch.changes() {
            let row = change.row;
            for ((_, actor), cached) in self.0.range_mut((row.hash, 0)..=(row.hash, u64::MAX)) {
                for object in [store.get(row)?, change.object].into_iter().flatten() {
                    cached.digest ^= row_digest(row.key, object, *actor);
                }
            }
        }
        Ok(())
    }

    /// The digest of the rows with this key hash, ignoring the writes of `actor`.
    pub(crate) fn digest(
        &mut self,
        store: &mut dyn Store,
        hash: u64,
        actor: u64,
    ) -> Result<u64, StoreError> {
        if let Some(cached) = self.0.get(&(hash, actor)) {
            return Ok(cached.digest);
        }
        let (mut digest, mut rows, mut reached) = (0, 0, Vec::new());
        loop {
            let from = reached.clone();
            let scan = Scan {
                from: cursor::resume(&from, hash),
                to_hash: hash,
                max_rows: STEP_ROWS,
                max_bytes: usize::MAX,
            };
            let page = store.scan(&scan, &mut |row, object| {
                digest ^= row_digest(row.key, object, actor);
                rows += 1;
                cursor::set(&mut reached, row);
                ControlFlow::Continue(())
            })?;
            if page == Page::Last {
                break;
            }
        }
        let is_large = rows > SMALL_ROWS;
        self.insert((hash, actor), Cached { digest, is_large });
        Ok(digest)
    }
}

/// A row's contribution to a tag digest. An unreadable object contributes nothing.
fn row_digest(key: &[u8], object: &[u8], actor: u64) -> u64 {
    let context = ObjectRef::parse(object).map(|object| object.context());
    let dots = context.iter().flat_map(|context| context.dots());
    dots.filter(|dot| dot.actor.0 != actor)
        .fold(0, |digest, dot| {
            let fields = [actor, dot.actor.0, dot.seq].map(u64::to_le_bytes);
            digest ^ xxh3_64_with_seed(key, xxh3_64(fields.as_flattened()))
        })
}
