//! Which entities a listing has. No I/O.
//!
//! A table's row names its entity. A key that starts with a `{tag}` belongs to the entity `tag`,
//! unless the listed prefix starts with a brace too. Any other key is an entity itself.

use bincode::{Decode, Encode};

use crate::tables::TableKey;

/// Selects entities by their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Filter {
    /// A key must have one of these prefixes.
    pub prefixes: Vec<Vec<u8>>,
    /// A key must have none of these prefixes.
    pub except: Vec<Vec<u8>>,
    /// Whether an entity must have a table.
    pub needs_table: bool,
}

impl Filter {
    /// The prefix that excludes an entity, if any.
    pub(super) fn exception(&self, entity: &[u8]) -> Option<&Vec<u8>> {
        self.except.iter().find(|one| entity.starts_with(one))
    }

    /// Whether a row with this key could make the listing longer.
    pub(super) fn concerns(&self, key: &[u8]) -> bool {
        let selects = |entity: &[u8]| {
            self.prefixes.iter().any(|one| entity.starts_with(one))
                && self.exception(entity).is_none()
        };
        match is_plain(key) {
            true => !self.needs_table && (selects(key) || leading_tag(key).is_some_and(selects)),
            false => TableKey::of(key).is_some_and(|row| selects(&row.entity)),
        }
    }
}

/// Whether a key sorts before all private and internal rows.
pub(super) fn is_plain(key: &[u8]) -> bool {
    key.first() != Some(&u8::MAX)
}

pub(super) fn leading_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = key.strip_prefix(b"{")?;
    let tag = rest.get(..rest.iter().position(|byte| *byte == b'}')?);
    tag.filter(|tag| !tag.is_empty())
}
