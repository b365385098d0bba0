//! Reads the blocks of table files through fjall's caches, optionally without waiting for the disk.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, BlockHandle};
use lsm_tree::{
    AbstractTree, AnyTree, Cache, CompressionType, DescriptorTable, GlobalTableId, Table, TreeId,
};

/// How a read handles a block that is only on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Io {
    /// The read waits for the disk.
    Blocking,
    /// The read fails with [`io::ErrorKind::WouldBlock`] instead of waiting for the disk.
    NonBlocking,
}

/// The block and file caches of one LSM tree.
#[derive(Clone)]
pub(super) struct Blocks {
    tree: TreeId,
    cache: Arc<Cache>,
    files: Option<Arc<DescriptorTable>>,
}

impl Blocks {
    pub(super) fn of(tree: &AnyTree) -> Blocks {
        let config = tree.tree_config();
        Blocks {
            tree: tree.id(),
            cache: Arc::clone(&config.cache),
            files: config.descriptor_table.clone(),
        }
    }

    /// Reads and verifies a block through the block cache.
    pub(super) fn get(
        &self,
        table: &Table,
        (handle, kind): (BlockHandle, BlockType),
        io: Io,
    ) -> lsm_tree::Result<Block> {
        if let Some(block) = self.cached(table, handle) {
            return Ok(block);
        }
        let block = self.read(table, (handle, kind), io)?;
        self.cache
            .insert_block(self.id(table), handle.offset(), block.clone());
        Ok(block)
    }

    pub(super) fn cached(&self, table: &Table, handle: BlockHandle) -> Option<Block> {
        self.cache.get_block(self.id(table), handle.offset())
    }

    /// Reads and verifies a block, bypassing the block cache.
    pub(super) fn read(
        &self,
        table: &Table,
        (handle, kind): (BlockHandle, BlockType),
        io: Io,
    ) -> lsm_tree::Result<Block> {
        let file = self.file(table, io)?;
        read_block(&file, table, (handle, kind), io)
    }

    /// The table's open file. Opening one may wait for the disk.
    pub(super) fn file(&self, table: &Table, io: Io) -> io::Result<Arc<File>> {
        let (id, files) = (self.id(table), self.files.as_deref());
        if let Some(file) = files.and_then(|files| files.access_for_table(&id)) {
            return Ok(file);
        }
        if io == Io::NonBlocking {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let file = Arc::new(File::open(&*table.path)?);
        if let Some(files) = files {
            files.insert_for_table(id, Arc::clone(&file));
        }
        Ok(file)
    }

    fn id(&self, table: &Table) -> GlobalTableId {
        (self.tree, table.id()).into()
    }
}

/// Reads and verifies a block of a table's file.
pub(super) fn read_block(
    file: &File,
    table: &Table,
    (handle, kind): (BlockHandle, BlockType),
    io: Io,
) -> lsm_tree::Result<Block> {
    let mut bytes = vec![0; handle.size() as usize];
    match io {
        Io::Blocking => file.read_exact_at(&mut bytes, *handle.offset())?,
        Io::NonBlocking => read_cached_at(file, &mut bytes, *handle.offset())?,
    }
    let compression = match kind {
        BlockType::Data => table.metadata.data_block_compression,
        BlockType::Index => table.metadata.index_block_compression,
        _ => CompressionType::None,
    };
    let block = Block::from_reader(&mut bytes.as_slice(), compression)?;
    match block.header.block_type == kind {
        true => Ok(block),
        false => Err(lsm_tree::Error::InvalidHeader("Block")),
    }
}

/// Fills `bytes` from the page cache, without waiting for the disk. On a miss, Linux starts to read
/// the bytes in the background.
///
/// Falls back to a blocking read if the file system does not support `RWF_NOWAIT`, or on any other
/// error.
#[cfg(target_os = "linux")]
#[allow(
    unsafe_code,
    reason = "the standard library has no safe wrapper for the preadv2 system call"
)]
fn read_cached_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    let at = offset.try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
    let buffer = libc::iovec {
        iov_base: bytes.as_mut_ptr().cast(),
        iov_len: bytes.len(),
    };
    // SAFETY: the file is open, and the one buffer is borrowed for the duration of the call.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &buffer, 1, at, libc::RWF_NOWAIT) };
    match usize::try_from(read).map_err(|_| io::Error::last_os_error().kind()) {
        Ok(read) if read == bytes.len() => Ok(()),
        Ok(_) | Err(io::ErrorKind::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
        Err(_) => file.read_exact_at(bytes, offset),
    }
}

#[cfg(not(target_os = "linux"))]
fn read_cached_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    file.read_exact_at(bytes, offset)
}
