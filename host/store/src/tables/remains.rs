//! Reads what is left of a table's file, without the list of tables.

use std::fs::File;
use std::io::{BufReader, Seek, SeekFrom};
use std::path::Path;

use lsm_tree::CompressionType;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, DataBlock};

use super::keys::{decode_key, decode_place};
use super::verify::TableFile;
use crate::catalog::PartitionKey;
use crate::error::read_error;
use crate::{RowKey, StoreError};

/// Visits the rows in the intact blocks of the table at `path`.
pub(crate) fn read_remains(
    path: &Path,
    mut visit: impl FnMut(PartitionKey, RowKey<'_>, &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut visit_block = |block: DataBlock| {
        let entries = block.iter().map(|one| one.materialize(block.as_slice()));
        for entry in entries.filter(|entry| !entry.is_tombstone()) {
            let key = &entry.key.user_key;
            if let Some((place, row)) = decode_place(key).zip(decode_key(key)) {
                visit(place, row, &entry.value)?;
            }
        }
        Ok(())
    };
    if let Ok(table) = TableFile::open(path) {
        return table.walk(|block| block.map_or(Ok(()), &mut visit_block));
    }
    // The index is lost, but the file begins with its data blocks.
    let mut file = BufReader::new(File::open(path).map_err(read_error(path))?);
    std::iter::from_fn(|| next_block(&mut file)).try_for_each(visit_block)
}

fn next_block(file: &mut BufReader<File>) -> Option<DataBlock> {
    let start = SeekFrom::Start(file.stream_position().ok()?);
    // A plain block is never valid LZ4: its first byte would refer to earlier output.
    let mut compressions = [CompressionType::Lz4, CompressionType::None].into_iter();
    let block = compressions.find_map(|compression| {
        file.seek(start).ok()?;
        Block::from_reader(file, compression).ok()
    })?;
    (block.header.block_type == BlockType::Data).then(|| DataBlock::new(block))
}
