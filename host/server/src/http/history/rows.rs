//! Decodes the keys and objects of rows for display. No I/O.
//!
//! The tables of the SDKs are recognized by their layout, which `guest-sdk/tests/tables.txt` pins.

use serde_json::Value as Json;
use vnode_api::history::RowName;
use vnode_api::time;
use vnode_protocol::resp::value::Value;
use vnode_ring::{ObjectRef, database_key, private_hash, private_prefix};

/// The first part of the rest of a table's key, if the row is a record.
const RECORD: i128 = 1;

/// Bytes as a string, or as Base64 if they are not UTF-8.
pub(super) fn json(bytes: &[u8]) -> Json {
    Value::bulk(bytes).to_json()
}

/// The latest value of an object, and when it expires.
pub(super) fn value(object: Option<&[u8]>) -> (Json, Option<String>) {
    let versions = object.and_then(|object| ObjectRef::parse(object).ok());
    let versions = versions.iter().flat_map(ObjectRef::versions);
    let latest = versions
        .filter(|one| one.value.is_some())
        .max_by_key(|one| one.hlc);
    latest
        .map(|one| one.content())
        .map_or((Json::Null, None), |content| {
            (
                content.value.map_or(Json::Null, json),
                content.deadline_ms.map(time::format),
            )
        })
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
        (_, Some(TableKey { table, rest, .. })) => match rest.split_first() {
            Some((Part::Integer(RECORD), primary)) => {
                let primary = Vec::from_iter(primary.iter().map(Part::text)).join(", ");
                (
                    Some("record"),
                    Some(table.clone()),
                    Some(format!("{table}[{primary}]")),
                )
            }
            _ => (
                Some("index"),
                Some(table.clone()),
                Some(format!("index of {table}")),
            ),
        },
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

fn text(bytes: &[u8]) -> String {
    std::str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}

/// The part of a private row's key that its guest has chosen.
fn private_part(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(private_prefix(private_hash(key)?).as_slice())
}

/// The key of a table's row.
struct TableKey {
    entity: Vec<u8>,
    table: String,
    rest: Vec<Part>,
}

impl TableKey {
    fn of(key: &[u8]) -> Option<TableKey> {
        let (mut bytes, mut parts) = (private_part(key)?, Vec::new());
        while !bytes.is_empty() {
            parts.push(Part::take(&mut bytes)?);
        }
        let mut parts = parts.into_iter();
        match (parts.next()?, parts.next()?, parts.as_slice().first()?) {
            (Part::Bytes(entity), Part::Text(table), Part::Integer(0..=2)) => Some(TableKey {
                entity,
                table,
                rest: parts.collect(),
            }),
            _ => None,
        }
    }
}

/// One element of a key in the encoding of FoundationDB's tuples.
enum Part {
    Bytes(Vec<u8>),
    Text(String),
    Integer(i128),
    Other(String),
}

impl Part {
    fn take(bytes: &mut &[u8]) -> Option<Part> {
        const ZERO: u8 = 0x14;
        let number = |bytes: &mut &[u8], length: u8| {
            let digits = bytes.split_off(..usize::from(length))?;
            Some(digits.iter().fold(0, |all, one| all << 8 | u64::from(*one)))
        };
        Some(match *bytes.split_off_first()? {
            0x00 => Part::Other("null".into()),
            0x01 => Part::Bytes(take_string(bytes)?),
            0x02 => Part::Text(String::from_utf8(take_string(bytes)?).ok()?),
            code @ ZERO..=0x1c => Part::Integer(number(bytes, code - ZERO)?.into()),
            code @ 0x0c..ZERO => {
                let all_ones = (1_i128 << (8 * (ZERO - code))) - 1;
                Part::Integer(i128::from(number(bytes, ZERO - code)?) - all_ones)
            }
            0x21 => {
                let bits = number(bytes, 8)?;
                let flipped = if bits >> 63 == 1 { 1 << 63 } else { u64::MAX };
                Part::Other(f64::from_bits(bits ^ flipped).to_string())
            }
            code @ (0x26 | 0x27) => Part::Other((code == 0x27).to_string()),
            _ => return None,
        })
    }

    fn text(&self) -> String {
        match self {
            Part::Bytes(bytes) => text(bytes),
            Part::Text(text) | Part::Other(text) => text.clone(),
            Part::Integer(number) => number.to_string(),
        }
    }
}

/// Takes bytes up to a zero byte. A zero byte inside the string is followed by `0xff`.
fn take_string(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let mut string = Vec::new();
    loop {
        let byte = *bytes.split_off_first()?;
        match (byte, bytes.strip_prefix(b"\xff")) {
            (0, None) => return Some(string),
            (0, Some(rest)) => *bytes = rest,
            _ => {}
        }
        string.push(byte);
    }
}

#[cfg(test)]
mod tests {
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
