//! Range reads and deletes in the in-memory store. Every range fits into one page.

use super::{Memory, ROWS, hash, tag};
use crate::bindings::vnode::host::ranges::Range;
use crate::store::{Projection, Row};
use crate::{Error, Result};

/// The first bytes of a private row's key, which are followed by the tag's hash. The real host uses
/// different bytes.
const PRIVATE: &[u8] = b"\xffprivate:";

pub(crate) fn private_prefix(key: &[u8]) -> Result<Vec<u8>> {
    ROWS.with_borrow(|memory| memory.check_access(key))?;
    Ok(prefix_of(hash(key)))
}

pub(super) fn prefix_of(hash: u64) -> Vec<u8> {
    [PRIVATE, &hash.to_be_bytes()].concat()
}

/// The tag hash that is embedded in the key of a private row; `None` for any other key.
pub(super) fn private_hash(key: &[u8]) -> Option<u64> {
    let hash = key.strip_prefix(PRIVATE)?.first_chunk()?;
    Some(u64::from_be_bytes(*hash))
}

pub(crate) fn read_range(
    range: &Range,
    limit: u32,
    projection: Projection,
) -> Result<(Vec<Row>, Option<Range>)> {
    ROWS.with_borrow(|memory| {
        let row = |key: Vec<u8>| {
            let value = (projection == Projection::Rows).then(|| memory.get(&key));
            let value = value.flatten().unwrap_or_default();
            Row { key, value }
        };
        Ok((
            memory.keys(range, limit)?.into_iter().map(row).collect(),
            None,
        ))
    })
}

pub(crate) fn delete_range(range: &Range, limit: u32) -> Result<(u32, Option<Range>)> {
    ROWS.with_borrow(Memory::check_writable)?;
    let mut count = 0;
    for key in ROWS.with_borrow(|memory| memory.keys(range, limit))? {
        // The whole range is one call.
        ROWS.with_borrow(|memory| memory.calls.set(memory.calls.get().saturating_sub(1)));
        count += u32::from(super::delete(&key)?);
    }
    Ok((count, None))
}

impl Memory {
    fn keys(&self, range: &Range, limit: u32) -> Result<Vec<Vec<u8>>> {
        let Range {
            prefix,
            start,
            end,
            reverse,
        } = range;
        if tag(prefix).is_none() && private_hash(prefix).is_none() {
            let prefix = String::from_utf8_lossy(prefix);
            let why = format!("the prefix {prefix:?} of a range must contain a whole {{tag}}");
            return Err(Error::err(why));
        }
        self.check_access(prefix)?;
        let first = self.place(prefix);
        let places = self.rows.range(&first..).map(|(place, _)| place);
        let mut keys: Vec<_> = places
            .take_while(|(_, key)| key.starts_with(&first.1))
            .filter(|place| self.life(place).is_some())
            .filter_map(|(_, key)| key.get(first.1.len() - prefix.len()..))
            .filter(|key| start.as_deref().is_none_or(|start| *key >= start))
            .filter(|key| end.as_deref().is_none_or(|end| *key < end))
            .collect();
        if *reverse {
            keys.reverse();
        }
        Ok(keys
            .into_iter()
            .take(limit as usize)
            .map(Vec::from)
            .collect())
    }
}
