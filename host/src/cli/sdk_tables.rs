//! Recognizes the headers of the SDKs' tables, for the commands that write rows past the guest.
//! `guest-sdk/tests/tables.txt` pins their layout. No I/O.

use serde::Deserialize;
use vnode_ring::{ObjectRef, is_private, private_prefix};

/// The largest table that every SDK scans in place of an incomplete index.
const SCAN_ROWS_MAX: u64 = 2000;
/// The end of a header's key: the end of the table's name, and the number 0.
const HEADER_END: &[u8] = b"\0\x14";

/// What a table knows about itself.
#[derive(Deserialize)]
pub(super) struct Header {
    count: u64,
    #[serde(default)]
    indexes: Vec<Index>,
}

#[derive(Deserialize)]
struct Index {
    name: String,
    lacks_from: Option<String>,
}

impl Header {
    pub(super) fn parse(value: &[u8]) -> Option<Header> {
        serde_json::from_slice(value).ok()
    }

    /// The header that a row holds, and the prefix of all keys of its table.
    pub(super) fn in_row<'a>(key: &'a [u8], object: &[u8]) -> Option<(Header, &'a [u8])> {
        let (_, prefix) = key
            .split_last()
            .filter(|_| is_private(key) && key.ends_with(HEADER_END))?;
        let version = ObjectRef::parse(object).ok()?.versions().next()?;
        Some((Header::parse(version.content().value?)?, prefix))
    }

    fn complete(&self) -> impl Iterator<Item = &str> {
        let complete = self.indexes.iter().filter(|one| one.lacks_from.is_none());
        complete.map(|one| one.name.as_str())
    }

    /// The indexes that going back to `earlier` takes from a table that may be too large to scan.
    pub(super) fn lost_indexes(&self, earlier: &Header) -> Vec<String> {
        let is_lost = |name: &&str| {
            earlier.count > SCAN_ROWS_MAX && !earlier.complete().any(|kept| kept == *name)
        };
        self.complete().filter(is_lost).map(str::to_owned).collect()
    }
}

/// Names the table whose keys have this prefix.
pub(super) fn describe(prefix: &[u8]) -> String {
    let names = String::from_utf8_lossy(prefix.get(private_prefix(0).len()..).unwrap_or_default());
    let names = names.trim_matches(['\x01', '\0']);
    let (entity, table) = names.rsplit_once("\0\x02").unwrap_or((names, ""));
    format!("the table {table:?} of {entity:?}")
}

/// The line with which a restore announces a lost index.
pub(super) fn lost_index_text(name: &str) -> String {
    format!(
        "the index {name:?} of a large table was not complete then, and may answer INDEXING; run \
         the guest's command that fills it\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_table_loses_an_index_that_was_not_complete() {
        let header = |count: u64, indexes: &str| {
            Header::parse(format!(r#"{{"count":{count},"indexes":[{indexes}]}}"#).as_bytes())
                .unwrap()
        };
        let (whole, partial) = (r#"{"name":"a"}"#, r#"{"name":"a","lacks_from":""}"#);
        let lost = |(count, indexes)| header(1, whole).lost_indexes(&header(count, indexes)).len();
        let earlier = [(2000, ""), (2001, ""), (2001, partial), (2001, whole)];
        assert_eq!(earlier.map(lost), [0, 1, 1, 0]);
    }
}
