//! A sample of the rows in the tables, from which the share of garbage is estimated.
//!
//! Rows are picked at even byte offsets across all table files, so each stands for the same amount
//! of disk space, whatever the sizes of rows and however well they compress. This needs no
//! bookkeeping on the write path and none on disk.

use std::fs::File;

use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{AbstractTree, AnyTree, SeqNo, Slice, Table};

use super::keys::{decode_key, decode_place};
use crate::RowKey;
use crate::catalog::PartitionKey;

/// The number of rows in a sample. With this many, the estimated share of garbage has a standard
/// error of about four percentage points.
const ROWS: u64 = 128;

/// A sample of the rows in the current set of tables, used to estimate how much of it is garbage.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// The version of the set of tables that was sampled. It changes with every flush and
    /// compaction.
    pub(super) version: u64,
    /// Size of all tables.
    pub(crate) table_bytes: u64,
    /// Bytes of rows that a newer table has replaced or removed.
    pub(crate) garbage_bytes: u64,
    /// Keys of the sampled rows that no newer table has replaced or removed.
    current: Vec<Slice>,
}

impl Sample {
    pub(super) fn take(tree: &AnyTree) -> lsm_tree::Result<Self> {
        let version = tree.current_version();
        let mut sample = Self {
            version: version.id(),
            table_bytes: version
                .iter_tables()
                .map(|table| table.metadata.file_size)
                .sum(),
            ..Self::default()
        };
        let mut offset = sample.stride() / 2;
        for table in version.iter_tables() {
            while offset < table.metadata.file_size {
                if let Some(block) = block_at(table, offset)? {
                    let seqno = block.seqno() + table.global_seqno();
                    match tree.get_internal_entry(block.end_key(), SeqNo::MAX)? {
                        Some(newest) if newest.key.seqno == seqno => {
                            sample.current.push(block.end_key().clone());
                        }
                        _ => sample.garbage_bytes += sample.stride(),
                    }
                }
                offset += sample.stride();
            }
            offset -= table.metadata.file_size;
        }
        Ok(sample)
    }

    /// The estimated size in bytes of the non-garbage rows that match a predicate.
    pub(crate) fn bytes_where(&self, matches: impl Fn(PartitionKey, RowKey<'_>) -> bool) -> u64 {
        let rows = self
            .current
            .iter()
            .filter_map(|key| decode_place(key).zip(decode_key(key)));
        rows.filter(|(place, row)| matches(*place, *row)).count() as u64 * self.stride()
    }

    /// The number of table bytes that one sampled row represents.
    fn stride(&self) -> u64 {
        self.table_bytes.div_ceil(ROWS)
    }
}

/// Finds the index entry of the data block that contains the file offset `offset`. The entry holds
/// the block's last key.
pub(super) fn block_at(table: &Table, offset: u64) -> lsm_tree::Result<Option<KeyedBlockHandle>> {
    let file = File::open(&*table.path)?;
    let read = |handle: BlockHandle| -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
        let block = Block::from_file(&file, handle, table.metadata.index_block_compression)?;
        let index = IndexBlock::new(block);
        Ok(index
            .iter()
            .map(|entry| entry.materialize(index.as_slice()))
            .collect())
    };
    let reaches = |block: &KeyedBlockHandle| *block.offset() + u64::from(block.size()) > offset;
    let top = read(table.regions.tli)?;
    if table.regions.index.is_none() {
        return Ok(top.into_iter().find(reaches));
    }
    // The table has a two-level index. A binary search finds the first index block that lists a
    // data block at or beyond the offset.
    let (mut partitions, mut found) = (top.as_slice(), None);
    while let (before, [middle, after @ ..]) = partitions.split_at(partitions.len() / 2) {
        match read(middle.clone().into_inner())?.into_iter().find(reaches) {
            Some(block) => (partitions, found) = (before, Some(block)),
            None => partitions = after,
        }
    }
    Ok(found)
}
