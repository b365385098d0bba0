//! The rows of a table. All are private rows, whose keys start with the entity's key and the
//! table's name. tests/tables.txt pins the bytes.
//!
//! | Rest of the key | Value |
//! |---|---|
//! | 0 | the [`Header`], as JSON |
//! | 1, primary key | the record, as JSON |
//! | 2, index id, 0, value, primary key | the primary key |
//! | 2, index id, 1, value | the number of records with this value, in decimal |
//! | 2, index id, 2, value | the value, if several records have it although the index is unique |
//! | 3, primary key | the entries that the record has in shared indexes, as JSON |

use serde::{Deserialize, Serialize};

use super::index::Definition;
use super::key::SortKey;
use crate::{Result, json, store};

/// Builds the keys of one table.
#[derive(Debug)]
pub(super) struct Layout(Vec<u8>);

/// What a table knows about itself. An empty table has no header.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) count: u64,
    /// The indexes that every write since their creation has maintained.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) indexes: Vec<StoredIndex>,
    /// The ids of dropped indexes whose rows are not all deleted yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) dropped: Vec<u32>,
    /// After an index has become unique: the lowest primary key that has not been checked for
    /// duplicates, in hexadecimal. The Python SDK of 0.1.2 would reject this field in an index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) unchecked_from: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredIndex {
    pub(super) id: u32,
    pub(super) name: String,
    pub(super) unique: bool,
    pub(super) counted: bool,
    /// While the index is being filled: the lowest primary key that it may lack, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lacks_from: Option<String>,
}

impl StoredIndex {
    /// Whether the index has the rows of this definition, which do not depend on uniqueness.
    pub(super) fn is(&self, definition: &Definition) -> bool {
        (&*self.name, self.counted) == (definition.name, definition.is_counted)
    }

    /// Whether the index has the entry of the record with this primary key, if there is one.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.lacks_from
            .as_ref()
            .is_none_or(|from| crate::hex::encode(key) < *from)
    }
}

impl Header {
    /// The id of an index, if it has an entry for every record.
    pub(super) fn complete(&self, definition: &Definition) -> Option<u32> {
        let index = self.indexes.iter().find(|index| index.is(definition))?;
        index.lacks_from.is_none().then_some(index.id)
    }
}

impl Layout {
    pub(super) fn new(entity: &[u8], table: &str) -> Result<Layout> {
        let mut prefix = store::private_prefix(entity)?;
        (entity, table).encode(&mut prefix);
        Ok(Layout(prefix))
    }

    fn key(&self, kind: impl SortKey, rest: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(self.0.len() + 8 + rest.len());
        key.extend_from_slice(&self.0);
        kind.encode(&mut key);
        key.extend_from_slice(rest);
        key
    }

    pub(super) fn record(&self, key: &[u8]) -> Vec<u8> {
        self.key(1, key)
    }

    pub(super) fn shared(&self, key: &[u8]) -> Vec<u8> {
        self.key(3, key)
    }

    /// The prefix of all rows of an index.
    pub(super) fn index(&self, id: u32) -> Vec<u8> {
        self.key((2, id), &[])
    }

    /// `position` is a value followed by a primary key, or the beginning of that.
    pub(super) fn entry(&self, id: u32, position: &[u8]) -> Vec<u8> {
        self.key((2, id, 0), position)
    }

    pub(super) fn counter(&self, id: u32, value: &[u8]) -> Vec<u8> {
        self.key((2, id, 1), value)
    }

    pub(super) fn duplicate(&self, id: u32, value: &[u8]) -> Vec<u8> {
        self.key((2, id, 2), value)
    }

    pub(super) fn read_header(&self) -> Result<Header> {
        Ok(json::get(self.key(0, &[]))?.unwrap_or_default())
    }

    pub(super) fn write_header(&self, header: &Header) -> Result<()> {
        match header.count == 0 && header.dropped.is_empty() {
            true => store::delete(self.key(0, &[])).map(drop),
            false => json::put(self.key(0, &[]), header),
        }
    }
}
