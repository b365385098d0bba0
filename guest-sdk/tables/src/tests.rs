//! Runs the operations on rows in memory, with a guest whose declaration is a value.

mod keys;
mod model;
mod records;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::audit::Audit;
use crate::repair::Cursor;
use crate::*;

const ENTITY: Entity<'static> = Entity {
    key: b"e",
    prefix: b"p:",
};
const LIMITS: Limits = Limits {
    key_bytes: 256,
    value_bytes: 1 << 20,
    messages: 1023,
};

/// The number of primary keys.
const KEYS: u64 = 400;

/// One version of a guest. Its records have an `id`, a `name` and a `code`, and in some versions a
/// `group` and a `note`.
#[derive(Clone, Debug, Default)]
struct Version {
    /// The default of `group`, if it has that field. It is in a counted and in a shared index.
    group: Option<&'static str>,
    has_note: bool,
    /// `name` is called `title`.
    is_renamed: bool,
    /// The index `name` ignores case.
    folds_case: bool,
    /// It has a unique index on `code`.
    is_unique: bool,
    /// It cannot read a record whose name has a `!`.
    is_strict: bool,
    is_listed: bool,
    /// The primary key is the `id` plus this, modulo [`KEYS`].
    key_shift: u64,
    notes: Notes,
}

fn encoded(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    match value {
        Value::String(text) => key::push_string(key::TEXT, text.as_bytes(), &mut bytes),
        Value::Number(number) => match number.as_u64() {
            Some(number) => key::push_integer(false, number, &mut bytes),
            None => key::push_float(number.as_f64().unwrap(), &mut bytes),
        },
        _ => bytes.push(key::NONE),
    }
    bytes
}

