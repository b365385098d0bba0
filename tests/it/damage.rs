//! Damaged files in a data directory. host/docs/internals/damage.md has the table that they test.

mod member;
mod single;

use std::fs;
use std::path::{Path, PathBuf};

use tests::resp::Reply;
use tests::{Node, eventually};

/// A causal service and a strong one.
const SERVICES: [&str; 2] = ["kv", "redis"];
const KEYS: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Harm {
    Missing,
    CutShort,
    WrongBytes,
    Unreadable,
}

impl Harm {
    const ALL: [Harm; 4] = [
        Harm::Missing,
        Harm::CutShort,
        Harm::WrongBytes,
        Harm::Unreadable,
    ];

    fn apply(self, file: &Path) {
        let mut bytes = fs::read(file).unwrap();
        // The journal ends with preallocated zeros.
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        match self {
            Harm::Missing => fs::remove_file(file).unwrap(),
            Harm::CutShort => fs::write(file, &bytes[..used / 2]).unwrap(),
            Harm::WrongBytes => {
                bytes.resize(bytes.len().max(1), 0);
                // In a table, this hits the rows of both services.
                for at in [used / 4, used * 3 / 4] {
                    bytes[at] = bytes[at].wrapping_add(4);
                }
                let mut in_place = fs::OpenOptions::new().write(true).open(file).unwrap();
                std::io::Write::write_all(&mut in_place, &bytes).unwrap();
            }
            // Unlike a lack of permissions, a link to itself also stops root.
            Harm::Unreadable => {
                fs::remove_file(file).unwrap();
                std::os::unix::fs::symlink(file, file).unwrap();
            }
        }
    }
}

/// The files below a directory, in order.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        match path.is_dir() {
            true => found.extend(files(&path)),
            false => found.push(path),
        }
    }
    found.sort();
    found
}

fn tables(data: &Path) -> Vec<PathBuf> {
    files(&data.join("store/tables/keyspaces/1/tables"))
}

pub(crate) fn largest_table(data: &Path) -> PathBuf {
    tables(data)
        .into_iter()
        .max_by_key(|table| table.metadata().unwrap().len())
        .unwrap()
}

/// Changes a byte at the end of each of a table's first `tenths`.
pub(crate) fn damage_throughout(table: &Path, tenths: usize) {
    let mut bytes = fs::read(table).unwrap();
    let tenth = bytes.len() / 10;
    (1..=tenths).for_each(|nth| bytes[nth * tenth] ^= 4);
    fs::write(table, bytes).unwrap();
}

fn raft_log(data: &Path) -> PathBuf {
    let mut all = files(&data.join("cluster")).into_iter();
    all.find(|file| file.ends_with("log")).unwrap()
}

fn value(n: usize) -> String {
    format!("{n:01000}")
}

fn write(node: &Node, keys: std::ops::Range<usize>) {
    let mut client = node.client();
    for (n, service) in keys.flat_map(|n| SERVICES.map(|service| (n, service))) {
        let command = format!("{service}.SET k{n} {}", value(n));
        eventually("a write", || {
            (client.run(&command) == Reply::ok()).then_some(())
        });
    }
}

/// Reads these keys of both services, and returns the replies that are not the key's value.
fn misses(node: &Node, keys: std::ops::Range<usize>) -> Vec<Reply> {
    let mut client = node.client();
    let keys = keys.flat_map(|n| SERVICES.map(|service| (n, service)));
    keys.filter_map(|(n, service)| {
        Some(client.run(&format!("{service}.GET k{n}")))
            .filter(|reply| *reply != value(n).as_str().into())
    })
    .collect()
}

/// The number of keys that answer an error. No key may have a wrong value.
fn errors(node: &Node, keys: std::ops::Range<usize>) -> usize {
    let misses = misses(node, keys);
    let wrong = misses
        .iter()
        .find(|reply| !matches!(reply, Reply::Error(_)));
    assert_eq!(wrong, None);
    misses.len()
}

fn await_all_keys(node: &Node) {
    eventually("every key", || (errors(node, 0..KEYS) == 0).then_some(()));
}

/// Waits until `host status` says this, also through a restart of the node.
pub(crate) fn await_status(node: &Node, words: &str) {
    eventually(words, || {
        tests::text(&node.cli(&["status"]))
            .contains(words)
            .then_some(())
    });
}
