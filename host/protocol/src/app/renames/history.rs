//! The names that a service's versions have given to the fields of its tables.
//!
//! A version declares only its own name for a field and the stored one. After a second rename or a
//! rollback, it also meets the names of other versions, so the service's configuration keeps them.

use std::collections::{BTreeMap, BTreeSet};

use super::types::stored_names;
use crate::app::Manifest;

/// The names of the renamed fields, by table and stored name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FieldNames(BTreeMap<String, BTreeMap<String, BTreeSet<String>>>);

impl FieldNames {
    /// The configuration key that holds them, as JSON.
    pub const KEY: &str = "vnode:renamed-fields";

    /// Reads them from a service's configuration.
    pub fn read(config: &BTreeMap<String, String>) -> FieldNames {
        let json = config.get(Self::KEY);
        FieldNames((json.and_then(|json| serde_json::from_str(json).ok())).unwrap_or_default())
    }

    /// Adds the names that a version declares.
    #[must_use]
    pub fn with(mut self, manifest: &Manifest) -> FieldNames {
        for (table_name, table) in &manifest.tables {
            let fields = stored_names(table, &manifest.definitions).into_iter();
            for (name, stored) in fields.filter(|(name, stored)| name != stored) {
                let fields = self.0.entry(table_name.clone()).or_default();
                fields.entry(stored.into()).or_default().insert(name.into());
            }
        }
        self
    }

    /// The names that are known once a rollout between two versions has begun.
    pub fn of_rollout(config: &BTreeMap<String, String>, [old, new]: [&Manifest; 2]) -> FieldNames {
        FieldNames::read(config).with(old).with(new)
    }

    /// The value of [`KEY`](Self::KEY) that a rollout between two versions needs, unless the
    /// configuration already has it.
    pub fn update(config: &BTreeMap<String, String>, versions: [&Manifest; 2]) -> Option<String> {
        let all = FieldNames::of_rollout(config, versions);
        (all != FieldNames::read(config)).then(|| serde_json::json!(all.0).to_string())
    }

    pub(super) fn of_field(&self, table: &str, stored: &str) -> impl Iterator<Item = &str> {
        let names = self.0.get(table).and_then(|fields| fields.get(stored));
        names.into_iter().flatten().map(String::as_str)
    }
}
