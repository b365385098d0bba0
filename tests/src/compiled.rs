//! Guests as a node has compiled them, so that not every node of a test does so again: those of the repository take a second of the
//! processor, an interpreter fifteen.
//!
//! The result is kept beside the test binary until a guest, wasmtime or its settings change.
//! What a node does on its very first start is tested with `Starter::fresh`.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::{Starter, arg};

/// Gives a data directory that is not there yet the compiled guests.
pub fn bring(data: &Path) {
    if data.exists() {
        return;
    }
    fs::create_dir_all(data.join("cache")).expect("a folder");
    let once = |data: &Path| Starter::three(&[]).fresh().data(data).once();
    copy(&compiled("three", once), data);
}

/// Gives a data directory, be it new or that of a running node, a guest that the node will be asked to run.
pub fn bring_guest(data: &Path, guest: &Path) {
    bring(data);
    let name = fingerprint([guest.to_owned()]);
    let once = |data: &Path| Starter::new(&["--vnode", arg(&guest)]).data(data).once();
    copy(&compiled(&name, once), data);
}

/// Copies what a data directory lacks. The key that proves who has compiled it is the same for all.
fn copy(from: &Path, data: &Path) {
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("an entry");
        let to = data.join("cache").join(entry.file_name());
        if !to.exists() {
            fs::copy(entry.path(), to).expect("a copy");
        }
    }
}

/// The folder of what a node has compiled that `once` has started in a new data directory.
fn compiled(name: &str, once: impl Fn(&Path)) -> PathBuf {
    let test = std::env::current_exe().expect("a test is a program");
    let folder = test
        .parent()
        .expect("a program is in a folder")
        .join("compiled-guests");
    fs::create_dir_all(&folder).expect("a folder");
    // Tests run in several processes.
    let lock = File::create(folder.join(format!("{name}.lock"))).expect("a lock");
    lock.lock().expect("the lock is free some time");
    let path = folder.join(format!("{name}-{}", *COMPILER));
    if !path.exists() {
        let making = tempfile::tempdir_in(&folder).expect("a folder");
        let data = making.path().join("data");
        once(&data);
        fs::rename(data.join("cache"), &path).expect("the cache is in its place");
    }
    path
}

/// Identifies the engine and the built-in guests. If it misses a change, nodes only compile again.
static COMPILER: LazyLock<String> = LazyLock::new(|| {
    let engine = ["Cargo.lock", "host/wasm/src/engine.rs"].map(|file| crate::root().join(file));
    let guests = ["kv", "ping", "counter"].map(crate::guest);
    fingerprint(engine.into_iter().chain(guests))
});

/// A hash of the contents of these files.
fn fingerprint(files: impl IntoIterator<Item = PathBuf>) -> String {
    let mut hasher = DefaultHasher::new();
    for file in files {
        hasher.write(&fs::read(file).expect("a file"));
    }
    format!("{:016x}", hasher.finish())
}
