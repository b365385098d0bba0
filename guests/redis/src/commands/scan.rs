//! Code shared by SCAN, HSCAN, SSCAN and ZSCAN.

use guest_sdk::prelude::*;

use crate::options::Options;
use crate::storage::{Collection, Entry, Type};
use crate::{glob, number};

const COUNT_DEFAULT: usize = 10;
/// The upper limit for a scan's COUNT option. Larger values are clamped, because COUNT is only a
/// hint.
const COUNT_MAX: usize = 10_000;

/// The options of a scan.
pub(super) struct Filter<'a> {
    pattern: Option<&'a [u8]>,
    pub(super) count: usize,
    /// The argument of the TYPE option, which only SCAN accepts.
    pub(super) kind: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    pub(super) fn for_keys(command: &Command<'a>) -> Result<Self> {
        Self::parse(Options::new(command, 2), true)
    }

    fn parse(mut options: Options<'a>, allows_type: bool) -> Result<Self> {
        let mut filter = Self {
            pattern: None,
            count: COUNT_DEFAULT,
            kind: None,
        };
        while options.remain() {
            if let Some(pattern) = options.value("MATCH") {
                filter.pattern = Some(pattern);
            } else if allows_type && let Some(kind) = options.value("TYPE") {
                filter.kind = Some(kind);
            } else {
                filter.count = match options.value("COUNT").map(number::integer).transpose()? {
                    Some(count @ 1..) => number::magnitude(count).min(COUNT_MAX),
                    _ => return Err(Error::syntax()),
                };
            }
        }
        Ok(filter)
    }

    pub(super) fn matches(&self, name: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, name))
    }
}

/// A member and its value. The members of a plain set have empty values.
pub(super) type Member = (Vec<u8>, Vec<u8>);

/// Runs one step of a scan of a collection. `present` turns the members found into the reply's
/// items.
pub(super) fn members(
    command: &Command,
    kind: Type,
    present: impl FnOnce(Vec<Member>) -> Reply,
) -> Result<Reply> {
    let cursor = number::parse(command.bytes(2)?).ok_or("invalid cursor")?;
    let mut collection = Collection::open(command, command.bytes(1)?, kind)?;
    let (mut found, mut next) = (Vec::new(), 0);
    if !collection.is_empty() {
        let filter = Filter::parse(Options::new(command, 3), false)?;
        next = collection.members().scan(cursor, filter.count, |Entry { key, value }| {
            if filter.matches(key) {
                found.push((key.to_vec(), value.to_vec()));
            }
        })?;
    }
    Ok(Reply::array([next.to_string().into(), present(found)]))
}
