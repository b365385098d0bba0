//! The section in which a deploy tells its version what it has found out about the stored records.
//! As a part of the component, it reaches every node and every backup together with the code.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vnode_protocol::app::sections::{self, Section};
use vnode_tables::Notes;

const SECTION: &str = "vnode-table-notes";

/// What a deploy has found out about the tables.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeployNotes {
    /// The notes on each table.
    pub tables: BTreeMap<String, Notes>,
    /// The digest of the version that served at the time. Fields are dropped only by the rollout
    /// from that version, and not by a later return to this one.
    pub after: String,
    /// If the deploy changes no table: identifies the finished repair that is still valid.
    pub repaired: Option<u64>,
}

impl DeployNotes {
    /// The notes at the end of a component. One without them has empty notes.
    ///
    /// # Errors
    /// If they are invalid.
    pub fn of(component: &[u8]) -> Result<DeployNotes, String> {
        let found = sections::find(component, SECTION);
        let parsed = found.map(serde_json::from_slice).transpose();
        let invalid = |why| format!("its section {SECTION} is invalid: {why}");
        Ok(parsed.map_err(invalid)?.unwrap_or_default())
    }

    /// A component as it was before notes were appended.
    pub fn strip(component: &[u8]) -> &[u8] {
        let is_notes = |last: &Section<'_>| {
            last.custom()
                .is_some_and(|(name, _)| name == SECTION.as_bytes())
        };
        let notes = sections::of(component).last().filter(is_notes);
        let stripped = notes.and_then(|notes| component.strip_suffix(notes.whole));
        stripped.unwrap_or(component)
    }

    /// Appends the JSON of some notes to a component, in place of any that it has.
    pub fn append(component: &mut Vec<u8>, json: &str) {
        component.truncate(DeployNotes::strip(component).len());
        sections::append(component, SECTION, json.as_bytes());
    }

    /// The name under which an index is stored, after that of its table.
    pub fn stored_name(&self, table: &str, index: &str) -> String {
        match self.tables.get(table) {
            Some(notes) => format!("{table}.{}", notes.stored_name(index)),
            None => format!("{table}.{index}"),
        }
    }
}
