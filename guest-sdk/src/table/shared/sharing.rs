//! Sends a record's entries to the shared indexes.
//!
//! A row beside the record says what has been sent. Comparing with that row, and not with the old
//! record, also corrects what a version with other indexes has left behind.

use std::collections::{BTreeMap, BTreeSet};

use super::{entity_of, full_name};
use crate::effects::{self, Call};
use crate::table::key::{encode, is_none, split_first};
use crate::table::{Record, Table};
use crate::{Result, hex, json, store};

/// The JSON of each entry, by the index's entity and then by position.
type Entries = BTreeMap<String, BTreeMap<String, String>>;

impl<R: Record> Table<R> {
    /// Brings the indexes in line with the record of a primary key. Returns the number of messages.
    pub(in crate::table) fn share(&self, key: &[u8], record: Option<&R>) -> Result<u32> {
        let suffix = [&encode(&self.shared_as), key].concat();
        let mut wanted = Entries::new();
        for (index, record) in R::SHARED.iter().filter_map(|index| Some((index, record?))) {
            let (values, stored) = index.entries_of(record)?;
            for value in values.iter().filter(|value| !is_none(value)) {
                let (first, rest) = split_first(value);
                let entries = wanted.entry(entity_of(&full_name::<R>(index.name()), first));
                let position = hex::encode(&[rest, &suffix].concat());
                entries
                    .or_default()
                    .insert(position, String::from_utf8_lossy(&stored).into());
            }
        }
        send_changes(&self.shared_as, &self.layout.shared(key), &wanted)
    }
}

fn send_changes(entity: &[u8], row: &[u8], wanted: &Entries) -> Result<u32> {
    let (sent, mut messages) = (json::get::<Entries>(row)?.unwrap_or_default(), 0);
    for index in BTreeSet::from_iter(sent.keys().chain(wanted.keys())) {
        let (old, new) = (sent.get(index), wanted.get(index));
        if old != new {
            let positions = old.into_iter().chain(new).flat_map(BTreeMap::keys);
            let changes = positions.map(|at| (at, new.and_then(|new| new.get(at))));
            let changes = json::encode(&BTreeMap::from_iter(changes))?;
            effects::send(Call::new("INDEX.SET").arg(index).arg(entity).arg(changes))?;
            messages += 1;
        }
    }
    match wanted.is_empty() {
        _ if messages == 0 => {}
        true => drop(store::delete(row)?),
        false => json::put(row, wanted)?,
    }
    Ok(messages)
}
