//! Finds the rows that an import must delete, so that each table of its file replaces the service's
//! as a whole. A mixture would have a wrong count and wrong indexes.

use std::collections::BTreeMap;

use vnode_backup::tables::{Header, TableKey, text};

use crate::cli::report::Failure;

/// The tables of a file, by entity and name.
#[derive(Default)]
pub(super) struct Tables(BTreeMap<(Vec<u8>, String), Records>);

#[derive(Default)]
struct Records {
    /// The count in the table's header; `None` if the file lacks the header.
    declared: Option<u64>,
    found: u64,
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
        let records = self.0.entry((row.entity, row.table)).or_default();
        records.found += u64::from(is_record);
        if let Some(header) = Header::in_row(key, object) {
            records.declared = Some(header.count);
        }
    }

    /// Whether to delete a row that the file lacks. Fails if the file has only a part of its table.
    pub(super) fn displace(&self, key: &[u8]) -> Result<bool, Failure> {
        let table =
            TableKey::of(key).and_then(|row| self.0.get_key_value(&(row.entity, row.table)));
        let Some((
            (entity, name),
            Records {
                declared: Some(declared),
                found,
            },
        )) = table
        else {
            return Ok(false);
        };
        if declared == found {
            return Ok(true);
        }
        let entity = text(entity);
        let why = format!(
            "the file has {found} records of the table {name:?} of {entity:?}, whose header \
             counts {declared}"
        );
        Err(Failure::refused(why).next("export the service again while that table takes no writes"))
    }
}
