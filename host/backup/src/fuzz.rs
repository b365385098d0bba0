//! The fuzz target `backup`: manifests, chunks, pages of rows, and the lines of an export.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "fuzz targets panic on purpose to report a bug"
)]

#[path = "../../../tests/fuzz/seeds.rs"]
mod seeds;

use vnode_ring::Object;
use vnode_store::{Batch, RowKey};

use crate::format::{self, Chunk, Page, VERSION};
use crate::lines::{self, Line};
use crate::segments::fold;

const MANIFEST: &str =
    include_str!("../../../tests/golden/backup/backups/20261227T012448.724Z-c232.manifest");

/// The first byte of the input selects the decoder.
pub fn check(input: &[u8]) {
    match input.split_first() {
        Some((0, json)) => check_manifest(json),
        Some((1, file)) => check_chunk(file),
        Some((2, page)) => check_page(page),
        Some((3, line)) => check_line(line),
        _ => {}
    }
}

/// Fuzzes manifest decoding. The input is given a correct checksum, which the fuzzer could not
/// guess.
fn check_manifest(json: &[u8]) {
    drop(format::decode_manifest(json));
    let head = format!("vnode-backup {VERSION} {}\n", format::digest(json));
    if let Ok(manifest) = format::decode_manifest(&[head.as_bytes(), json].concat()) {
        let again = format::encode_manifest(&manifest).unwrap();
        assert_eq!(format::decode_manifest(&again).unwrap(), manifest);
    }
}

/// Decoding a chunk must yield exactly the content that the manifest names, or fail.
fn check_chunk(file: &[u8]) {
    let rows = rows();
    let chunk = Chunk {
        digest: format::digest(&rows),
        bytes: rows.len() as u64,
        stored_bytes: file.len() as u64,
    };
    if let Ok(content) = format::decode_chunk(file, &chunk) {
        assert_eq!(content, rows);
    }
}

fn check_page(bytes: &[u8]) {
    let Ok(page) = Page::decode(bytes) else {
        return;
    };
    assert_eq!(page.encode(), bytes);
    let chain = [page.rows, page.corrections];
    if chain.iter().all(|rows| format::decode_rows(rows).is_ok()) {
        let folded = fold(&chain.map(<[u8]>::to_vec));
        let rows = format::decode_rows(folded.as_bytes()).unwrap();
        assert!(rows.is_sorted_by(|first, second| first.row < second.row));
    }
}

/// Checks that an export line is unchanged after being imported and exported again.
fn check_line(line: &[u8]) {
    let export = |line: &[u8]| match lines::decode_line(line) {
        Ok(Line::Row(key, object)) => {
            lines::encode_row(&key, &Object::decode(&object).unwrap(), 0, true)
        }
        _ => None,
    };
    if let Some(exported) = export(line) {
        assert_eq!(export(exported.as_bytes()), Some(exported));
    }
}

const LINES: [&str; 4] = [
    r#"{"key_base64":"/w==","value":"a","schema":2,"expires_at_ms":9}"#,
    r#"{"key":"k","value":"b","siblings":[{"value_base64":"/gA="}]}"#,
    r#"{"vnode_export":1,"service":"kv","hash":"v1"}"#,
    lines::END,
];

fn rows() -> Vec<u8> {
    let mut rows = Batch::new();
    for (hash, line) in (0..).zip(LINES) {
        if let Ok(Line::Row(key, object)) = lines::decode_line(line.as_bytes()) {
            rows.pass_on(RowKey { hash, key: &key }, &object);
        }
    }
    rows.as_bytes().to_vec()
}

/// A valid input for each decoder.
pub fn seeds() -> Vec<Vec<u8>> {
    let rows = rows();
    let page = Page {
        next: b"position",
        corrections: &rows,
        rows: &rows,
    };
    let files = [
        (0, MANIFEST.split_once('\n').unwrap().1.into()),
        (1, format::encode_chunk(&rows).unwrap().1),
        (2, page.encode()),
    ];
    let all = files.into_iter().chain(LINES.map(|line| (3, line.into())));
    all.map(|(kind, bytes)| [vec![kind], bytes].concat())
        .collect()
}

#[test]
fn fuzz_checks_pass_for_the_seed_inputs_and_for_corrupted_copies_of_them() {
    seeds::exercise(&seeds(), check);
}
