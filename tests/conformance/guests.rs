//! The guests that only tests use, built when they are missing or older than their sources.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use tests::{Node, Starter, arg, root};

/// The exit code of `build-guests.sh` when a registry cannot be reached.
const UNREACHABLE: i32 = 75;

static BUILT: Mutex<BTreeMap<String, bool>> = Mutex::new(BTreeMap::new());

/// Builds the guests of a language, once per test run. Returns false if a required registry is
/// unreachable.
fn build(language: &str) -> bool {
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(done) = built.get(language) {
        return *done;
    }
    let script = root().join("tests/conformance/build-guests.sh");
    let status = Command::new(script)
        .arg(language)
        .status()
        .expect("the script runs");
    let done = match status.code() {
        Some(0) => true,
        Some(UNREACHABLE) => false,
        _ => panic!("build-guests.sh {language}: {status}"),
    };
    built.insert(language.to_owned(), done);
    done
}

/// The path of a test-only Rust guest, built if necessary.
pub(crate) fn rust(name: &str) -> PathBuf {
    assert!(build("rust"), "crates cannot be fetched");
    tests::guest(name)
}

/// The path of a guest in another language. If its compiler cannot be installed, reports the test
/// as skipped and returns `None`.
pub(crate) fn foreign(language: &str, name: &str) -> Option<PathBuf> {
    if build(language) {
        return Some(tests::guest(name));
    }
    tests::skip(&format!("the registry for {language} cannot be reached"));
    None
}

/// A guest file in a temporary folder that is deleted on drop.
pub(crate) struct TempGuest {
    folder: tempfile::TempDir,
    path: PathBuf,
}

impl TempGuest {
    /// Writes these bytes to a new temporary file.
    pub(crate) fn new(bytes: &[u8]) -> TempGuest {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("guest.wasm");
        std::fs::write(&path, bytes).expect("a file");
        TempGuest { folder, path }
    }

    /// The file's path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The file's folder, which tests may use for other files.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The path as a command-line argument.
    pub(crate) fn arg(&self) -> &str {
        arg(&self.path)
    }
}

/// The `liar` guest, patched to break the given part of the contract; see tests/guests/liar.
pub(crate) fn liar(promise: &str) -> TempGuest {
    let bytes = std::fs::read(rust("liar")).expect("a component");
    let mut word = format!("liar-mode:{promise}").into_bytes();
    assert!(word.len() < 32, "{promise} is too long");
    word.resize(32, b'.');
    TempGuest::new(&replaced(
        &bytes,
        b"liar-mode:honest................",
        &word,
    ))
}

/// A copy of a component in which every occurrence of `from` is replaced by `to`, which has the
/// same length.
pub(crate) fn replaced(bytes: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    assert_eq!(from.len(), to.len());
    let mut bytes = bytes.to_vec();
    let places: Vec<usize> = (0..bytes.len() - from.len())
        .filter(|at| bytes[*at..].starts_with(from))
        .collect();
    assert!(!places.is_empty(), "nothing to replace");
    for at in places {
        bytes[at..at + to.len()].copy_from_slice(to);
    }
    bytes
}

/// Starts a small in-memory node with `kv`, the given guest and these flags.
pub(crate) fn beside_kv(guest: &Path, flags: &[&str]) -> Node {
    starter(guest, flags).start()
}

/// Starts a node with the `kv` and `hostile` guests. It uses the default time limits, so that the
/// `hostile` guest's infinite loops time out.
pub(crate) fn hostile(flags: &[&str]) -> Node {
    starter(&rust("hostile"), flags)
        .default_time_limits()
        .start()
}

fn starter(guest: &Path, flags: &[&str]) -> Starter {
    let usual = [
        "--vnode",
        "kv",
        "--vnode",
        arg(&guest),
        "--ring-size",
        "8",
        "--storage",
        "memory",
    ];
    Starter::new(&[&usual[..], flags].concat())
}
