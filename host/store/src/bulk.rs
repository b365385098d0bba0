//! Keeps the objects of *bulk rows* out of the tables, so that compactions do not rewrite them.
//!
//! A flush writes each such object to a file that is named after its row, and gives the tables a
//! [`Stub`]. It changes the files before the tables. Until it has done both, the overlay hides the
//! row's old stub, and the journal would repeat the change after a crash.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::catalog::PartitionKey;
use crate::error::{io_error, read_error};
use crate::sealed::sync_directory;
use crate::tables::evict;
use crate::{RowKey, StoreError};

const PREFIX: &[u8] = b"\xffhost:bulk:";
const STUB_MARK: &[u8] = b"\xffin file";
/// A smaller object stays in the tables.
pub(crate) const OBJECT_BYTES_MIN: usize = 16 << 10;
/// The number of files that are written before the first of them is synced. More would delay the
/// journal's syncs.
const SYNCED_TOGETHER: usize = 4;
/// The bytes of changed bulk rows at which a flush begins, and at which their writers should wait.
const FLUSH_BYTES: u64 = 24 << 20;
const UNFLUSHED_BYTES_MAX: u64 = 32 << 20;

/// The key of a bulk row. It repeats the row's hash, which sets it apart from the keys of guests.
pub fn bulk_key(hash: u64, name: &[u8]) -> Vec<u8> {
    [PREFIX, &hash.to_be_bytes(), name].concat()
}

/// Whether a row's key was made by [`bulk_key`].
#[inline]
pub fn is_bulk(row: RowKey<'_>) -> bool {
    let rest = row.key.strip_prefix(PREFIX);
    rest.is_some_and(|rest| rest.starts_with(&row.hash.to_be_bytes()))
}

/// Stands in the tables for an object that is in a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stub {
    pub(crate) bytes: usize,
    checksum: u64,
}

impl Stub {
    fn of(object: &[u8]) -> Stub {
        Stub {
            bytes: object.len(),
            checksum: xxh3_64(object),
        }
    }

    /// The encoded stub of an object that belongs in a file.
    #[inline]
    pub(crate) fn encode(row: RowKey<'_>, object: &[u8]) -> Option<Vec<u8>> {
        (object.len() >= OBJECT_BYTES_MIN && is_bulk(row)).then(|| {
            let Stub { bytes, checksum } = Stub::of(object);
            [
                STUB_MARK,
                &(bytes as u64).to_le_bytes(),
                &checksum.to_le_bytes(),
            ]
            .concat()
        })
    }

    /// Returns `None` if `stored` is the object itself.
    #[inline]
    pub(crate) fn decode(row: RowKey<'_>, stored: &[u8]) -> Option<Stub> {
        let fields = stored.strip_prefix(STUB_MARK).filter(|_| is_bulk(row))?;
        let (bytes, checksum) = fields.split_first_chunk()?;
        Some(Stub {
            bytes: u64::from_le_bytes(*bytes).try_into().ok()?,
            checksum: u64::from_le_bytes(checksum.try_into().ok()?),
        })
    }
}

/// The size of a row's key and object, given what the tables hold for it.
pub(crate) fn row_bytes(row: RowKey<'_>, stored: &[u8]) -> usize {
    row.key.len() + Stub::decode(row, stored).map_or(stored.len(), |stub| stub.bytes)
}

fn name_prefix(place: PartitionKey) -> String {
    format!("{:04x}{:04x}", place.service, place.partition)
}

/// The files of a node's bulk rows.
pub(crate) struct BulkFiles {
    directory: PathBuf,
    bytes: AtomicU64,
    /// The size of the bulk rows that were written or removed since the last flush began.
    unflushed: AtomicU64,
}

