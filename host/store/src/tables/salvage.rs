//! Rewrites damaged tables without their unreadable blocks.
//!
//! An unreadable entry may have overwritten or deleted a row of an older table, which must not come
//! back. Older tables therefore lose the keys that lie in a damaged block's span and pass that
//! table's Bloom filter. They are replaced first, so the steps can be repeated after a crash.

use std::fs;
use std::path::Path;

use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{InternalValue, Table};

use super::snapshot::Span;
use super::verify::{Defects, TableFile};
use super::{Io, Tables, catch_panics, thin};
use crate::error::io_error;
use crate::{StoreError, sealed};

impl Tables {
    /// Removes `defects` from the files, and closes the tables, whose caches are outdated then.
    pub(crate) fn salvage(self, defects: &Defects) -> Result<(), StoreError> {
        let snapshot = self.call("list", |open| Ok(open.snapshot()))?;
        let tables = Vec::from_iter(snapshot.tables());
        let spans_of = |table: &Table| defects.get(&table.id()).map_or(&[][..], |one| &one.spans);
        let directory = self.path.join(thin::DIRECTORY);
        fs::create_dir_all(&directory).map_err(io_error("create", &directory))?;
        for &(run, table) in tables.iter().rev() {
            let keys = &table.metadata.key_range;
            let not_older = tables.iter().filter(|(other, _)| *other <= run);
            let lost: Vec<(&Table, &Span)> = not_older
                .flat_map(|&(_, other)| spans_of(other).iter().map(move |span| (other, span)))
                .filter(|(_, span)| span.start <= *keys.max() && *keys.min() < span.end)
                .collect();
            if lost.is_empty() && !defects.contains_key(&table.id()) {
                continue;
            }
            let is_lost = |key: &[u8]| {
                let mut covering = lost.iter().filter(|(_, span)| span.contains(key));
                covering.any(|(damaged, _)| {
                    let key = (key, Bloom::get_hash(key));
                    snapshot
                        .may_contain(damaged, key, Io::Blocking)
                        .unwrap_or(true)
                })
            };
            let copy = directory.join(table.id().to_string());
            copy_without(table, &copy, spans_of(table), is_lost)?;
            fs::rename(&copy, &*table.path).map_err(io_error("replace", &table.path))?;
            table.path.parent().map_or(Ok(()), sealed::sync_directory)?;
        }
        Ok(())
    }
}

/// Copies the entries of `table` that are not lost. Only the blocks of `damaged` may be unreadable.
fn copy_without(
    table: &Table,
    path: &Path,
    damaged: &[Span],
    is_lost: impl Fn(&[u8]) -> bool,
) -> Result<(), StoreError> {
    let mut writer = catch_panics("write", path, || Ok(thin::writer_like(table, path)?))?;
    let mut is_empty = true;
    TableFile::open(&table.path)?.walk(|block| match block {
        Err(span) if damaged.contains(&span) => Ok(()),
        Err(_) => Err(StoreError::corrupt(
            table.path.as_path(),
            "another block became unreadable during the repair",
        )),
        Ok(block) => catch_panics("write", path, || {
            let entries = block.iter().map(|one| one.materialize(block.as_slice()));
            for entry in entries.filter(|entry| !is_lost(&entry.key.user_key)) {
                is_empty = false;
                writer.write(entry)?;
            }
            Ok(())
        }),
    })?;
    catch_panics("write", path, || {
        if is_empty {
            // A table cannot be empty, so it keeps a tombstone for one of the lost keys.
            let key = table.metadata.key_range.min().clone();
            writer.write(InternalValue::new_tombstone(key, 0))?;
        }
        Ok(writer.finish().map(drop)?)
    })
}
