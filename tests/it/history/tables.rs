//! The tables of the SDK through restores and imports.

use serde_json::{Value, json};
use tests::resp::Reply;
use tests::site::Site;
use tests::{Node, arg};

use super::moment;
use crate::strong::{in_memory, retry};
use crate::web::{cluster_of, host};

const BOOKS: i64 = 700;

fn add(node: &Node, service: &str, isbn: i64, title: i64) -> Reply {
    let book = json!({"isbn": isbn, "title": format!("t{title}"), "author": format!("a{isbn}"), "year": 1});
    retry(node, &format!("{service}.ADD_BOOK shelf:s {book}"))
}

/// An export of the table as a version without indexes would have written it.
fn without_indexes(export: &str) -> String {
    let rewrite = |line: &str| {
        let mut row: Value = serde_json::from_str(line).unwrap();
        let value = row["value"].as_str().unwrap_or_default();
        if value.starts_with(r#"{"count""#) {
            row["value"] = json!({"count": BOOKS}).to_string().into();
        } else if !value.starts_with('{') && !line.contains("vnode_export") {
            return None;
        }
        Some(format!("{row}\n"))
    };
    export.lines().filter_map(rewrite).collect()
}

#[test]
fn indexes_work_after_restores_to_a_time_without_them_and_an_import_mixes_no_table() {
    let cluster = cluster_of(1, "parity-rust", &in_memory());
    let (node, file) = (cluster.node(1), cluster.folder().join("export"));
    assert!((1..=BOOKS).all(|isbn| add(node, "parity", isbn, isbn).int() == isbn));
    let export = String::from_utf8(node.cli(&["export", "parity"]).stdout).unwrap();
    let import = ["import", arg(&file), "--replace"];
    std::fs::write(&file, &export).unwrap();
    node.must(&import);
    let partial = export.lines().filter(|line| !line.contains(r#"t699\""#));
    std::fs::write(&file, Vec::from_iter(partial).join("\n")).unwrap();
    node.refuses(
        &import,
        &[r#"699 records of the table "books" of "shelf:s""#],
    );
    let exported = || String::from_utf8(node.cli(&["export", "parity"]).stdout).unwrap();
    for contents in [&without_indexes(&export), &export] {
        std::fs::write(&file, contents).unwrap();
        node.must(&import);
        assert_eq!(exported().lines().count(), contents.lines().count());
    }
    add(node, "parity", 0, 0);
    let grown = exported();
    node.refuses(&import, &[r#"lacks the record "0""#, "host entity erase"]);
    assert!(exported() == grown);

    host(node, "entity erase parity shelf:s --yes");
    host(node, "service set parity --history 1h");
    std::fs::write(&file, without_indexes(&export)).unwrap();
    node.must(&import);
    let before = moment(node, "parity shelf:s");
    let assert_works = |service: &str| {
        for isbn in BOOKS + 1..BOOKS + 6 {
            let found = Site::of(node).call(
                &format!("{service}/BOOKS"),
                &json!(["shelf:s", "a699", null]),
            );
            assert_eq!(
                found.json()["value"]["books"][0]["title"],
                "t699",
                "{found:?}"
            );
            assert!(add(node, service, isbn, 699).is_error("CONFLICT"));
            assert_eq!(add(node, service, isbn, isbn).int(), isbn);
        }
    };
    assert_works("parity");
    host(
        node,
        &format!("service restore parity --to {before} --as old"),
    );
    host(node, "service set old --mount /old");
    assert_works("old");
    host(
        node,
        &format!("entity restore parity shelf:s --to {before} --yes"),
    );
    assert_works("parity");
}
