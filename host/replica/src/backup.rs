//! Reads rows for a backup, and stages the rows of a restore or an import.
//!
//! A span of rows that must be read atomically can be larger than one page. The reader therefore
//! *watches* the span: each page then also contains the already-read rows that have changed since
//! the previous page. After every page, the reader has the span's current state up to its cursor.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow, RangeInclusive};

use bincode::{Decode, Encode};
use vnode_protocol::descriptor::MergePolicy;
use vnode_ring::ObjectRef;
use vnode_store::{Batch, Change, Liveness, RowKey, Scan, StoreError};

use crate::internal::{counts, is_internal, is_live};
use crate::{Replica, ReplicaError, cursor, memo, tasks};

/// The size of one page of rows, in bytes. The vnode serves nothing else while it reads a page.
const PAGE_BYTES: usize = 64 * 1024;
/// The maximum bytes of changed rows in one page. If more rows have changed, the page contains only
/// changed rows and the scan does not advance.
const CHANGED_BYTES: usize = 1024 * 1024;
/// The maximum number of backup readers for which a replica tracks changed rows at one time.
const WATCHES_MAX: usize = 4;
/// The limit on the total size of the cursors that a change tracker records between two pages,
/// counting duplicates. A tracker that exceeds it is dropped. This also frees the tracker of a
/// backup reader that has disappeared.
const NOTED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A request for a page of rows.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Read {
    /// The cursor at which the page starts, inclusive.
    pub from: Vec<u8>,
    /// The hash at which the span ends, inclusive.
    pub to_hash: u64,
    /// The reader's id and the page number, if the replica should track changes to the span between
    /// pages. Page 0 starts the tracking.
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

/// The change trackers of one replica's backup readers, least recently used first.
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
}

/// Whether a row is useless in another cluster, and so is left out of backups.
fn is_transient(key: &[u8], object: &[u8]) -> bool {
    is_internal(key, object) && (memo::is_memo(key) || tasks::is_hold(key))
}

impl Replica {
    /// Reads a page of rows for a backup. Returns `None` if the reader relies on change tracking
    /// and its tracker has been dropped.
    pub fn read_rows(&mut self, read: &Read) -> Result<Option<RowPage>, StoreError> {
        let Some((reader, number)) = read.watch else {
            return self.scan_rows(read).map(Some);
        };
        let watch = match (self.watches.take(reader), number) {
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
        let changed = self.take_changed_rows(&mut watch.changed)?;
        let mut page = match watch.changed.is_empty() {
            true => self.scan_rows(read)?,
            false => RowPage {
                next: Some(read.from.clone()),
                ..RowPage::default()
            },
        };
        page.changed = changed.as_bytes().to_vec();
        watch.next_page += 1;
        watch.noted_bytes = watch.changed.iter().map(Vec::len).sum();
        self.watches.put(watch);
        Ok(Some(page))
    }

    /// Stops tracking changed rows for a backup reader.
    pub fn unwatch(&mut self, reader: u64) {
        self.watches.take(reader);
    }

    fn take_changed_rows(&mut self, changed: &mut BTreeSet<Vec<u8>>) -> Result<Batch, StoreError> {
        let mut rows = Batch::new();
        while rows.as_bytes().len() < CHANGED_BYTES
            && let Some(at) = changed.pop_first()
        {
            let row = cursor::row(&at);
            match self.store.get(row)? {
                Some(object) if is_transient(row.key, object) => {}
                Some(object) => rows.pass_on(row, object),
                // A strong replica deletes rows without a tombstone, so report a missing row as
                // deleted.
                None if self.log.is_some() => rows.remove(row, false)?,
                None => {}
            }
        }
        Ok(rows)
    }

    fn scan_rows(&mut self, read: &Read) -> Result<RowPage, StoreError> {
        let scan = Scan {
            from: Bound::Included(cursor::row(&read.from)),
            to_hash: read.to_hash,
            max_rows: usize::MAX,
            max_bytes: usize::MAX,
        };
        let (mut rows, mut bytes, mut next) = (Batch::new(), 0, None);
        self.store.scan(&scan, &mut |row, object| {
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

    /// Stages a row that is restored from a backup, keeping its causal history. The call is
    /// idempotent: a strong replica overwrites the stored row, and a causal replica merges with it.
    pub fn stage_restored(
        &mut self,
        row: RowKey<'_>,
        object: Option<&[u8]>,
        policy: MergePolicy,
    ) -> Result<(), ReplicaError> {
        let old = self.store.get(row)?.map(<[u8]>::to_vec);
        let before = old.as_ref().is_some_and(|old| is_live(row.key, old));
        let Some(object) = object else {
            if self.log.is_some() && old.is_some() {
                self.staged.remove(row, before)?;
            }
            return Ok(());
        };
        self.store.check_room(row, object.len())?;
        if self.log.is_some() {
            let after = counts(row.key, &ObjectRef::parse(object)?);
            return Ok(self.staged.put(row, object, Liveness { before, after })?);
        }
        let staged = self.staged.len();
        self.merge(row, object, policy)?;
        if let Some(old) = old.filter(|_| self.staged.len() == staged) {
            // The merge changed nothing, but stage the row anyway so that it is replicated. An
            // earlier attempt may not have reached the other replicas.
            let after = before;
            self.staged.put(row, &old, Liveness { before, after })?;
        }
        Ok(())
    }

    /// Stages an imported row as a new write with the values of `object`.
    pub fn stage_imported(
        &mut self,
        row: RowKey<'_>,
        object: &[u8],
        now_ms: u64,
    ) -> Result<(), ReplicaError> {
        self.store.check_room(row, object.len())?;
        self.stage_values(row, Some(object), now_ms)
    }
}
