//! Point reads and scans of one set of tables.
//!
//! fjall's own reads take a lock that it holds while it syncs a new list of tables, and they always
//! wait for the disk. The reads here use fjall's parsers and caches, but take no such lock and can
//! be non-blocking.

use std::collections::BTreeSet;
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{BlockHandle, DataBlock, IndexBlock};
use lsm_tree::{AbstractTree, AnyTree, BoxedIterator, InternalValue, Result, SeqNo, Slice, Table};

use super::blocks::{Blocks, Io};
use super::run_filters::{RunFilters, hash_of};
use crate::filter::KeyFilter;

/// The keys from `start` up to, but not including, `end`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Span {
    pub(super) start: Slice,
    pub(super) end: Slice,
}

impl Span {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        (&*self.start..&*self.end).contains(&key)
    }
}

/// A point-in-time view of the tables. Their files are not deleted while the snapshot exists.
pub(super) struct Snapshot {
    blocks: Blocks,
    /// The sorted runs, newest first. The tables within a run are in key order and do not overlap.
    runs: Vec<Vec<Table>>,
    /// The filter of each run, if it has one in memory.
    filters: Vec<Option<Arc<KeyFilter>>>,
}

impl Snapshot {
    pub(super) fn of(tree: &AnyTree, filters: &RunFilters) -> Snapshot {
        let version = tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        let runs = Vec::from_iter(runs.map(|run| run.to_vec()));
        Snapshot {
            blocks: Blocks::of(tree),
            filters: runs.iter().map(|run| filters.of(run)).collect(),
            runs,
        }
    }

    /// Opens the files of the tables that `previous` lacks. They are in the page cache, but a
    /// non-blocking read cannot open a file, and its failure restarts a guest.
    pub(super) fn open_new_files(&self, previous: &Snapshot) {
        let known = BTreeSet::from_iter(previous.tables().map(|(_, table)| table.id()));
        for (_, table) in self.tables().filter(|(_, one)| !known.contains(&one.id())) {
            // After an error, the first read tries again and reports it.
            drop(self.blocks.file(table, Io::Blocking));
        }
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        let tables = self.runs.iter().flatten();
        tables.map(|table| table.metadata.file_size).sum()
    }

    /// All tables, each with the index of the sorted run that contains it.
    pub(super) fn tables(&self) -> impl Iterator<Item = (usize, &Table)> {
        let runs = self.runs.iter().enumerate();
        runs.flat_map(|(position, run)| run.iter().map(move |table| (position, table)))
    }

    /// The number of sorted runs, from the newest on, whose total size is at most `bytes`.
    pub(super) fn runs_within(&self, bytes: u64) -> usize {
        let mut total = 0;
        let exceeding = self.tables().find(|(_, table)| {
            total += table.metadata.file_size;
            total > bytes
        });
        exceeding.map_or(self.runs.len(), |(run, _)| run)
    }

    /// The newest value of a key.
    pub(super) fn get(&self, key: &[u8], io: Io) -> Result<Option<Slice>> {
        let entry = self.newest(self.runs.len(), key, io)?;
        Ok(entry.and_then(|entry| (!entry.is_tombstone()).then_some(entry.value)))
    }

    /// Whether any sorted run newer than the run at index `run` has a value or a tombstone for
    /// `key`.
    pub(super) fn is_in_newer_run(&self, run: usize, key: &[u8]) -> Result<bool> {
        Ok(self.newest(run, key, Io::Blocking)?.is_some())
    }

