//! Sorted tables on disk, the lowest layer of the `disk` backend. The only module that calls fjall.
//!
//! fjall provides sorted runs with checksummed blocks, Bloom filters and compaction. Its journal
//! and memtables stay empty: rows arrive as whole sorted runs, which are durable when
//! [`Tables::ingest`] returns. Reads go through a [`Snapshot`], which is replaced after each flush
//! and compaction.

mod blocks;
mod bulk;
mod cancel;
mod fold;
mod keys;
mod remains;
mod run_filters;
mod salvage;
mod sample;
mod snapshot;
mod thin;
mod verify;

use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fjall::compaction::Leveled;
use fjall::config::PartitioningPolicy;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, SeqNo, Slice};
use lsm_tree::BoxedIterator;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use self::cancel::Cancellation;
use self::keys::encode_key;
use self::run_filters::RunFilters;
use self::snapshot::{Snapshot, Span};
use super::bulk::{BulkFiles, Stub, row_bytes};
use super::catalog::PartitionKey;
use super::damage::Alarm;
use super::engine::DiskSettings;
use super::filter::KeyFilter;
use super::holes::Holes;
use super::memtable::Memtable;
use super::{RowKey, StoreError, manifest, space};

pub(super) use self::blocks::Io;
pub(super) use self::bulk::resolve;
pub(super) use self::keys::{
    Totals, decode_key, decode_place, decode_totals, encode_totals, prefix,
};
pub(super) use self::remains::read_remains;
pub(super) use self::sample::Sample;
pub(super) use self::thin::Walk;
pub(super) use self::verify::{Defects, evict};

/// The number of flushed tables that are merged at once. Every merge rewrites the next level.
/// fjall's default of 4 would write about a third more data, and save only one table lookup per
/// read.
const RUNS_PER_MERGE: u8 = 8;
/// The maximum number of uncompacted (level 0) sorted runs. At this limit, flushes wait for
/// compaction.
const RUNS_MAX: usize = 24;
/// The limit on sorted runs that applies instead of [`RUNS_MAX`] during a full compaction, or while
/// the disk has no space for the next compaction. It is higher because slower reads are better than
/// refused writes.
const RUNS_MAX_UNMERGED: usize = 128;
/// The number of level 0 runs at which flushes stop even on a full disk. The remainder of the
/// format's limit is kept for [`Tables::fold`], which adds a run before it removes others.
const RUNS_MAX_FLUSHED: usize = manifest::RUNS_PER_LEVEL_MAX - 8;
/// How long a compaction waits for reads to finish with the tables that it has replaced.
const READS_WITHIN: Duration = Duration::from_millis(200);
/// A garbage collection watermark that lets a compaction drop every replaced row and delete its
/// input files at once.
///
/// This is safe because no read asks for an old version: a read uses the newest tables and keeps
/// their files alive while it runs. fjall's own watermark advances only with later writes, so an
/// idle node would keep the old files.
const GC_WATERMARK: SeqNo = SeqNo::MAX;

/// The tables of a node.
pub(super) struct Tables {
    path: PathBuf,
    settings: DiskSettings,
    /// The open tables; `None` only while they are being reopened.
    open: RwLock<Option<Open>>,
    /// Held while a run is added, so that the run of a fold cannot hide a newer one.
    adding_run: Mutex<()>,
    /// Whether a failed table write has left a partial file. The file takes up space until the
    /// tables are reopened.
    has_partial_files: AtomicBool,
    /// The free space needed to retry the last merge, if it failed on a full disk; otherwise 0.
    retry_room: AtomicU64,
    /// Whether a full compaction is running, or tables are being rewritten one by one to remove
    /// garbage.
    compacting: AtomicBool,
    /// Whether the disk may have too little free space for the next compaction.
    lacks_merge_room: AtomicBool,
    /// Size of all tables.
    bytes: AtomicU64,
    cancellation: Cancellation,
    pub(super) alarm: Alarm,
    pub(super) bulk: BulkFiles,
    holes: Holes,
}

struct Open {
    snapshot: RwLock<Arc<Snapshot>>,
    /// Older snapshots that are still being read. They are kept here because dropping the last
    /// reference to a table deletes its file, which is too slow for a reader's thread.
    retired: Mutex<Vec<Arc<Snapshot>>>,
    filters: Mutex<RunFilters>,
    /// Holds the lock on the directory.
    _database: Database,
    rows: Keyspace,
}

