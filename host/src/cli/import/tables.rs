//! Keeps an import from mixing two states of a table.
//!
//! Index entries that the file lacks are deleted. A record that it lacks stops the import: the file
//! would take the guest's id counters back, and a later insert could overwrite that record.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use vnode_backup::tables::{Header, TableKey, text};

use crate::cli::report::Failure;

/// The tables of a file, by entity and name.
#[derive(Default)]
pub(super) struct Tables(BTreeMap<(Vec<u8>, String), Table>);

#[derive(Default)]
struct Table {
    /// The count in the table's header; `None` if the file lacks the header.
    declared: Option<u64>,
    found: u64,
    /// The digests of the keys of all its rows.
    keys: BTreeSet<u64>,
}

impl Tables {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts a row of the file.
    pub(super) fn add(&mut self, key: &[u8], object: &[u8]) {
        let Some(row) = TableKey::of(key) else {
            return;
        };
        let is_record = row.primary().is_some();
        let table = self.0.entry((row.entity, row.table)).or_default();
        table.found += u64::from(table.keys.insert(digest(key)) && is_record);
        if let Some(header) = Header::in_row(key, object) {
            table.declared = Some(header.count);
        }
    }

    /// Whether a row of the service is an index entry that the import makes stale. Fails if its
    /// table would be wrong afterwards.
    pub(super) fn is_stale(&self, key: &[u8]) -> Result<bool, Failure> {
        let Some(row) = TableKey::of(key) else {
            return Ok(false);
        };
        let (primary, id) = (row.primary(), (row.entity, row.table));
        let table = self
            .0
            .get(&id)
            .filter(|one| !one.keys.contains(&digest(key)));
        let Some((declared, found)) = table.and_then(|one| Some((one.declared?, one.found))) else {
            return Ok(false);
        };
        let table = format!("the table {:?} of {:?}", id.1, text(&id.0));
        if declared != found {
            let why =
                format!("the file has {found} records of {table}, whose header counts {declared}");
            let next = "export the service again while that table takes no writes";
            return Err(Failure::refused(why).next(next));
        }
        let Some(primary) = primary else {
            return Ok(true);
        };
        let why = format!(
            "the file lacks the record {primary:?} of {table}, whose count, indexes and next ids \
             would be wrong"
        );
        Err(Failure::refused(why).next(
            "delete the newer records with the guest's commands, or the whole entity with `host \
             entity erase`; to keep them, import into another cluster",
        ))
    }
}

fn digest(key: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}