    /// Looks up the newest entry for `key`. Only the newest sorted runs are searched; `runs` is
    /// their number.
    fn newest(&self, runs: usize, key: &[u8], io: Io) -> Result<Option<InternalValue>> {
        let hash = hash_of(key);
        for (run, filter) in self.runs.iter().zip(&self.filters).take(runs) {
            if filter.as_ref().is_none_or(|one| one.may_contain(hash))
                && let Some(table) = tables_from(run, key).first()
                && table.metadata.key_range.contains_key(key)
                && self.may_contain(table, (key, hash), io)?
                && let Some(entry) = self.find(table, key, io)?
            {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    pub(super) fn may_contain(
        &self,
        table: &Table,
        (key, hash): (&[u8], u64),
        io: Io,
    ) -> Result<bool> {
        let filter = match table.regions.filter_tli {
            Some(partitions) => self.first_block(table, partitions, key, io)?,
            None => table.regions.filter,
        };
        let Some(filter) = filter else {
            return Ok(true);
        };
        let block = self.blocks.get(table, (filter, BlockType::Filter), io)?;
        FilterBlock::new(block).maybe_contains_hash(hash)
    }

    fn find(&self, table: &Table, key: &[u8], io: Io) -> Result<Option<InternalValue>> {
        let mut handle = self.first_block(table, table.regions.tli, key, io)?;
        if let Some(partition) = handle.filter(|_| is_partitioned(table)) {
            handle = self.first_block(table, partition, key, io)?;
        }
        let Some(handle) = handle else {
            return Ok(None);
        };
        // The data block is not added to the block cache, because the row is kept in the row cache.
        // That leaves the block cache for filters and indexes. A scan may have added it, though.
        let block = match self.blocks.cached(table, handle) {
            Some(block) => block,
            None => self.blocks.read(table, (handle, BlockType::Data), io)?,
        };
        Ok(DataBlock::new(block).point_read(key, SeqNo::MAX))
    }

    /// The first block in an index whose last key is at least `key`.
    fn first_block(
        &self,
        table: &Table,
        index: BlockHandle,
        key: &[u8],
        io: Io,
    ) -> Result<Option<BlockHandle>> {
        let index = IndexBlock::new(self.blocks.get(table, (index, BlockType::Index), io)?);
        let mut entries = index.iter();
        let first = entries
            .seek(key, SeqNo::MAX)
            .then(|| entries.next())
            .flatten();
        Ok(first.map(|entry| BlockHandle::new(entry.offset, entry.size)))
    }

    /// The blocks in an index that may contain keys from `start` to `end`.
    fn blocks_of(
        &self,
        table: &Table,
        index: BlockHandle,
        (start, end): (&[u8], &[u8]),
        io: Io,
    ) -> Result<Vec<BlockHandle>> {
        let index = IndexBlock::new(self.blocks.get(table, (index, BlockType::Index), io)?);
        let (mut entries, mut handles) = (index.iter(), Vec::new());
        if entries.seek(start, SeqNo::MAX) {
            for entry in entries {
                handles.push(BlockHandle::new(entry.offset, entry.size));
                if entry.compare_key(end, index.as_slice()).is_ge() {
                    break;
                }
            }
        }
        Ok(handles)
    }

    /// Iterates over the newest value of each key in a key range, in order. Blocks are read lazily.
    pub(super) fn range(self: &Arc<Self>, span: &Span, io: Io) -> BoxedIterator<'static> {
        let newest = MvccStream::new(self.entries(self.runs.len(), span, io));
        Box::new(newest.filter(|entry| !entry.as_ref().is_ok_and(InternalValue::is_tombstone)))
    }

    /// Iterates in order over the newest value or tombstone of each key in the `runs` newest sorted
    /// runs.
    pub(super) fn newest_entries(
        self: &Arc<Self>,
        runs: usize,
    ) -> impl Iterator<Item = Result<InternalValue>> + use<> {
        let last_keys = self.tables().map(|(_, one)| one.metadata.key_range.max());
        let span = Span {
            start: Slice::from([]),
            end: key_after(last_keys.max().map_or(&[], |key| key)),
        };
        MvccStream::new(self.entries(runs, &span, Io::Blocking))
    }

    /// Iterates in order over the entries within `table`'s key range, from the sorted runs that are
    /// newer than `run`.
    pub(super) fn newer_entries(
        self: &Arc<Self>,
        run: usize,
        table: &Table,
    ) -> impl Iterator<Item = Result<InternalValue>> + use<> {
        let keys = &table.metadata.key_range;
        let span = Span {
            start: keys.min().clone(),
            end: key_after(keys.max()),
        };
        self.entries(run, &span, Io::Blocking)
    }

    /// Iterates in order over the entries in a key range. Reads only the `runs` newest sorted runs.
    fn entries(
        self: &Arc<Self>,
        runs: usize,
        span: &Span,
        io: Io,
    ) -> impl DoubleEndedIterator<Item = Result<InternalValue>> + use<> {
        let runs = self.runs.iter().take(runs).map(|run| {
            let tables = tables_from(run, &span.start).iter();
            let tables = tables.take_while(|table| *table.metadata.key_range.min() < span.end);
            let scans = tables.map(|table| TableScan {
                snapshot: Arc::clone(self),
                table: table.clone(),
                span: span.clone(),
                io,
            });
            let scans: Vec<_> = scans.collect();
            // Boxed, because a table's iterator is large and each adapter would copy it.
            scans.into_iter().flat_map(|scan| Box::new(scan.entries()))
        });
        Merger::new(runs.collect())
    }
}

/// The lowest key that is greater than `key`.
pub(super) fn key_after(key: &[u8]) -> Slice {
    [key, &[0]].concat().into()
}

/// The tables of a sorted run, starting with the first table whose last key is at least `key`.
fn tables_from<'r>(run: &'r [Table], key: &[u8]) -> &'r [Table] {
    let first = run.partition_point(|table| **table.metadata.key_range.max() < *key);
    run.get(first..).unwrap_or_default()
}

