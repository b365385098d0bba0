//! Single records that are odd, too large or unreadable, and keys that change.

use super::*;
use crate::repair::{Drops, Pace};

fn listed() -> Version {
    Version {
        is_listed: true,
        ..Version::default()
    }
}

fn node_with(version: &Version, names: &[&str]) -> Node {
    let mut node = Node::default();
    for (id, name) in names.iter().enumerate() {
        node.put(version, &json!({"id": id, "name": name, "note": "n"}))
            .unwrap();
    }
    node
}

fn ids(records: Vec<Value>) -> Vec<u64> {
    records
        .iter()
        .map(|one| one["id"].as_u64().unwrap())
        .collect()
}

#[test]
fn a_refused_write_changes_nothing() {
    let version = Version {
        group: Some("a"),
        is_unique: true,
        ..listed()
    };
    let mut node = node_with(&version, &["ann"]);
    node.put(&version, &json!({"id": 1, "name": "bob", "code": 7}))
        .unwrap();
    let before = node.clone();
    for (change, code, why) in [
        (json!({"code": 7}), "CONFLICT", "this code is already taken"),
        (
            json!({"name": "x".repeat(300)}),
            "TOOBIG",
            "its value in the index name",
        ),
        (
            json!({"group": "x".repeat(150)}),
            "TOOBIG",
            "the shared index everywhere",
        ),
    ] {
        let mut record = json!({"id": 0, "name": "new", "group": "b"});
        record
            .as_object_mut()
            .unwrap()
            .extend(change.as_object().unwrap().clone());
        let refusal = node.put(&version, &record).unwrap_err();
        assert!(refusal.0 == code && refusal.1.contains(why), "{refusal:?}");
        assert_eq!(node, before);
    }
}

#[test]
fn a_repair_names_and_passes_a_record_that_it_cannot_read() {
    let mut node = node_with(&listed(), &["ann", "cy!", "bob"]);
    let strict = Version {
        is_strict: true,
        group: Some("a"),
        ..listed()
    };
    let last = node.repair(&strict, Cursor::default());
    let why = "record 1 of t: it cannot be read: it is too loud";
    assert_eq!(
        (last.problems, last.first_problem.as_deref()),
        (1, Some(why))
    );
    assert_eq!(
        ids(node.query(&strict, Some(1), Span::starting(&[]))),
        [0, 2]
    );

    node.put(&strict, &json!({"id": 1, "name": "cy"})).unwrap();
    assert_eq!(
        ids(node.query(&strict, Some(0), Span::starting(&[]))),
        [0, 2, 1]
    );
    assert_eq!(node.repair(&strict, Cursor::default()).problems, 0);
}

#[test]
fn a_repair_skips_the_record_on_which_the_guest_fails() {
    let mut node = node_with(&listed(), &["ann", "bob"]);
    let new = Version {
        group: Some("a"),
        ..listed()
    };
    let mut cursor = Cursor::default();
    cursor.pace = Pace::Skip;
    let last = node.repair(&new, cursor);
    assert!(
        last.first_problem
            .unwrap()
            .starts_with("record 0 of t: the guest fails")
    );
    assert_eq!(ids(node.query(&new, Some(1), Span::starting(&[]))), [1]);
}

#[test]
fn a_changed_key_is_named_and_its_records_move_there_and_back() {
    let old = Version {
        group: Some("a"),
        ..listed()
    };
    let mut node = node_with(&old, &["ann", "bob"]);
    let mut new = Version {
        key_shift: 10,
        ..old.clone()
    };
    assert_eq!(
        node.check(&old, &mut new, 1)[0],
        "record 0 of t: its primary key becomes 10"
    );
    for version in [new, old] {
        assert_eq!(node.repair(&version, Cursor::default()).problems, 0);
        assert_eq!(node, node_with(&version, &["ann", "bob"]));
    }
}

#[test]
fn a_check_names_the_second_record_with_a_unique_value() {
    let version = Version {
        is_unique: true,
        ..listed()
    };
    let declared = version.declared();
    let mut audit = Audit::new(ENTITY, &declared, LIMITS);
    let found = [(0, None), (1, None), (2, Some(7)), (3, Some(7))].map(|(id, code)| {
        let record = json!({"id": id, "name": "ann", "code": code});
        audit.duplicate(&version.read(&record.to_string()).unwrap())
    });
    let why = "record 3 of t: another record has the same value in the unique index code";
    assert_eq!(found, [None, None, None, Some(why.into())]);
}

#[test]
fn a_removed_field_stays_until_its_version_is_finalized() {
    let old = Version {
        has_note: true,
        ..listed()
    };
    let (mut node, mut new) = (node_with(&old, &["ann"]), listed());
    new.notes.removing.insert("note".into());
    for (drops, note) in [(Drops::Earlier, json!("n")), (Drops::All, json!(null))] {
        let mut cursor = Cursor::default();
        cursor.drops = drops;
        node.repair(&new, cursor);
        assert_eq!(node.query(&old, None, Span::starting(&[]))[0]["note"], note);
    }
}