impl Version {
    fn name_field(&self) -> &'static str {
        if self.is_renamed { "title" } else { "name" }
    }

    fn index_names(&self) -> Vec<&'static str> {
        let more = [
            self.group.map(|_| "group"),
            self.is_unique.then_some("code"),
        ];
        ["name"]
            .into_iter()
            .chain(more.into_iter().flatten())
            .collect()
    }

    fn declared(&self) -> Declaration {
        let index =
            |name| json!({"name": name, "unique": name == "code", "counted": name != "code"});
        let json = json!({
            "name": "t",
            "indexes": Vec::from_iter(self.index_names().into_iter().map(index)),
            "shared": Vec::from_iter(self.group.map(|_| "everywhere")),
            "renamed": if self.is_renamed { json!({"title": "name"}) } else { json!({}) },
            "listed": self.is_listed,
            "scan_max": 2000,
        });
        Declaration {
            notes: self.notes.clone(),
            ..Declaration::parse(&json.to_string()).unwrap()
        }
    }

    /// The record with its defaults, and without the fields that this version does not know.
    fn parse(&self, json: &str) -> Option<Value> {
        let (given, name) = (json.parse::<Value>().ok()?, self.name_field());
        let mut record = json!({"id": given["id"], name: given[name], "code": given["code"]});
        if let Some(default) = self.group {
            record["group"] = given.get("group").cloned().unwrap_or(default.into());
        }
        if let Some(note) = given.get("note").filter(|_| self.has_note) {
            record["note"] = note.clone();
        }
        (!(self.is_strict && record[name].as_str()?.contains('!'))).then_some(record)
    }

    fn value(&self, record: &Value, index: &str) -> Value {
        match (index, &record[self.name_field()]) {
            ("name", Value::String(name)) if self.folds_case => name.to_lowercase().into(),
            ("name", name) => name.clone(),
            _ => record[index].clone(),
        }
    }

    fn key(&self, id: u64) -> Vec<u8> {
        encoded(&((id + self.key_shift) % KEYS).into())
    }

    fn read(&self, json: &str) -> Answer {
        let record = self.parse(json).ok_or("it is too loud")?;
        let values = self
            .index_names()
            .into_iter()
            .map(|one| encoded(&self.value(&record, one)));
        let copy = |_| (vec![encoded(&record["group"])], record["code"].to_string());
        Ok(Reading {
            key: self.key(record["id"].as_u64().unwrap()),
            json: record.to_string(),
            values: values.collect(),
            copies: self.group.map(copy).into_iter().collect(),
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Rows(BTreeMap<Vec<u8>, Vec<u8>>);

impl Store for Rows {
    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(key).cloned())
    }

    /// Its pages are short, so that every reader has to continue one.
    fn range(&mut self, span: &Span, limit: usize) -> Result<(Vec<Row>, bool)> {
        let all = self.0.range(span.start.clone()..span.end.clone());
        let (all, limit) = (
            all.map(|(key, value)| (key.clone(), value.clone())),
            limit.min(23),
        );
        let rows: Vec<Row> = match span.reverse {
            true => all.rev().take(limit).collect(),
            false => all.take(limit).collect(),
        };
        let may_go_on = rows.len() == limit;
        Ok((rows, may_go_on))
    }
}

/// The rows of one entity, and the entries that it has sent to shared indexes.
#[derive(Clone, Debug, Default, PartialEq)]
struct Node {
    rows: Rows,
    /// The JSON of each entry, by the index's entity and the position.
    shared: BTreeMap<(String, String), String>,
}

/// The code and the message of a refusal.
type Refusal = (&'static str, String);

impl Node {
    /// Answers an operation's questions, and applies its changes.
    fn run<T>(
        &mut self,
        version: &Version,
        operation: impl Fn(&mut Session<'_>, &Declaration) -> Result<T>,
    ) -> std::result::Result<T, Refusal> {
        let (declared, mut answers) = (version.declared(), Vec::<Answer>::new());
        loop {
            let mut session = Session::new(&mut self.rows, ENTITY, LIMITS, answers.clone());
            match operation(&mut session, &declared) {
                Ok(result) => {
                    let changes = session.into_changes();
                    self.apply(changes);
                    return Ok(result);
                }
                Err(Stop::Ask(Question { records, index, .. })) => {
                    answers.extend(records.iter().map(|json| {
                        let mut reading = version.read(json)?;
                        if let Some(index) = index {
                            reading.values = vec![reading.values.swap_remove(index as usize)];
                        }
                        Ok(reading)
                    }));
                }
                Err(Stop::Refused(code, why)) => return Err((code, why)),
                Err(Stop::Store) => unreachable!("rows in memory do not fail"),
            }
        }
    }

    fn on_table<T>(
        &mut self,
        version: &Version,
        operation: impl Fn(&mut Table<'_, '_>) -> Result<T>,
    ) -> std::result::Result<T, Refusal> {
        self.run(version, |session, declared| {
            operation(&mut session.table(declared))
        })
    }

    fn apply(&mut self, changes: Changes) {
        for (key, value) in changes.rows {
            assert!(key.len() <= LIMITS.key_bytes);
            match value {
                Some(value) => self.rows.0.insert(key, value),
                None => self.rows.0.remove(&key),
            };
        }
        for Message { args, .. } in changes.messages {
            let index = String::from_utf8(args[0].clone()).unwrap();
            let changed: BTreeMap<String, Option<String>> =
                serde_json::from_slice(&args[2]).unwrap();
            for (position, json) in changed {
                match json {
                    Some(json) => self.shared.insert((index.clone(), position), json),
                    None => self.shared.remove(&(index.clone(), position)),
                };
            }
        }
    }

    fn put(&mut self, version: &Version, record: &Value) -> std::result::Result<(), Refusal> {
        let reading = version.read(&record.to_string()).unwrap();
        self.on_table(version, |table| table.put(reading.clone()).map(drop))
    }

    /// The readable records of a span, read in pages as an SDK does.
    fn query(&mut self, version: &Version, index: Option<u32>, span: Span) -> Vec<Value> {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let selection = Selection {
                index,
                span: span.clone(),
                after,
                offset: 0,
                limit: 50,
            };
            let page = self
                .on_table(version, |table| table.query(&selection))
                .unwrap();
            found.extend(page.rows.iter().filter_map(|(_, json)| version.parse(json)));
            after = page.rest;
            if after.is_none() {
                return found;
            }
        }
    }

    fn repair_step(&mut self, version: &Version, cursor: &Cursor) -> Cursor {
        let text = cursor.encode();
        let next = self.run(version, |session, declared| {
            session.repair(&[declared], &text, "step")
        });
        Cursor::parse(next.unwrap().as_bytes()).unwrap_or_else(|| {
            let mut done = Cursor::default();
            done.is_done = true;
            done
        })
    }

    fn repair(&mut self, version: &Version, mut cursor: Cursor) -> Cursor {
        while !cursor.is_done {
            cursor = self.repair_step(version, &cursor);
        }
        cursor
    }

    /// Does what a deploy does before its rollout: gives the new version its notes, and returns the
    /// problems of the records that do not fit it.
    fn check(&self, serving: &Version, new: &mut Version, revision: u32) -> Vec<String> {
        new.notes = serving.notes.clone();
        let declared = new.declared();
        let mut audit = Audit::new(ENTITY, &declared, LIMITS);
        let ((header, end), mut changed, mut problems) =
            (audit.span(), BTreeSet::new(), Vec::new());
        for (row, stored) in self.rows.0.range(header.clone()..end) {
            if *row == header {
                audit.set_header(stored);
                continue;
            }
            match audit.judge(row, new.read(&declared.for_guest(stored.clone()))) {
                Err(problem) => problems.push(problem),
                Ok(record) => {
                    for probe in audit.probes(&record, &changed) {
                        changed.extend(audit.changed(&probe, self.rows.0.get(&probe.row).cloned()));
                    }
                }
            }
        }
        let revisions = changed
            .into_iter()
            .map(|index| (index, revision.to_string()));
        new.notes.revisions.extend(revisions);
        problems
    }
}