/// Whether the top-level index lists further indexes instead of data blocks.
pub(super) fn is_partitioned(table: &Table) -> bool {
    table.regions.index.is_some()
}

/// A scan of a key range in a single table.
struct TableScan {
    /// This field is declared before `snapshot`, so that it is dropped first. The scan then never
    /// holds the last reference to the table. Dropping the last reference would delete the file on
    /// the reader's thread.
    table: Table,
    snapshot: Arc<Snapshot>,
    span: Span,
    io: Io,
}

impl TableScan {
    /// Iterates over all versions of all keys in the scanned key range.
    fn entries(self) -> impl DoubleEndedIterator<Item = Result<InternalValue>> {
        let (top, scan) = (self.table.regions.tli, Arc::new(self));
        let indexes = match is_partitioned(&scan.table) {
            true => scan.blocks(top),
            false => Ok(vec![top]),
        };
        let outer = Arc::clone(&scan);
        each(indexes)
            .flat_map(move |index| each(index.and_then(|index| outer.blocks(index))))
            .flat_map(move |block| each(block.and_then(|block| scan.block_entries(block))))
    }

    fn blocks(&self, index: BlockHandle) -> Result<Vec<BlockHandle>> {
        let span = (&*self.span.start, &*self.span.end);
        self.snapshot.blocks_of(&self.table, index, span, self.io)
    }

    /// A block's entries in the key range. Each is copied only when the scan reaches it, since a
    /// short scan takes just one from most runs.
    fn block_entries(
        &self,
        handle: BlockHandle,
    ) -> Result<impl DoubleEndedIterator<Item = InternalValue> + use<>> {
        let blocks = &self.snapshot.blocks;
        let block = DataBlock::new(blocks.get(&self.table, (handle, BlockType::Data), self.io)?);
        let mut entries = block.iter();
        // The result of `seek` can be ignored: if the key is absent, it stops at the next key.
        entries.seek(&self.span.start);
        let (bytes, seqno) = (block.as_slice().clone(), self.table.global_seqno());
        let entries: Vec<_> = entries
            .skip_while(|entry| entry.compare_key(&self.span.start, &bytes).is_lt())
            .take_while(|entry| entry.compare_key(&self.span.end, &bytes).is_lt())
            .collect();
        Ok(entries.into_iter().map(move |entry| {
            let mut entry = entry.materialize(&bytes);
            entry.key.seqno += seqno;
            entry
        }))
    }
}

