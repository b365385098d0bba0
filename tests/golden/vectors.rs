//! Checks encodings against the golden vectors in this directory. Most formats are private, so the
//! unit tests of each crate include this file by path.
//!
//! A vector is one line: `kind hex [json]`. Released vectors never change; see
//! host/docs/internals/formats.md for how to extend a format.

#![allow(dead_code, reason = "each crate uses a part")]

use std::path::Path;

/// The vectors of one file.
pub(crate) struct Vectors(String);

impl Vectors {
    pub(crate) fn load(file: &str) -> Vectors {
        let directories = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
        let mut paths = directories.map(|directory| directory.join("tests/golden").join(file));
        let path = paths.find(|path| path.exists()).expect(file);
        Vectors(std::fs::read_to_string(path).unwrap())
    }

    /// Asserts that every vector of `kind` decodes to its JSON and encodes to the same bytes.
    pub(crate) fn check(&self, kind: &str, recode: impl Fn(&[u8]) -> (serde_json::Value, Vec<u8>)) {
        for (hex, json) in self.of(kind) {
            let (value, encoded) = recode(&from_hex(hex));
            assert_eq!(value.to_string(), json, "{kind} {hex}");
            assert_eq!(to_hex(&encoded), hex, "{kind} {json}");
        }
    }

    /// Asserts that `bytes` match the only golden vector of `kind`.
    pub(crate) fn assert_bytes(&self, kind: &str, bytes: &[u8]) {
        assert_eq!(self.of(kind), [(to_hex(bytes).as_str(), "")], "{kind}");
    }

    fn of(&self, kind: &str) -> Vec<(&str, &str)> {
        let vectors: Vec<_> = self
            .0
            .lines()
            .filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' '))
            .map(|vector| vector.split_once(' ').unwrap_or((vector, "")))
            .collect();
        assert!(!vectors.is_empty(), "no golden vector of kind {kind}");
        vectors
    }
}

pub(crate) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}