impl BulkFiles {
    /// The files that belong to the tables in this directory.
    pub(crate) fn open(tables: &Path) -> BulkFiles {
        let directory = tables.join("bulk");
        let files = fs::read_dir(&directory).into_iter().flatten();
        let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
        BulkFiles {
            bytes: AtomicU64::new(sizes.sum()),
            unflushed: AtomicU64::new(0),
            directory,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn note_change(&self, bytes: usize) {
        self.unflushed.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn is_flush_due(&self) -> bool {
        self.unflushed.load(Relaxed) >= FLUSH_BYTES
    }

    pub(crate) fn note_flush(&self) {
        self.unflushed.store(0, Relaxed);
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.unflushed.load(Relaxed) >= UNFLUSHED_BYTES_MAX
    }

    pub(crate) fn path(&self, (place, row): (PartitionKey, RowKey<'_>)) -> PathBuf {
        let name = format!("{}{:032x}", name_prefix(place), xxh3_128(row.key));
        self.directory.join(name)
    }

    /// Removes a partition's files other than `kept`. No removal of a row would find a file whose
    /// stub is lost, so it would outlive an erasure.
    pub(crate) fn retain(
        &self,
        place: PartitionKey,
        kept: &BTreeSet<PathBuf>,
    ) -> Result<(), StoreError> {
        if !self.directory.exists() {
            return Ok(());
        }
        let prefix = name_prefix(place);
        for file in fs::read_dir(&self.directory).map_err(read_error(&self.directory))? {
            let file = file.map_err(read_error(&self.directory))?;
            if file.file_name().to_string_lossy().starts_with(&prefix)
                && !kept.contains(&file.path())
            {
                self.remove(&file.path())?;
            }
        }
        sync_directory(&self.directory)
    }

    /// Reads and verifies the object of a stub.
    pub(crate) fn read(
        &self,
        at: (PartitionKey, RowKey<'_>),
        stub: Stub,
        object: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let path = self.path(at);
        object.clear();
        object.reserve_exact(stub.bytes);
        let what = match File::open(&path)
            .and_then(|file| file.take(stub.bytes as u64).read_to_end(object))
        {
            Ok(_) if Stub::of(object) == stub => return Ok(()),
            Ok(_) => "its checksum is wrong",
            Err(error) if error.kind() == ErrorKind::NotFound => "it is missing",
            Err(error) => return Err(read_error(&path)(error)),
        };
        Err(StoreError::corrupt(path, what))
    }

    /// Reads a stub's file from the disk itself.
    pub(crate) fn is_damaged(&self, at: (PartitionKey, RowKey<'_>), stub: Stub) -> bool {
        File::open(self.path(at)).iter().for_each(evict);
        self.read(at, stub, &mut Vec::new())
            .is_err_and(|error| error.is_damage())
    }

    /// Durably writes and removes the files of the bulk rows among `changes`.
    pub(crate) fn apply<'a>(
        &self,
        changes: impl Iterator<Item = (PartitionKey, RowKey<'a>, Option<&'a [u8]>)>,
    ) -> Result<(), StoreError> {
        let changes = Vec::from_iter(changes.filter(|(_, row, _)| is_bulk(*row)));
        if changes.is_empty() {
            return Ok(());
        }
        fs::create_dir_all(&self.directory).map_err(io_error("create", &self.directory))?;
        let mut writes = Vec::new();
        for (place, row, object) in changes {
            let path = self.path((place, row));
            self.remove(&path)?;
            let object = object.filter(|object| object.len() >= OBJECT_BYTES_MIN);
            writes.extend(object.map(|object| (path, object)));
        }
        for group in writes.chunks(SYNCED_TOGETHER) {
            let files = group.iter().map(|(path, object)| self.write(path, object));
            for file in files.collect::<Result<Vec<_>, _>>()? {
                file.sync_data()
                    .map_err(io_error("sync a file in", &self.directory))?;
            }
        }
        self.directory
            .ancestors()
            .take(2)
            .try_for_each(sync_directory)
    }

    fn write(&self, path: &Path, object: &[u8]) -> Result<File, StoreError> {
        let mut file = File::create(path).map_err(io_error("create", path))?;
        file.write_all(object).map_err(io_error("write", path))?;
        self.bytes.fetch_add(object.len() as u64, Relaxed);
        // The pages are dirty, so this only starts writing them.
        evict(&file);
        Ok(file)
    }

    fn remove(&self, path: &Path) -> Result<(), StoreError> {
        if let Ok(file) = fs::metadata(path) {
            fs::remove_file(path).map_err(io_error("remove", path))?;
            self.bytes.fetch_sub(file.len().min(self.bytes()), Relaxed);
        }
        Ok(())
    }
}
