//! Copies a node's directory.

use std::fs;
use std::path::Path;

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().flatten() {
        let to = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).unwrap()),
        }
    }
}

/// Copies a node's data directory as a disk snapshot would, so that the node cannot detect that it
/// is a copy.
pub(crate) fn snapshot(from: &Path, to: &Path) {
    copy(from, to);
    fs::remove_file(to.join("marks")).unwrap();
    fs::hard_link(from.join("marks"), to.join("marks")).unwrap();
}
