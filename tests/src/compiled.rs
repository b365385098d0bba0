//! A cache of compiled guests that test nodes share. Compiling takes one second of CPU time for the
//! repository's guests, and fifteen seconds for a guest that embeds an interpreter.
//!
//! A node is given the compiled code of each guest in `target/guests` that its flags or a CLI
//! command name. The cache is kept beside the test binary until a guest, wasmtime or its settings
//! change. Use `Starter::fresh` to test a node's very first start.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::{Starter, arg};

/// Creates a data directory whose cache holds the compiled built-in guests. Does nothing if the
/// directory already exists.
pub fn bring(data: &Path) {
    if data.exists() {
        return;
    }
    fs::create_dir_all(data.join("cache")).expect("a folder");
    copy(&built_in(), data);
}

fn built_in() -> PathBuf {
    compiled("three", |data| {
        Starter::three(&[]).fresh().data(data).once()
    })
}

/// Adds the guests that `args` name to the cache of `data`, if [`bring`] has created that cache.
pub(crate) fn bring_named(data: &Path, args: &[impl AsRef<Path>]) {
    let folder = crate::root().join("target/guests");
    for path in args.iter().map(AsRef::as_ref) {
        if path.starts_with(&folder) && path.is_file() && has_shared_key(data) {
            bring_guest(data, path);
        }
    }
}

fn has_shared_key(data: &Path) -> bool {
    let key = |cache: PathBuf| fs::read(cache.join("key")).ok();
    key(data.join("cache")) == key(built_in())
}

/// Gives a node the compiled guests of another, if [`bring`] has created both caches.
pub(crate) fn share(from: &Path, to: &Path) {
    if !has_shared_key(from) || !has_shared_key(to) {
        return;
    }
    for entry in fs::read_dir(from.join("cache"))
        .expect("a folder")
        .flatten()
    {
        let path = entry.path();
        if path.extension().is_some_and(|one| one == "cwasm") {
            // This fails if the one node has the file already, or the other has just removed it.
            drop(fs::hard_link(
                path,
                to.join("cache").join(entry.file_name()),
            ));
        }
    }
}

/// Adds a compiled guest to the cache of a new or running node's data directory.
pub fn bring_guest(data: &Path, guest: &Path) {
    bring(data);
    let name = fingerprint([guest.to_owned()]);
    let once = |data: &Path| {
        bring(data);
        // All Python guests share their interpreter, which takes most of the time.
        if is_python(guest) && !guest.ends_with("queue.wasm") {
            bring_guest(data, &crate::guest("queue"));
        }
        let starter = Starter::new(&["--vnode", arg(&guest)]);
        starter.fresh().data(data).attempt();
    };
    copy(&compiled(&name, once), data);
}

fn is_python(guest: &Path) -> bool {
    String::from_utf8_lossy(&fs::read(guest).expect("a file")).contains("libpython")
}

/// Copies the compile-cache files in `from` to the data directory `data`, skipping files that it
/// already has. The copies are valid there, because all test caches use the same key to
/// authenticate compiled code.
fn copy(from: &Path, data: &Path) {
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("an entry");
        let to = data.join("cache").join(entry.file_name());
        if !to.exists() {
            fs::copy(entry.path(), to).expect("a copy");
        }
    }
}

/// Returns the path of the cache entry `name`. If the entry is missing, calls `once` to create it
/// by running a node in a new data directory.
fn compiled(name: &str, once: impl Fn(&Path)) -> PathBuf {
    let test = std::env::current_exe().expect("the test binary's path");
    let folder = test
        .parent()
        .expect("the test binary has a parent folder")
        .join("compiled-guests");
    fs::create_dir_all(&folder).expect("a folder");
    // Lock the file, because tests run in several processes.
    let lock = File::create(folder.join(format!("{name}.lock"))).expect("a lock");
    lock.lock().expect("the cache lock is acquired");
    let path = folder.join(format!("{name}-{}", *COMPILER));
    if !path.exists() {
        let making = tempfile::tempdir_in(&folder).expect("a folder");
        let data = making.path().join("data");
        once(&data);
        fs::rename(data.join("cache"), &path).expect("the cache is moved into place");
    }
    path
}

/// A fingerprint of the Wasm engine and the built-in guests, used as the cache key. A change that
/// it fails to detect is harmless, because nodes then recompile the guests.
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