impl Open {
    fn new(
        path: &Path,
        settings: &DiskSettings,
        cancellation: &Cancellation,
    ) -> Result<Self, StoreError> {
        manifest::check(path)?;
        if Tables::exist(path) {
            manifest::restore_constant_files(path)?;
        }
        let filter = Arc::new(cancellation.clone());
        catch_panics("open", path, || {
            let database = Database::builder(path)
                .cache_size(settings.block_cache_bytes)
                .max_cached_files(Some(open_files_max()))
                .manual_journal_persist(true)
                // Disables fjall's worker threads, which would retry a merge on a full disk
                // endlessly. `merge` runs compactions instead, after checking for space.
                .worker_threads_unchecked(0)
                .with_compaction_filter_factories(Arc::new(move |_| Some(filter.clone())))
                .open()?;
            // Indexes and filters are split into blocks, so that a cache miss reads one block
            // instead of a table's whole index or filter.
            let rows = database.keyspace("rows", || {
                KeyspaceCreateOptions::default()
                    .manual_journal_persist(true)
                    .compaction_strategy(Arc::new(strategy(settings.table_bytes)))
                    .index_block_partitioning_policy(PartitioningPolicy::all(true))
                    .filter_block_partitioning_policy(PartitioningPolicy::all(true))
            })?;
            let filters = RunFilters::default();
            Ok(Self {
                snapshot: RwLock::new(Arc::new(Snapshot::of(&rows.tree, &filters))),
                filters: Mutex::new(filters),
                retired: Mutex::default(),
                _database: database,
                rows,
            })
        })
        .map_err(StoreError::of_read)
    }

    fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.snapshot.read())
    }

    /// Publishes a new snapshot, so that reads see the current tables.
    fn publish(&self) {
        // The lock is held for the whole function, so that an older snapshot cannot replace a newer
        // one.
        let mut retired = self.retired.lock();
        let mut filters = self.filters.lock();
        filters.forget_merged(&self.rows.tree);
        let current = Arc::new(Snapshot::of(&self.rows.tree, &filters));
        current.open_new_files(&self.snapshot());
        let replaced = std::mem::replace(&mut *self.snapshot.write(), current);
        retired.push(replaced);
        drop((filters, retired));
        self.delete_retired();
    }

    /// Deletes the replaced tables that no read uses any more.
    /// Returns whether none are left.
    fn delete_retired(&self) -> bool {
        let mut retired = self.retired.lock();
        retired.retain(|snapshot| Arc::strong_count(snapshot) > 1);
        retired.is_empty()
    }

    /// The target size of the tables that a compaction writes. The size is raised if much larger
    /// tables remain from an earlier setting, because fjall compacts at most 50 times this size at
    /// once.
    fn table_bytes(&self, settings: &DiskSettings) -> u64 {
        let version = self.rows.tree.current_version();
        let largest = version
            .iter_tables()
            .map(|one| one.metadata.file_size)
            .max();
        settings.table_bytes.max(largest.unwrap_or(0) / 16)
    }

    /// An estimated upper bound on the bytes that the next merge writes. A merge rewrites either
    /// the flushed tables and the level below them, or one table and the roughly ten tables that it
    /// overlaps.
    fn merge_bytes(&self, table_bytes: u64) -> u64 {
        let version = self.rows.tree.current_version();
        let mut sizes = version.iter_levels().map(|level| level.size());
        let flushed = sizes.next().unwrap_or(0);
        let below = sizes.find(|size| *size > 0).unwrap_or(0);
        let estimate = flushed + below.clamp(12 * table_bytes, 32 * table_bytes);
        estimate.min(self.snapshot().disk_bytes())
    }

    /// A number that changes whenever a table is added or removed.
    fn version(&self) -> u64 {
        self.rows.tree.current_version().id()
    }
}

impl Tables {
    /// Opens or creates the tables in `path`.
    pub(super) fn open(path: &Path, settings: &DiskSettings) -> Result<Self, StoreError> {
        let cancellation = Cancellation::default();
        if !Self::exist(path) {
            // Create the database and close it again. fjall preallocates 64 MiB for a journal that
            // is never used, and reopening the database truncates that journal.
            drop(Open::new(path, settings, &cancellation)?);
        }
        thin::remove_copies(path);
        let open = Open::new(path, settings, &cancellation)?;
        Ok(Self {
            bytes: AtomicU64::new(open.snapshot().disk_bytes()),
            lacks_merge_room: AtomicBool::new(false),
            path: path.to_path_buf(),
            settings: *settings,
            open: RwLock::new(Some(open)),
            adding_run: Mutex::new(()),
            has_partial_files: AtomicBool::new(false),
            retry_room: AtomicU64::new(0),
            compacting: AtomicBool::new(false),
            cancellation,
            alarm: Alarm::default(),
            bulk: BulkFiles::open(path),
            holes: Holes::new(),
        })
    }

