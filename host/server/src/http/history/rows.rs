//! Decodes the keys and objects of rows for display. No I/O.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use vnode_api::history::{RedisValue, RowName};
use vnode_api::time;
use vnode_backup::redis;
use vnode_backup::tables::{TableKey, latest, private_part, text};
use vnode_protocol::resp::value::Value;
use vnode_ring::database_key;

/// Bytes as a string, or as Base64 if they are not UTF-8.
pub(super) fn json(bytes: &[u8]) -> Json {
    Value::bulk(bytes).to_json()
}

/// The latest value of an object, and when it expires.
pub(super) fn value(object: Option<&[u8]>) -> (Json, Option<String>) {
    (object.and_then(latest)).map_or((Json::Null, None), |(value, deadline_ms)| {
        (json(value), deadline_ms.map(time::format))
    })
}

/// Some rows of the redis guest, from which its values are decoded. The default has none.
#[derive(Default)]
pub(super) struct RedisRows<'a>(BTreeMap<&'a [u8], &'a [u8]>);

impl<'a> RedisRows<'a> {
    /// Takes the key and the object of each row.
    pub(super) fn of(rows: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Self {
        RedisRows(
            rows.filter_map(|(key, object)| Some((key, latest(object?)?.0)))
                .collect(),
        )
    }

    pub(super) fn value(&self, key: &[u8]) -> Option<RedisValue> {
        let head = self.0.get(key).filter(|_| database_key(key).is_some())?;
        redis::decode(head, &|page| self.0.get(page).map(|value| value.to_vec()))
    }
}

/// The key that a client would name to reach a row, if the row tells.
pub(super) fn owner(key: &[u8]) -> Option<Vec<u8>> {
    match database_key(key) {
        Some((_, key)) => Some(key.to_vec()),
        None => Some(TableKey::of(key)?.entity),
    }
}

pub(super) fn name(key: &[u8]) -> RowName {
    let (kind, table, label) = match (database_key(key), TableKey::of(key)) {
        (Some((0, _)), _) => (None, None, None),
        (Some((database, key)), _) => {
            let label = format!("{} in database {database}", text(key));
            (Some("database"), None, Some(label))
        }
        (_, Some(row)) => {
            let (kind, label) = match row.primary() {
                Some(primary) => ("record", format!("{}[{primary}]", row.table)),
                None => ("index", format!("index of {}", row.table)),
            };
            (Some(kind), Some(row.table), Some(label))
        }
        _ => {
            let label = format!(
                "private {}",
                private_part(key).unwrap_or(key).escape_ascii()
            );
            (Some("private"), None, Some(label))
        }
    };
    RowName {
        key: json(key),
        kind: kind.map(str::to_owned),
        table,
        label,
    }
}

#[cfg(test)]
mod tests {
    use vnode_ring::private_prefix;

    use super::*;

    #[test]
    fn rows_are_labelled_by_what_their_keys_encode() {
        let label = |rest: &[u8]| name(&[&private_prefix(7), rest].concat()).label.unwrap();
        let record = |primary: &[u8]| label(&[b"\x01lib\0\x02books\0\x15\x01", primary].concat());
        assert_eq!(record(b""), "books[]");
        assert_eq!(record(b"\x16\x01\0\x13\xfe\x14"), "books[256, -1, 0]");
        assert_eq!(record(b"\x02a\0\xffb\0\0\x27"), "books[a\0b, null, true]");
        assert_eq!(record(b"\x21\xbf\xf8\0\0\0\0\0\0"), "books[1.5]");
        assert_eq!(label(b"\x01lib\0\x02books\0\x14"), "index of books");
        assert_eq!(
            label(b"\x01lib\0\x02books"),
            "private \\x01lib\\x00\\x02books"
        );
        let elsewhere = vnode_ring::database_row(7, 3, b"k");
        assert_eq!(name(&elsewhere).label.unwrap(), "k in database 3");
        assert_eq!(
            (owner(&elsewhere), name(b"k").kind),
            (Some(b"k".into()), None)
        );
    }
}
