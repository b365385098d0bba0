//! The table of a guest's commands.

use vnode_api::service::{Command, KeyRange};

use super::table::{Table, optional};

/// Builds a table with one row per command. The N, R and W columns show `-` if the command does not
/// set that value.
pub(super) fn commands(commands: &[Command]) -> Table<&Command> {
    Table::of(commands)
        .column("COMMAND", |one| &one.name)
        .column(">ARITY", |one| one.arity)
        .column("KIND", |one| &one.kind)
        .column("KEY", |one| optional(one.keys.as_ref().map(keys_text)))
        .column(">N", |one| optional(one.n))
        .column(">R", |one| optional(one.r))
        .column(">W", |one| optional(one.w))
        .column("SUMMARY", |one| match one.syntax.as_str() {
            "" => one.summary.clone(),
            syntax => format!("{} [{syntax}]", one.summary),
        })
}

/// Formats which arguments of a command are keys: `1` for the first, `1..-1` for all, or `1..-1/2`
/// when keys and values alternate.
fn keys_text(keys: &KeyRange) -> String {
    let single = i64::from(keys.first) == i64::from(keys.last);
    match (single, keys.step) {
        (true, _) => keys.first.to_string(),
        (false, 0 | 1) => format!("{}..{}", keys.first, keys.last),
        (false, step) => format!("{}..{}/{step}", keys.first, keys.last),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_of_guest_commands_has_aligned_columns() {
        let json = serde_json::json!([
            {"name": "GET", "arity": 2, "kind": "read", "keys": {"first": 1, "last": 1, "step": 1, "prefix": ""},
             "r": 2, "summary": "Value of key", "syntax": "key"},
            {"name": "MSET", "arity": -3, "kind": "write", "keys": {"first": 1, "last": -1, "step": 2}, "summary": "Set"},
            {"name": "KEYS", "arity": -1, "kind": "coverage", "keys": null, "n": null, "summary": "", "syntax": ""},
        ]);
        let views: Vec<Command> = serde_json::from_value(json).unwrap();
        assert_eq!(
            commands(&views).to_string(),
            "\
COMMAND  ARITY  KIND      KEY      N  R  W  SUMMARY
GET          2  read      1        -  2  -  Value of key [key]
MSET        -3  write     1..-1/2  -  -  -  Set
KEYS        -1  coverage  -        -  -  -  -
"
        );
    }
}