    /// Makes reads fail where rows are lost. The alarm is raised now, and not by those reads.
    pub(super) fn set_holes(&mut self, holes: &Holes) {
        self.holes.clone_from(holes);
        if !holes.is_empty() {
            self.alarm.raise();
        }
    }

    /// The first hash in an inclusive range at which the partition has lost rows.
    fn hole(&self, place: PartitionKey, hashes: (u64, u64)) -> Option<u64> {
        self.holes.get(&place)?.first_in(hashes)
    }

    fn rows_are_lost(&self) -> StoreError {
        StoreError::corrupt(
            &self.path,
            "the rows of a damaged block have not been replaced",
        )
    }

    fn read(&self) -> RwLockReadGuard<'_, Option<Open>> {
        self.open.read()
    }

    /// Calls fjall on the open tables, converting its errors and panics.
    fn call<T>(
        &self,
        action: &'static str,
        call: impl FnOnce(&Open) -> fjall::Result<T>,
    ) -> Result<T, StoreError> {
        match &*self.read() {
            Some(open) => catch_panics(action, &self.path, || call(open))
                .inspect_err(|error| self.alarm.note(error)),
            None => Err(self.not_open()),
        }
    }

    fn not_open(&self) -> StoreError {
        self.failed("the tables could not be reopened after a failed write; see the log and repair the disk")
    }

    fn failed(&self, why: &str) -> StoreError {
        StoreError::failed(&self.path, why)
    }

    /// The free bytes on the disk; `u64::MAX` if unknown.
    pub(super) fn room(&self) -> u64 {
        space::free_bytes(&self.path)
    }

    fn check_room(&self, bytes: u64) -> Result<(), StoreError> {
        match self.room() < bytes {
            true => Err(self.failed(
                "the disk has too little room left; free some space, and writes will resume \
                 automatically",
            )),
            false => Ok(()),
        }
    }

    /// Whether there are tables in `path`.
    pub(super) fn exist(path: &Path) -> bool {
        path.join("version").exists() || path.join("keyspaces/0/current").exists()
    }

    /// Reads a row's object. `scratch` is a buffer for the encoded key.
    pub(super) fn get(
        &self,
        (place, row): (PartitionKey, RowKey<'_>),
        scratch: &mut Vec<u8>,
        io: Io,
    ) -> Result<Option<Slice>, StoreError> {
        encode_key(place, row, scratch);
        self.find((place, row.hash), scratch, io)
    }

    /// The size of a row's key and object: 0 if there is no such row, `None` if it cannot be read.
    pub(super) fn row_bytes(
        &self,
        at: (PartitionKey, RowKey<'_>),
        scratch: &mut Vec<u8>,
        io: Io,
    ) -> Option<usize> {
        let stored = self.get(at, scratch, io).ok()?;
        Some(stored.map_or(0, |stored| row_bytes(at.1, &stored)))
    }

    fn find(
        &self,
        (place, hash): (PartitionKey, u64),
        key: &[u8],
        io: Io,
    ) -> Result<Option<Slice>, StoreError> {
        match self.call("read a row from", |open| {
            Ok(open.snapshot().get(key, io)?)
        }) {
            Ok(None) if self.hole(place, (hash, hash)).is_some() => Err(self.rows_are_lost()),
            found => found.map_err(StoreError::of_read),
        }
    }

    /// A partition's row count and size as of its last flush.
    pub(super) fn totals(&self, place: PartitionKey) -> Result<Totals, StoreError> {
        let Some(bytes) = self.find((place, 0), &prefix(place), Io::Blocking)? else {
            return Ok(Totals::default());
        };
        decode_totals(&bytes).ok_or_else(|| {
            StoreError::corrupt(
                &self.path,
                format!(
                    "the statistics record of partition {} has an invalid length of {} bytes",
                    place.partition,
                    bytes.len()
                ),
            )
        })
    }

    /// The highest commit in the totals of any partition, whether or not it is in the catalog.
    pub(super) fn last_commit(&self) -> Result<u64, StoreError> {
        let (mut start, mut last) = ([0; 4], 0);
        loop {
            let rest = Span {
                start: start.into(),
                end: [u8::MAX; 4].into(),
            };
            let first = self.cursor(&rest, Io::Blocking).next()?;
            let Some(place) = first.and_then(|(key, _)| decode_place(&key)) else {
                return Ok(last);
            };
            (start, last) = (keys::after(place), last.max(self.totals(place)?.commit));
        }
    }

    /// Scans a partition's rows in order, from the bound `from` up to and including the rows with
    /// hash `to_hash`.
    pub(super) fn range(
        &self,
        place: PartitionKey,
        (from, to_hash): (Bound<RowKey<'_>>, u64),
        io: Io,
    ) -> Cursor<'_> {
        let from_hash = match from {
            Bound::Included(row) | Bound::Excluded(row) => row.hash,
            Bound::Unbounded => 0,
        };
        Cursor {
            hole: self.hole(place, (from_hash, to_hash)),
            ..self.cursor(&keys::span(place, from, to_hash), io)
        }
    }

    /// The rows of a partition that have the same hash as `before` and a lower key, in descending
    /// order.
    pub(super) fn range_back(&self, place: PartitionKey, before: RowKey<'_>, io: Io) -> Cursor<'_> {
        Cursor {
            is_reversed: true,
            hole: self.hole(place, (before.hash, before.hash)),
            ..self.cursor(&keys::span_before(place, before), io)
        }
    }

    fn cursor(&self, span: &Span, io: Io) -> Cursor<'_> {
        let open = self.read();
        Cursor {
            tables: self,
            entries: open.as_ref().map(|open| open.snapshot().range(span, io)),
            is_reversed: false,
            hole: None,
            _open: open,
        }
    }

    /// Adds one sorted run with the rows of several partitions, which must be in ascending order.
    /// On success the whole run is durable and visible; on failure none of it is.
    pub(super) fn ingest<'a>(
        &self,
        runs: impl Iterator<Item = (PartitionKey, Totals, &'a Memtable)> + Clone,
    ) -> Result<(), StoreError> {
        self.check_room(runs.clone().map(|(.., rows)| rows.bytes() as u64).sum())?;
        let with_bulk = runs.clone().filter(|(.., rows)| rows.has_bulk());
        self.bulk.apply(with_bulk.flat_map(|(place, _, rows)| {
            rows.range(Bound::Unbounded)
                .map(move |(row, object)| (place, row, object))
        }))?;
        let filter = KeyFilter::with_capacity(runs.clone().map(|(.., rows)| rows.len()).sum());
        let _adding = self.adding_run.lock();
        let entries = runs.flat_map(|(place, totals, rows)| {
            let totals = (prefix(place).into(), Some(encode_totals(totals).into()));
            let mut key = Vec::new();
            let rows = rows.range(Bound::Unbounded).map(move |(row, object)| {
                encode_key(place, row, &mut key);
                let stub = object.and_then(|object| Stub::encode(row, object));
                (
                    key.as_slice().into(),
                    stub.as_deref().or(object).map(Slice::from),
                )
            });
            std::iter::once(totals).chain(rows)
        });
        self.add_run(entries.map(Ok), Some(filter), RUNS_MAX_FLUSHED)
    }

    /// Adds a sorted run of keys with their values, unless level 0 already has `runs_max` runs. A
    /// key without a value becomes a tombstone. The caller must hold `adding_run`.
    fn add_run(
        &self,
        entries: impl Iterator<Item = lsm_tree::Result<(Slice, Option<Slice>)>>,
        mut filter: Option<KeyFilter>,
        runs_max: usize,
    ) -> Result<(), StoreError> {
        if self.flushed_runs() >= runs_max {
            return Err(self.failed(
                "the disk has too little room left to merge tables; free some space, and writes \
                 will resume automatically",
            ));
        }
        let written = self.call("write rows to", |open| {
            let previous = run_filters::last_ingestion(&open.rows.tree);
            let mut ingestion = open.rows.start_ingestion()?;
            for entry in entries {
                let (key, value) = entry?;
                if let Some(filter) = &mut filter {
                    filter.insert(run_filters::hash_of(&key));
                }
                match value {
                    Some(value) => ingestion.write(key, value)?,
                    None => ingestion.write_tombstone(key)?,
                }
            }
            ingestion.finish()?;
            if let Some(filter) = filter {
                open.filters.lock().add(&open.rows.tree, previous, filter);
            }
            self.publish(open);
            Ok(())
        });
        self.has_partial_files
            .fetch_or(written.is_err(), Ordering::Relaxed);
        written
    }

    fn publish(&self, open: &Open) {
        open.publish();
        let snapshot = open.snapshot.read();
        self.bytes.store(snapshot.disk_bytes(), Ordering::Relaxed);
    }

    /// The number of sorted runs in level 0.
    fn flushed_runs(&self) -> usize {
        let open = self.read();
        open.as_ref()
            .map_or(0, |open| open.rows.tree.l0_run_count())
    }

    /// Whether level 0 can take another flush.
    pub(super) fn takes_flush(&self) -> bool {
        self.flushed_runs() < RUNS_MAX_FLUSHED
    }

    /// Whether compaction has fallen behind: level 0 has so many sorted runs that another flush
    /// would slow down reads.
    pub(super) fn is_behind(&self) -> bool {
        let is_unmerged = self.compacting.load(Ordering::Relaxed)
            || self.lacks_merge_room.load(Ordering::Relaxed);
        let runs_max = match is_unmerged {
            true => RUNS_MAX_UNMERGED,
            false => RUNS_MAX,
        };
        self.read()
            .as_ref()
            .is_some_and(|open| open.rows.l0_table_count() >= runs_max)
    }

    /// Whether compaction has fallen behind and cannot catch up until more disk space is free.
    pub(super) fn is_starved(&self) -> bool {
        self.lacks_merge_room.load(Ordering::Relaxed) && self.is_behind()
    }

    /// Removes partial tables, then runs one step of compaction. Returns false if nothing was
    /// merged.
    ///
    /// Only one thread may call this: reopening the tables during another thread's merge would
    /// block reads until it ends.
    pub(super) fn merge(&self) -> Result<bool, StoreError> {
        self.remove_partial_files()?;
        let (table_bytes, merge_bytes) = self.call("merge", |open| {
            // First delete the tables that earlier merges have replaced. That may free the space
            // that this merge needs.
            open.delete_retired();
            let table_bytes = open.table_bytes(&self.settings);
            Ok((table_bytes, open.merge_bytes(table_bytes)))
        })?;
        // A merge that filled the disk would make journal writes fail.
        let needed = (merge_bytes / 3 * 4).max(self.retry_room.load(Ordering::Relaxed));
        let lacks_room = self.room() < needed;
        self.lacks_merge_room.store(lacks_room, Ordering::Relaxed);
        if lacks_room {
            return self.fold(self.room() / 2);
        }
        // Builds a new compaction strategy, because the one stored with the keyspace still has the
        // table size from when the keyspace was created.
        let strategy = Arc::new(strategy(table_bytes));
        let merged = self.compact(|rows| rows.tree.compact(strategy, GC_WATERMARK));
        let retry_room = match &merged {
            Err(error) if is_full(error) => self.room().saturating_add(self.settings.table_bytes),
            _ => 0,
        };
        self.retry_room.store(retry_room, Ordering::Relaxed);
        merged
    }

    /// Rewrites all tables without their garbage. The new tables replace the old ones atomically.
    /// Only the thread that calls [`Tables::merge`] may call this.
    pub(super) fn compact_fully(&self) -> Result<(), StoreError> {
        self.compacting.store(true, Ordering::Relaxed);
        let table_bytes = self.settings.table_bytes;
        let compacted = self.compact(|rows| rows.tree.major_compact(table_bytes, GC_WATERMARK));
        self.compacting.store(false, Ordering::Relaxed);
        compacted.map(drop)
    }

    /// Runs a compaction and cleans up if it fails. Returns whether the tables changed.
    fn compact(
        &self,
        run: impl FnOnce(&Keyspace) -> lsm_tree::Result<()>,
    ) -> Result<bool, StoreError> {
        let changed = self.call("merge", |open| {
            let before = open.version();
            run(&open.rows)?;
            self.publish(open);
            let start = Instant::now();
            while !open.delete_retired() && start.elapsed() < READS_WITHIN {
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok(open.version() != before)
        });
        if self.cancellation.is_cancelled() {
            return Ok(false);
        }
        if changed.is_err() {
            self.has_partial_files.store(true, Ordering::Relaxed);
            // Removes the failed compaction's partial files immediately, because the journal needs
            // the disk space too.
            self.remove_partial_files()?;
        }
        changed
    }

    /// Stops the running compaction and all later ones.
    pub(super) fn cancel_compactions(&self) {
        self.cancellation.cancel();
    }

    /// Resamples the rows for the garbage estimate, if the tables have changed since `sample` was
    /// taken.
    pub(super) fn refresh(&self, sample: &mut Sample) -> Result<(), StoreError> {
        self.call("sample", |open| {
            if sample.version != open.version() {
                *sample = Sample::take(&open.rows.tree)?;
            }
            Ok(())
        })
    }

    /// Reopens the tables after a failed write, which is the only way to remove the partial files.
    /// Reads block meanwhile.
    fn remove_partial_files(&self) -> Result<(), StoreError> {
        if !self.has_partial_files.load(Ordering::Relaxed) {
            return Ok(());
        }
        tracing::info!(path = %self.path.display(), "reopening the tables after a failed write");
        self.reopen(|| Ok(()))
    }

    /// Closes the tables, lets `change` work on their files, and opens them again.
    fn reopen(&self, change: impl FnOnce() -> Result<(), StoreError>) -> Result<(), StoreError> {
        let mut open = self.open.write();
        // fjall locks the directory, so the old instance must be dropped first.
        *open = None;
        let changed = change();
        let opened = Open::new(&self.path, &self.settings, &self.cancellation);
        // If reopening failed, set `has_partial_files`, so that the next merge tries to reopen the
        // tables again.
        self.has_partial_files
            .store(opened.is_err(), Ordering::Relaxed);
        self.publish(open.insert(opened?));
        changed
    }

    /// The total size of the table files, in bytes.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

fn strategy(table_bytes: u64) -> Leveled {
    Leveled::default()
        .with_table_target_size(table_bytes)
        .with_l0_threshold(RUNS_PER_MERGE)
}

/// The maximum number of table files to keep open: a quarter of the process's file limit, capped at
/// fjall's default.
fn open_files_max() -> usize {
    let limit = rlimit::Resource::NOFILE.get_soft().unwrap_or(u64::MAX);
    (limit / 4).clamp(16, 900) as usize
}

/// An iterator over one partition's rows in the tables.
pub(super) struct Cursor<'t> {
    tables: &'t Tables,
    entries: Option<BoxedIterator<'static>>,
    is_reversed: bool,
    /// The hash at which the scan fails, because rows are lost there.
    hole: Option<u64>,
    /// Keeps the tables open while they are read.
    _open: RwLockReadGuard<'t, Option<Open>>,
}

impl Cursor<'_> {
    /// The next row, as its encoded key and its object.
    pub(super) fn next(&mut self) -> Result<Option<(Slice, Slice)>, StoreError> {
        let Some(entries) = &mut self.entries else {
            return Err(self.tables.not_open());
        };
        let next = catch_panics("read rows from", &self.tables.path, || {
            let entry = match self.is_reversed {
                true => entries.next_back(),
                false => entries.next(),
            };
            Ok(entry.transpose()?.map(|one| (one.key.user_key, one.value)))
        })
        .map_err(StoreError::of_read)
        .inspect_err(|error| self.tables.alarm.note(error))?;
        let row = || decode_key(&next.as_ref()?.0);
        match self.hole {
            Some(hole) if row().is_none_or(|row| row.hash >= hole) => {
                Err(self.tables.rows_are_lost())
            }
            _ => Ok(next),
        }
    }
}

/// Runs a fjall call and catches its panics. fjall's parsers check most input, but some corrupt
/// data triggers an assertion, which must not abort this process.
fn catch_panics<T>(
    action: &'static str,
    path: &Path,
    call: impl FnOnce() -> fjall::Result<T>,
) -> Result<T, StoreError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(|error| convert_error(action, path, error)),
        Err(_) => Err(StoreError::corrupt(
            path,
            format!("cannot {action} the tables (an assertion failed; see the log)"),
        )),
    }
}