#[test]
fn a_number_compares_as_the_type_that_is_stored() {
    let version = Version {
        is_unique: true,
        ..listed()
    };
    for codes in [json!([1, 2, 3]), json!([1.0, 2.0, 3.0])] {
        let mut node = Node::default();
        for (id, code) in codes.as_array().unwrap().iter().enumerate() {
            node.put(&version, &json!({"id": id, "name": "", "code": code}))
                .unwrap();
        }
        let mut found = |span| ids(node.query(&version, Some(1), span));
        for two in [json!(2), json!(2.0)] {
            assert_eq!(found(Span::within(&encoded(&two))), [1]);
            assert_eq!(found(Span::starting(&encoded(&two))), [1, 2]);
        }
        assert_eq!(
            found(Span::new(encoded(&json!(1.5)), encoded(&json!(3)))),
            [1]
        );
        assert_eq!(found(Span::within(&encoded(&json!(1.5)))), [0_u64; 0]);
    }
}

#[test]
fn writes_to_a_listed_table_do_not_fill_its_indexes() {
    for (is_listed, entries) in [(true, 0), (false, 3)] {
        let mut node = node_with(&listed(), &["ann", "bob"]);
        let new = Version {
            is_listed,
            is_unique: true,
            ..listed()
        };
        node.put(&new, &json!({"id": 2, "name": "cy"})).unwrap();
        let prefix = Layout::new(ENTITY, "t").entry(1, &[], &[]);
        assert_eq!(
            node.rows
                .0
                .keys()
                .filter(|key| key.starts_with(&prefix))
                .count(),
            entries
        );
        assert_eq!(
            ids(node.query(&new, Some(1), Span::starting(&[]))),
            [0, 1, 2]
        );
    }
}

#[test]
fn direct_reads_page_through_every_selection() {
    let version = listed();
    let names = Vec::from_iter((0..60).map(|id| format!("n{}", id % 7)));
    let mut node = node_with(&version, &Vec::from_iter(names.iter().map(String::as_str)));
    let mut read = |words: &[&[u8]], bytes_max| {
        let reply = node.on_table(&version, |table| table.read(words, bytes_max));
        reply.map_err(|(code, _)| code)
    };
    let lines = |reply| match reply {
        Ok(direct::Reply::Text(text)) => Vec::from_iter(text.lines().map(str::to_owned)),
        other => panic!("{other:?}"),
    };
    for (index, reverse) in [("", "0"), ("", "1"), ("name", "0"), ("name", "1")] {
        let mut select = |operation: &str, after: &[u8], limit: &str| {
            let (head, tail) = ([operation, index, ""], ["0", limit]);
            let middle = [&b"\xff"[..], reverse.as_bytes(), after];
            let words = [
                &head.map(str::as_bytes)[..],
                &middle,
                &tail.map(str::as_bytes),
            ];
            lines(read(&words.concat(), 1 << 20))
        };
        let (all, mut paged, mut after) = (select("rows", b"", "99"), Vec::new(), Vec::new());
        for is_last in [false, false, true] {
            let mut page = select("page", &after, "20");
            let cursor = page.remove(0);
            assert_eq!(cursor.is_empty(), is_last);
            let byte = |at| u8::from_str_radix(&cursor[at..at + 2], 16).unwrap();
            after = (0..cursor.len()).step_by(2).map(byte).collect();
            paged.extend(page);
        }
        assert_eq!((all.len(), &all), (60, &paged));
    }
    assert_eq!(read(&[b"count"], 0), Ok(direct::Reply::Number(60)));
    assert_eq!(read(&[b"get", b"none"], 0), Ok(direct::Reply::Nil));
    let all: [&[u8]; 8] = [b"rows", b"", b"", b"\xff", b"0", b"", b"0", b"99"];
    assert_eq!(read(&all, 100), Err("TOOBIG"));
    assert_eq!(read(&all[..7], 100), Err("ERR"));
    assert_eq!(read(&[b"count-of", b"other", b""], 0), Err("NOTACTIVE"));
}

#[test]
fn a_version_can_answer_only_for_its_own_tables_and_indexes() {
    let indexes = ["name".to_owned()];
    let can_answer = |line: &str| {
        let args = Vec::from_iter(line.split(' '));
        direct::can_answer(&args, |table| (table == "t").then_some(&indexes))
    };
    for line in ["e t get key", "e t count", "e t rows ", "e t page name"] {
        assert!(can_answer(line), "{line}");
    }
    for line in ["e other count", "e t rows new", "e t count-of new value"] {
        assert!(!can_answer(line), "{line}");
    }
}
