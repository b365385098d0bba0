//! Validates and edits the list of tables while fjall has it closed.
//!
//! fjall verifies every block of rows on read, but not the file that lists the tables, although it
//! stores a checksum for it. A flipped bit there would silently bring back old rows. fjall also
//! allocates for the entry count in each file's table of contents before verifying it, which can
//! abort the process. Both are checked here, in the format of fjall 3 (lsm-tree
//! `version/persist.rs`, sfa `trailer` and `toc`); all numbers are little-endian.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Cursor, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use lsm_tree::TableId;
use xxhash_rust::xxh3::xxh3_128;

use super::error::read_error;
use super::{StoreError, sealed};

/// The contents of the file `version`. A newer format would need a newer data directory.
const VERSION: &[u8] = b"FJL\x03";
/// The size of a file's trailer: magic, version, checksum type, checksum, offset of the table of
/// contents, reserved.
const TRAILER: u64 = 4 + 1 + 1 + 16 + 8 + 8;
/// The minimum size of an entry in the table of contents: position, length, name length.
const ENTRY_MIN: u64 = 8 + 8 + 2;
/// The size of an entry in the list of tables: id, checksum type, checksum, sequence number.
const TABLE_ENTRY: usize = 8 + 1 + 16 + 8;
/// The most sorted runs that a level may have. The list of tables stores their number in one byte.
/// fjall truncates a higher number, and then cannot read the list again.
pub(super) const RUNS_PER_LEVEL_MAX: usize = u8::MAX as usize;

/// Fails if the metadata in the tables directory is damaged.
pub(super) fn check(tables: &Path) -> Result<(), StoreError> {
    check_lists(tables)?;
    for directory in list(&tables.join("keyspaces"))? {
        for table in list(&directory.join("tables"))? {
            check_table(&table)?;
        }
    }
    Ok(())
}

/// Fails if a list of tables is damaged. The tables may be open.
pub(super) fn check_lists(tables: &Path) -> Result<(), StoreError> {
    let names = tables.join("keyspaces/0/current");
    for directory in list(&tables.join("keyspaces"))? {
        let current = || fs::read(directory.join("current")).ok();
        let (before, checked) = (current(), check_current(&directory));
        // A flush or a merge may have replaced the list meanwhile.
        if current() == before {
            checked?;
        }
        // Keyspace 0 names the others, and fjall deletes those that have no name.
        Intact(names.exists() || list(&directory.join("tables"))?.is_empty()).or_damaged(&names)?;
    }
    Ok(())
}

/// Fails if fjall cannot safely read the table of contents of a table.
pub(super) fn check_table(table: &Path) -> Result<(), StoreError> {
    check_contents(table)
        .map_err(read_error(table))?
        .or_damaged(table)
}

/// Restores the files of fjall whose contents never change. One is its empty journal, without which
/// it would number new rows from zero, so that merges would prefer the older ones.
pub(super) fn restore_constant_files(tables: &Path) -> Result<(), StoreError> {
    let is_journal = |file: &PathBuf| file.extension().is_some_and(|kind| kind == "jnl");
    let journal = list(tables)?.into_iter().find(is_journal);
    for path in [
        journal.unwrap_or_else(|| tables.join("0.jnl")),
        tables.join("lock"),
    ] {
        if !path.is_file() {
            sealed::replace(&path, &[])?;
        }
    }
    let version = tables.join("version");
    match fs::read(&version).is_ok_and(|found| found == VERSION) {
        true => Ok(()),
        false => sealed::replace(&version, VERSION),
    }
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
        Err(error) => return Err(read_error(&path)(error)),
    };
    let Some((id, sum)) = parse_current(&bytes) else {
        return Intact(false).or_damaged(&path);
    };
    let version = directory.join(format!("v{id}"));
    match fs::read(&version) {
        Ok(bytes) => Intact(xxh3_128(&bytes) == sum).or_damaged(&version),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Intact(false).or_damaged(&version),
        Err(error) => Err(read_error(&version)(error)),
    }
}

fn parse_current(bytes: &[u8]) -> Option<(u64, u128)> {
    let (id, rest) = bytes.split_first_chunk()?;
    let (sum, kind) = rest.split_first_chunk()?;
    (kind == [0]).then(|| (u64::from_le_bytes(*id), u128::from_le_bytes(*sum)))
}

/// Atomically removes tables from the list of the keyspace in `directory`. fjall deletes their
/// files when it next opens the keyspace.
pub(super) fn remove_tables(directory: &Path, ids: &BTreeSet<TableId>) -> Result<(), StoreError> {
    check_current(directory)?;
    let current = directory.join("current");
    let bytes = fs::read(&current).map_err(read_error(&current))?;
    let Some((id, _)) = parse_current(&bytes) else {
        return Intact(false).or_damaged(&current);
    };
    let old = directory.join(format!("v{id}"));
    let list = list_without(&old, ids).map_err(read_error(&old))?;
    let id = id + 1;
    sealed::replace(&directory.join(format!("v{id}")), &list)?;
    let pointer = [&id.to_le_bytes()[..], &xxh3_128(&list).to_le_bytes(), &[0]].concat();
    sealed::replace(&current, &pointer)
}

/// The contents of the list of tables at `path`, without the tables in `ids`.
fn list_without(path: &Path, ids: &BTreeSet<TableId>) -> io::Result<Vec<u8>> {
    let reader = sfa::Reader::new(path).map_err(io::Error::other)?;
    let mut writer = sfa::Writer::from_writer(Cursor::new(Vec::new()));
    for section in reader.toc().iter() {
        let mut bytes = Vec::new();
        section.reader(path)?.read_to_end(&mut bytes)?;
        if section.name() == b"tables" {
            bytes = levels_without(&bytes, ids).ok_or(io::ErrorKind::InvalidData)?;
        }
        writer.start(section.name())?;
        writer.write_all(&bytes)?;
    }
    Ok(writer.into_inner().map_err(io::Error::other)?.into_inner())
}

/// Filters the `tables` section. It holds levels, which hold runs, which hold tables, and each
/// sequence starts with its length. Runs that become empty are removed.
fn levels_without(mut section: &[u8], ids: &BTreeSet<TableId>) -> Option<Vec<u8>> {
    let levels = *section.split_off_first()?;
    let mut filtered = vec![levels];
    for _ in 0..levels {
        let mut runs = Vec::new();
        for _ in 0..*section.split_off_first()? {
            let count = u32::from_le_bytes(section.split_off(..4)?.try_into().ok()?);
            let entries = section.split_off(..count as usize * TABLE_ENTRY)?;
            let is_kept = |entry: &&[u8]| {
                let id = entry.first_chunk().map(|id| u64::from_le_bytes(*id));
                id.is_none_or(|id| !ids.contains(&id))
            };
            let kept = Vec::from_iter(entries.chunks(TABLE_ENTRY).filter(is_kept));
            if !kept.is_empty() {
                let count = u32::try_from(kept.len()).ok()?;
                runs.push([&count.to_le_bytes()[..], &kept.concat()].concat());
            }
        }
        filtered.push(u8::try_from(runs.len()).ok()?);
        filtered.extend(runs.concat());
    }
    section.is_empty().then_some(filtered)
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
        Err(StoreError::corrupt(
            path,
            "the file is missing, or its contents are corrupt",
        ))
    }
}

pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(read_error(directory)(error)),
    };
    let paths: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.path())).collect();
    paths.map_err(read_error(directory))
}
