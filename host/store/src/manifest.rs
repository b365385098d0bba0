//! Validates the tables' metadata before fjall opens them.
//!
//! fjall verifies every block of rows on read, but not the file that lists the tables, although it
//! stores a checksum for it. A flipped bit there would silently bring back old rows. fjall also
//! allocates for the entry count in each file's table of contents before verifying it, which can
//! abort the process. Both are checked here, in the format of fjall 3 (lsm-tree
//! `version/persist.rs`, sfa `trailer` and `toc`); all numbers are little-endian.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::StoreError;
use super::error::io_error;

/// The size of a file's trailer: magic, version, checksum type, checksum, offset of the table of
/// contents, reserved.
const TRAILER: u64 = 4 + 1 + 1 + 16 + 8 + 8;
/// The minimum size of an entry in the table of contents: position, length, name length.
const ENTRY_MIN: u64 = 8 + 8 + 2;

/// Fails if the metadata in the tables directory is damaged.
pub(super) fn check(tables: &Path) -> Result<(), StoreError> {
    let keyspaces = tables.join("keyspaces");
    for directory in list(&keyspaces)? {
        check_current(&directory)?;
        for table in list(&directory.join("tables"))? {
            check_contents(&table)
                .map_err(io_error("read", &table))?
                .or_damaged(&table)?;
        }
    }
    Ok(())
}

/// Verifies the list of tables against the checksum in the `current` file.
fn check_current(directory: &Path) -> Result<(), StoreError> {
    let path = directory.join("current");
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        // It is normal for the `current` file to be missing if there are no tables. If tables
        // exist, the file has been lost.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let tables = list(&directory.join("tables"))?;
            return Intact(tables.is_empty()).or_damaged(&path);
        }
        Err(error) => return Err(io_error("read", &path)(error)),
    };
    let Some((id, sum)) = parse_current(&bytes) else {
        return Intact(false).or_damaged(&path);
    };
    let version = directory.join(format!("v{id}"));
    match fs::read(&version) {
        Ok(bytes) => Intact(xxhash_rust::xxh3::xxh3_128(&bytes) == sum).or_damaged(&version),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Intact(false).or_damaged(&version),
        Err(error) => Err(io_error("read", &version)(error)),
    }
}

fn parse_current(bytes: &[u8]) -> Option<(u64, u128)> {
    let (id, rest) = bytes.split_first_chunk()?;
    let (sum, kind) = rest.split_first_chunk()?;
    (kind == [0]).then(|| (u64::from_le_bytes(*id), u128::from_le_bytes(*sum)))
}

/// Checks that the file is large enough for the entry count in its table of contents. A file
/// without a readable trailer passes this check, because fjall handles that case itself: it rejects
/// the file if it needs it, and deletes the file if a crash left it unfinished.
fn check_contents(path: &Path) -> io::Result<Intact> {
    let file = File::open(path)?;
    let len = file.metadata()?.len();
    let Some(start) = len.checked_sub(TRAILER) else {
        return Ok(Intact(true));
    };
    let mut trailer = [0; 30];
    file.read_exact_at(&mut trailer, start)?;
    let Some((front, at)) = trailer.split_last_chunk() else {
        return Ok(Intact(true));
    };
    if !front.starts_with(b"SFA!") {
        return Ok(Intact(true));
    }
    let at = u64::from_le_bytes(*at);
    let Some(room) = start.checked_sub(at).and_then(|room| room.checked_sub(8)) else {
        return Ok(Intact(false));
    };
    let mut count = [0; 4];
    file.read_exact_at(&mut count, at + 4)?;
    Ok(Intact(
        u64::from(u32::from_le_bytes(count)) * ENTRY_MIN <= room,
    ))
}

/// Whether a file is intact.
struct Intact(bool);

impl Intact {
    fn or_damaged(self, path: &Path) -> Result<(), StoreError> {
        if self.0 {
            return Ok(());
        }
        Err(StoreError::Corrupt {
            path: path.to_path_buf(),
            what: "the file is missing, or its contents are corrupt".into(),
        })
    }
}

fn list(directory: &Path) -> Result<Vec<std::path::PathBuf>, StoreError> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(io_error("list", directory)(error)),
    };
    let paths: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.path())).collect();
    paths.map_err(io_error("list", directory))
}
