//! Reads every block of the tables, bypassing all caches, to find the damaged ones.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, BlockHandle, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{Cache, Checksum, Slice, Table, TableId};

use super::blocks::{Io, read_block};
use super::bulk::{self, IsHidden};
use super::snapshot::{Span, is_partitioned, key_after};
use super::{Tables, catch_panics, keys};
use crate::catalog::PartitionKey;
use crate::damage::Pace;
use crate::error::read_error;
use crate::{StoreError, manifest};

/// The tables that have damaged blocks.
pub(crate) type Defects = BTreeMap<TableId, Defect>;

/// The damage in one table.
#[derive(Clone, Debug)]
pub(crate) struct Defect {
    pub(crate) path: PathBuf,
    /// The keys whose entries cannot be read. Empty if only the Bloom filter is damaged.
    pub(super) spans: Vec<Span>,
}

impl Defect {
    /// The hashes at which the partition may have had rows in the damaged blocks. Its totals count
    /// as hash 0.
    pub(crate) fn hashes(&self, place: PartitionKey) -> impl Iterator<Item = (u64, u64)> {
        let (first, end) = (keys::prefix(place), keys::after(place));
        let hash = move |key: &[u8]| match keys::decode_key(key) {
            _ if *key >= end[..] => u64::MAX,
            Some(row) if *key >= first[..] => row.hash,
            _ => 0,
        };
        (self.spans.iter())
            .filter(move |span| *span.start < end[..] && first[..] < *span.end)
            .map(move |span| (hash(&span.start), hash(&span.end)))
    }
}

/// A table's file, opened anew. It stays readable if a merge replaces the table.
pub(super) struct TableFile {
    table: Table,
    file: File,
}

impl TableFile {
    /// Verifies the parts without which fjall cannot open the table.
    pub(super) fn open(path: &Path) -> Result<TableFile, StoreError> {
        let file = File::open(path).map_err(read_error(path))?;
        evict(&file);
        manifest::check_table(path)?;
        catch_panics("read", path, || {
            let (sum, no_cache) = (
                Checksum::from_raw(0),
                Arc::new(Cache::with_capacity_bytes(0)),
            );
            Ok(TableFile {
                table: Table::recover(path.to_owned(), sum, 0, 0, no_cache, None, false, false)?,
                file,
            })
        })
        .map_err(StoreError::of_read)
    }

    /// Visits the data blocks in order. A damaged block is passed as the span of its keys.
    pub(super) fn walk(
        &self,
        mut visit: impl FnMut(Result<DataBlock, Span>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut start = self.table.metadata.key_range.min().clone();
        let mut visit_up_to = |last: &Slice, block: Option<Block>| {
            let end = key_after(last);
            let start = std::mem::replace(&mut start, end.clone());
            visit(block.map(DataBlock::new).ok_or(Span { start, end }))
        };
        let Some(top) = self.index(self.table.regions.tli)? else {
            return visit_up_to(self.table.metadata.key_range.max(), None);
        };
        for entry in top {
            let last = entry.end_key().clone();
            let blocks = match is_partitioned(&self.table) {
                true => self.index(entry.into_inner())?,
                false => Some(vec![entry]),
            };
            if blocks.is_none() {
                visit_up_to(&last, None)?;
            }
            for block in blocks.into_iter().flatten() {
                let last = block.end_key().clone();
                visit_up_to(&last, self.block(block.into_inner(), BlockType::Data)?)?;
            }
        }
        Ok(())
    }

    fn has_intact_filter(&self) -> Result<bool, StoreError> {
        let regions = &self.table.regions;
        let filters = match regions.filter_tli.map(|top| self.index(top)).transpose()? {
            None => Vec::from_iter(regions.filter),
            Some(None) => return Ok(false),
            Some(Some(all)) => all.into_iter().map(KeyedBlockHandle::into_inner).collect(),
        };
        for filter in filters {
            if self.block(filter, BlockType::Filter)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn index(&self, handle: BlockHandle) -> Result<Option<Vec<KeyedBlockHandle>>, StoreError> {
        let index = self.block(handle, BlockType::Index)?.map(IndexBlock::new);
        Ok(index.map(|index| {
            let entries = index.iter();
            entries
                .map(|one| one.materialize(index.as_slice()))
                .collect()
        }))
    }

    /// Reads a block; `None` if it is damaged.
    fn block(&self, handle: BlockHandle, kind: BlockType) -> Result<Option<Block>, StoreError> {
        let read = || {
            Ok(read_block(
                &self.file,
                &self.table,
                (handle, kind),
                Io::Blocking,
            )?)
        };
        match catch_panics("read", &self.table.path, read).map_err(StoreError::of_read) {
            Err(error) if error.is_damage() => Ok(None),
            block => block.map(Some),
        }
    }
}

/// Drops a file from the page cache, where intact pages would hide damage on the disk. Reading the
/// file brings it back.
#[cfg(target_os = "linux")]
pub(crate) fn evict(file: &File) {
    if let Err(error) = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed) {
        tracing::debug!(%error, "verifying a table through the page cache");
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn evict(_: &File) {}

/// Verifies the tables in which fjall keeps its settings, and which only a start reads.
fn verify_settings(directory: &Path) -> Result<(), StoreError> {
    let damaged = || StoreError::corrupt(directory, "the settings of the tables cannot be read");
    let tables = manifest::list(directory)?;
    for table in &tables {
        TableFile::open(table)?.walk(|block| block.map(drop).map_err(|_| damaged()))?;
    }
    if tables.is_empty() {
        Err(damaged())
    } else {
        Ok(())
    }
}

impl Tables {
    /// Finds the damaged blocks of all tables. Damage that would keep the tables from opening is an
    /// error.
    pub(crate) fn verify(
        &self,
        is_hidden: &IsHidden<'_>,
        pace: &mut Pace<'_>,
    ) -> Result<Defects, StoreError> {
        manifest::check_lists(&self.path)?;
        verify_settings(&self.path.join("keyspaces/0/tables"))?;
        let ids = self.call("list", |open| {
            Ok(Vec::from_iter(
                open.snapshot().tables().map(|(_, one)| one.id()),
            ))
        })?;
        let mut defects = Defects::new();
        for id in ids {
            let file = self.call("list", |open| {
                let snapshot = open.snapshot();
                let listed = snapshot.tables().find(|(_, table)| table.id() == id);
                Ok(listed.map(|(_, table)| TableFile::open(&table.path)))
            })?;
            // A table that is gone was verified by the merge that replaced it.
            let Some(file) = file.transpose()? else {
                continue;
            };
            let (mut spans, mut path) = (Vec::new(), file.table.path.to_path_buf());
            file.walk(|block| {
                let bytes = block.as_ref().map_or(0, |block| block.as_slice().len());
                let damaged = match block {
                    Ok(block) => bulk::verify(self, &block, is_hidden, pace)?,
                    Err(span) => vec![(file.table.path.to_path_buf(), span)],
                };
                for (of_span, span) in damaged {
                    self.alarm.raise();
                    path = of_span;
                    spans.push(span);
                }
                match pace(bytes as u64) {
                    ControlFlow::Continue(()) => Ok(()),
                    ControlFlow::Break(()) => Err(StoreError::Closed),
                }
            })?;
            if !spans.is_empty() || !file.has_intact_filter()? {
                defects.insert(id, Defect { path, spans });
            }
        }
        Ok(defects)
    }
}
