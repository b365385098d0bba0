//! `host sql`, and the decoded values of the redis guest.

use std::path::Path;

use rusqlite::{Connection, OpenFlags};
use serde_json::{Value, json};
use tests::{Cluster, Node, arg, eventually, text};

use super::{Running, fill, json, kv_node};
use crate::strong::{in_memory, retry};
use crate::web::{assert_has, cluster_of, host, host_with_input};

pub(super) fn follow(node: &Node, service: &str, file: &Path) -> Running {
    Running::start(node, &["sql", service, "--follow", "--out", arg(&file)])
}

/// Queries one number from a copy; `None` until it has been loaded.
pub(super) fn number_in(file: &Path, sql: &str) -> Option<i64> {
    let copy = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY).ok()?;
    copy.query_row(sql, (), |row| row.get(0)).ok()
}

pub(super) fn await_number(file: &Path, sql: &str, number: i64) {
    let what = format!("{sql} to be {number}");
    eventually(&what, || {
        number_in(file, sql).filter(|found| *found == number)
    });
}

#[test]
fn tables_are_queried_but_not_changed_and_a_file_follows_them() {
    let cluster = cluster_of(1, "parity-rust", &in_memory());
    let (node, file) = (cluster.node(1), cluster.folder().join("copy.sqlite"));
    let add = |shelf: &str, isbn: i64, title: &str| {
        let book = json!({"isbn": isbn, "title": title, "author": "a", "year": 1});
        retry(node, &format!("ADD_BOOK shelf:{shelf} {book}")).int()
    };
    let odd = "\x1b[2J\u{9b}\n";
    add("a", i64::MAX, odd);
    add("b", 1, "one");
    let all = [
        "sql",
        "parity",
        "SELECT entity, isbn, title FROM books ORDER BY 1 LIMIT 1",
    ];
    assert_eq!(
        json(node, &all),
        json!([{"entity": "shelf:a", "isbn": i64::MAX, "title": odd}])
    );
    assert_has(&node.must(&all), r"9223372036854775807  \u001b[2J\u009b\n");
    assert_eq!(
        json(node, &["sql", "parity", "SELECT 1 WHERE 0"]),
        json!([])
    );
    let script = ".schema\nSELECT 'n;' ||\n count(*) FROM books; SELECT 6 * 7";
    let answers = text(&host_with_input(node, "sql parity", script));
    for expected in ["entity, isbn, title", "n;2", "42"] {
        assert_has(&answers, expected);
    }
    for (sql, why) in [
        ("DELETE FROM books RETURNING 1", "only reads"),
        (&format!("VACUUM INTO '{}'", file.display()), "only reads"),
        (
            &format!("ATTACH '{}' AS other", file.display()),
            "only reads",
        ),
        ("SELECT \"nothing\" FROM books", "no such column"),
    ] {
        node.refuses(&["sql", "parity", sql], &[why]);
    }
    assert!(!file.exists());
    let keep = ["sql", "parity", "--out", arg(&file), "--follow"];
    std::fs::write(&file, "notes").unwrap();
    node.refuses(&keep, &["was not written by"]);
    assert_eq!(std::fs::read(&file).unwrap(), b"notes");
    std::fs::remove_file(&file).unwrap();
    node.refuses(&keep, &["--history"]);

    host(node, "service set parity --history 1h");
    let (follower, count) = (follow(node, "parity", &file), "SELECT count(*) FROM books");
    await_number(&file, count, 2);
    drop(follower);
    // Only a new load would undo this change.
    Connection::open(&file)
        .unwrap()
        .execute_batch("UPDATE books SET year = 10")
        .unwrap();
    add("b", 2, "two");
    let (follower, years) = (follow(node, "parity", &file), "SELECT sum(year) FROM books");
    await_number(&file, years, 21);
    host(node, "entity erase parity shelf:a --yes");
    await_number(&file, years, 11);
    drop(follower);
    host(node, "service set parity --history off");
    add("b", 3, "unrecorded");
    host(node, "service set parity --history 1h");
    let _follower = follow(node, "parity", &file);
    await_number(&file, years, 3);
}

#[test]
fn a_causal_service_of_several_pages_has_each_key_once() {
    let node = kv_node();
    fill(&node, "kv", ("k", 3000, 1000));
    let sql = "SELECT count(*) AS keys, sum(length(value)) AS bytes FROM _keys";
    assert_eq!(
        json(&node, &["sql", "kv", sql]),
        json!([{"keys": 3000, "bytes": 3_000_000}])
    );
}

#[test]
fn redis_keys_appear_as_their_values_in_sql_the_feed_and_the_inspector() {
    let cluster = Cluster::of_redis(1, "single", &in_memory());
    let (node, file) = (cluster.node(1), cluster.folder().join("copy.sqlite"));
    host(node, "service set redis --history 1h");
    let many = Vec::from_iter((0..2000).map(|nth| format!("e{nth}")));
    let cases = [
        ("SET a hello EX 9999", "string", json!("hello")),
        ("HSET b f 1", "hash", json!({"f": "1"})),
        ("SADD c x", "set", json!(["x"])),
        (
            "ZADD d -1.5 x inf y",
            "zset",
            json!({"x": -1.5, "y": "inf"}),
        ),
        (
            "XADD e 7-1 f v",
            "stream",
            json!([{"id": "7-1", "fields": {"f": "v"}}]),
        ),
        (&format!("RPUSH f {}", many.join(" ")), "list", json!(many)),
        (
            "SETRANGE g 20000 x",
            "string",
            json!("\0".repeat(20_000) + "x"),
        ),
    ];
    for (command, ..) in &cases {
        assert!(!retry(node, command).is_error(""), "{command}");
    }
    let copied = json(node, &["sql", "redis", "SELECT * FROM _keys ORDER BY key"]);
    // A page may end early on a busy machine.
    let feed = eventually("the whole feed", || {
        Some(node.json("/v1/services/redis/changes")).filter(|page| page["more"] != true)
    });
    for (at, (_, kind, value)) in cases.iter().enumerate() {
        let (row, key) = (&copied[at], copied[at]["key"].as_str().unwrap());
        let stored = value.as_str().map_or(value.to_string(), str::to_owned);
        assert_eq!([&row["type"], &row["value"]], [*kind, stored.as_str()]);
        let own = |all: &Value| {
            all["rows"]
                .as_array()?
                .iter()
                .find(|one| one["key"] == key)
                .cloned()
        };
        let changed = feed["changes"]
            .as_array()
            .unwrap()
            .iter()
            .find_map(own)
            .unwrap();
        let shown = own(&node.json(&format!("/v1/services/redis/entity?tag={key}"))).unwrap();
        assert_eq!(
            [&changed["redis_after"]["value"], &shown["redis"]["value"]],
            [value; 2]
        );
    }
    assert_has(&host(node, "changes redis"), r#"+ b: {"f":"1"}"#);

    // One command's changes stay on one page.
    let cursor = feed["cursor"].as_str().unwrap();
    retry(node, "MSET x 1 y 2");
    let next = node.json(&format!(
        "/v1/services/redis/changes?limit=1&cursor={cursor}"
    ));
    assert_eq!(
        next["changes"][0]["command"] == "MSET",
        next["changes"][1]["command"] == "MSET"
    );

    let _follower = follow(node, "redis", &file);
    let length = "SELECT json_array_length(value) FROM _keys WHERE key = 'f'";
    await_number(&file, length, 2000);
    retry(node, "LPOP f 300");
    await_number(&file, length, 1700);
}
