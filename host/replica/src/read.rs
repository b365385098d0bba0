//! Answers the queries of other replicas: digests, pages of rows, tombstones and tree leaves.
//!
//! A paged query takes a [`cursor`], empty for the first page, and returns the cursor of the next
//! page, empty after the last.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use vnode_ring::{ObjectRef, PartitionId, Tree};
use vnode_store::{Batch, Page, RowKey, Scan};

use crate::rows::RowStore;
use crate::trees::{Hashing, Trees, scan_tree_rows};
use crate::{ReplicaError, cursor};

/// The maximum number of rows that one search for tombstones examines.
const TOMBSTONE_ROWS: usize = 4096;
/// The maximum number of rows in one page of a hash tree leaf. A leaf can be large, because all
/// rows of a tag fall into one leaf. An executor serves nothing else while it lists, fetches or
/// merges a page.
const LEAF_ROWS: usize = 2048;

/// The digests of rows, by [`cursor`].
pub type Digests = BTreeMap<Vec<u8>, u64>;

/// How a row compares with another replica's copy.
pub enum Compared<'a> {
    /// Both replicas hold the same object, or neither holds an object.
    Same,
    /// Only the other replica holds an object.
    Nothing,
    /// This replica's object does not match the other replica's digest.
    Other(&'a [u8]),
}

/// Compares a row with another replica's digest of it.
#[inline]
pub(crate) fn compare<'a>(
    store: &'a mut RowStore,
    row: RowKey<'_>,
    digest: u64,
) -> Result<Compared<'a>, ReplicaError> {
    Ok(match store.get(row)? {
        None if digest == 0 => Compared::Same,
        None => Compared::Nothing,
        Some(object) if ObjectRef::parse(object)?.digest() == digest => Compared::Same,
        Some(object) => Compared::Other(object),
    })
}

/// Reads one page of the partition's rows in ring order, across all its ranges.
pub(crate) fn page(
    store: &mut RowStore,
    trees: &mut Trees,
    from: &[u8],
    max_bytes: usize,
) -> Result<(Batch, Vec<u8>), ReplicaError> {
    let after = (!from.is_empty()).then(|| cursor::row(from));
    let scan = Scan {
        from: after.map_or(Bound::Unbounded, Bound::Excluded),
        to_hash: u64::MAX,
        max_rows: usize::MAX,
        max_bytes,
    };
    let mut rows = Batch::new();
    let mut next = Vec::new();
    let page = store.scan(&scan, &mut |row, object| {
        rows.pass_on(row, object);
        cursor::set(&mut next, row);
        ControlFlow::Continue(())
    })?;
    if page == Page::Last {
        next.clear();
    }
    trees.add_page(after, &rows, page);
    Ok((rows, next))
}

/// Reads all rows with this hash; `None` if they exceed `max_bytes`.
pub(crate) fn tag(
    store: &mut RowStore,
    hash: u64,
    max_bytes: usize,
) -> Result<Option<Batch>, ReplicaError> {
    let scan = Scan {
        from: Bound::Included(RowKey { hash, key: b"" }),
        to_hash: hash,
        max_rows: usize::MAX,
        max_bytes,
    };
    let (mut rows, mut fits) = (Batch::new(), true);
    let page = store.scan(&scan, &mut |row, object| {
        // A scan visits its first row whatever its size.
        fits = object.len() <= max_bytes;
        if !fits {
            return ControlFlow::Break(());
        }
        rows.pass_on(row, object);
        ControlFlow::Continue(())
    })?;
    Ok((fits && page == Page::Last).then_some(rows))
}

/// Lists one page of the tombstones in `range`.
pub(crate) fn tombstones(
    store: &mut RowStore,
    range: PartitionId,
    from: &[u8],
    before_ms: u64,
) -> Result<(Digests, Vec<u8>), ReplicaError> {
    let (first, to_hash) = store.ring_size().hash_range(range);
    let scan = Scan {
        from: cursor::resume(from, first),
        to_hash,
        max_rows: TOMBSTONE_ROWS,
        max_bytes: usize::MAX,
    };
    let (mut found, mut next) = (Digests::new(), Vec::new());
    let page = store.scan(&scan, &mut |row, object| {
        cursor::set(&mut next, row);
        // An unreadable object does not count as a tombstone.
        if let Ok(object) = ObjectRef::parse(object)
            && object.dead_since_ms().is_some_and(|ms| ms < before_ms)
        {
            found.insert(next.clone(), object.digest());
        }
        ControlFlow::Continue(())
    })?;
    if page == Page::Last {
        next.clear();
    }
    Ok((found, next))
}

/// Lists one page of digests for the rows that belong to `leaf` in the hash tree of `range`.
pub(crate) fn leaf(
    store: &mut RowStore,
    range: PartitionId,
    leaf: u16,
    from: &[u8],
    max_bytes: usize,
) -> Result<(Digests, Vec<u8>), ReplicaError> {
    let Some((first, to_hash)) = Tree::new(store.ring_size(), range).leaf_range(leaf) else {
        return Ok((Digests::new(), Vec::new()));
    };
    let scan = Scan {
        from: cursor::resume(from, first),
        to_hash,
        max_rows: LEAF_ROWS,
        max_bytes,
    };
    let (rows, page) = scan_tree_rows(store.backend_mut(), &scan, Hashing::Causal)?;
    let last = rows.last().filter(|_| page == Page::More);
    let next = last.map_or(Vec::new(), |(at, _)| at.clone());
    let digests = rows.into_iter().map(|(at, row)| (at, row.digest));
    Ok((digests.collect(), next))
}
