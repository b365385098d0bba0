//! Describes two values of a table's row by the table, the record and the field that differs.

use serde_json::{Map, Value};
use vnode_replica::tables::TableKey;

/// One text for each value; `None` unless the row is a table's and the values differ in a field.
pub(super) fn describe(key: &[u8], values: [&[u8]; 2]) -> Option<[String; 2]> {
    let key = TableKey::of(key)?;
    let [one, other] = values.map(|value| serde_json::from_slice::<Map<_, _>>(value).ok());
    let (one, other) = (one?, other?);
    let mut fields = one.keys().chain(other.keys());
    let field = fields.find(|field| one.get(*field) != other.get(*field))?;
    let row = match key.primary() {
        Some(primary) => format!("record {primary:.40}"),
        None => "header".to_owned(),
    };
    let place = super::cut(&format!("table {}, field {field} of {row}", key.table));
    let [one, other] = [one.get(field), other.get(field)]
        .map(|value| value.map_or_else(|| "absent".to_owned(), Value::to_string));
    Some(super::excerpts(&one, &other).map(|value| format!("{place}: {value}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_the_table_the_record_and_the_field() {
        let mut key = vnode_ring::private_prefix(1);
        key.extend(b"\x01org:a\0\x02issues\0\x15\x01\x15\x07");
        let values = [r#"{"id":7}"#, r#"{"id":7,"due":"May"}"#].map(str::as_bytes);
        let expected = [
            "table issues, field due of record 7: absent",
            "table issues, field due of record 7: \"May\"",
        ];
        assert_eq!(describe(&key, values).unwrap(), expected);
        assert_eq!(describe(b"plain", values), None);
    }
}