fn is_full(error: &StoreError) -> bool {
    matches!(error, StoreError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
}

/// Converts a fjall error, distinguishing corruption from other failures.
fn convert_error(action: &'static str, path: &Path, error: fjall::Error) -> StoreError {
    use fjall::Error::{Io, Locked, Storage};
    use fjall::LsmError;
    let corrupt = |what: &str| StoreError::corrupt(path, what);
    let source = match error {
        Io(source) | Storage(LsmError::Io(source)) => source,
        Locked => {
            let why = "another process has locked the tables; stop that process first";
            return StoreError::failed(path, why);
        }
        Storage(LsmError::ChecksumMismatch { .. }) => {
            return corrupt("a block has a wrong checksum");
        }
        Storage(LsmError::Unrecoverable) => return corrupt("a table is missing or incomplete"),
        other => return corrupt(&format!("cannot {action} it ({other})")),
    };
    match source.kind() {
        io::ErrorKind::WouldBlock => StoreError::WouldBlock,
        // Report these errors as corruption, because reading a truncated or overwritten file causes
        // them.
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::InvalidData
        | io::ErrorKind::InvalidInput
        | io::ErrorKind::NotFound => corrupt(&format!("cannot {action} it ({source})")),
        _ => StoreError::Io {
            action,
            path: path.to_path_buf(),
            source,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: PartitionKey = PartitionKey {
        service: 0,
        partition: 1,
    };
    const ROWS: u64 = 4000;

    /// Creates tables with `ROWS` rows, then deletes the first half of the rows.
    fn half_removed(path: &Path) -> Tables {
        let tables = Tables::open(path, &DiskSettings::default()).unwrap();
        for (count, object) in [(ROWS, Some([7; 1000].as_slice())), (ROWS / 2, None)] {
            let mut rows = Memtable::default();
            for hash in 0..count {
                rows.put(RowKey { hash, key: b"k" }, object);
            }
            tables
                .ingest([(PLACE, Totals::default(), &rows)].into_iter())
                .unwrap();
        }
        tables
    }

    fn garbage_percent(tables: &Tables) -> u64 {
        let mut sample = Sample::default();
        tables.refresh(&mut sample).unwrap();
        sample.garbage_bytes * 100 / sample.table_bytes
    }

    fn count(mut cursor: Cursor<'_>) -> u64 {
        std::iter::from_fn(|| cursor.next().unwrap()).count() as u64
    }

    #[test]
    fn full_compaction_removes_all_garbage_without_disturbing_a_running_scan() {
        let directory = tempfile::tempdir().unwrap();
        let tables = half_removed(directory.path());
        assert!((48..=52).contains(&garbage_percent(&tables)));
        let scan = tables.range(PLACE, (Bound::Unbounded, u64::MAX), Io::Blocking);
        tables.compact_fully().unwrap();
        assert_eq!(garbage_percent(&tables), 0);
        assert_eq!(count(scan), ROWS / 2);
        // Replaced files are deleted even if the disk is too full to merge.
        tables.retry_room.store(u64::MAX, Ordering::Relaxed);
        assert!(!tables.merge().unwrap());
        let files = std::fs::read_dir(directory.path().join("keyspaces/1/tables"));
        assert_eq!(files.unwrap().count(), 1);
    }

    #[test]
    fn garbage_is_removed_table_by_table_when_the_disk_has_space_for_only_one_table() {
        let directory = tempfile::tempdir().unwrap();
        let tables = half_removed(directory.path());
        let before = tables.disk_bytes();
        let thin = |room| tables.thin(&mut Walk::default(), room, || false).unwrap();
        assert!(thin(before / 4).lacked_room);
        assert_eq!(tables.disk_bytes(), before);
        assert_eq!(thin(before * 3 / 4).tables, 1);
        assert!(tables.disk_bytes() < before * 6 / 10);
        assert_eq!(thin(before).tables, 0);
        let all = || tables.range(PLACE, (Bound::Unbounded, u64::MAX), Io::Blocking);
        assert_eq!(count(all()), ROWS / 2);

        // Writes every row again. The new table supersedes both the tombstones and the table that
        // was just rewritten.
        let mut rows = Memtable::default();
        for hash in 0..ROWS {
            rows.put(RowKey { hash, key: b"k" }, Some(b"new"));
        }
        let run = [(PLACE, Totals::default(), &rows)];
        tables.ingest(run.into_iter()).unwrap();
        assert_eq!(thin(before).tables, 2);
        assert_eq!(thin(before).tables, 0);
        for _ in 0..2 {
            let mut cursor = all();
            let values = std::iter::from_fn(|| cursor.next().unwrap());
            let new = values.filter(|(_, value)| **value == *b"new");
            assert_eq!(new.count() as u64, ROWS);
            drop(cursor);
            tables.compact_fully().unwrap();
        }
    }

    #[test]
    fn point_reads_find_values_and_deletions_in_filtered_runs_and_after_their_merge() {
        let directory = tempfile::tempdir().unwrap();
        let tables = half_removed(directory.path());
        let get = |hash| {
            tables
                .get(
                    (PLACE, RowKey { hash, key: b"k" }),
                    &mut Vec::new(),
                    Io::Blocking,
                )
                .unwrap()
        };
        for nth in 0..2 * u64::from(RUNS_PER_MERGE) {
            assert!(get(ROWS / 2 + nth).is_some());
            flush_small_run(&tables, nth).unwrap();
            let has_filter = tables.call("list", |open| {
                let newest = open.snapshot().tables().next().unwrap().1.clone();
                Ok(open.filters.lock().of(&[newest]).is_some())
            });
            assert!(has_filter.unwrap());
            tables.merge().unwrap();
            assert!((0..=nth).all(|deleted| get(ROWS / 2 + deleted).is_none()));
            assert_eq!(*get(ROWS - 1).unwrap(), nth.to_le_bytes());
        }
    }

    /// Flushes a run that deletes row `nth` and overwrites the last row.
    fn flush_small_run(tables: &Tables, nth: u64) -> Result<(), StoreError> {
        let mut rows = Memtable::default();
        let row = |hash| RowKey { hash, key: b"k" };
        rows.put(row(ROWS / 2 + nth), None);
        rows.put(row(ROWS - 1), Some(&nth.to_le_bytes()));
        tables.ingest([(PLACE, Totals::default(), &rows)].into_iter())
    }

    /// Reopens the tables, and checks their rows after `runs` calls of `flush_small_run`.
    fn check_small_runs(tables: Tables, runs: u64) {
        let path = tables.path.clone();
        drop(tables);
        let tables = Tables::open(&path, &DiskSettings::default()).unwrap();
        let all = tables.range(PLACE, (Bound::Unbounded, u64::MAX), Io::Blocking);
        assert_eq!(count(all), ROWS / 2 - runs);
        let last = RowKey {
            hash: ROWS - 1,
            key: b"k",
        };
        let found = tables.get((PLACE, last), &mut Vec::new(), Io::Blocking);
        assert_eq!(*found.unwrap().unwrap(), (runs - 1).to_le_bytes());
    }

    #[test]
    fn flushes_are_refused_before_level_0_has_more_runs_than_its_format_can_store() {
        let directory = tempfile::tempdir().unwrap();
        let tables = half_removed(directory.path());
        let flushed = (0..300).take_while(|nth| flush_small_run(&tables, *nth).is_ok());
        let flushed = flushed.count() as u64;
        assert!(!tables.takes_flush());
        assert!(!tables.fold(0).unwrap());
        check_small_runs(tables, flushed);
    }

    #[test]
    fn flushes_continue_without_limit_on_a_disk_that_has_no_room_for_a_merge() {
        let directory = tempfile::tempdir().unwrap();
        let tables = half_removed(directory.path());
        let files = || {
            let files = std::fs::read_dir(directory.path().join("keyspaces/1/tables"));
            Vec::from_iter(files.unwrap().map(|file| file.unwrap().path()))
        };
        let size = |path: &PathBuf| path.metadata().unwrap().len();
        let largest = files().into_iter().max_by_key(size).unwrap();
        for nth in 0..300 {
            flush_small_run(&tables, nth).unwrap();
            tables.fold(size(&largest) / 2).unwrap();
            assert!(tables.flushed_runs() <= RUNS_MAX);
        }
        assert_eq!(files().len(), tables.flushed_runs());
        assert!(largest.exists());
        check_small_runs(tables, 300);
    }

    #[test]
    fn a_flush_or_compaction_does_not_make_the_next_read_wait_for_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let tables = half_removed(directory.path());
        let row = RowKey {
            hash: ROWS - 1,
            key: b"k",
        };
        let read = || tables.get((PLACE, row), &mut Vec::new(), Io::NonBlocking);
        assert_eq!(*read().unwrap().unwrap(), [7; 1000]);
        tables.compact_fully().unwrap();
        assert_eq!(*read().unwrap().unwrap(), [7; 1000]);
    }

    #[test]
    fn interrupted_compaction_leaves_the_tables_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let tables = half_removed(directory.path());
        let before = garbage_percent(&tables);
        tables.cancel_compactions();
        tables.compact_fully().unwrap();
        drop(tables);
        let tables = Tables::open(directory.path(), &DiskSettings::default()).unwrap();
        assert_eq!(garbage_percent(&tables), before);
        assert_eq!(
            count(tables.range(PLACE, (Bound::Unbounded, u64::MAX), Io::Blocking)),
            ROWS / 2
        );
    }

    #[test]
    fn partially_written_tables_are_removed_before_the_next_compaction() {
        let directory = tempfile::tempdir().unwrap();
        let tables = Tables::open(directory.path(), &DiskSettings::default()).unwrap();
        let files = || {
            let files = std::fs::read_dir(directory.path().join("keyspaces/1/tables"));
            files.unwrap().count()
        };
        let place = |partition| PartitionKey {
            service: 0,
            partition,
        };
        let row = RowKey { hash: 1, key: b"k" };
        let mut rows = Memtable::default();
        rows.put(row, Some(b"v"));
        let run = |partition| (place(partition), Totals::default(), &rows);
        tables.ingest([run(1)].into_iter()).unwrap();
        assert_eq!(files(), 1);
        // The partitions are out of order, so the write fails halfway and leaves a partial table.
        tables.ingest([run(2), run(1)].into_iter()).unwrap_err();
        assert_eq!(files(), 2);
        tables.merge().unwrap();
        assert_eq!(files(), 1);
        let found = tables
            .get((place(1), row), &mut Vec::new(), Io::Blocking)
            .unwrap();
        assert_eq!(found.as_deref(), Some(b"v".as_slice()));
    }
}
