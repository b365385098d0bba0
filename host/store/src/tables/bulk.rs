//! Follows the stubs in the tables to the files of [bulk rows](crate::bulk).

use std::path::PathBuf;

use lsm_tree::table::DataBlock;
use lsm_tree::table::block::decoder::ParsedItem;

use super::keys::{decode_key, decode_place};
use super::snapshot::{Span, key_after};
use super::{Io, Tables};
use crate::bulk::Stub;
use crate::catalog::PartitionKey;
use crate::damage::Pace;
use crate::{RowKey, StoreError};

/// Whether an overlay hides what the tables hold for a row.
pub(crate) type IsHidden<'a> = dyn Fn(PartitionKey, RowKey<'_>) -> bool + 'a;

/// Replaces `stored` with the row's object if it is a stub.
#[inline]
pub(crate) fn resolve(
    tables: &Tables,
    at: (PartitionKey, RowKey<'_>),
    stored: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let Some(stub) = Stub::decode(at.1, stored) else {
        return Ok(());
    };
    tables
        .bulk
        .read(at, stub, stored)
        .inspect_err(|error| tables.alarm.note(error))
}

/// The damaged files of the current stubs in a block, each with its key.
pub(super) fn verify(
    tables: &Tables,
    block: &DataBlock,
    is_hidden: &IsHidden<'_>,
    pace: &mut Pace<'_>,
) -> Result<Vec<(PathBuf, Span)>, StoreError> {
    let mut damaged = Vec::new();
    for entry in block.iter().map(|one| one.materialize(block.as_slice())) {
        let key = &entry.key.user_key;
        let at = decode_place(key).zip(decode_key(key));
        let Some((at, stub)) = at.and_then(|at| Some((at, Stub::decode(at.1, &entry.value)?)))
        else {
            continue;
        };
        let is_current = || {
            let stored = || tables.get(at, &mut Vec::new(), Io::Blocking).ok().flatten();
            !is_hidden(at.0, at.1) && stored().as_ref() == Some(&entry.value)
        };
        // A flush may have been replacing the file during the first reading.
        if (0..2).all(|_| tables.bulk.is_damaged(at, stub) && is_current()) {
            damaged.push((
                tables.bulk.path(at),
                Span {
                    start: key.clone(),
                    end: key_after(key),
                },
            ));
        }
        if pace(stub.bytes as u64).is_break() {
            return Err(StoreError::Closed);
        }
    }
    Ok(damaged)
}