/// Iterates over the items of `list`. If `list` is an error, yields only that error.
fn each<T>(
    list: Result<impl IntoIterator<Item = T, IntoIter: DoubleEndedIterator>>,
) -> impl DoubleEndedIterator<Item = Result<T>> {
    let (items, error) = match list {
        Ok(items) => (Some(items), None),
        Err(error) => (None, Some(Err(error))),
    };
    items.into_iter().flatten().map(Ok).chain(error)
}

#[cfg(test)]
mod tests {
    use lsm_tree::config::{BlockSizePolicy, PartitioningPolicy};
    use lsm_tree::{Config, Guard, SequenceNumberCounter};
    use proptest::prelude::*;

    use super::*;

    /// Builds a key of 500 bytes, so that a table's index is split after only a few blocks.
    fn key(number: u16) -> Slice {
        [&number.to_be_bytes()[..], &[0; 498]].concat().into()
    }

    /// Builds an LSM tree with one flush for each of `runs`. The flushes use a garbage collection
    /// watermark of 0, so the tables keep old versions of their keys.
    fn tree(path: &std::path::Path, runs: &[Vec<(u16, bool)>], is_partitioned: bool) -> AnyTree {
        let seqnos = SequenceNumberCounter::default();
        let tree = Config::new(path, seqnos.clone(), SequenceNumberCounter::default())
            .data_block_size_policy(BlockSizePolicy::all(600))
            .index_block_partitioning_policy(PartitioningPolicy::all(is_partitioned))
            .filter_block_partitioning_policy(PartitioningPolicy::all(is_partitioned))
            .open()
            .unwrap();
        for (nth, run) in runs.iter().enumerate() {
            for (number, is_live) in run {
                let seqno = seqnos.next();
                match is_live {
                    true => tree.insert(key(*number), seqno.to_le_bytes().repeat(25), seqno),
                    false => tree.remove(key(*number), seqno),
                };
            }
            tree.flush_active_memtable(0).unwrap();
            if nth == 1 {
                tree.major_compact(16 * 1024, 0).unwrap();
            }
        }
        tree
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn table_snapshot_returns_the_same_rows_as_the_lsm_tree_library(
            runs in prop::collection::vec(prop::collection::vec((0..200_u16, any::<bool>()), 1..200), 1..5),
            spans in prop::collection::vec((0..210_u16, 0..100_u16), 20),
            is_partitioned: bool,
        ) {
            let directory = tempfile::tempdir().unwrap();
            let tree = tree(directory.path(), &runs, is_partitioned);
            let snapshot = Arc::new(Snapshot::of(&tree, &RunFilters::default()));
            for key in (0..210).map(key) {
                let found = snapshot.get(&key, Io::Blocking).unwrap();
                prop_assert_eq!(found, tree.get(&key, SeqNo::MAX).unwrap());
            }
            for (start, length) in spans {
                let span = Span { start: key(start), end: key(start + length) };
                let expected = tree.range(span.start.clone()..span.end.clone(), SeqNo::MAX, None);
                let mut expected: Vec<_> = expected.map(|row| row.into_inner().unwrap()).collect();
                let rows = || {
                    let entries = snapshot.range(&span, Io::Blocking).map(Result::unwrap);
                    entries.map(|entry| (entry.key.user_key, entry.value))
                };
                prop_assert_eq!(&rows().collect::<Vec<_>>(), &expected);
                expected.reverse();
                prop_assert_eq!(&rows().rev().collect::<Vec<_>>(), &expected);
            }
        }
    }
}
