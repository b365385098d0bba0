//! Removes garbage from one table at a time, which needs only the room for that table.
//!
//! fjall can merge only whole levels or all tables, so on a nearly full disk it cannot compact at
//! all. *Thinning* copies a table without the rows that newer tables have replaced or removed, and
//! renames the copy over it. Reads give the same results with either file, so a crash at any point
//! is harmless. The list of tables stays as it is, including its checksum of the whole file, which
//! fjall never verifies; each block has its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lsm_tree::table::Writer;
use lsm_tree::{InternalValue, Table, TableId};

use super::sample::block_at;
use super::snapshot::Snapshot;
use super::{Open, Tables};
use crate::error::io_error;
use crate::{StoreError, sealed};

/// The subdirectory of the tables' directory in which the rewritten copies of tables are created.
pub(super) const DIRECTORY: &str = "thinning";
/// The number of rows that are sampled in each table to estimate its garbage.
const SAMPLES: u64 = 32;
/// The garbage threshold for rewriting a table: at least 1/N of its bytes, where N is this value.
const GARBAGE_ONE_IN: u64 = 16;
/// While a table is rewritten, the new file's size is checked against the available space each time
/// this many bytes of rows have been written.
const CHECK_BYTES: usize = 128 << 10;

/// The progress of one sweep that examines every table for garbage. A sweep may take several calls
/// of [`Tables::thin`].
#[derive(Debug, Default)]
pub(crate) struct Walk {
    pending: Vec<TableId>,
    /// The version of the set of tables when the last search for garbage began. No new search
    /// starts until that version changes.
    walked: Option<u64>,
}

impl Walk {
    pub(crate) fn is_under_way(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Allows another garbage collection sweep even though the tables have not changed. The last
    /// sweep may have skipped a table for lack of disk space, and there may be enough now.
    pub(crate) fn repeat(&mut self) {
        self.walked = None;
    }
}

/// The result of one call of [`Tables::thin`].
#[derive(Debug, Default)]
pub(crate) struct Thinned {
    /// The number of tables that were replaced.
    pub(crate) tables: usize,
    /// Whether a table with garbage was skipped, because its copy does not fit on the disk.
    pub(crate) lacked_room: bool,
}

enum Attempt {
    NotWorthwhile,
    TooLarge,
    Copied { bytes: u64, original: PathBuf },
}

impl Tables {
    /// Rewrites tables to remove their garbage. Continues the sweep in `walk`, or starts a new
    /// sweep if the tables have changed. Stops when the rewritten tables total `room` bytes or
    /// `should_stop` returns true. Only the merge thread may call this.
    pub(crate) fn thin(
        &self,
        walk: &mut Walk,
        room: u64,
        should_stop: impl Fn() -> bool,
    ) -> Result<Thinned, StoreError> {
        self.call("list", |open| {
            if !walk.is_under_way() && walk.walked.replace(open.version()) != Some(open.version()) {
                walk.pending = open.snapshot().tables().map(|(_, one)| one.id()).collect();
            }
            Ok(())
        })?;
        if !walk.is_under_way() {
            return Ok(Thinned::default());
        }
        let directory = self.path.join(DIRECTORY);
        fs::create_dir_all(&directory).map_err(io_error("create", &directory))?;
        self.compacting.store(true, Ordering::Relaxed);
        let thinned = self.thin_into(&directory, walk, room, should_stop);
        self.compacting.store(false, Ordering::Relaxed);
        remove_copies(&self.path);
        thinned
    }

