//! Creates directories durably, so that they survive a power failure.
//!
//! A file is durable only if every directory entry on its path is, and an entry becomes durable
//! when the directory that contains it is synced.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Creates a directory and its missing ancestors, and syncs the parent of each.
///
/// # Errors
/// When a directory cannot be created or synced.
pub fn create(path: &Path) -> io::Result<()> {
    create_with(&std::path::absolute(path)?, &mut sync)
}

/// Makes the entries of a directory durable.
///
/// # Errors
/// When the directory cannot be opened or synced.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn create_with(path: &Path, sync: &mut impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    if path.is_dir() {
        // The process that created the directory may have crashed before syncing its parent, so
        // sync it now. Ignore errors: the parent of a mounted volume may be unreadable, or on a
        // file system that cannot sync.
        let _ = sync(parent);
        return Ok(());
    }
    create_with(parent, sync)?;
    // Make the directory accessible only to its owner, because a data directory contains all rows
    // and the password hashes.
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if !path.is_dir() => Err(error),
        _ => sync(parent),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_of_each_new_directory_is_synced_after_its_creation() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let mut synced = Vec::new();
        let mut record = |parent: &Path| {
            assert!(
                parent.read_dir()?.next().is_some(),
                "{parent:?} is still empty"
            );
            synced.push(parent.to_owned());
            Ok(())
        };
        create_with(&root.join("a/b"), &mut record).unwrap();
        assert_eq!(synced, [root.parent().unwrap(), root, &root.join("a")]);
    }

    #[test]
    fn parent_directory_sync_failure_is_an_error_only_for_a_newly_created_directory() {
        let root = tempfile::tempdir().unwrap();
        let mut fail = |_: &Path| Err(io::ErrorKind::PermissionDenied.into());
        assert!(create_with(root.path(), &mut fail).is_ok());
        assert!(create_with(&root.path().join("new"), &mut fail).is_err());
    }
}
