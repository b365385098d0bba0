//! Reads rows for a backup.
//!
//! A span of rows that must be read atomically can be larger than one page. The reader therefore
//! *watches* the span: each page then also contains the already-read rows that have changed since
//! the previous page. After every page, the reader has the span's current state up to its cursor.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow, RangeInclusive};

use bincode::{Decode, Encode};
use vnode_store::{Batch, Change, Scan, StoreError};

use crate::internal::is_internal;
use crate::rows::RowStore;
use crate::{cursor, memo, tasks};

/// The size of one page of rows, in bytes. The vnode serves nothing else while it reads a page.
const PAGE_BYTES: usize = 64 * 1024;
/// The maximum bytes of changed rows in one page. If more rows have changed, the page contains only
/// changed rows and the scan does not advance.
const CHANGED_BYTES: usize = 1024 * 1024;
/// The maximum number of backup readers for which a replica tracks changed rows at one time.
const WATCHES_MAX: usize = 4;
/// The maximum total size of the row cursors that one backup reader's change tracker may record
/// between two pages, counting duplicates. A tracker that exceeds the limit is dropped, so an
/// abandoned tracker cannot grow forever.
const NOTED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A request for a page of rows.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Read {
    /// The cursor at which the page starts, inclusive.
    pub from: Vec<u8>,
    /// The hash at which the span ends, inclusive.
    pub to_hash: u64,
    /// The reader's id and the page number. If set, the replica tracks which rows of the span
    /// change between page reads. Page 0 starts the tracking.
    pub watch: Option<(u64, u64)>,
}

/// One page of rows for a backup, encoded as in a [`Batch`].
#[derive(Debug, Default, Encode, Decode)]
pub struct RowPage {
    /// The next rows, in order.
    pub rows: Vec<u8>,
    /// The rows before [`Read::from`] that have been changed or deleted since the previous page.
    pub changed: Vec<u8>,
    /// The cursor of the first row that was not read; `None` at the end of the span.
    pub next: Option<Vec<u8>>,
}

struct Watch {
    reader: u64,
    next_page: u64,
    span: RangeInclusive<u64>,
    changed: BTreeSet<Vec<u8>>,
    noted_bytes: usize,
}

/// For each backup reader that the replica tracks, the rows that have changed since its previous
/// page. The least recently used entry comes first.
#[derive(Default)]
pub(crate) struct Watches(Vec<Watch>);

impl Watches {
    #[inline]
    pub(crate) fn note_batch(&mut self, batch: &Batch) {
        self.0.retain_mut(|watch| {
            for Change { row, .. } in batch.changes() {
                if watch.span.contains(&row.hash) {
                    let at = cursor::encode(row.hash, row.key);
                    watch.noted_bytes += at.len();
                    watch.changed.insert(at);
                }
            }
            watch.noted_bytes <= NOTED_BYTES_MAX
        });
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    fn take(&mut self, reader: u64) -> Option<Watch> {
        let at = self.0.iter().position(|watch| watch.reader == reader)?;
        Some(self.0.remove(at))
    }

    fn put(&mut self, watch: Watch) {
        if self.0.len() >= WATCHES_MAX {
            self.0.remove(0);
        }
        self.0.push(watch);
    }

    /// Reads a page of rows for a backup.
    pub(crate) fn read_rows(
        &mut self,
        store: &mut RowStore,
        read: &Read,
    ) -> Result<Option<RowPage>, StoreError> {
        let Some((reader, number)) = read.watch else {
            return scan_rows(store, read).map(Some);
        };
        let watch = match (self.take(reader), number) {
            (_, 0) => Some(Watch {
                reader,
                next_page: 0,
                span: cursor::row(&read.from).hash..=read.to_hash,
                changed: BTreeSet::new(),
                noted_bytes: 0,
            }),
            (watch, _) => watch,
        };
        let fits = |watch: &Watch| (watch.next_page, *watch.span.end()) == (number, read.to_hash);
        let Some(mut watch) = watch.filter(fits) else {
            return Ok(None);
        };
        // Stop tracking the rows at or after `read.from`. The scan has yet to read them, so it will
        // see their current state.
        drop(watch.changed.split_off(&read.from));
        let changed = take_changed_rows(store, &mut watch.changed)?;
        let mut page = match watch.changed.is_empty() {
            true => scan_rows(store, read)?,
            false => RowPage {
                next: Some(read.from.clone()),
                ..RowPage::default()
            },
        };
        page.changed = changed.as_bytes().to_vec();
        watch.next_page += 1;
        watch.noted_bytes = watch.changed.iter().map(Vec::len).sum();
        self.put(watch);
        Ok(Some(page))
    }

    /// Stops tracking changed rows for a backup reader.
    pub(crate) fn unwatch(&mut self, reader: u64) {
        self.take(reader);
    }
}

/// Whether a row is left out of backups because another cluster has no use for it: a stored reply
/// for an idempotency token, or a backup's pause of message delivery.
fn is_transient(key: &[u8], object: &[u8]) -> bool {
    is_internal(key, object) && (memo::is_memo(key) || tasks::is_hold(key))
}

fn take_changed_rows(
    store: &mut RowStore,
    changed: &mut BTreeSet<Vec<u8>>,
) -> Result<Batch, StoreError> {
    let mut rows = Batch::new();
    while rows.as_bytes().len() < CHANGED_BYTES
        && let Some(at) = changed.pop_first()
    {
        let row = cursor::row(&at);
        store.copy_changed(row, |object| !is_transient(row.key, object), &mut rows)?;
    }
    Ok(rows)
}

fn scan_rows(store: &mut RowStore, read: &Read) -> Result<RowPage, StoreError> {
    let scan = Scan {
        from: Bound::Included(cursor::row(&read.from)),
        to_hash: read.to_hash,
        max_rows: usize::MAX,
        max_bytes: usize::MAX,
    };
    let (mut rows, mut bytes, mut next) = (Batch::new(), 0, None);
    store.scan(&scan, &mut |row, object| {
        if bytes >= PAGE_BYTES {
            next = Some(cursor::encode(row.hash, row.key));
            return ControlFlow::Break(());
        }
        bytes += row.key.len() + object.len();
        if !is_transient(row.key, object) {
            rows.pass_on(row, object);
        }
        ControlFlow::Continue(())
    })?;
    Ok(RowPage {
        rows: rows.as_bytes().to_vec(),
        changed: Vec::new(),
        next,
    })
}