    fn thin_into(
        &self,
        directory: &Path,
        walk: &mut Walk,
        mut room: u64,
        should_stop: impl Fn() -> bool,
    ) -> Result<Thinned, StoreError> {
        let (mut renames, mut lacked_room) = (Vec::new(), false);
        while !self.cancellation.is_cancelled()
            && let Some(id) = walk.pending.pop()
        {
            let copy = directory.join(id.to_string());
            let attempt = |open: &Open| Ok(copy_table(&open.snapshot(), id, &copy, room)?);
            match self.call("thin", attempt)? {
                Attempt::NotWorthwhile => {}
                Attempt::TooLarge if renames.is_empty() => lacked_room = true,
                Attempt::TooLarge => {
                    walk.pending.push(id);
                    break;
                }
                Attempt::Copied { bytes, original } => {
                    room = room.saturating_sub(bytes);
                    renames.push((copy, original));
                }
            }
            if should_stop() {
                break;
            }
        }
        if let Some(parent) = renames.first().and_then(|(_, original)| original.parent()) {
            // The tables are closed during the renames, because fjall caches blocks and open files
            // by table id and would mix old and new contents.
            self.reopen(|| {
                for (copy, original) in &renames {
                    fs::rename(copy, original).map_err(io_error("replace", original))?;
                }
                sealed::sync_directory(parent)
            })?;
        }
        Ok(Thinned {
            tables: renames.len(),
            lacked_room,
        })
    }
}

/// Removes table copies left by an unfinished rewrite or a crash. Errors are ignored, because the
/// next rewrite tries again.
pub(super) fn remove_copies(tables: &Path) {
    drop(fs::remove_dir_all(tables.join(DIRECTORY)));
}

/// Copies a table to `path` without its garbage. Skips the table if it has too little garbage, or
/// if the copy would exceed `room` bytes.
fn copy_table(
    snapshot: &Arc<Snapshot>,
    id: TableId,
    path: &Path,
    room: u64,
) -> lsm_tree::Result<Attempt> {
    // Skip the table if a merge has removed it since the sweep began.
    let Some((run, table)) = snapshot.tables().find(|(_, table)| table.id() == id) else {
        return Ok(Attempt::NotWorthwhile);
    };
    let (size, garbage) = (
        table.metadata.file_size,
        garbage_bytes(snapshot, run, table)?,
    );
    let is_stub = table.metadata.item_count == 1 && table.tombstone_count() == 1;
    if is_stub || garbage < size / GARBAGE_ONE_IN {
        return Ok(Attempt::NotWorthwhile);
    }
    if size - garbage > room {
        return Ok(Attempt::TooLarge);
    }
    let mut writer = writer_like(table, path)?;
    let mut unchecked = 0;
    for entry in current_entries(snapshot, run, table)? {
        let mut entry = entry?;
        // Store the sequence number relative to the table's `global_seqno`. That offset is kept in
        // the list of tables, and reads add it back.
        entry.key.seqno -= table.global_seqno();
        unchecked += entry.key.user_key.len() + entry.value.len();
        writer.write(entry)?;
        if unchecked >= CHECK_BYTES {
            unchecked = 0;
            if fs::metadata(path)?.len() > room {
                fs::remove_file(path)?;
                return Ok(Attempt::TooLarge);
            }
        }
    }
    writer.finish()?;
    Ok(Attempt::Copied {
        bytes: fs::metadata(path)?.len(),
        original: table.path.to_path_buf(),
    })
}

/// Starts a file at `path` that can replace the file of `table`.
pub(super) fn writer_like(table: &Table, path: &Path) -> lsm_tree::Result<Writer> {
    Ok(Writer::new(path.to_path_buf(), table.id(), 0)?
        .use_partitioned_index()
        .use_partitioned_filter()
        .use_data_block_compression(table.metadata.data_block_compression)
        .use_index_block_compression(table.metadata.index_block_compression))
}

/// Estimates how many bytes of a table belong to rows that newer sorted runs have overwritten or
/// deleted.
fn garbage_bytes(snapshot: &Snapshot, run: usize, table: &Table) -> lsm_tree::Result<u64> {
    let size = table.metadata.file_size;
    let samples = table.metadata.data_block_count.clamp(1, SAMPLES);
    let mut hits = 0;
    for nth in 0..samples {
        if let Some(block) = block_at(table, size * (2 * nth + 1) / (2 * samples))? {
            hits += u64::from(snapshot.is_in_newer_run(run, block.end_key())?);
        }
    }
    Ok(size * hits / samples)
}

/// The entries of a table that no newer sorted run overrides. If all entries are overridden,
/// returns one placeholder tombstone, because a table cannot be empty. A newer run hides that
/// tombstone.
fn current_entries(
    snapshot: &Arc<Snapshot>,
    run: usize,
    table: &Table,
) -> lsm_tree::Result<impl Iterator<Item = lsm_tree::Result<InternalValue>>> {
    let mut newer = snapshot.newer_entries(run, table).peekable();
    let keep = move |entry: lsm_tree::Result<InternalValue>| {
        let entry = entry?;
        let key = &entry.key.user_key;
        let is_behind = |other: &lsm_tree::Result<InternalValue>| match other {
            Ok(other) => other.key.user_key <= *key,
            Err(_) => true,
        };
        let mut is_hidden = false;
        while let Some(other) = newer.next_if(is_behind) {
            is_hidden |= other?.key.user_key == *key;
        }
        Ok((!is_hidden).then_some(entry))
    };
    let mut kept = table
        .scan()?
        .map(keep)
        .filter_map(Result::transpose)
        .peekable();
    let stub = match kept.peek() {
        Some(_) => None,
        None => table.scan()?.next().transpose()?,
    };
    let stub = stub.map(|one| {
        Ok(InternalValue::new_tombstone(
            one.key.user_key,
            one.key.seqno,
        ))
    });
    Ok(kept.chain(stub))
}
