//! Formats changes and rows for a terminal. Each value stays on one line.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use vnode_api::history::{ChangedRow, EntityChange, RedisValue, RowName};

use crate::text::one_line;

/// The length of a shown value. JSON output is not truncated.
const CHARS_MAX: usize = 200;
/// How many rows of one change are shown.
const ROWS_MAX: usize = 20;

/// A key, value or argument in full.
pub(super) fn plain(value: &Value) -> String {
    let binary = value
        .get("base64")
        .and_then(|text| STANDARD.decode(text.as_str()?).ok());
    match (value, binary) {
        (Value::String(text), _) => text.clone(),
        (_, Some(bytes)) => bytes.escape_ascii().to_string(),
        _ => value.to_string(),
    }
}

/// A stored value, or the text of its decoded form.
pub(super) fn meaning(stored: &Value, redis: Option<&RedisValue>) -> Value {
    match redis {
        None => stored.clone(),
        Some(one) if one.partial => {
            format!("{} of length {} with {}", one.kind, one.length, one.value).into()
        }
        Some(one) => plain(&one.value).into(),
    }
}

pub(super) fn cell(text: &str) -> String {
    let mut shown = one_line(&String::from_iter(text.chars().take(CHARS_MAX)));
    shown.extend(text.chars().nth(CHARS_MAX).map(|_| '…'));
    shown
}

/// An argument, quoted if it would otherwise read as none or as several.
fn word(value: &Value) -> String {
    match value {
        Value::Array(words) => format!("[{}]", Vec::from_iter(words.iter().map(word)).join(" ")),
        Value::String(text) if text.is_empty() || text.contains(' ') => value.to_string(),
        _ => plain(value),
    }
}

pub(super) fn name(row: &RowName) -> String {
    cell(&row.label.clone().unwrap_or_else(|| plain(&row.key)))
}

/// Whether a row only repeats what a table's records say.
pub(super) fn is_index(row: &RowName) -> bool {
    row.kind.as_deref() == Some("index")
}

pub(super) fn change(change: &EntityChange) -> String {
    let args: String = change
        .args
        .iter()
        .map(|arg| format!(" {}", word(arg)))
        .collect();
    let mut line = cell(&format!("{}{args}", change.command));
    match &change.reply {
        _ if change.withheld => line.push_str(" (withheld)"),
        Value::Null => {}
        reply => line.push_str(&format!(" -> {}", cell(&plain(reply)))),
    }
    let source = change.version.is_some().then(|| change.source.clone());
    let facts = [
        (change
            .transaction
            .as_ref()
            .map(|id| format!("transaction {id}")))
        .or(source.filter(|source| source != "client")),
        change.caller.as_ref().map(|caller| format!("by {caller}")),
        change
            .version
            .as_ref()
            .map(|version| format!("version {version}")),
        Some(format!("id {}", change.id)),
    ];
    let facts = cell(&Vec::from_iter(facts.into_iter().flatten()).join(", "));
    let effects = change
        .effects
        .iter()
        .map(|one| format!("  ! {}\n", cell(one)));
    let effects: String = effects.take(ROWS_MAX).collect();
    format!(
        "{}  {line}  ({facts})\n{}{effects}",
        change.time,
        rows(&change.rows)
    )
}

pub(super) fn rows(rows: &[ChangedRow]) -> String {
    let has_redis = rows.iter().any(|one| one.redis_after.is_some());
    let is_page = |row: &RowName| has_redis && row.kind.as_deref() == Some("private");
    let mut shown = rows
        .iter()
        .filter(|one| !is_index(&one.row) && !is_page(&one.row));
    let lines: String = shown.by_ref().take(ROWS_MAX).map(row).collect();
    match shown.count() {
        0 => lines,
        more => format!("{lines}  and {more} more rows; --format json lists all\n"),
    }
}

fn row(
    ChangedRow {
        row,
        before,
        after,
        expires,
        redis_before,
        redis_after,
    }: &ChangedRow,
) -> String {
    let before = &meaning(before, redis_before.as_ref());
    let after = &meaning(after, redis_after.as_ref());
    let (name, shown) = (name(row), |value| cell(&plain(value)));
    let until = expires
        .as_ref()
        .map(|at| format!(" (until {at})"))
        .unwrap_or_default();
    match (before, after) {
        (Value::Null, _) => format!("  + {name}: {}{until}\n", shown(after)),
        (_, Value::Null) => format!("  - {name}: {}\n", shown(before)),
        _ => {
            let difference = fields(before, after);
            let difference =
                difference.unwrap_or_else(|| format!("{} -> {}", shown(before), shown(after)));
            format!("  ~ {name}: {difference}{until}\n")
        }
    }
}

/// The JSON object that a stored value holds.
pub(super) fn object(value: &Value) -> Option<serde_json::Map<String, Value>> {
    serde_json::from_str(value.as_str()?).ok()
}

/// The fields in which two JSON objects differ.
fn fields(before: &Value, after: &Value) -> Option<String> {
    let (before, after) = (object(before)?, object(after)?);
    let names = before
        .keys()
        .chain(after.keys().filter(|name| !before.contains_key(*name)));
    let shown = |value: Option<&Value>| value.map_or("none".into(), Value::to_string);
    let changed = names.filter(|name| before.get(*name) != after.get(*name));
    let changed = changed.map(|name| {
        cell(&format!(
            "{name} {} -> {}",
            shown(before.get(name)),
            shown(after.get(name))
        ))
    });
    Some(Vec::from_iter(changed.take(ROWS_MAX)).join(", ")).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_change_shows_only_the_fields_that_differ_and_no_value_starts_a_line() {
        let shown = change(
            &serde_json::from_value(json!({
                "id": "1-2-0-3", "time": "T", "source": "timer", "version": "2", "command": "SET",
                "args": ["a b", {"base64": "/w=="}], "reply": 5,
                "rows": [
                    {"key": "k", "before": r#"{"a":1,"b":2}"#, "after": r#"{"b":2,"c":3}"#},
                    {"key": "i", "kind": "index", "after": "1"},
                    {"key": "x\ny", "before": "\n  + forged: 1"},
                ],
            }))
            .unwrap(),
        );
        let lines = Vec::from_iter(shown.lines());
        assert_eq!(
            lines[0],
            r#"T  SET "a b" \xff -> 5  (timer, version 2, id 1-2-0-3)"#
        );
        assert_eq!(lines[1], "  ~ k: a 1 -> none, c none -> 3");
        assert_eq!(lines.len(), 3, "{shown}");
    }
}
